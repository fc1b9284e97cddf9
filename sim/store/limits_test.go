package store

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// onNode runs f to completion on a new node.
func onNode(t *testing.T, w *world.World, s *Store, f func(n *world.Node, h ufs.Store)) {
	t.Helper()
	n := w.NewNode("client", world.NodeConfig{})
	done := false
	n.Go("test", func() { f(n, s.On(n)); done = true; w.Sched.Stop() })
	if err := w.Sched.Run(w.Sched.Elapsed() + time.Hour); err != nil || !done {
		t.Fatalf("ended %v, %v", done, err)
	}
}

// every returns latencies of exactly d for all requests.
func every(d time.Duration) (l Latencies) {
	for i := range l {
		l[i] = Latency{Median: d}
	}
	return l
}

// TestInvalidModels checks that New rejects an invalid model and names each invalid field.
func TestInvalidModels(t *testing.T) {
	nan := math.NaN()
	for _, test := range []struct {
		m    Model
		want string
	}{
		{Model{Latency: Latencies{Rename: {Median: -1}}}, "rename"},
		{Model{Latency: Latencies{List: {Median: 2, P99: 1}}}, "list"},
		{Model{StreamBytes: -1}, "per stream"},
		{Model{TotalBytes: nan}, "in total"},
		{Model{Requests: -1}, "at a time"},
		{Model{RequestRate: nan}, "requests per second"},
		{Model{ErrorRate: 1}, "error rate"},
		{Model{LostReplies: -0.1}, "lost replies"},
		{Model{Breaks: nan}, "breaks"},
		{Model{ErrorRate: 2, Breaks: 2}, "error rate"},
		{Model{ErrorRate: 2, Breaks: 2}, "breaks"},
	} {
		w := world.New(1)
		if _, err := New(w, "s", test.m); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: %v, want an error with %q", test.m, err, test.want)
		}
		w.Close()
	}

	if err := ObjectStore.Check(); err != nil {
		t.Errorf("the object store: %v", err)
	}
}

// TestInvalidFaults checks that SetFaults rejects invalid faults and keeps the previous ones.
func TestInvalidFaults(t *testing.T) {
	s, _ := empty(t, Model{})
	was := Faults{Slow: 3}
	if err := s.SetFaults(was); err != nil {
		t.Fatal(err)
	}

	for _, bad := range []Faults{
		{Slow: 0.5}, {Slow: -1}, {Slow: math.Inf(1)}, {Slow: math.NaN()}, {Errors: 1.1}, {Errors: math.NaN()},
		{Capacity: -0.1}, {Capacity: 2},
	} {
		if err := s.SetFaults(bad); err == nil || s.faults != was {
			t.Errorf("%+v: %v, in force %+v", bad, err, s.faults)
		}
	}
}

// TestLatencyIsLognormal checks the median and the 99th percentile of a Latency.
func TestLatencyIsLognormal(t *testing.T) {
	l := Latency{Median: 10 * time.Millisecond, P99: 90 * time.Millisecond}
	for z, want := range map[float64]time.Duration{0: l.Median, z99: l.P99, -z99: l.Median * l.Median / l.P99} {
		if got := l.at(z); got < want-time.Microsecond || got > want+time.Microsecond {
			t.Errorf("at %v: %v, want %v", z, got, want)
		}
	}
	if (Latency{}).at(3) != 0 || (Latency{Median: 5}).at(9) != 5 {
		t.Error("a latency without a spread is not constant")
	}
}

// TestRequestsTakeTheirTime checks the latency of requests with and without Faults.Slow, and that a
// mutation takes effect after half of its latency.
func TestRequestsTakeTheirTime(t *testing.T) {
	s, w := empty(t, Model{Latency: every(100 * time.Millisecond)})
	onNode(t, w, s, func(n *world.Node, h ufs.Store) {
		ctx := context.Background()
		for _, slow := range []float64{0, 1, 7} {
			if err := s.SetFaults(Faults{Slow: slow}); err != nil {
				t.Error(err)
			}
			began := n.Now()
			_, err := h.Stat(ctx, "")
			if took, want := n.Now().Sub(began), time.Duration(max(slow, 1)*1e8); err != nil || took < want ||
				took > want+time.Millisecond {
				t.Errorf("slow %v: %v, want %v, %v", slow, took, want, err)
			}
		}

		_ = s.SetFaults(Faults{})
		for name, timeout := range map[string]time.Duration{
			"early": 40 * time.Millisecond, "late": 60 * time.Millisecond,
		} {
			short, cancel := n.WithTimeout(ctx, timeout)
			err := h.Mkdir(short, name, ufs.Attributes{Mode: 0o755})
			cancel()
			_, there := s.Peek(name)
			if err == nil || (there == nil) != (name == "late") {
				t.Errorf("timed out after %v: %v, then %v", timeout, err, there)
			}
		}
	})
}

