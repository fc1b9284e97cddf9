package cluster

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/content"
)

const (
	modelContent content.ID = 7
	linkBytes    float64    = 125e6 // per second
)

// audience is a cluster in which many clients read one file.
type audience struct {
	*testCluster
	nodes   []*world.Node
	clients []*client.Client
	dir     string // the prefix of the files that publish adds
	path    string
	size    int64
	// read reads the open file as the i-th client. By default, it verifies all of it.
	read func(ctx context.Context, i int, f *client.File) error
}

// newAudience returns a cluster with as many clients as workers, either on the workers' machines
// or on their own.
func newAudience(t *testing.T, cfg Config, colocated bool) *audience {
	if cfg.Hardware.NICBytes == 0 {
		cfg.Hardware.NICBytes = linkBytes
	}
	cfg.Store.Latency[store.Open] = store.Latency{Median: 20 * time.Millisecond, P99: 20 * time.Millisecond}

	a := &audience{testCluster: newTestCluster(t, 1, cfg)}
	a.read = func(_ context.Context, _ int, f *client.File) error { return verifyModel(f, 0, a.size) }

	for i, n := range a.c.Workers {
		if !colocated {
			n = a.w.NewNode(fmt.Sprint("reader", i), a.c.NodeConfig(i))
		}

		c, err := a.c.Client(n)
		if err != nil {
			t.Fatal(err)
		}
		a.nodes, a.clients = append(a.nodes, n), append(a.clients, c)
	}

	for _, n := range a.c.Masters { // Metadata is not scaled down with the file.
		n.SetNICRate(1.25e9)
	}

	a.advance(15 * time.Second)
	return a
}

// verifyModel reads a range in pieces of the size that a kernel uses, and checks its bytes.
func verifyModel(f *client.File, offset, end int64) error {
	buffer := make([]byte, min(256<<10, end-offset))
	for offset < end {
		n, err := f.ReadAt(buffer[:min(int64(len(buffer)), end-offset)], offset)
		if err != nil && (err != io.EOF || n == 0) {
			return err
		}
		if modelContent.FirstMismatch(buffer[:n], offset) >= 0 {
			return fmt.Errorf("wrong bytes at %d", offset)
		}
		offset += int64(n)
	}
	return nil
}

// publish puts a new file into the store, which the following loads read.
func (a *audience) publish(size int64) {
	name := fmt.Sprint(a.dir, "model-", int64(a.w.Sched.Elapsed()))
	a.path, a.size = "/"+name, size
	if err := a.c.Store.Put(name, modelContent, size); err != nil {
		a.t.Fatal(err)
	}

	a.step("stat", func(ctx context.Context) error {
		_, err := a.client.Stat(ctx, a.path, client.WithSyncInterval(0))
		return err
	})
}

// loadResult describes a load. Amounts of data are in copies of the file.
type loadResult struct {
	times            []time.Duration // by client; 0 for one that has crashed
	slowest          time.Duration
	store, fromPeers float64
	busiestPeer      float64 // the most that one worker has sent to others
	peerFailures     int64
}

// load has the first n clients read the file. It calls meanwhile, unless that is nil, once they
// have started.
func (a *audience) load(n int, meanwhile func()) loadResult {
	a.t.Helper()
	began := a.w.Sched.Elapsed()
	before := a.c.Store.Counts().ReadBytes
	r := loadResult{times: make([]time.Duration, n)}
	for i, node := range a.nodes[:n] {
		node.Go("load", func() {
			f, err := a.clients[i].Open(context.Background(), a.path)
			if err == nil {
				err = a.read(context.Background(), i, f)
				_ = f.Close()
			}
			if err != nil {
				a.t.Errorf("client %d: %v", i, err)
			}
			r.times[i] = a.w.Sched.Elapsed() - began
		})
	}

	if meanwhile != nil {
		meanwhile()
	}

	for i, node := range a.nodes[:n] {
		for r.times[i] == 0 && node.Alive() {
			if a.w.Sched.Elapsed() > began+5*time.Minute {
				a.t.Fatalf("client %d does not finish", i)
			}
			a.advance(100 * time.Millisecond)
		}
	}

	a.advance(time.Second)
	r.slowest = slices.Max(r.times)
	r.store = float64(a.c.Store.Counts().ReadBytes-before) / float64(a.size)
	for i := range a.c.Workers {
		if w := a.c.Worker(i); w != nil {
			r.fromPeers += float64(w.Peers().ReceivedBytes.Swap(0)) / float64(a.size)
			r.busiestPeer = max(r.busiestPeer, float64(w.Served().PeerBytes.Swap(0))/float64(a.size))
			r.peerFailures += w.Peers().Failures.Swap(0)
		}
	}

	a.t.Logf("%d clients: %v; copies: %.2f from the store, %.2f from peers, at most %.2f from one; %d failures",
		n, r.slowest, r.store, r.fromPeers, r.busiestPeer, r.peerFailures)
	return r
}

