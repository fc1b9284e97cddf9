//go:build e2e

package clients

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestTooManyConnections checks that exceeding the file descriptor limit fails early and suggests a
// maximum.
func TestTooManyConnections(t *testing.T) {
	for _, cfg := range []Config{{Clients: 1 << 30}, {Clients: 1, Connections: 1 << 30}} {
		if _, err := Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "at most") {
			t.Errorf("%+v: %v", cfg, err)
		}
	}
}

// TestSummarize checks the quantiles, the per-client ranges and the error count.
func TestSummarize(t *testing.T) {
	ms := func(values ...int) (out []time.Duration) {
		for _, v := range values {
			out = append(out, time.Duration(v)*time.Millisecond)
		}
		return out
	}

	all := []*member{
		{number: 0, latencies: ms(10, 30)}, {number: 1, latencies: ms(1, 1, 1, 1)},
		{number: 2, latencies: ms(5), err: errors.New("boom")},
	}
	p := summarize("x", all)
	if p.Operations != 7 || p.Median.Round(10*time.Microsecond) != time.Millisecond || p.Max != 30*time.Millisecond ||
		p.MinOps != 1 || p.MaxOps != 4 ||
		p.Slowest != 20*time.Millisecond || p.Fastest != time.Millisecond || p.errors != 1 ||
		!strings.Contains(p.firstFailure.Error(), "client 2: boom") {
		t.Errorf("%+v", p)
	}

	if all[0].latencies != nil {
		t.Error("summarize did not clear the latencies")
	}
	if p := summarize("x", []*member{{}}); p.MinOps != 0 || p.Slowest != 0 || p.Fastest != math.MaxInt64 {
		t.Errorf("a client that did nothing: %+v", p)
	}
}

// TestContents checks that the shared files' contents are deterministic and distinct.
func TestContents(t *testing.T) {
	seen := map[string]int{}
	for i := range maxSharedFiles {
		b := content(i)
		if other, ok := seen[string(b)]; ok {
			t.Fatalf("files %d and %d are the same", i, other)
		}
		if !bytes.Equal(b, content(i)) {
			t.Fatalf("the content of file %d is not deterministic", i)
		}
		seen[string(b)] = i
	}
}

// counting is a host that counts dials and closes.
type counting struct {
	host.Host
	dialed, closed int
}

type countedConn struct {
	host.Conn
	c *counting
}

func (c *counting) Dial(string, ...grpc.DialOption) (host.Conn, error) {
	c.dialed++
	return countedConn{nil, c}, nil
}
func (c countedConn) Close() error { c.c.closed++; return nil }

// TestConnPool checks how many connections are dialed and closed with and without sharing, and that
// clients cannot use short-circuit reads.
func TestConnPool(t *testing.T) { testenv.Virtual(t, testConnPool) }

func testConnPool(t *testing.T) {
	for _, test := range []struct{ count, dialed, closed int }{{3, 6, 0}, {0, 20, 20}} {
		c := &counting{Host: host.NewReal()}
		l := newConnPool(c, test.count)
		for i := range 10 {
			h := l.host(i)
			if _, ok := h.(host.SharedDisk); ok {
				t.Error("a client's host implements SharedDisk")
			}

			for _, target := range []string{"master", "worker"} {
				conn, err := h.Dial(target)
				if err != nil {
					t.Fatal(err)
				}
				_ = conn.Close()
			}
		}

		if c.dialed != test.dialed || c.closed != test.closed {
			t.Errorf("%d shared: %d connections made, %d closed", test.count, c.dialed, c.closed)
		}

		l.close()
		if c.closed != c.dialed {
			t.Errorf("%d shared: %d of %d closed in the end", test.count, c.closed, c.dialed)
		}
	}
}
