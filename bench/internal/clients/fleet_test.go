//go:build e2e

package clients

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestForEach checks that each index is processed once, that the concurrency limit holds, and that
// the error with the lowest index is returned.
func TestForEach(t *testing.T) {
	for _, tt := range []struct {
		n, concurrency int
		fail           []int
		want           string
	}{{0, 3, nil, ""}, {1, 3, nil, ""}, {100, 1, nil, ""}, {100, 7, nil, ""}, {100, 7, []int{80, 20, 50}, "20"},
		{5, 100, []int{4}, "4"}} {
		var now, most atomic.Int32
		done := make([]atomic.Int32, tt.n)
		err := forEach(tt.n, tt.concurrency, func(i int) error {
			n := now.Add(1)
			defer now.Add(-1)
			for before := most.Load(); n > before && !most.CompareAndSwap(before, n); before = most.Load() {
			}
			done[i].Add(1)
			if slices.Contains(tt.fail, i) {
				return errors.New(strings.Repeat("x", i))
			}
			return nil
		})
		if (err == nil) != (tt.want == "") || (err != nil && len(err.Error()) != slices.Min(tt.fail)) {
			t.Errorf("%+v: %v", tt, err)
		}

		if int(most.Load()) > tt.concurrency {
			t.Errorf("%+v: %d at a time", tt, most.Load())
		}

		for i := range done {
			if n := done[i].Load(); n != 1 {
				t.Errorf("%+v: %d was done %d times", tt, i, n)
			}
		}
	}
}

// TestSleep checks that sleep returns false for a canceled context, even with a zero duration.
func TestSleep(t *testing.T) {
	over, end := context.WithCancel(t.Context())
	end()

	for _, tt := range []struct {
		ctx  context.Context
		d    time.Duration
		want bool
	}{{t.Context(), 0, true}, {t.Context(), time.Microsecond, true}, {over, 0, false}, {over, time.Hour, false}} {
		if got := sleep(tt.ctx, tt.d); got != tt.want {
			t.Errorf("%v, %v: %v", tt.ctx, tt.d, got)
		}
	}
}

// TestDo checks that a failed operation's latency and error are both recorded, and that the
// latency includes the time by which the operation was late.
func TestDo(t *testing.T) { testenv.Virtual(t, testDo) }

func testDo(t *testing.T) {
	m := &member{}
	broken := errors.New("broken")
	for i, want := range []error{nil, broken} {
		m.do(t.Context(), func(context.Context) error { return want }, time.Now().Add(-time.Second))
		if !errors.Is(m.err, want) || len(m.latencies) != i+1 || m.latencies[i] < time.Second {
			t.Errorf("%v: %+v", want, m)
		}
	}

	if p := summarize("x", []*member{m}); p.Operations != 2 || !errors.Is(p.firstFailure, broken) {
		t.Errorf("%+v", p)
	}
}

// TestProfiles checks that both profiles of both servers are saved on request, and that an HTTP
// error leaves no file.
func TestProfiles(t *testing.T) { testenv.Virtual(t, testProfiles) }

func testProfiles(t *testing.T) {
	requests := atomic.Int32{}
	server := testenv.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		_, _ = io.WriteString(w, "profile of "+r.URL.Path)
	}))
	defer server.Close()

	refusing := testenv.NewHTTPServer(http.NotFoundHandler())
	defer refusing.Close()

	address := func(s *httptest.Server) string { return strings.TrimPrefix(s.URL, "http://") }
	f := &fleet{ctx: t.Context(), httpAddrs: map[string]string{"master": address(server), "worker": address(server)}}
	if err := f.profiles(); err != nil || requests.Load() != 0 {
		t.Errorf("without a directory: %v, %d requests", err, requests.Load())
	}

	f.cfg.Profiles = t.TempDir()
	if err := f.profiles(); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"master-heap", "master-goroutine", "worker-heap", "worker-goroutine"} {
		_, kind, _ := strings.Cut(name, "-")
		if b, err := os.ReadFile(filepath.Join(f.cfg.Profiles, name+".pprof")); err != nil ||
			string(b) != "profile of /debug/pprof/"+kind {
			t.Errorf("%s: %q, %v", name, b, err)
		}
	}

	f.cfg.Profiles, f.httpAddrs = t.TempDir(), map[string]string{"master": address(refusing)}
	if err := f.profiles(); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("a server without profiles: %v", err)
	}
	if left, err := os.ReadDir(f.cfg.Profiles); err != nil || len(left) > 0 {
		t.Errorf("%v, %v", left, err)
	}
}

// failing is a host whose Dial always fails.
type failing struct{ host.Host }

func (failing) Dial(string, ...grpc.DialOption) (host.Conn, error) {
	return nil, errors.New("no route")
}

// TestConnPoolDialError checks that a dial error is returned and not cached.
func TestConnPoolDialError(t *testing.T) {
	for _, count := range []int{0, 2} {
		l := newConnPool(failing{}, count)
		if conn, err := l.host(1).Dial("master"); err == nil || conn != nil || len(l.open) != 0 {
			t.Errorf("%d shared: %v, %v, %d kept", count, conn, err, len(l.open))
		}
		l.close()
	}
}
