//go:build e2e

package clients

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// TestBlackholeHost checks that once the proxy stops forwarding, the server receives nothing, not
// even the end of the client's connection, until the proxy itself is closed.
func TestBlackholeHost(t *testing.T) { testenv.Virtual(t, testBlackholeHost) }

func testBlackholeHost(t *testing.T) {
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	l, err := sockets.Listen("127.0.0.1:0")
	ok(err)
	defer l.Close()

	w := &blackholeHost{}
	defer w.close()

	address, err := w.proxyTo(l.Addr().String())
	ok(err)
	near, err := sockets.Dial(t.Context(), address)
	ok(err)
	far, err := l.Accept()
	ok(err)
	defer far.Close()

	receive := func(within time.Duration) error {
		ok(far.SetReadDeadline(time.Now().Add(within)))
		_, err := far.Read(make([]byte, 1))
		return err
	}

	_, err = near.Write([]byte{1})
	ok(errors.Join(err, receive(time.Minute)))
	w.cut.Store(true)
	_, err = near.Write([]byte{2})
	ok(errors.Join(err, near.Close()))
	if err := receive(50 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read after the cut: %v", err)
	}

	w.close()
	if err := receive(time.Minute); !errors.Is(err, io.EOF) {
		t.Errorf("read after closing the proxy: %v", err)
	}
}

// TestReadSlowly checks that wrong or missing data is an error, and that cancellation is not.
func TestReadSlowly(t *testing.T) { testenv.Virtual(t, testReadSlowly) }

func testReadSlowly(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	if _, err := startPartialIO(t.Context(), c, "/unfinished"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a straggler without its file: %v", err)
	}

	ended, end := context.WithCancel(t.Context())
	end()

	for _, data := range [][]byte{content(1), content(0)[:9], nil} {
		if err := c.WriteFile(t.Context(), string(longPath), data); err != nil {
			t.Fatal(err)
		}

		f, err := c.Open(t.Context(), string(longPath))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()

		if err := readSlowly(t.Context(), []*client.File{f}); err == nil ||
			!strings.Contains(err.Error(), "slow client 0") {
			t.Errorf("%d bytes: %v", len(data), err)
		}
		if err := readSlowly(ended, []*client.File{f}); err != nil {
			t.Error(err)
		}
	}
}
