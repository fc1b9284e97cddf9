package master

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

func opLink(source, target string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_LinkFile{LinkFile: &proto.LinkFile{Source: source, Target: target}}}
}

// newLinkedRig returns a rig with one persisted file that is hard-linked at all the given paths.
// The first path is the primary link, where the under store has the file.
func newLinkedRig(t *testing.T, names ...string) *rig {
	r := newMountedRig(t)
	r.mustPut(names[0], "THROUGH")
	for _, name := range names[1:] {
		r.must(opLink(names[0], name))
	}
	return r
}

// wantLinks checks that names are all links of one file, and that the under store has it.
func (r *rig) wantLinks(names ...string) {
	r.t.Helper()
	for _, name := range names {
		s, err := r.do(opStatNow(name))
		if err != nil || int(s.Status.Links) != len(names) || r.inStore(s.Status.UfsPath) == "nothing" {
			r.t.Errorf("%s: %v, %v; want one of %d names", name, s.GetStatus(), err, len(names))
		}
	}
}

// TestSwapOfAnEarlierLeader checks that a new leader finishes an interrupted swap, which makes
// another hard link the file's primary link. No link may be lost, whether or not the under store
// had already renamed the file.
func TestSwapOfAnEarlierLeader(t *testing.T) {
	for name, moved := range map[string]bool{
		"before the under-store rename": false, "after the under-store rename": true,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r := newLinkedRig(t, "/m/f", "/m/g", "/m/h")
			e := r.m.leader.Load().Evaluator
			ctx := context.Background()
			s, needed, err := e.PlanSwap("/m/f", "")
			if err != nil || !needed {
				t.Fatal(s, needed, err)
			}

			if err := e.BeginSwap(ctx, nil, s); err != nil {
				t.Fatal(err)
			}

			if moved {
				if err := r.space.Open(r.h, "a").Rename(ctx, "f", "g", ufs.RenameOptions{}); err != nil {
					t.Fatal(err)
				}
			}

			r.newEpoch()
			r.must(opStatNow("/m/f")) // A sync during the swap must not take the file for removed.

			// The swap holds its paths until it ends. Before that, the object can move at any time.
			lock, err := r.m.leader.Load().Evaluator.LockPaths(ctx, s.From, s.To)
			if err != nil {
				t.Fatal(err)
			}
			lock.Unlock()

			r.wantLinks("/m/f", "/m/g", "/m/h")
			r.must(opRemove("/m/g", false))
			r.must(opRemove("/m/f", false))
			r.wantLinks("/m/h")
		})
	}
}

// TestRenamePrimaryLink checks renaming a primary link, and renaming another file over one of its
// links.
func TestRenamePrimaryLink(t *testing.T) { testenv.Virtual(t, testRenamePrimaryLink) }

func testRenamePrimaryLink(t *testing.T) {
	r := newLinkedRig(t, "/m/f", "/m/g")
	r.must(opRename("/m/f", "/m/z"))
	r.wantLinks("/m/z", "/m/g")
	r.mustPut("/m/new", "THROUGH")
	r.must(opRename("/m/new", "/m/g"))
	r.wantLinks("/m/z")
	if s := r.must(opStatNow("/m/g")).Status; s.Length != int64(len("/m/new")) {
		t.Errorf("%v", s)
	}
}

// slowStateMachine is a state machine that delays Apply while on is set.
type slowStateMachine struct {
	journal.StateMachine
	on *atomic.Bool
}

func (s slowStateMachine) Apply(entries []journal.Entry) []error {
	if s.on.Load() {
		time.Sleep(20 * time.Millisecond)
	}
	return s.StateMachine.Apply(entries)
}

// TestRemoveDuringFirstLink checks the removal of a primary link while the namespace's first hard
// link is still being applied.
func TestRemoveDuringFirstLink(t *testing.T) { testenv.Virtual(t, testRemoveDuringFirstLink) }

func testRemoveDuringFirstLink(t *testing.T) {
	late := &atomic.Bool{}
	r := newMountedRig(t, func(c *Config) {
		h := c.Host
		c.OpenJournal = func(sm journal.StateMachine) (journal.Journal, error) {
			return memjournal.Open(h, slowStateMachine{sm, late}), nil
		}
	})

	r.mustPut("/m/f", "THROUGH")
	late.Store(true)
	out, err := r.m.leader.Load().Evaluator.Link(context.Background(),
		r.m.leader.Load().SystemRequest(), "/m/f", "/m/g")
	if err != nil {
		t.Fatal(err)
	}

	r.must(opRemove("/m/f", false))
	if err := out.Proposal.Wait(context.Background()); err != nil {
		t.Fatal(err)
	}
	r.wantLinks("/m/g")
}