// TestOutage checks that requests and streams fail without effect during an outage, and resume
// after it.
func TestOutage(t *testing.T) {
	s, w := empty(t, Model{})
	if err := s.Put("f", 5, 3*chunkBytes); err != nil {
		t.Fatal(err)
	}

	onNode(t, w, s, func(_ *world.Node, h ufs.Store) {
		ctx := context.Background()
		r, err := h.Open(ctx, "f", 0, 3*chunkBytes)
		if err != nil {
			t.Error(err)
			return
		}

		writing, err := h.Create(ctx, "g", ufs.CreateOptions{})
		if err != nil {
			t.Error(err)
			return
		}

		p := make([]byte, 2*chunkBytes)
		if n, err := r.Read(p); n != chunkBytes || err != nil {
			t.Errorf("a piece: %d, %v", n, err)
		}

		_ = s.SetFaults(Faults{Down: true})
		n, readErr := r.Read(p)
		taken, writeErr := writing.Write(p)
		if n != 0 || taken != 0 || !dfs.IsKind(readErr, dfs.Unavailable) || !dfs.IsKind(writeErr, dfs.Unavailable) {
			t.Errorf("streams during the outage: %d, %v; %d, %v", n, readErr, taken, writeErr)
		}

		if err := h.Remove(ctx, "f"); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("remove: %v", err)
		}

		_ = s.SetFaults(Faults{})
		if n, err := r.Read(p); n != chunkBytes || err != nil {
			t.Errorf("resumed stream: %d, %v", n, err)
		}
		if _, err := h.Stat(ctx, "f"); err != nil {
			t.Errorf("the file was removed during the outage: %v", err)
		}
	})

	if c := s.Counts(); c.Errors != 3 || c.ReadBytes != 2*chunkBytes || c.WrittenBytes != 0 {
		t.Errorf("counts: %+v", c)
	}
}

// TestConcurrencyLimit checks that requests over the limit are throttled without effect, and that
// Capacity scales the limit.
func TestConcurrencyLimit(t *testing.T) {
	for _, test := range []struct {
		capacity float64
		done     int
	}{{0, 4}, {0.5, 2}} {
		s, w := empty(t, Model{Latency: every(time.Second), Requests: 4})
		_ = s.SetFaults(Faults{Capacity: test.capacity})

		onNode(t, w, s, func(n *world.Node, h ufs.Store) {
			for round := range 3 {
				throttled, left := 0, 10
				end := n.NewEvent()
				for i := range left {
					n.Go("request", func() {
						err := h.Mkdir(context.Background(), fmt.Sprintf("%d-%d", round, i),
							ufs.Attributes{Mode: 0o755})
						if dfs.IsKind(err, dfs.Unavailable) {
							throttled++
						}
						left--
						if left == 0 {
							end.Set()
						}
					})
				}

				_ = end.Wait(context.Background())
				if made := len(names(t, s, "", "")); throttled != 10-test.done || made != (round+1)*test.done {
					t.Errorf("capacity %v, round %d: %d throttled, %d made", test.capacity, round, throttled, made)
				}
			}
		})

		if c := s.Counts(); c.Throttled != uint64(3*(10-test.done)) || c.Requests != 30 {
			t.Errorf("counts: %+v", c)
		}
	}
}

// TestRequestRate checks that the rate limit allows a burst of at most one second's requests.
func TestRequestRate(t *testing.T) {
	s, w := empty(t, Model{RequestRate: 20})
	onNode(t, w, s, func(n *world.Node, h ufs.Store) {
		burst := func() (done int) {
			for range 100 {
				if _, err := h.Stat(context.Background(), ""); err == nil {
					done++
				}
			}
			return done
		}

		for _, test := range []struct {
			pause time.Duration
			want  int
		}{{0, 20}, {0, 0}, {500 * time.Millisecond, 10}, {time.Minute, 20}, {50 * time.Millisecond, 1}} {
			if test.pause > 0 {
				_ = n.Sleep(context.Background(), test.pause)
			}
			if done := burst(); done != test.want {
				t.Errorf("after %v: %d of 100 done, want %d", test.pause, done, test.want)
			}
		}
	})
}

