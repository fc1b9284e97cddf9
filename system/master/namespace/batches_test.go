package namespace

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/proto"
)

// held is a journal that keeps proposals back until the test lets them go.
type held struct {
	journal.Journal
	pass     chan struct{}
	proposed chan struct{}
}

func (j *held) Propose(ctx context.Context, data []byte) journal.Pending {
	j.proposed <- struct{}{}
	<-j.pass
	return j.Journal.Propose(ctx, data)
}

// hanging is an evaluator whose journal takes nothing more until it may.
func hanging(t *testing.T) (*Evaluator, *held) {
	t.Helper()
	h := host.NewReal()
	m := newMachine(t, h)
	j := &held{Journal: memjournal.Open(h, m), pass: make(chan struct{}, 1), proposed: make(chan struct{}, 100)}
	e, err := NewEvaluator(h, m, j, nil)
	if err != nil {
		t.Fatal(err)
	}
	j.pass <- struct{}{}
	if err := e.Bootstrap(background, "root", "root", "m1", "a:1"); err != nil {
		t.Fatal(err)
	}
	<-j.proposed
	return e, j
}

// TestFullBatchHoldsCallersUp: when the journal hangs, the open batch grows to its bound and no
// further; callers wait, give up at their deadline, and go on when it is proposed.
func TestFullBatchHoldsCallersUp(t *testing.T) {
	e, j := hanging(t)
	defer e.Close()
	if _, err := e.MakeDirectory(background, asRoot, "/first", &proto.MakeDirectory{}, false); err != nil {
		t.Fatal(err)
	}
	<-j.proposed // it hangs from here on
	var last Outcome
	made := 0
	for ; ; made++ {
		short, cancel := context.WithTimeout(background, 20*time.Millisecond)
		out, err := e.MakeDirectory(short, asRoot, dfs.Path(fmt.Sprintf("/d%d", made)), &proto.MakeDirectory{}, false)
		cancel()
		if dfs.IsKind(err, dfs.DeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil || made > maxBatchEffects {
			t.Fatalf("%d made, %v", made, err)
		}
		last = out
	}
	if e.mu.Lock(); len(e.open.effects) < maxBatchEffects || len(e.open.effects) > maxBatchEffects+8 {
		t.Errorf("the open batch has %d effects, its bound is %d", len(e.open.effects), maxBatchEffects)
	}
	e.mu.Unlock()
	goesOn := make(chan error, 1)
	go func() {
		_, err := e.MakeDirectory(background, asRoot, "/goes-on", &proto.MakeDirectory{}, false)
		goesOn <- err
	}()
	close(j.pass)
	if err := <-goesOn; err != nil {
		t.Errorf("a caller who waited: %v", err)
	}
	done(t, last, nil)
}

// TestSettleWaitsForWhatFlies (INV-3): with nothing open and an entry under way, Settle returns
// after it is applied.
func TestSettleWaitsForWhatFlies(t *testing.T) {
	e, j := hanging(t)
	defer e.Close()
	if _, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{}, false); err != nil {
		t.Fatal(err)
	}
	<-j.proposed
	settled := make(chan error, 1)
	go func() { settled <- e.AwaitApplied(background) }()
	short, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()
	if err := e.AwaitApplied(short); err == nil {
		t.Error("settled before the entry was applied")
	}
	out, err := e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{Recursive: true}, false)
	if err != nil || out.Proposal.batch == nil {
		t.Errorf("an answer that rests on a pending entry is given at once: %v", err)
	}
	close(j.pass)
	if err := <-settled; err != nil {
		t.Error(err)
	}
	if n, _, _, _ := e.m.Peek("/d"); n == nil {
		t.Error("settled, and the directory is not applied")
	}
	done(t, out, nil)
}

// TestClaimOutlivesItsCaller: what was proposed under a claim is applied before the next one gets
// the paths, also when whoever proposed it was cut off: it goes by the applied state.
func TestClaimOutlivesItsCaller(t *testing.T) {
	e, j := hanging(t)
	defer e.Close()
	lock, err := e.LockPaths(background, "/d")
	if err != nil {
		t.Fatal(err)
	}
	under := asRoot
	under.Lock = lock
	if _, err := e.MakeDirectory(background, under, "/d", &proto.MakeDirectory{}, false); err != nil {
		t.Fatal(err)
	}
	<-j.proposed
	lock.Unlock()
	short, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()
	if early, err := e.LockPaths(short, "/d"); err == nil {
		t.Error("the path was free before the directory was there")
		early.Unlock()
	}
	close(j.pass)
	next, err := e.LockPaths(background, "/d")
	if err != nil {
		t.Fatal(err)
	}
	defer next.Unlock()
	if n, _, _, err := e.m.Peek("/d"); err != nil || n == nil {
		t.Errorf("after the claim there is no directory: %v", err)
	}
}

// TestRequestsThatComeTogether: a request with More is held for those behind it, and goes as soon
// as anybody would wait for it.
func TestRequestsThatComeTogether(t *testing.T) {
	over, cancel := context.WithCancel(background)
	cancel()
	for name, release := range map[string]func(*Evaluator, *Proposal){
		"the last request": func(e *Evaluator, _ *Proposal) {
			_, _ = e.MakeDirectory(background, asRoot, "/last", &proto.MakeDirectory{}, false)
		},
		"Propose": func(_ *Evaluator, first *Proposal) { first.Propose() },
		"Wait":    func(_ *Evaluator, first *Proposal) { _ = first.Wait(over) },
		"Settle":  func(e *Evaluator, _ *Proposal) { _ = e.AwaitApplied(over) },
		"a request that meets a claim": func(e *Evaluator, _ *Proposal) {
			_, _ = e.LockPaths(background, "/claimed")
			_, _ = e.MakeDirectory(over, asRoot, "/claimed", &proto.MakeDirectory{}, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			e, j := hanging(t)
			defer e.Close()
			close(j.pass)
			r := asRoot
			r.More = 1
			first, err := e.MakeDirectory(background, r, "/first", &proto.MakeDirectory{}, false)
			if err != nil || first.Proposal.batch.due.IsSet() {
				t.Fatalf("it is not held: %v", err)
			}
			if release(e, first.Proposal); !first.Proposal.batch.due.IsSet() {
				t.Fatal("it is still held")
			}
			done(t, first, nil)
		})
	}
}
