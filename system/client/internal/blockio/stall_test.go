package blockio

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestStallDetector checks that a blocked stream operation is canceled within one polling interval
// after its time limit, and that short operations and idle time do not count as stalls.
func TestStallDetector(t *testing.T) {
	const interval = time.Second
	for name, tt := range map[string]struct {
		limit  int64
		idle   time.Duration // idle time before the first operation
		steps  []time.Duration
		stalls bool
	}{
		"short steps": {
			1, 0, []time.Duration{900 * time.Millisecond, 900 * time.Millisecond, 900 * time.Millisecond}, false,
		},
		"no operations":    {1, time.Minute, nil, false},
		"idle, then short": {1, time.Minute, []time.Duration{time.Second / 2}, false},
		"hangs at once":    {1, 0, []time.Duration{time.Hour}, true},
		"hangs after idle": {1, 3*time.Second + 700*time.Millisecond, []time.Duration{time.Hour}, true},
		"hangs after others": {
			1, 0, []time.Duration{300 * time.Millisecond, 900 * time.Millisecond, time.Hour}, true,
		},
		"below a higher limit": {5, 0, []time.Duration{4900 * time.Millisecond, 4900 * time.Millisecond}, false},
		"above a higher limit": {5, 1500 * time.Millisecond, []time.Duration{time.Hour}, true},
	} {
		inVirtualTime(t, session.Config{Timeout: 2 * interval}, clienttest.Scripts{nil}, func(
			h host.Host, c *Client, _ []*clienttest.FakeMaster,
		) {
			ctx, cancel := h.WithCancel(context.Background())
			defer cancel()

			w := c.core.newStallDetector(ctx, cancel, storeUser{})
			w.limit.Store(tt.limit)
			_ = h.Sleep(ctx, tt.idle)

			for i, d := range tt.steps {
				spent := clienttest.Took(h, func() { _ = w.during(func() error { return h.Sleep(ctx, d) }) })
				lowest, peak := time.Duration(tt.limit)*interval, time.Duration(tt.limit+1)*interval
				if last := i == len(tt.steps)-1; last && tt.stalls && (spent < lowest || spent > peak) {
					t.Errorf("%s: canceled after %v, want %v to %v", name, spent, lowest, peak)
				}
			}

			if w.stalled.Load() != tt.stalls {
				t.Errorf("%s: stalled %v, want %v", name, w.stalled.Load(), tt.stalls)
			}
		})
	}
}

// TestStallDetectorEnds checks that the detector's goroutine ends with its stream.
func TestStallDetectorEnds(t *testing.T) {
	inVirtualTime(t, session.Config{Timeout: time.Hour}, clienttest.Scripts{nil}, func(
		h host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		spent := clienttest.Took(h, func() {
			ctx, cancel := h.WithCancel(context.Background())
			w := c.core.newStallDetector(ctx, cancel, storeUser{})
			_ = h.Sleep(ctx, time.Minute)
			cancel()
			_ = h.Sleep(context.Background(), time.Minute)
			if w.stalled.Load() {
				t.Error("a stream that ended counts as a stall")
			}
		})
		if spent != 2*time.Minute {
			t.Errorf("it took %v", spent)
		}
	})
}

// TestStalledErrors checks the kind and message of a stall error.
func TestStalledErrors(t *testing.T) {
	w := &stallDetector{interval: 15 * time.Second}
	w.limit.Store(2)
	err := stalledError("write to worker", "w:1", "took no data", w)
	want := `write to worker "w:1": unavailable: it took no data for 30s: ` +
		`check whether it is paused, and check its disks and the under store`
	if !session.Retryable(err) || err.Error() != want {
		t.Errorf("got %q, want %q", err, want)
	}
}

// newSearcher returns an upload for testing beginSearch.
func newSearcher(c *Client, ctx context.Context) *upload {
	return &upload{c: c.core, ctx: ctx, path: "/f"}
}

// TestSearches checks when an upload restarts its time limit for finding another worker. Quick
// failures and stalls must not restart it, the failure of a long-lived stream must, and it restarts
// at most maxSearches times.
func TestSearches(t *testing.T) {
	const timeout = 10 * time.Second
	failure := dfs.Errorf(dfs.Unavailable, "write", "w:1", "x")
	inVirtualTime(t, session.Config{Timeout: timeout}, clienttest.Scripts{nil}, func(
		h host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		u := newSearcher(c, ctx)
		fails := func(after time.Duration, stalled bool) error {
			u.stall = &stallDetector{}
			u.stall.stalled.Store(stalled)
			u.steady = h.Now()
			_ = h.Sleep(ctx, after)
			return u.beginSearch(failure)
		}

		for i, step := range []struct {
			after    time.Duration
			stalled  bool
			searches int
			expired  bool
		}{
			{time.Hour, false, 1, false},
			{3 * time.Second, false, 1, false},
			{6 * time.Second, false, 1, false},
			{2 * time.Second, false, 1, true}, // 11 seconds have passed, which exceeds the timeout.
			{11 * time.Second, true, 1, true}, // A stall does not restart the time limit.
			{11 * time.Second, false, 2, false},
		} {
			if err := fails(step.after, step.stalled); err != nil || u.searches != step.searches ||
				u.search.Expired() != step.expired {
				t.Fatalf("step %d: %v, %d searches, expired %v; want %+v", i, err, u.searches, u.search.Expired(), step)
			}
		}

		for range maxSearches - 2 {
			if err := fails(time.Hour, false); err != nil {
				t.Fatal(err)
			}
		}

		if err := fails(time.Hour, false); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("search %d: got %v, want Unavailable", u.searches, err)
		}
	})
}