// TestOperationsThroughLinks checks that operations on a file work through any of its links.
func TestOperationsThroughLinks(t *testing.T) { testenv.Virtual(t, testOperationsThroughLinks) }

func testOperationsThroughLinks(t *testing.T) {
	r := newLinkedRig(t, "/m/f", "/m/d")
	id := r.must(opStat("/m/d")).Status.Id
	mode := uint32(0o600)
	for _, p := range []string{"/m/f", "/m/d"} {
		for _, op := range []*proto.Operation{
			{Kind: &proto.Operation_LockFile{LockFile: &proto.LockFile{Path: p, Inode: id, Delegate: true}}},
			{Kind: &proto.Operation_Persist{Persist: &proto.Persist{Path: p}}},
			{Kind: &proto.Operation_Free{Free: &proto.Free{Path: p}}},
			{Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: p, Mode: &mode}}},
			{Kind: &proto.Operation_Load{Load: &proto.Load{Path: p}}},
		} {
			if err := r.send(testContext(t), op); err != nil {
				t.Errorf("%T by %s: %v", op.Kind, p, err)
			}
		}
	}
}

// TestRetriedUnlink checks that a retried unlink also returns the file's remaining path.
func TestRetriedUnlink(t *testing.T) { testenv.Virtual(t, testRetriedUnlink) }

func testRetriedUnlink(t *testing.T) {
	r := newLinkedRig(t, "/m/f", "/m/g")
	for range 2 {
		op := opRemove("/m/f", false)
		op.Sequence = 1000
		if res, err := r.do(op); err != nil || res.Status.Path != "/m/g" {
			t.Errorf("%v, %v", res, err)
		}
	}
}

// TestLinksOfVanishedFile checks that a file's links disappear when the under store loses or
// renames the file, and that its directory can still be removed.
func TestLinksOfVanishedFile(t *testing.T) { testenv.Virtual(t, testLinksOfVanishedFile) }

func testLinksOfVanishedFile(t *testing.T) {
	r := newLinkedRig(t, "/m/f", "/m/g", "/m/h")
	if err := r.space.Open(r.h, "a").Rename(context.Background(), "f", "g", ufs.RenameOptions{}); err != nil {
		t.Fatal(err)
	}
	r.must(opListNow("/m"))
	r.until("the store's file is seen", func() bool { _, err := r.do(opStat("/m/g")); return err == nil })
	r.until("the other link is removed", func() bool { return entryNames(r.must(opListNow("/m"))) == "g" })

	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/x", "THROUGH")
	r.must(opLink("/m/d/x", "/m/y"))
	r.remove("d/x")
	if err := r.send(testContext(t), opRemove("/m/d", true)); err != nil {
		t.Error(err)
	}
}

// sizeLimitedJournal is an in-memory journal with the Raft journal's limit on entry size.
type sizeLimitedJournal struct {
	journal.Journal
	refused *atomic.Int64
}

type rejectedEntry struct{ error }

func (r rejectedEntry) Wait(context.Context) (uint64, error) { return 0, r.error }

func (b sizeLimitedJournal) Propose(ctx context.Context, data []byte) journal.Pending {
	if len(data) > journal.MaxEntryBytes {
		b.refused.Add(1)
		return rejectedEntry{dfs.Errorf(dfs.InvalidArgument, "propose", "", "%d bytes", len(data))}
	}
	return b.Journal.Propose(ctx, data)
}

// TestPurgeOfManyLinks checks that purging directories whose files are hard-linked into many other
// directories, as in incremental backups, never exceeds the journal's limit on entry size.
func TestPurgeOfManyLinks(t *testing.T) { testenv.Virtual(t, testPurgeOfManyLinks) }

func testPurgeOfManyLinks(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: purges 30,000 links")
	}

	const files, snapshots = 300, 100
	refused := &atomic.Int64{}
	r := newRig(t, func(c *Config) {
		h := c.Host
		c.OpenJournal = func(sm journal.StateMachine) (journal.Journal, error) {
			return sizeLimitedJournal{memjournal.Open(h, sm), refused}, nil
		}
	})

	r.must(opMkdir("/b"))
	for d := range snapshots {
		r.must(opMkdir(fmt.Sprintf("/b/%d", d)))
		var ops []*proto.Operation
		for f := range files {
			p := fmt.Sprintf("/b/%d/a-name-that-takes-some-room-in-each-entry-%0100d", d, f)
			op := opCreate(p, dfs.WriteMustCache)
			op.GetCreateFile().Empty = true
			if d > 0 {
				op = opLink(fmt.Sprintf("/b/0/a-name-that-takes-some-room-in-each-entry-%0100d", f), p)
			}
			ops = append(ops, op)
		}

		for _, res := range r.batch(ops...) {
			if res.Error != nil {
				t.Fatal(res.Error)
			}
		}
	}

	r.must(opRemove("/b/0", true)) // The files survive at their other links.
	r.until("only the other links remain", func() bool {
		res := r.must(opList("/b/1"))
		return len(res.Entries) == files && res.Entries[files-1].Links == snapshots-1
	})
	r.must(opRemove("/b", true))
	r.until("the tree is purged", func() bool { return r.m.state.Store().Stats().Inodes == 1 })
	if n := refused.Load(); n > 0 {
		t.Errorf("%d entries were too large", n)
	}
}

