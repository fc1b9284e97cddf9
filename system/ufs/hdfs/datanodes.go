package hdfs

import (
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/host"
)

const (
	dialTimeout = 5 * time.Second
	// probeInterval is the pause between two probes of a failed DataNode.
	probeInterval = 3 * time.Second
	// maxAvoidance is how long a DataNode that stays silent is avoided. By default, the NameNode
	// stops offering it after 10.5 minutes.
	maxAvoidance = 15 * time.Minute
)

// dataNode is a DataNode as the NameNode describes it.
type dataNode struct {
	info protoreflect.Message // a DatanodeInfoProto
	// host is the name or the IP address by which the configuration says to reach the DataNode.
	host string
}

func (d dataNode) idField(name protoreflect.Name) protoreflect.Value {
	return field(field(d.info, "id").Message(), name)
}

// addressOn returns host with one of the DataNode's ports.
func (d dataNode) addressOn(host string, port protoreflect.Name) string {
	return net.JoinHostPort(host, strconv.FormatUint(d.idField(port).Uint(), 10))
}

// address returns the address for the transfer of blocks.
func (d dataNode) address() string { return d.addressOn(d.host, "xferPort") }

// hasAddress reports whether another DataNode may know this one by the given address.
func (d dataNode) hasAddress(address string) bool {
	port := ":" + d.idField("xferPort").String()
	return address == d.idField("ipAddr").String()+port || address == d.idField("hostName").String()+port
}

// dataNodesOf returns the DataNodes of a LocatedBlockProto.
func (s *Store) dataNodesOf(block protoreflect.Message) []dataNode {
	locations := field(block, "locs").List()
	nodes := make([]dataNode, locations.Len())
	for i := range nodes {
		nodes[i].info = locations.Get(i).Message()
		nodes[i].host = nodes[i].idField("ipAddr").String()
		if s.pool.options.UseDatanodeHostname {
			nodes[i].host = nodes[i].idField("hostName").String()
		}
	}
	return nodes
}

// failedDataNodes holds the DataNodes that have failed and have not answered a probe since. The
// NameNode offers a dead DataNode for minutes, so all writes of a store share this knowledge. The
// library keeps its own for the reads of replicated files. It is safe for concurrent use.
type failedDataNodes struct {
	h    host.Host
	ctx  context.Context // ends the probes
	stop context.CancelFunc

	mu        sync.Mutex
	byAddress map[string]dataNode
}

func newFailedDataNodes(h host.Host) *failedDataNodes {
	f := &failedDataNodes{h: h, byAddress: map[string]dataNode{}}
	f.ctx, f.stop = context.WithCancel(context.Background())
	return f
}

// add records a failure of d, and probes d in the background until it answers.
func (f *failedDataNodes) add(d dataNode) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.byAddress[d.address()]; known {
		return
	}

	f.byAddress[d.address()] = d
	f.h.Go("hdfs-probe", func() {
		ctx, cancel := context.WithTimeout(f.ctx, maxAvoidance)
		defer cancel()
		for f.h.Sleep(ctx, probeInterval) == nil {
			if d.answers(ctx) {
				break
			}
		}

		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.byAddress, d.address())
	})
}

func (f *failedDataNodes) has(d dataNode) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, known := f.byAddress[d.address()]
	return known
}

func (f *failedDataNodes) all() (nodes []dataNode) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.byAddress {
		nodes = append(nodes, d)
	}
	return nodes
}

// answers reports whether the DataNode closes a connection that has ended without a request. A
// successful dial would prove less, because the kernel also accepts connections for a hung process.
func (d dataNode) answers(ctx context.Context) bool {
	conn, err := dial(ctx, "tcp", d.address())
	if err != nil {
		return false
	}
	defer conn.Close()

	if conn.SetDeadline(time.Now().Add(dialTimeout)) != nil || conn.(*net.TCPConn).CloseWrite() != nil {
		return false
	}
	_, err = io.Copy(io.Discard, conn)
	return err == nil
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

var dial dialFunc = (&net.Dialer{Timeout: dialTimeout, KeepAlive: 15 * time.Second}).DialContext

// dialWithTimeout returns a function that opens connections on which each read and write fails
// after timeout. The library sets no deadline for its handshakes. A deadline for a whole call would
// also leave no time for the next DataNode after one has hung.
func dialWithTimeout(timeout time.Duration) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &timeoutConn{Conn: conn, timeout: timeout}, nil
	}
}

// timeoutConn is a connection with a timeout for each read and write. SetDeadline must not be
// called concurrently with those.
type timeoutConn struct {
	net.Conn
	timeout  time.Duration
	deadline time.Time // zero if there is none
}

// SetDeadline sets a limit in addition to the timeout.
func (c *timeoutConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return nil
}

func (c *timeoutConn) limit() time.Time {
	limit := time.Now().Add(c.timeout)
	if !c.deadline.IsZero() && c.deadline.Before(limit) {
		return c.deadline
	}
	return limit
}

func (c *timeoutConn) Read(p []byte) (int, error) {
	_ = c.SetReadDeadline(c.limit()) // The read reports a closed connection.
	return c.Conn.Read(p)
}

func (c *timeoutConn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(c.limit()) // The write reports a closed connection.
	return c.Conn.Write(p)
}
