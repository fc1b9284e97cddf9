package clients

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
)

// TestStragglers: the master has a watch for each subscriber; the servers do not know that the dead are dead; and all others are served beside them.
func TestStragglers(t *testing.T) {
	const subscribed, stragglers = 6, 3
	r, err := Run(t.Context(), Config{Binary: nodetest.Binary(t), Clients: 10, Connections: 2, Subscribed: subscribed, Stragglers: stragglers,
		Pause: 50 * time.Millisecond, For: 400 * time.Millisecond, Statuses: 1, Rec: record.New("clients", io.Discard)})
	if err != nil {
		t.Fatal(err)
	}
	before, beside := r.Phases[2], r.Phases[3]
	if before.Master.Watches < subscribed || beside.Master.Watches < subscribed+stragglers {
		t.Errorf("%d watches, then %d", before.Master.Watches, beside.Master.Watches)
	}
	if beside.Name != straggling || beside.Least < 1 {
		t.Errorf("%s: a client had %d operations", beside.Name, beside.Least)
	}
	if more := beside.Worker.Goroutines - before.Worker.Goroutines; more < 4*stragglers {
		t.Errorf("the worker has %d more goroutines: want a read and a write of each straggler", more)
	}
}

// TestWire: once it is cut the server hears nothing, not even that the client has closed; it does when the wire is taken away.
func TestWire(t *testing.T) {
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ok(err)
	defer l.Close()
	w := &wire{}
	defer w.close()
	address, err := w.before(l.Addr().String())
	ok(err)
	near, err := net.Dial("tcp", address)
	ok(err)
	far, err := l.Accept()
	ok(err)
	defer far.Close()
	hears := func(within time.Duration) error {
		ok(far.SetReadDeadline(time.Now().Add(within)))
		_, err := far.Read(make([]byte, 1))
		return err
	}
	_, err = near.Write([]byte{1})
	ok(errors.Join(err, hears(time.Minute)))
	w.cut.Store(true)
	_, err = near.Write([]byte{2})
	ok(errors.Join(err, near.Close()))
	if err := hears(50 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("over a cut wire: %v", err)
	}
	w.close()
	if err := hears(time.Minute); !errors.Is(err, io.EOF) {
		t.Errorf("without the wire: %v", err)
	}
}

// TestSip: a slow client that gets wrong bytes, or none, fails the phase; the phase's own end does not.
func TestSip(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	if _, err := halfWay(t.Context(), c, "/unfinished"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a straggler without its file: %v", err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	for _, data := range [][]byte{content(1), content(0)[:9], nil} {
		if err := c.WriteFile(t.Context(), longPath, data); err != nil {
			t.Fatal(err)
		}
		f, err := c.Open(t.Context(), longPath)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := sip(t.Context(), []*client.File{f}); err == nil || !strings.Contains(err.Error(), "slow client 0") {
			t.Errorf("%d bytes: %v", len(data), err)
		}
		if err := sip(ended, []*client.File{f}); err != nil {
			t.Error(err)
		}
	}
}
