package namespace

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// sessionOn opens a session, and gives what its mutations come with.
func (l *leader) sessionOn(t *testing.T, nonce uint64, user string) Request {
	t.Helper()
	proposal, id, err := l.e.OpenSession(background, nonce, "client")
	if err == nil {
		err = proposal.Wait(background)
	}
	if err != nil {
		t.Fatal(err)
	}
	r := as(user)
	r.Session = id
	return r
}

// lock asks for locks, and waits until it is answered. It tells whether the session decides alone
// now.
func (l *leader) lock(r Request, op *proto.LockFile) (alone bool, err error) {
	out, err := l.e.LockFile(background, r, op)
	if err == nil {
		err = out.Proposal.Wait(background)
	}
	if err != nil {
		return false, err
	}
	_, _, count := out.Proposal.Result()
	return count == 1, nil
}

func aLock(exclusive bool, start, end uint64) *proto.FileLock {
	return rpc.LockToProto(dfs.Lock{Exclusive: exclusive, Owner: 1, PID: 7, Start: start, End: end})
}

// TestSharesOfLocks: the first session decides alone until another one asks; then each has what
// excludes nobody; and when one is left it decides alone again.
func TestSharesOfLocks(t *testing.T) {
	l := newLeader(t)
	f := l.end(t, asRoot, l.begin(t, asRoot, "/f", dfs.WriteMustCache))
	a, b := l.sessionOn(t, 1, "root"), l.sessionOn(t, 2, "root")
	op := func(alone bool, locks ...*proto.FileLock) *proto.LockFile {
		return &proto.LockFile{Path: "/f", Inode: uint64(f.ID), Delegate: alone, Locks: locks}
	}
	for i, step := range []struct {
		who   Request
		op    *proto.LockFile
		alone bool
		kind  dfs.Kind // Unknown: none
	}{
		{a, op(true, aLock(true, 0, 9)), true, dfs.Unknown},
		{b, op(true, aLock(true, 20, 29)), false, dfs.Incomplete},
		{a, op(false, aLock(true, 0, 9)), false, dfs.Unknown}, // it gives back
		{b, op(true, aLock(true, 9, 9)), false, dfs.Conflict},
		{b, op(true, aLock(true, 20, 29)), false, dfs.Conflict}, // other bytes, but both would write to the file
		{b, op(true, aLock(false, 20, 29)), false, dfs.Unknown},
		{a, op(true, aLock(true, 0, 20)), false, dfs.Conflict}, // and keeps what it had
		{b, op(true, aLock(false, 20, 29), aLock(true, 0, 0)), false, dfs.Conflict},
		{a, op(true), false, dfs.Unknown},
		{b, op(false, aLock(true, 20, 29)), false, dfs.Unknown},
		{a, op(true, aLock(false, 0, 20)), false, dfs.Conflict},
		{b, op(true, aLock(false, 20, 29)), true, dfs.Unknown}, // nobody else has any
		{b, op(false), false, dfs.Unknown},
		{a, op(false, aLock(false, 0, 20)), false, dfs.Unknown},
		{a, &proto.LockFile{}, false, dfs.Unknown}, // everything, of all files
		{b, op(true, aLock(true, 0, 9)), true, dfs.Unknown},
		{a, &proto.LockFile{Path: "/", Inode: uint64(f.ID), Delegate: true}, false, dfs.Stale},
		{a, &proto.LockFile{Path: "/none", Inode: uint64(f.ID), Delegate: true}, false, dfs.NotFound},
	} {
		alone, err := l.lock(step.who, step.op)
		if alone != step.alone || (err == nil) != (step.kind == dfs.Unknown) ||
			err != nil && !dfs.IsKind(err, step.kind) {
			t.Fatalf("step %d: alone %v, %v", i, alone, err)
		}
	}
}

// TestWhoMayLock: who may read or write a file may lock it, and nobody else.
func TestWhoMayLock(t *testing.T) {
	l := newLeader(t)
	f := l.end(t, asRoot, l.begin(t, asRoot, "/f", dfs.WriteMustCache))
	for i, c := range []struct {
		mode uint32
		may  bool
	}{{0o600, false}, {0o604, true}, {0o602, true}, {0o601, false}} {
		out, err := l.e.SetAttribute(background, asRoot, "/f", &proto.SetAttribute{Mode: &c.mode}, nil)
		done(t, out, err)
		_, err = l.lock(l.sessionOn(t, uint64(i+1), "ann"),
			&proto.LockFile{Path: "/f", Inode: uint64(f.ID), Locks: []*proto.FileLock{aLock(false, 0, 0)}})
		if (err == nil) != c.may || err != nil && !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("mode %o: %v", c.mode, err)
		}
	}
	many := make([]*proto.FileLock, maxLocksOfFile+1)
	for i := range many {
		many[i] = aLock(false, uint64(i), uint64(i))
	}
	if _, err := l.lock(l.sessionOn(t, 99, "root"),
		&proto.LockFile{Path: "/f", Inode: uint64(f.ID), Locks: many}); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("%d locks: %v", len(many), err)
	}
}

