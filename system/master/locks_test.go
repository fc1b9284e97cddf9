package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// opLock asks for an exclusive lock of a whole file, or gives back.
func opLock(s *proto.FileStatus, alone bool, locks int) *proto.Operation {
	op := &proto.LockFile{Path: s.Path, Inode: s.Id, Delegate: alone, Notify: true}
	for range locks {
		op.Locks = append(op.Locks, &proto.FileLock{Exclusive: true, Owner: 1, Pid: 7, End: dfs.LockEnd})
	}
	return &proto.Operation{Kind: &proto.Operation_LockFile{LockFile: op}}
}

// in has the rig's next operations belong to a client's session.
func (r *rig) in(w *watcher) *rig {
	r.session = w.session
	return r
}

// TestLocksAreAskedBack: who decides about a file alone is told when somebody else wants it, and who was refused when that has changed. Both are listed.
func TestLocksAreAskedBack(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		a, b := r.watch(0), r.watch(0)
		f := r.in(a).must(opCreate("/f", dfs.WriteMustCache)).Status
		r.must(opComplete(f, dfs.WriteMustCache, 0, "", ""))
		if got := r.must(opLock(f, true, 1)); got.Count != 1 || time.Duration(got.LeaseNs) != maxLockLease {
			t.Errorf("the first lock: %v", got)
		}
		list := func() []*proto.HeldLock {
			return r.must(&proto.Operation{Kind: &proto.Operation_ListLocks{ListLocks: &proto.ListLocks{Path: "/f"}}}).Locks
		}
		if all := list(); len(all) != 1 || all[0].Lock != nil || all[0].Session != a.session {
			t.Errorf("one decides alone, and listed are %v", all)
		}
		if _, err := r.in(b).do(opLock(f, true, 1)); !dfs.IsKind(err, dfs.Incomplete) {
			t.Errorf("asked by another: %v", err)
		}
		if got := a.hear(); len(got.Locks) != 1 || got.Locks[0] != f.Id {
			t.Errorf("who decides alone hears %v", got)
		}
		r.in(a).must(opLock(f, false, 1))
		if got := b.hear(); len(got.Locks) != 1 || got.Locks[0] != f.Id {
			t.Errorf("who waits hears %v", got)
		}
		if all := list(); len(all) != 1 || all[0].Lock.GetPid() != 7 || !all[0].Lock.GetExclusive() {
			t.Errorf("one lock is held, and listed are %v", all)
		}
		if _, err := r.in(b).do(opLock(f, true, 1)); !dfs.IsKind(err, dfs.Conflict) {
			t.Errorf("asked again: %v", err)
		}
		r.in(a).must(opLock(f, false, 0))
		b.hear()
		if got := r.in(b).must(opLock(f, true, 1)); got.Count != 1 {
			t.Errorf("once it is free: %v", got)
		}
	})
}

// TestSilentClientsLoseTheirLocks: after a lease without a word, and not before; the session goes on.
func TestSilentClientsLoseTheirLocks(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		a, b := r.must(opSession(1)).Session, r.must(opSession(2)).Session // nobody hears what they are told
		r.session = a
		f := r.must(opCreate("/f", dfs.WriteMustCache)).Status
		r.must(opComplete(f, dfs.WriteMustCache, 0, "", ""))
		r.must(opLock(f, true, 1))
		locked := r.h.Now()
		r.session = b
		for {
			_, err := r.do(opLock(f, true, 1))
			if err == nil {
				break
			}
			if r.sleep(time.Second); !dfs.IsKind(err, dfs.Incomplete) || r.h.Now().Sub(locked) > 2*maxLockLease {
				t.Errorf("after %v: %v", r.h.Now().Sub(locked), err)
				break
			}
		}
		if silent := r.h.Now().Sub(locked); silent < maxLockLease {
			t.Errorf("it is given away after %v", silent)
		}
		r.session = a
		if _, err := r.do(opLock(f, false, 1)); !dfs.IsKind(err, dfs.Incomplete) {
			t.Errorf("who was silent asks again: %v", err)
		}
	})
}

// TestLockAskedTwice: a request that comes again, since its answer was lost, is answered as before and changes nothing: the lock may have been given back meanwhile.
func TestLockAskedTwice(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(opSession(1)).Session
		f := r.must(opCreate("/f", dfs.WriteMustCache)).Status
		r.must(opComplete(f, dfs.WriteMustCache, 0, "", ""))
		lock := opLock(f, true, 1)
		first := r.must(lock)
		r.must(opLock(f, false, 0))
		if again := r.must(lock); again.Count != first.Count {
			t.Errorf("answered %v, then %v", first, again)
		}
		if all := r.must(&proto.Operation{Kind: &proto.Operation_ListLocks{ListLocks: &proto.ListLocks{Path: "/f"}}}).Locks; len(all) != 0 {
			t.Errorf("held are %v", all)
		}
	})
}

// TestNobodyWaitsForFreeLocks: who waits for a lock is told, and forgotten, also when that ends with its file or with its client's silence.
func TestNobodyWaitsForFreeLocks(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		a := r.must(opSession(1)).Session
		for _, removed := range []bool{true, false} {
			b := r.watch(0)
			r.session = a
			f := r.must(opCreate("/f", dfs.WriteMustCache)).Status
			r.must(opComplete(f, dfs.WriteMustCache, 0, "", ""))
			r.must(opLock(f, true, 1))
			if _, err := r.in(b).do(opLock(f, true, 1)); !dfs.IsKind(err, dfs.Incomplete) {
				t.Errorf("it is locked: %v", err)
			}
			if removed {
				r.must(opRemove("/f", false))
			}
			r.sleep(2 * maxLockLease)
			if got := b.hear(); len(got.Locks) != 1 || got.Locks[0] != f.Id {
				t.Errorf("removed %v: who waits hears %v", removed, got)
			}
			if left := r.m.leader.Load().locks.waited(); len(left) != 0 {
				t.Errorf("removed %v: somebody waits for %v", removed, left)
			}
		}
	})
}
