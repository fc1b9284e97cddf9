package host

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
)

// BulkData is the option of a stream that moves much data. A connection has one goroutine for each
// direction, and clouds limit the rate of a TCP flow, so such streams are spread over several.
type BulkData struct{ grpc.EmptyCallOption }

// bulkStreamsPerConn is the number of bulk streams on every connection from which another is opened.
// Streams that wait for an under store move little, and each connection costs its server memory.
const bulkStreamsPerConn = 4

// spreadConn is a connection that opens further ones for bulk streams. Those close their sockets
// when they have been idle.
type spreadConn struct {
	*grpc.ClientConn
	dialMore func() (*grpc.ClientConn, error)
	most     int

	mu     sync.Mutex
	conns  []*loadedConn // the first is ClientConn
	closed bool
}

type loadedConn struct {
	*grpc.ClientConn
	streams atomic.Int64 // bulk streams
}

func newSpreadConn(first *grpc.ClientConn, most int, dialMore func() (*grpc.ClientConn, error)) *spreadConn {
	return &spreadConn{ClientConn: first, dialMore: dialMore, most: most, conns: []*loadedConn{{ClientConn: first}}}
}

// NewStream implements grpc.ClientConnInterface.
func (c *spreadConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	for _, o := range options {
		if _, bulk := o.(BulkData); bulk {
			conn := c.acquire()
			release := sync.OnceFunc(func() { conn.streams.Add(-1) })
			options = append([]grpc.CallOption{grpc.OnFinish(func(error) { release() })}, options...)
			stream, err := conn.NewStream(ctx, desc, method, options...)
			if err != nil {
				release()
			}
			return stream, err
		}
	}
	return c.ClientConn.NewStream(ctx, desc, method, options...)
}

// acquire counts a stream on the first connection that has room, or else on the least loaded.
func (c *spreadConn) acquire() *loadedConn {
	c.mu.Lock()
	defer c.mu.Unlock()

	best := c.conns[0]
	for _, conn := range c.conns {
		if best.streams.Load() >= bulkStreamsPerConn && conn.streams.Load() < best.streams.Load() {
			best = conn
		}
	}

	if best.streams.Load() >= bulkStreamsPerConn && len(c.conns) < c.most && !c.closed {
		if conn, err := c.dialMore(); err == nil { // It does not wait for the server.
			best = &loadedConn{ClientConn: conn}
			c.conns = append(c.conns, best)
		}
	}

	best.streams.Add(1)
	return best
}

// Close implements Conn.
func (c *spreadConn) Close() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.closed = true
	for _, conn := range c.conns {
		err = errors.Join(err, conn.Close())
	}
	return err
}