// TestLocksOfRandomSessions: whatever sessions ask for, and however files and sessions end, no two
// have locks that exclude each other, who decides alone is alone, no file or session that is gone
// has any; and who reads the records anew knows what the leader knows.
func TestLocksOfRandomSessions(t *testing.T) {
	for seed := range uint64(20) {
		rng, l := rand.New(rand.NewPCG(seed, 9)), newLeader(t)
		var who [3]Request
		files := []dfs.Path{"/a", "/b"}
		for i := range who {
			who[i] = l.sessionOn(t, uint64(i+1), "root")
		}
		for step := range 300 {
			i, p := rng.IntN(len(who)), files[rng.IntN(len(files))]
			n := l.peek(t, p)
			switch kind := rng.IntN(40); {
			case n == nil:
				l.end(t, asRoot, l.begin(t, asRoot, p, dfs.WriteMustCache))
			case kind == 0:
				out, err := l.e.Remove(background, asRoot, p, &proto.Remove{}, nil)
				done(t, out, err)
			case kind == 1:
				out, err := l.e.Rename(background, asRoot, p, "/"+dfs.Path([]string{"a", "b"}[rng.IntN(2)]),
					&proto.Rename{}, nil)
				done(t, out, err)
			case kind == 2:
				if err := l.e.CloseSession(background, who[i].Session); err != nil {
					t.Fatal(err)
				}
				who[i] = l.sessionOn(t, uint64(1000+step), "root")
			default:
				op := &proto.LockFile{Path: string(p), Inode: uint64(n.ID), Delegate: rng.IntN(2) == 0}
				for range rng.IntN(3) {
					start := uint64(rng.IntN(10))
					op.Locks = append(op.Locks, aLock(rng.IntN(3) == 0, start, start+uint64(rng.IntN(3))))
				}
				if _, err := l.lock(who[i], op); err != nil && !dfs.IsKind(err, dfs.Conflict) &&
					!dfs.IsKind(err, dfs.Incomplete) {
					t.Fatal(err)
				}
			}
			again, err := l.tee.loadLocks()
			if err != nil || !reflect.DeepEqual(again, l.e.locks) {
				t.Fatalf("seed %d, step %d: the records say %+v, the leader knows %+v: %v",
					seed, step, again, l.e.locks, err)
			}
			for id, sets := range again.files {
				for i, s := range sets {
					if s.delegated && len(sets) > 1 || !l.tee.HasSession(s.session) {
						t.Fatalf("seed %d, step %d: inode %d has %+v", seed, step, id, sets)
					}
					for _, o := range sets[:i] {
						for _, x := range s.locks {
							for _, y := range o.locks {
								if x.ExcludesRemote(y) {
									t.Fatalf("seed %d, step %d: %+v and %+v are held by two", seed, step, x, y)
								}
							}
						}
					}
				}
			}
		}
		checkRecords(t, l.tee.StateMachine)
	}
}

// TestLocksOfSessionsThatAnOlderLeaderEnded: it knew nothing of their locks.
func TestLocksOfSessionsThatAnOlderLeaderEnded(t *testing.T) {
	m := newLeader(t).tee.StateMachine
	if err := m.store.Apply(m.store.AppliedIndex()+1, func(b inodestore.Batch) {
		b.PutRecord(inodestore.TableLock, idKey(7), encodeLockSets([]lockSet{{session: 99, delegated: true}}))
	}); err != nil {
		t.Fatal(err)
	}
	if locks, err := m.loadLocks(); err != nil || len(locks.files) != 0 {
		t.Errorf("%+v, %v", locks, err)
	}
}

// TestHeardBeforeItsLocksEnd: a client that speaks while its locks are about to be ended keeps
// them.
func TestHeardBeforeItsLocksEnd(t *testing.T) {
	l := newLeader(t)
	f := l.end(t, asRoot, l.begin(t, asRoot, "/f", dfs.WriteMustCache))
	a := l.sessionOn(t, 1, "root")
	if _, err := l.lock(a,
		&proto.LockFile{Path: "/f", Inode: uint64(f.ID), Locks: []*proto.FileLock{aLock(true, 0, 9)}}); err != nil {
		t.Fatal(err)
	}
	for _, silent := range []bool{false, true} {
		if err := l.e.ExpireLocks(background, a.Session, func() bool { return silent }); err != nil {
			t.Fatal(err)
		}
		if free := len(l.e.Unlocked([]dfs.InodeID{f.ID})) == 1; free != silent {
			t.Errorf("silent: %v, and its locks are gone: %v", silent, free)
		}
	}
}
