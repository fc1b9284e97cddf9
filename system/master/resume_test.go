package master

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// TestNextLeaderFinishes (seed 1120): a leader goes when the store has done its part, or some of it. Whoever asks the next leader before the
// client's retry finds the mutation done, and the retry does nothing to what was written since.
func TestNextLeaderFinishes(t *testing.T) {
	for name, op := range map[string]*proto.Operation{"remove": opRemove("/m/d", true), "rename": opRename("/m/d", "/m/e")} {
		t.Run(name, func(t *testing.T) {
			s := &stopping{on: &atomic.Bool{}, reached: make(chan struct{}), pass: make(chan struct{})}
			r := newRig(t, (*rig)(nil).stopStore(s))
			r.session = r.must(opSession(3)).Session
			r.must(opMount("/m", "mem://a", false))
			r.must(opMkdir("/m/d"))
			r.mustPut("/m/d/f", "THROUGH")
			r.mustPut("/m/d/g", "THROUGH")
			op.Sequence = 50
			s.on.Store(true)
			first := make(chan error, 1)
			go func() { first <- r.send(within(t), op) }()
			<-s.reached
			r.lead()
			if _, err := r.do(opRename("/m/d", "/m/other")); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("another rename of the directory: %v", err)
			}
			close(s.pass)
			<-first
			r.must(opMkdir("/m/d"))
			if err := r.send(within(t), op); err != nil || r.intents() != 0 {
				t.Errorf("the retry: %v, with %d intents left", err, r.intents())
			}
			r.must(opStatNow("/m/d"))
		})
	}
}

// absentStore does not say what became of removals.
type absentStore struct{ ufs.Store }

func (absentStore) Remove(context.Context, string) error {
	return dfs.Errorf(dfs.Unavailable, "remove", "", "no answer")
}

// TestFailedMutationLosesItsPlan (INV-3 of intents): others go on at its path, and a later leader would remove what they write.
func TestFailedMutationLosesItsPlan(t *testing.T) {
	r := newRig(t, func(c *Config) {
		open := c.OpenStore
		c.OpenStore = func(ctx context.Context, uri string, o map[string]string) (ufs.Store, error) {
			inner, err := open(ctx, uri, o)
			return absentStore{inner}, err
		}
	})
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/f", "THROUGH")
	if _, err := r.do(opRemove("/m/f", false)); !dfs.IsKind(err, dfs.Unavailable) {
		t.Fatal(err)
	}
	if planned, err := r.m.machine.ResumableIntents(); err != nil || len(planned) != 0 || r.intents() != 1 {
		t.Errorf("%d of %d intents have plans: %v", len(planned), r.intents(), err)
	}
}

// origin is a journal that tells only whether it began with a backup.
type origin struct {
	journal.Journal
	restored bool
}

func (o origin) Status() journal.Status { return journal.Status{Restored: o.restored} }

// TestOldPlansAreLeft: for a master that was started a minute ago.
func TestOldPlansAreLeft(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		age            time.Duration
		restored, want bool
	}{
		"before a restart":  {2 * time.Minute, false, true},
		"a long outage":     {time.Hour, false, false},
		"from a backup":     {2 * time.Minute, true, false},
		"since the restore": {time.Second, true, true},
	} {
		l := &leadership{since: now, m: &Master{started: now.Add(-time.Minute), journal: origin{restored: c.restored}}}
		if got := l.current(plan{Began: now.Add(-c.age)}); got != c.want {
			t.Errorf("%s: carried out: %v", name, got)
		}
	}
}

// TestUnheardWorkerHasItsTime (seeds 1582, 347): a block that nobody has reported is not called lost before a silent worker would be.
func TestUnheardWorkerHasItsTime(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil)
		for step, want := range []bool{true, false, true, false} {
			if step == 2 {
				r.must(opComplete(r.must(opCreate("/f", dfs.WriteMustCache)).Status, dfs.WriteMustCache, 1, "", "unheard"))
			}
			r.sleep(DefaultWorkerLostAfter * 2 / 3)
			r.join("w1", nil)
			_, err := r.do(&proto.Operation{Kind: &proto.Operation_LocateBlocks{LocateBlocks: &proto.LocateBlocks{Inode: 7, Version: 1, Count: 1}}})
			if dfs.IsKind(err, dfs.Unavailable) != want {
				t.Errorf("step %d: %v", step, err)
			}
		}
	}, func(c *Config) { c.SafeStart, c.WorkerLostAfter = 0, 0 })
}
