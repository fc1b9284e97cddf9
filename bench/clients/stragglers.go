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

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// The file that stragglers read is longer than a stream's window, so that the worker is left with bytes that it cannot send.
const (
	longPath   = dfs.Path("/long")
	longBytes  = 16 << 20
	straggling = "beside slow and dead ones"
)

// besideStragglers is the phase at a pace once more, so that the two can be compared. Slow clients share the others' connections. Dead ones
// have gone as a machine does that loses power: the servers are not told.
//
// They are no members: what they wait for is in no quantile. They are made before the phase begins, so that its CPU time is that of bearing
// them. The dead die one after the other meanwhile, and only the last ones still have a lease that a change must wait for.
func (f *fleet) besideStragglers() (Phase, error) {
	long := bytes.Repeat(content(0), longBytes/fileBytes)
	if err := f.all[0].c.WriteFile(f.ctx, longPath, long, client.WithWriteType(dfs.WriteMustCache)); err != nil {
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
		w := &wire{Host: host.NewReal()}
		defer w.close()
		if c, _, err = f.straggler(ctx, w, 2*i+1); err != nil {
			return Phase{}, err
		}
		w.cut.Store(true)
		_ = c.Close() // nobody hears of it, and it costs this process nothing more
	}
	sipped := make(chan error, 1)
	go func() { sipped <- sip(ctx, slow) }()
	p, err := f.phase(straggling, func() { f.work(f.cfg.Pause) })
	stop()
	return p, errors.Join(err, <-sipped)
}

// straggler makes a client that holds all that one can: a session, the promised status of a file that a member will change, half a write and half a read.
func (f *fleet) straggler(ctx context.Context, h host.Host, i int) (*client.Client, *client.File, error) {
	c, err := f.c.Client(func(cfg *client.Config) { cfg.Host, cfg.Timeout, cfg.KeepStatuses = h, patience, true })
	if err != nil {
		return nil, nil, err
	}
	file, err := halfWay(ctx, c, dfs.Path(fmt.Sprintf("/unfinished%d", i)))
	if err == nil {
		_, err = c.Stat(ctx, f.all[i%len(f.all)].path)
	}
	if err != nil {
		_ = c.Close()
		return nil, nil, fmt.Errorf("clients: straggler %d: %w", i, err)
	}
	return c, file, nil
}

// halfWay begins a write and a read, which end with ctx.
func halfWay(ctx context.Context, c *client.Client, path dfs.Path) (*client.File, error) {
	file, err := c.Open(ctx, longPath)
	if err != nil {
		return nil, err
	}
	w, err := c.Create(ctx, path, client.WithWriteType(dfs.WriteMustCache))
	if err == nil {
		_, err = w.Write(make([]byte, dfs.PageSizeBytes))
	}
	if err == nil {
		_, err = file.Read(make([]byte, longBytes)) // asks for all, and takes the first page
	}
	return file, err
}

// sip reads 4 KiB a second of each file until ctx ends. Slow clients must be served rightly, too.
// They are behind the first page when it begins, and it ends before their files do.
func sip(ctx context.Context, files []*client.File) error {
	got, want := make([]byte, fileBytes), content(0)
	for left := (longBytes - dfs.PageSizeBytes) / fileBytes; left > 0 && ctx.Err() == nil; left-- {
		for i, file := range files {
			if n, err := file.Read(got); ctx.Err() == nil && !bytes.Equal(got[:n], want) {
				return errors.Join(fmt.Errorf("clients: slow client %d did not get the next bytes of %s", i, longPath), err)
			}
		}
		sleep(ctx, time.Second)
	}
	return nil
}

// wire is a host whose connections pass through this process. Once it is cut they stay open and carry nothing.
// To close a client would not do: the servers would hear of it and free everything at once.
// One thing is unlike a dead machine: this kernel goes on acknowledging, so that gRPC's pings find it out and not TCP.
type wire struct {
	host.Host
	cut atomic.Bool

	mu   sync.Mutex
	ends []func() error
}

// Dial implements host.Host.
func (w *wire) Dial(target string) (host.Conn, error) {
	address, err := w.before(target)
	if err != nil {
		return nil, err
	}
	return w.Host.Dial(address)
}

// before gives an address that leads to target, for one connection.
// A client that connects again is refused, and so cannot come back to life.
func (w *wire) before(target string) (string, error) {
	far, err := net.Dial("tcp", target)
	if err != nil {
		return "", err
	}
	w.own(far.Close)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	w.own(l.Close)
	go func() {
		defer l.Close()
		if near, err := l.Accept(); err == nil {
			defer near.Close()
			go w.carry(near, far)
			w.carry(far, near)
		}
	}()
	return l.Addr().String(), nil
}

// carry passes bytes on, and never the end of a connection.
func (w *wire) carry(to, from net.Conn) {
	room := make([]byte, 32<<10)
	for {
		n, err := from.Read(room)
		if err != nil || w.cut.Load() {
			return
		}
		if _, err := to.Write(room[:n]); err != nil {
			return
		}
	}
}

// own notes something that close has to end.
func (w *wire) own(end func() error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ends = append(w.ends, end)
}

// close is for when the wire's client is closed.
func (w *wire) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, end := range w.ends {
		_ = end()
	}
}
