package client_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/master/inodestore"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

const blockBytes = 2 << 20

// cluster is a real master with an in-memory journal, and in-memory workers, connected over
// loopback.
type cluster struct {
	t       testing.TB
	h       host.Host
	ctx     context.Context
	store   *mem.Store // the under store at /
	master  *master.Master
	proxy   *faultyProxy
	address string // the address of the proxy
	blocks  pb.BlocksClient
	workers []*memWorker
	client  *client.Client
}

// faultyProxy serves the master's Metadata service, and can drop its responses.
type faultyProxy struct {
	pb.UnimplementedMetadataServer
	h      host.Host
	master *master.Master
	lose   func(*pb.OperationBatch) error // if it returns an error, that replaces the response
	down   atomic.Bool                    // fail all batches without executing them
}

func (d *faultyProxy) Execute(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	answer := d.execute(ctx, b)
	answer.BatchId = b.BatchId
	return answer, nil
}

func (d *faultyProxy) Stream(stream rpc.OperationStream) error {
	return rpc.ServeStream(d.h, stream, 16, d.execute)
}

func (d *faultyProxy) execute(ctx context.Context, b *pb.OperationBatch) *pb.ResultBatch {
	if d.down.Load() {
		return &pb.ResultBatch{
			Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "execute", "", "the master is down")),
		}
	}

	answer, err := d.master.Execute(ctx, b)
	if err == nil && d.lose != nil {
		err = d.lose(b)
	}
	if err != nil {
		return &pb.ResultBatch{Error: rpc.ErrorToProto(err)}
	}
	return answer
}

func newCluster(t testing.TB, workers int) *cluster {
	return newClusterLostAfter(t, workers, time.Second)
}

// newClusterLostAfter is like newCluster. lostAfter is the time after which the master drops
// workers that send no heartbeats, and block locations that no worker has confirmed.
func newClusterLostAfter(t testing.TB, workers int, lostAfter time.Duration) *cluster {
	t.Helper()
	c := &cluster{t: t, h: host.NewReal()}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	t.Cleanup(cancel)

	c.ctx = ctx
	space := &mem.Space{}
	c.store = space.Open(c.h, "root")
	address := c.startMaster(space, lostAfter)
	c.address = address

	for i := range workers {
		c.workers = append(c.workers, startWorker(t, c.h, string(rune('a'+i)), c.blocks, c.store))
	}

	c.client = c.newClient(address)
	return c
}

func (c *cluster) startMaster(space *mem.Space, lostAfter time.Duration) (address string) {
	t := c.t
	server, err := c.h.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	store, err := inodestore.OpenHeap(c.h, "")
	if err != nil {
		t.Fatal(err)
	}

	c.master, err = master.New(master.Config{
		Host: c.h, ID: memjournal.MemberID, Address: server.Addr(), Store: store, Superuser: "root", Group: "root",
		RootURI: "mem://root", BlockSizeBytes: blockBytes, SafeStart: time.Millisecond, WorkerLostAfter: lostAfter,
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) { return memjournal.Open(c.h, sm), nil },
		OpenStore: func(_ context.Context, _ dfs.Path, uri string, _ map[string]string) (ufs.Store, error) {
			return space.Open(c.h, strings.TrimPrefix(uri, "mem://")), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	c.proxy = &faultyProxy{h: c.h, master: c.master}
	pb.RegisterMetadataServer(server, c.proxy)
	pb.RegisterBlocksServer(server, c.master)
	c.master.RegisterServices(only{server, pb.Callbacks_ServiceDesc.ServiceName})
	pb.RegisterAdminServer(server, c.master)
	server.Serve()
	if err := c.master.Start(); err != nil {
		t.Fatal(err)
	}

	conn, err := c.h.Dial(server.Addr())
	if err != nil {
		t.Fatal(err)
	}

	c.blocks = pb.NewBlocksClient(conn)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = conn.Close()
		server.Stop(ctx)
		if err := c.master.Stop(); err != nil {
			t.Error(err)
		}
	})

	for !c.master.Serving() {
		time.Sleep(time.Millisecond)
	}
	return server.Addr()
}

// only is a ServiceRegistrar that ignores all services except the named one.
type only struct {
	grpc.ServiceRegistrar
	name string
}

func (o only) RegisterService(d *grpc.ServiceDesc, s any) {
	if d.ServiceName == o.name {
		o.ServiceRegistrar.RegisterService(d, s)
	}
}

func (c *cluster) newClient(address string) *client.Client { return c.newClientOn(c.h, address) }

func (c *cluster) newClientOn(h host.Host, address string) *client.Client {
	return c.newClientFor(hostclient.Config{
		Host: h,
		Config: client.Config{
			Masters: []string{address}, Identity: dfs.Identity{User: "root"}, Timeout: 20 * time.Second,
			WriteType: dfs.WriteMustCache, WorkerListAge: 50 * time.Millisecond,
		},
	})
}

func (c *cluster) newClientFor(cfg hostclient.Config) *client.Client {
	fs, err := hostclient.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = fs.Close() })
	return fs
}

// ok fails the test on an error.
func (c *cluster) ok(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// wants fails the test unless err has the given kind.
func (c *cluster) wants(kind dfs.Kind, err error) {
	c.t.Helper()
	if !dfs.IsKind(err, kind) {
		c.t.Fatalf("got %v, want kind %v", err, kind)
	}
}