// TestBandwidth checks the per-stream and total bandwidth limits.
func TestBandwidth(t *testing.T) {
	const files, size = 8, 4 << 20
	for _, test := range []struct {
		streams int
		want    time.Duration
	}{{1, 4 * time.Second}, {files, 16 * time.Second}} { // 1 MiB/s per stream, 2 MiB/s in total
		s, w := empty(t, Model{StreamBytes: 1 << 20, TotalBytes: 2 << 20})
		if err := s.Declare(Dataset{Dir: "d", File: "%01d", Files: files, Size: size}); err != nil {
			t.Fatal(err)
		}

		onNode(t, w, s, func(n *world.Node, h ufs.Store) {
			began := n.Now()
			left := test.streams
			end := n.NewEvent()
			for i := range test.streams {
				n.Go("read", func() {
					if data, err := readRange(context.Background(), h, fmt.Sprintf("d/%d", i), 0, size); err != nil ||
						len(data) != size {
						t.Errorf("read %d bytes, %v", len(data), err)
					}
					left--
					if left == 0 {
						end.Set()
					}
				})
			}

			_ = end.Wait(context.Background())
			if took := n.Now().Sub(began); took < test.want-time.Microsecond || took > test.want*11/10 {
				t.Errorf("%d streams took %v, want %v", test.streams, took, test.want)
			}
		})
	}
}

// TestPartition checks that a cut in either direction makes a node's requests time out without
// effect, while other nodes are served.
func TestPartition(t *testing.T) {
	for _, cut := range [][2]string{{"client", "store"}, {"store", "client"}} {
		s, w := empty(t, Model{})
		onNode(t, w, s, func(n *world.Node, h ufs.Store) {
			w.Net.Cut(cut[0], cut[1])
			began := n.Now()
			err := h.Mkdir(context.Background(), "d", ufs.Attributes{Mode: 0o755})
			if took := n.Now().Sub(began); !dfs.IsKind(err, dfs.Unavailable) || took != unreachableTimeout {
				t.Errorf("cut from %s to %s: %v after %v", cut[0], cut[1], err, took)
			}

			other := s.On(w.NewNode("other", world.NodeConfig{}))
			if err := other.Mkdir(context.Background(), "e", ufs.Attributes{Mode: 0o755}); err != nil {
				t.Errorf("another node: %v", err)
			}

			w.Net.Heal(cut[0], cut[1])
			if err := h.Mkdir(context.Background(), "f", ufs.Attributes{Mode: 0o755}); err != nil {
				t.Errorf("healed: %v", err)
			}
		})

		if got := strings.Join(names(t, s, "", ""), " "); got != "e f" {
			t.Errorf("the store has %q", got)
		}
	}
}

// TestLostReplies checks that a mutation is applied even if its response is lost, and that a
// retried Commit returns the first result.
func TestLostReplies(t *testing.T) {
	s, w := empty(t, Model{LostReplies: 0.999})
	onNode(t, w, s, func(_ *world.Node, h ufs.Store) {
		ctx := context.Background()
		// Create is not a mutation, so its response is not lost.
		writing, err := h.Create(ctx, "f", ufs.CreateOptions{})
		if err != nil {
			t.Error(err)
			return
		}

		if _, err := writing.Write([]byte("data")); err != nil {
			t.Error(err)
		}
		if _, err := writing.Commit(ctx, ufs.CommitOptions{Mode: 0o600}); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("first commit: %v", err)
		}

		made, err := s.Peek("f")
		if err != nil || made.Size != 4 {
			t.Errorf("after it: %+v, %v", made, err)
		}

		s.model.LostReplies = 0
		if e, err := writing.Commit(ctx, ufs.CommitOptions{Mode: 0o600}); err != nil ||
			e.Fingerprint != made.Fingerprint {
			t.Errorf("second commit: %+v, %v; the first made %+v", e, err, made)
		}
		if _, err := writing.Write([]byte("more")); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("write after commit: %v", err)
		}

		writing.Abort()
		if _, err := writing.Commit(ctx, ufs.CommitOptions{Mode: 0o600}); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("commit after abort: %v", err)
		}
		if _, err := s.Peek("f"); err != nil {
			t.Errorf("Abort undid a commit: %v", err)
		}
	})
}
