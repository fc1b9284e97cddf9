//go:build e2e

package load

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// tally is a Recorder that a test can query while the clients run.
type tally struct {
	*history.Writer
	mu  sync.Mutex
	ops []*history.Op
}

func (r *tally) Op(o *history.Op) {
	r.Writer.Op(o)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, o)
}

// distinct returns how many values key has for the operations that match.
func (r *tally) distinct(match func(*history.Op) bool, key func(*history.Op) any) int {
	r.mu.Lock()
	defer r.mu.Unlock()

	seen := map[any]bool{}
	for _, o := range r.ops {
		if match(o) {
			seen[key(o)] = true
		}
	}
	return len(seen)
}

// TestLoad checks that all clients work, perform every kind of operation and produce a linearizable
// history. It also checks that after the cluster stops they record unknown outcomes, reconnect and
// exit.
func TestLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	cluster, _ := nodetest.Cluster(t)
	var text bytes.Buffer
	var made atomic.Int64
	record := &tally{Writer: history.NewWriter(&text, history.Header{Masters: 1, Clients: 8})}
	ctx, end := context.WithCancel(t.Context())
	defer end()

	done := make(chan error, 1)
	now := clock()
	go func() {
		done <- Run(ctx,
			Config{
				Host: host.NewReal(), Seed: 3, Groups: 2, Clients: 4, Connect: clientsOf(cluster.Masters(), &made),
				Record: record, Now: now, ThinkTime: 100 * time.Microsecond,
			})
	}()

	kinds := []string{
		history.Create, history.Complete, history.Mkdir, history.Rename, history.Remove, history.Chmod, history.Stat,
		history.List, history.Set, history.Unset, history.Get,
	}
	answered := func(o *history.Op) bool { return o.Result != history.Unknown && slices.Contains(kinds, o.Kind) }
	kindOf := func(o *history.Op) any { return o.Kind }
	clientOf := func(o *history.Op) any { return o.Client }
	testenv.Until(t, "all clients and all kinds of operation have results", func() bool {
		return record.distinct(answered, clientOf) == 8 && record.distinct(answered, kindOf) == len(kinds)
	})

	stop, cancel := context.WithTimeout(t.Context(), testenv.Timeout)
	defer cancel()

	if err := cluster.Stop(stop); err != nil {
		t.Fatal(err)
	}

	stoppedAt := now()
	madeBefore := made.Load()
	unanswered := func(o *history.Op) bool { return o.Result == history.Unknown && o.Return > stoppedAt }
	testenv.Until(t, "an outcome is unknown, and a client reconnects", func() bool {
		return record.distinct(unanswered, clientOf) > 0 && made.Load() > madeBefore
	})

	end()
	if err := <-done; err != nil {
		t.Error(err)
	}

	h := read(t, record.Writer, &text)
	for _, o := range h.Ops {
		if o.Call > stoppedAt && o.Result == history.OK {
			t.Errorf("operation succeeded after the cluster stopped: %s", o)
		}
	}

	if r := checker.Check(h, checker.Config{}); r.Verdict != checker.Linearizable {
		t.Errorf("%s of %d operations: %v %v", r.Verdict, len(h.Ops), r.Illegal, r.Undecided)
	}
}

// clock returns a Config.Now function.
func clock() func() int64 {
	start := time.Now()
	return func() int64 { return int64(time.Since(start)) }
}

// read closes w and parses what it wrote.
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