// alone returns the time in which one client reads a cold file, and publishes another such file.
func (a *audience) alone(size int64) time.Duration {
	a.publish(size)
	took := a.load(1, nil).slowest
	a.publish(size)

	// By chance, the client's own worker may have held the file.
	return max(took, time.Duration(float64(size)/linkBytes*float64(time.Second)))
}

// senders returns the workers that have sent data to peers, as the root or as relays.
func (a *audience) senders(root bool) (indexes []int) {
	for i := range a.c.Workers {
		w := a.c.Worker(i)
		if w.Served().PeerBytes.Load() > 0 && root == (w.Peers().ReceivedBytes.Load() == 0) {
			indexes = append(indexes, i)
		}
	}
	if len(indexes) == 0 {
		a.t.Fatal("no broadcast is in progress")
	}
	return indexes
}

// TestShuffledRecordsKeepOneCopy has all clients read different records of the same blocks.
func TestShuffledRecordsKeepOneCopy(t *testing.T) {
	const clients, records, recordBytes = 8, 512, 64 << 10
	a := newAudience(t, Config{Workers: clients}, true)
	a.publish(records * recordBytes)

	for range 3 {
		order := a.n.Rand().Perm(records)
		a.read = func(_ context.Context, i int, f *client.File) (err error) {
			for ; i < records && err == nil; i += clients {
				offset := int64(order[i]) * recordBytes
				err = verifyModel(f, offset, offset+recordBytes)
			}
			return err
		}

		if a.load(clients, nil).fromPeers > 0 {
			t.Error("an epoch has made extra copies")
		}
		a.advance(10 * time.Second)
	}
}

// TestHotSmallFile checks that a small file spreads if, and only if, it is read at a high rate.
func TestHotSmallFile(t *testing.T) {
	for reads, wantCopies := range map[int]float64{10: 0, 400: 5} {
		a := newAudience(t, Config{Workers: 6}, true)
		a.publish(16 << 10)
		a.read = func(ctx context.Context, i int, _ *client.File) (err error) {
			for k := 0; k < reads && err == nil; k++ {
				_, err = a.clients[i].ReadFile(ctx, a.path)
			}
			return err
		}

		if r := a.load(6, nil); r.fromPeers != wantCopies || r.store != 1 {
			t.Errorf("%d reads each: want %v extra copies", reads, wantCopies)
		}
	}
}

// TestOpposedTrees makes two workers each other's parent, as two roots with different lists could.
// Neither may wait for the other.
func TestOpposedTrees(t *testing.T) {
	a := newAudience(t, Config{Workers: 3}, true)
	a.publish(1 << 20)

	a.read = func(ctx context.Context, _ int, f *client.File) error {
		return workloads.Parallel(ctx, a.nodes[0], 2, 2, func(ctx context.Context, i int) error {
			conn, err := a.nodes[0].Dial(a.c.WorkerAddress(1 + i))
			if err != nil {
				return err
			}

			stream, err := proto.NewDataClient(conn).ReadForPeer(ctx, &proto.ReadForPeerRequest{
				File: refOf(f), Length: a.size, Ancestors: []string{a.c.WorkerAddress(2 - i), a.c.WorkerAddress(0)},
			})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		})
	}

	if r := a.load(1, nil); r.slowest > time.Second || r.peerFailures > 0 || r.store != 1 {
		t.Error("want both reads to end at once, with one copy from the store")
	}
}

// TestStalledClientHoldsNoPeer sends a NO_CACHE read to each worker, and stops receiving. The
// worker that lacks the block must not take more from its peer than it can pass on.
func TestStalledClientHoldsNoPeer(t *testing.T) {
	a := newAudience(t, Config{Workers: 2}, false)
	a.publish(24 << 20)
	a.load(1, nil)

	a.read = func(ctx context.Context, i int, f *client.File) error {
		conn, err := a.nodes[i].Dial(a.c.WorkerAddress(i))
		if err != nil {
			return err
		}

		stream, err := proto.NewDataClient(conn).Read(ctx,
			&proto.ReadRequest{File: refOf(f), Length: a.size, ReadType: proto.ReadType(dfs.ReadNoCache)})
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}

	if r := a.load(2, nil); r.fromPeers == 0 || r.fromPeers == 1 || r.busiestPeer != r.fromPeers {
		t.Error("want the read to stop midway, with nothing in flight between the workers")
	}
}

func refOf(f *client.File) *proto.FileRef {
	s := f.Status()
	return &proto.FileRef{
		Inode: uint64(s.ID), Version: s.Version, Length: s.Length, BlockSize: s.BlockSize,
		MountId: uint64(s.MountID), UfsPath: s.UfsPath, Fingerprint: s.Fingerprint, Persisted: true,
		Token: []byte(s.Token),
	}
}
