package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/sessions"
	"github.com/forebay/forebay/system/proto"
)

// opLock requests exclusive whole-file locks, or releases them if locks is 0.
func opLock(s *proto.FileStatus, delegate bool, locks int) *proto.Operation {
	op := &proto.LockFile{Path: s.Path, Inode: s.Id, Delegate: delegate, Notify: true}
	for range locks {
		op.Locks = append(op.Locks, &proto.FileLock{Exclusive: true, Owner: 1, Pid: 7, End: dfs.LockEnd})
	}
	return &proto.Operation{Kind: &proto.Operation_LockFile{LockFile: op}}
}

// useSession makes the rig use w's session for the following operations.
func (r *rig) useSession(w *cachingClient) *rig {
	r.session = w.session
	return r
}

// TestDelegationIsReturned checks that a conflicting lock request notifies the client that holds a
// delegation (the right to lock the file locally), and that a waiting client is notified when the
// locks change.
func TestDelegationIsReturned(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		a, b := r.openStream(0), r.openStream(0)
		f := r.useSession(a).must(opCreate("/f", dfs.WriteMustCache)).Status
		r.must(opComplete(f, dfs.WriteMustCache, 0, ""))
		if got := r.must(opLock(f, true, 1)); !got.LockDelegated ||
			time.Duration(got.LeaseNs) != sessions.MaxLockLease {
			t.Errorf("the first lock: %v", got)
		}

		list := func() []*proto.HeldLock {
			return r.must(&proto.Operation{
				Kind: &proto.Operation_ListLocks{ListLocks: &proto.ListLocks{Path: "/f"}},
			}).Locks
		}

		if all := list(); len(all) != 1 || all[0].Lock != nil || all[0].Session != a.session {
			t.Errorf("locks during a delegation: %v", all)
		}
		if _, err := r.useSession(b).do(opLock(f, true, 1)); !dfs.IsKind(err, dfs.Incomplete) {
			t.Errorf("conflicting request: %v", err)
		}
		if got := a.receive(); len(got.Locks) != 1 || got.Locks[0] != f.Id {
			t.Errorf("the delegation's holder received %v", got)
		}

		r.useSession(a).must(opLock(f, false, 1))
		if got := b.receive(); len(got.Locks) != 1 || got.Locks[0] != f.Id {
			t.Errorf("the waiter received %v", got)
		}
		if all := list(); len(all) != 1 || all[0].Lock.GetPid() != 7 || !all[0].Lock.GetExclusive() {
			t.Errorf("locks: %v, want one exclusive lock", all)
		}
		if _, err := r.useSession(b).do(opLock(f, true, 1)); !dfs.IsKind(err, dfs.Conflict) {
			t.Errorf("second conflicting request: %v", err)
		}

		r.useSession(a).must(opLock(f, false, 0))
		b.receive()
		if got := r.useSession(b).must(opLock(f, true, 1)); !got.LockDelegated {
			t.Errorf("after the release: %v", got)
		}
	})
}

// TestSilentClientsLoseTheirLocks checks that a client that stops sending requests keeps its file
// locks until the lock lease expires, and keeps its session after that.
func TestSilentClientsLoseTheirLocks(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		a, b := r.must(opSession(1)).Session, r.must(opSession(2)).Session // Neither has a callback stream.
		r.session = a
		f := r.must(opCreate("/f", dfs.WriteMustCache)).Status
		r.must(opComplete(f, dfs.WriteMustCache, 0, ""))
		r.must(opLock(f, true, 1))
		locked := r.h.Now()
		r.session = b

		for {
			_, err := r.do(opLock(f, true, 1))
			if err == nil {
				break
			}
			r.sleep(time.Second)
			if !dfs.IsKind(err, dfs.Incomplete) ||
				r.h.Now().Sub(locked) > 2*sessions.MaxLockLease {
				t.Errorf("after %v: %v", r.h.Now().Sub(locked), err)
				break
			}
		}

		if silent := r.h.Now().Sub(locked); silent < sessions.MaxLockLease {
			t.Errorf("the lock was reassigned after only %v", silent)
		}

		r.session = a
		if _, err := r.do(opLock(f, false, 1)); !dfs.IsKind(err, dfs.Incomplete) {
			t.Errorf("request by the former holder: %v", err)
		}
	})
}

// TestRetriedLock checks that a retried lock request gets its first result and does not reacquire a
// lock that was released since.
func TestRetriedLock(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.session = r.must(opSession(1)).Session
		f := r.must(opCreate("/f", dfs.WriteMustCache)).Status
		r.must(opComplete(f, dfs.WriteMustCache, 0, ""))
		lock := opLock(f, true, 1)
		first := r.must(lock)
		r.must(opLock(f, false, 0))
		if again := r.must(lock); again.LockDelegated != first.LockDelegated {
			t.Errorf("answered %v, then %v", first, again)
		}

		if all := r.must(&proto.Operation{
			Kind: &proto.Operation_ListLocks{ListLocks: &proto.ListLocks{Path: "/f"}},
		}).Locks; len(all) != 0 {
			t.Errorf("locks: %v, want none", all)
		}
	})
}

// TestWaitersOfEndedLocks checks that waiters are notified and forgotten when a lock ends through
// the removal of its file or the silence of its client.
func TestWaitersOfEndedLocks(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		a := r.must(opSession(1)).Session
		for _, removed := range []bool{true, false} {
			b := r.openStream(0)
			r.session = a
			f := r.must(opCreate("/f", dfs.WriteMustCache)).Status
			r.must(opComplete(f, dfs.WriteMustCache, 0, ""))
			r.must(opLock(f, true, 1))
			if _, err := r.useSession(b).do(opLock(f, true, 1)); !dfs.IsKind(err, dfs.Incomplete) {
				t.Errorf("conflicting request: %v", err)
			}
			if removed {
				r.must(opRemove("/f", false))
			}

			r.sleep(2 * sessions.MaxLockLease)
			if got := b.receive(); len(got.Locks) != 1 || got.Locks[0] != f.Id {
				t.Errorf("removed %v: the waiter received %v", removed, got)
			}
			if left := r.m.leader.Load().sessions.Waiting(); left != 0 {
				t.Errorf("removed %v: files with waiters: %v", removed, left)
			}
		}
	})
}