// TestSwapDuringStoreOutage checks that removing a primary link during an under-store outage
// loses no link, with or without a failover.
func TestSwapDuringStoreOutage(t *testing.T) {
	for name, change := range map[string]func(*rig){"without failover": func(*rig) {}, "with failover": func(r *rig) {
		r.newEpoch()
	}} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r := newLinkedRig(t, "/m/f", "/m/g")
			r.down.Store(true)
			ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
			defer cancel()

			if err := r.send(ctx, opRemove("/m/f", false)); err == nil {
				t.Fatal("the removal succeeded although the store is down")
			}

			change(r)
			r.down.Store(false)

			r.until("the file is reachable through its other link", func() bool {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				return r.send(ctx, opStatNow("/m/g")) == nil
			})

			if _, err := r.do(opRemove("/m/f", false)); err != nil && !dfs.IsKind(err, dfs.NotFound) {
				// The first removal may have completed.
				t.Fatal(err)
			}
			r.wantLinks("/m/g")
		})
	}
}

// lostRenameReply is a store that applies its first rename and then fails its next Stat.
type lostRenameReply struct {
	ufs.Store
	renames, failures *atomic.Int32
}

func (s lostRenameReply) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	err := s.Store.Rename(ctx, from, to, o)
	if s.renames.Add(1) == 1 {
		s.failures.Store(1)
		return errNoAnswer
	}
	return err
}

func (s lostRenameReply) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	if s.failures.Add(-1) >= 0 {
		return ufs.Entry{}, errNoAnswer
	}
	return s.Store.Stat(ctx, path)
}

// TestSwapOutlastsRetries checks that a file keeps its links if the store applies the rename to its
// other name, and then stays down for longer than its retries last.
func TestSwapOutlastsRetries(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(opSession(3)).Session
		r.must(opMount("/m", "mem://a", false))
		r.mustPut("/m/f", "THROUGH")
		r.must(opLink("/m/f", "/m/g"))

		r.must(opRemove("/m/f", false))
		r.wantContent("g", "/m/f")
	}, wrapStores(func(h host.Host, s ufs.Store) ufs.Store {
		s = lostRenameReply{s, new(atomic.Int32), new(atomic.Int32)}
		return ufs.Final(ufs.Retry(h, s, ufs.RetryOptions{Attempts: 1}))
	}))
}

// TestResumedSwapSparesLaterWrite checks that the repeated move of an unpersisted file to another
// link does not delete what another program has written at the old name.
func TestResumedSwapSparesLaterWrite(t *testing.T) {
	var current *rig
	onVirtualTime(t, func(r *rig) {
		current = r
		r.session = r.must(opSession(3)).Session
		mount := opMount("/m", "mem://a", false)
		mount.GetMount().SyncInterval = int64(dfs.SyncAuto)
		r.must(mount)
		r.mustPut("/m/f", "THROUGH")
		r.mustPut("/m/f", "MUST_CACHE")
		r.must(opLink("/m/f", "/m/g"))

		_, err := r.do(opRemove("/m/f", false))
		if content, _ := r.stored("f"); content != "later" {
			t.Errorf("the store has %q after a removal that returned %v", content, err)
		}
	}, interceptFirst(func() { current.mustStore("f", "later") }))
}

// unreachableRenamer is a store whose renames fail without effect.
type unreachableRenamer struct{ ufs.Store }

func (unreachableRenamer) Rename(context.Context, string, string, ufs.RenameOptions) error {
	return errNoAnswer
}

// TestFailedSwapReleasesLock checks that a move to another link gives up if it has had no effect.
func TestFailedSwapReleasesLock(t *testing.T) { testenv.Virtual(t, testFailedSwapReleasesLock) }

func testFailedSwapReleasesLock(t *testing.T) {
	r := newMountedRig(t, wrapStores(func(_ host.Host, s ufs.Store) ufs.Store {
		return ufs.Final(unreachableRenamer{s})
	}))
	r.mustPut("/m/f", "THROUGH")
	r.must(opLink("/m/f", "/m/g"))
	if _, err := r.do(opRemove("/m/f", false)); !dfs.IsKind(err, dfs.UnderStore) {
		t.Errorf("remove: %v", err)
	}
	r.wantLinks("/m/f", "/m/g")
}
