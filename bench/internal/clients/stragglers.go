package clients

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/sockets"
)

// Slow and dead clients ("stragglers") start reading the file at longPath. The file is larger than
// a gRPC stream's flow-control window, so the worker blocks while sending it.
const (
	longPath       = dfs.Path("/long")
	longBytes      = 16 << 20
	stragglerPhase = "with slow and dead clients"
)

// runWithStragglers repeats the phase in which clients pause between operations, now with slow and
// dead clients ("stragglers") also connected. Slow clients share connections with the ordinary
// clients. Dead clients go silent without closing their connections, as after a power loss.
//
// The stragglers' latencies are not measured. They are created before the phase, so that their
// setup does not count toward its CPU time. As a result, the cache leases of all but the last few
// dead clients have expired when the phase starts, and no longer delay mutations.
func (f *fleet) runWithStragglers() (Phase, error) {
	long := bytes.Repeat(content(0), longBytes/fileBytes)
	if err := f.all[0].c.WriteFile(f.ctx, string(longPath), long,
		client.WithWriteType(dfs.WriteMustCache)); err != nil {
		return Phase{}, err
	}

	ctx, stop := context.WithCancel(f.ctx)
	defer stop()

	var slow []*client.File
	for i := range f.cfg.Stragglers {
		c, file, err := f.straggler(ctx, f.shared.host(i), 2*i)
		if err != nil {
			return Phase{}, err
		}
		defer c.Close()

		slow = append(slow, file)
		w := &blackholeHost{Host: host.NewReal()}
		defer w.close()

		c, _, err = f.straggler(ctx, w, 2*i+1)
		if err != nil {
			return Phase{}, err
		}

		w.cut.Store(true)
		_ = c.Close() // the servers do not see this, because the proxy is cut
	}

	slowErr := make(chan error, 1)
	go func() { slowErr <- readSlowly(ctx, slow) }()
	p, err := f.phase(stragglerPhase, func() { f.work(f.cfg.ThinkTime) })
	stop()
	return p, errors.Join(err, <-slowErr)
}

// straggler creates a client that is to become slow or dead. The client holds every kind of server
// resource: a session, a cache lease on a file that another client will change, an unfinished write
// and an unfinished read.
func (f *fleet) straggler(ctx context.Context, h host.Host, i int) (*client.Client, *client.File, error) {
	c, err := f.c.Client(func(cfg *hostclient.Config) {
		cfg.Host = h
		cfg.Timeout = opTimeout
		cfg.MetadataCache = true
	})
	if err != nil {
		return nil, nil, err
	}

	file, err := startPartialIO(ctx, c, dfs.Path(fmt.Sprintf("/unfinished%d", i)))
	if err == nil {
		_, err = c.Stat(ctx, string(f.all[i%len(f.all)].path))
	}
	if err != nil {
		_ = c.Close()
		return nil, nil, fmt.Errorf("clients: straggler %d: %w", i, err)
	}
	return c, file, nil
}

// startPartialIO starts a write and a read, and leaves both unfinished until ctx is done.
func startPartialIO(ctx context.Context, c *client.Client, path dfs.Path) (*client.File, error) {
	file, err := c.Open(ctx, string(longPath))
	if err != nil {
		return nil, err
	}

	w, err := c.Create(ctx, string(path), client.WithWriteType(dfs.WriteMustCache))
	if err == nil {
		_, err = w.Write(make([]byte, dfs.PageSizeBytes))
	}
	if err == nil {
		// Requests the whole file but consumes only the first page.
		_, err = file.Read(make([]byte, longBytes))
	}
	return file, err
}

// readSlowly reads and verifies 4 KiB per second from each file until ctx is done. It starts after
// the first page and stops before the end of the file.
func readSlowly(ctx context.Context, files []*client.File) error {
	got := make([]byte, fileBytes)
	want := content(0)
	for left := (longBytes - dfs.PageSizeBytes) / fileBytes; left > 0 && ctx.Err() == nil; left-- {
		for i, file := range files {
			if n, err := file.Read(got); ctx.Err() == nil && !bytes.Equal(got[:n], want) {
				return errors.Join(fmt.Errorf("clients: slow client %d read wrong data from %s", i, longPath), err)
			}
		}
		sleep(ctx, time.Second)
	}
	return nil
}

// blackholeHost is a host whose connections go through a proxy in this process. Once cut is set,
// they stay open but carry nothing, so the servers cannot free the client's resources at once.
// Unlike with a dead machine, the kernel still acknowledges packets, so gRPC keepalives rather than
// TCP detect the failure.
type blackholeHost struct {
	host.Host
	cut atomic.Bool

	mu      sync.Mutex
	closers []func() error
}

// Dial implements host.Host.
func (w *blackholeHost) Dial(target string, _ ...grpc.DialOption) (host.Conn, error) {
	address, err := w.proxyTo(target)
	if err != nil {
		return nil, err
	}
	return w.Host.Dial(address)
}

// proxyTo returns the address of a proxy to target. It accepts only one connection, so a dead
// client cannot reconnect.
func (w *blackholeHost) proxyTo(target string) (string, error) {
	far, err := sockets.Dial(context.Background(), target)
	if err != nil {
		return "", err
	}

	w.onClose(far.Close)
	l, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		return "", err
	}

	w.onClose(l.Close)
	go func() {
		defer l.Close()
		if near, err := l.Accept(); err == nil {
			defer near.Close()
			go w.forward(near, far)
			w.forward(far, near)
		}
	}()
	return l.Addr().String(), nil
}

// forward copies data between two connections until w.cut is set or either side fails. It closes
// neither connection, so the server does not notice when the client goes away.
func (w *blackholeHost) forward(to, from net.Conn) {
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if err != nil || w.cut.Load() {
			return
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

// onClose registers a function for close to call.
func (w *blackholeHost) onClose(end func() error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closers = append(w.closers, end)
}

// close closes the proxies. The client must be closed first.
func (w *blackholeHost) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, end := range w.closers {
		_ = end()
	}
}
