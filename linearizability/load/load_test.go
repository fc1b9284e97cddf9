package load

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/verdict"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/nodetest"
)

// clientsOf makes clients of masters, and counts them.
func clientsOf(masters []string, made *atomic.Int64) func(int, time.Duration) (*client.Client, error) {
	return func(_ int, notice time.Duration) (*client.Client, error) {
		made.Add(1)
		return client.New(client.Config{Host: host.NewReal(), Masters: masters, Timeout: notice, Identity: dfs.Identity{User: "root", Groups: []string{"root"}}})
	}
}

// clock is a run's.
func clock() func() int64 {
	began := time.Now()
	return func() int64 { return int64(time.Since(began)) }
}

// read is what a run has written so far, closed.
func read(t *testing.T, w *history.Writer, text *bytes.Buffer) *history.History {
	t.Helper()
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	h, err := history.Read(text)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// TestLoad: clients of a calm cluster do everything that there is to do, and what they write down is a history that its reader takes
// and that has an order. When the cluster goes away under them, they go on, write down that nobody answers, and end in time.
func TestLoad(t *testing.T) {
	cluster, _ := nodetest.Cluster(t)
	var text bytes.Buffer
	var made atomic.Int64
	record := history.NewWriter(&text, history.Header{Masters: 1, Clients: 8})
	ctx, end := context.WithCancel(t.Context())
	defer end()
	done := make(chan error, 1)
	now := clock()
	go func() {
		done <- Run(ctx, Config{Host: host.NewReal(), Seed: 3, Groups: 2, Clients: 4, Connect: clientsOf(cluster.Masters(), &made), Record: record, Now: now, Pause: 100 * time.Microsecond})
	}()
	time.Sleep(600 * time.Millisecond) // the load's own length
	first := made.Load()
	gone := now()
	stop, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := cluster.Stop(stop); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(20 * time.Second); made.Load() == first; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("no restless client has looked for another master")
		}
	}
	end()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("clients go on after the end")
	}
	h := read(t, record, &text)
	did, after := map[string]int{}, map[string]int{}
	for _, o := range h.Ops {
		did[o.Do]++
		if o.Call > gone+int64(5*time.Second) && o.Answer == history.OK {
			t.Errorf("answered by nobody: %s", o)
		}
		if o.Return > gone {
			after[o.Answer]++
		}
	}
	for _, do := range []string{history.Create, history.Complete, history.Mkdir, history.Rename, history.Remove, history.Chmod, history.Stat, history.List, history.Set, history.Unset, history.Get} {
		if did[do] == 0 {
			t.Errorf("nobody did %s: %v", do, did)
		}
	}
	if first != 8 || after[history.Unknown] == 0 {
		t.Errorf("%d clients at first, want 8; without a cluster: %v", first, after)
	}
	if r := verdict.Check(h, verdict.Config{}); r.Verdict != verdict.Linearizable {
		t.Errorf("%s of %d operations: %v %v", r.Verdict, len(h.Ops), r.Illegal, r.Undecided)
	}
}

// TestSubjectsEnd: a group leaves a subject when it is full, when too much of it is unknown, and when it is old; never for one whose
// making had no answer.
func TestSubjectsEnd(t *testing.T) {
	cluster, _ := nodetest.Cluster(t)
	var made atomic.Int64
	c, err := clientsOf(cluster.Masters(), &made)(0, notice)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	g := &group{cfg: &Config{Host: host.NewReal()}, mu: host.NewMutex(host.NewReal()), number: 4, prefix: history.TreePrefix}
	var names []string
	for _, end := range []func(s *subject){
		func(s *subject) { s.ops.Store(maxOps) },
		func(s *subject) { s.unknown.Store(maxUnknown) },
		func(s *subject) { s.made = s.made.Add(-maxAge) },
		func(*subject) {},
	} {
		s := g.subject(t.Context(), c)
		if s == nil || g.subject(t.Context(), c) != s {
			t.Fatalf("%v: a subject that is not over is left", s)
		}
		if info, err := c.Stat(t.Context(), s.dir); err != nil || !info.IsDir() {
			t.Errorf("%s: %v", s.dir, err)
		}
		names = append(names, s.name)
		end(s)
	}
	if want := []string{"tree-4-1", "tree-4-2", "tree-4-3", "tree-4-4"}; !slices.Equal(names, want) {
		t.Errorf("%v, want %v", names, want)
	}
	g.current.ops.Store(maxOps)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if s := g.subject(ended, c); s != nil {
		t.Errorf("%s is used, though nobody said that it was made", s.name)
	}
	if s := g.subject(t.Context(), c); s == nil || s.name != "tree-4-6" {
		t.Errorf("after it comes %v, want one with a name of its own", s)
	}
}

// TestClientsThatCannotBeMade end a run before it begins, and the others are closed.
func TestClientsThatCannotBeMade(t *testing.T) {
	broken := errors.New("no descriptors")
	var made atomic.Int64
	connect := clientsOf([]string{"127.0.0.1:1"}, &made)
	err := Run(t.Context(), Config{Host: host.NewReal(), Groups: 2, Clients: 2, Connect: func(first int, notice time.Duration) (*client.Client, error) {
		if first == 3 {
			return nil, broken
		}
		return connect(first, notice)
	}})
	if !errors.Is(err, broken) || made.Load() != 3 {
		t.Errorf("%v after %d clients", err, made.Load())
	}
}

// TestHabits: how long a client waits for an answer, whether it only reads, and whom it asks after it had none.
func TestHabits(t *testing.T) {
	for _, tt := range []struct {
		habit   habit
		limit   time.Duration // of nearly all operations
		notice  time.Duration
		highest int // of the dice
		moves   bool
	}{
		{patient, patience, notice, 99, false}, {restless, restlessWithin, notice, 99, true}, {stubborn, stubbornWithin, noticeLate, reads - 1, false},
	} {
		connects := 0
		cfg := &Config{Host: host.NewReal(), Record: history.NewWriter(io.Discard, history.Header{}), Connect: func(_ int, within time.Duration) (*client.Client, error) {
			if connects++; within != tt.notice {
				t.Errorf("habit %d: a master may be silent for %v, want %v", tt.habit, within, tt.notice)
			}
			return client.New(client.Config{Host: host.NewReal(), Masters: []string{"127.0.0.1:1"}})
		}}
		w := &worker{group: &group{cfg: cfg}, habit: tt.habit, rng: rand.New(rand.NewPCG(1, 1))}
		if err := w.connect(0); err != nil {
			t.Fatal(err)
		}
		highest, long, short := 0, 0, 0
		for range 4000 {
			highest = max(highest, w.dice())
			ctx, cancel := w.limited(t.Context())
			deadline, _ := ctx.Deadline()
			cancel()
			if left := time.Until(deadline); left > tt.limit-tt.limit/4 {
				long++
			} else {
				short++
			}
		}
		if highest != tt.highest || short == 0 && tt.habit == patient || long < 3000 {
			t.Errorf("habit %d: dice up to %d, want %d; %d operations of %v, %d shorter", tt.habit, highest, tt.highest, long, tt.limit, short)
		}
		s := &subject{}
		w.note(s, &history.Op{Do: history.Stat}, "", context.DeadlineExceeded)
		if s.unknown.Load() != 0 {
			t.Errorf("habit %d: a read without an answer counts, which costs the checker nothing", tt.habit)
		}
		w.note(s, &history.Op{Do: history.Mkdir}, "", context.DeadlineExceeded)
		w.note(s, &history.Op{Do: history.Mkdir}, "", dfs.Errorf(dfs.AlreadyExists, "mkdir", "/a", ""))
		if s.unknown.Load() != 1 || (connects == 3) != tt.moves {
			t.Errorf("habit %d: %d unknown changes, want 1; %d clients made", tt.habit, s.unknown.Load(), connects)
		}
		_ = w.c.Close()
	}
}

// TestPathsMeet: clients work on few names, so that they get into each other's way, at up to three levels.
func TestPathsMeet(t *testing.T) {
	w := &worker{rng: rand.New(rand.NewPCG(5, 5))}
	seen := map[string]bool{}
	levels := map[int]bool{}
	for range 5000 {
		p := w.path()
		seen[p] = true
		levels[strings.Count(p, "/")+1] = true
	}
	if len(seen) != 3+9+27 || len(levels) != 3 {
		t.Errorf("%d paths of %v levels, want all 39 of three", len(seen), levels)
	}
	s := &subject{dir: "/tree-1"}
	if s.at("") != "/tree-1" || s.at("a/b") != "/tree-1/a/b" {
		t.Errorf("%s, %s", s.at(""), s.at("a/b"))
	}
}
