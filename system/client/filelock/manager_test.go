package filelock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// withLockMaster runs body with a fake master that passes each lock update to decide. The master
// offers no callback stream.
func withLockMaster(
	t *testing.T, decide func(h host.Host, l *pb.LockFile) (*pb.Result, error), body func(h host.Host, c *Client),
) {
	t.Helper()
	var h host.Host
	script := func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if l := b.Operations[0].GetLockFile(); l != nil {
			return clienttest.Respond(decide(h, l))
		}
		return clienttest.Respond(&pb.Result{Session: b.Session}, nil)
	}

	inVirtualTime(t, client.Config{}, clienttest.Scripts{clienttest.SessionsThen(script)}, func(
		v host.Host, c *Client, m []*clienttest.FakeMaster,
	) {
		h = v
		body(v, c)
	})
}

func exclusive(owner uint64, wait bool) Request {
	return Request{
		Lock: dfs.Lock{Exclusive: true, Owner: owner, End: dfs.LockEnd}, File: 7, Path: "/f", By: &Handle{}, Wait: wait,
	}
}

// TestExpiredGrantIsIgnored checks that a grant that arrives after its lease has expired is
// requested again.
func TestExpiredGrantIsIgnored(t *testing.T) {
	var got []string
	withLockMaster(t, func(h host.Host, l *pb.LockFile) (*pb.Result, error) {
		got = append(got, fmt.Sprint(l.Inode, len(l.Locks)))
		if len(got) == 1 {
			_ = h.Sleep(context.Background(), 40*time.Second)
		}
		return &pb.Result{LockDelegated: true, LeaseNs: int64(30 * time.Second)}, nil
	}, func(_ host.Host, c *Client) {
		r := exclusive(1, true)
		if viaMaster, err := c.Lock(context.Background(), r); !viaMaster || err != nil || c.State(r.By) != Held {
			t.Errorf("Lock = %v, %v, state = %v; want true, nil, Held", viaMaster, err, c.State(r.By))
		}
		if want := []string{"7 1", "7 1"}; len(got) < 2 || !slices.Equal(got[len(got)-2:], want) {
			t.Errorf("the master received %q, want it to end with %q", got, want)
		}
	})
}

// TestAbandonedRequestIsUndone checks that a request that is canceled in flight leaves no lock at
// the master.
func TestAbandonedRequestIsUndone(t *testing.T) {
	held := 0
	withLockMaster(t, func(h host.Host, l *pb.LockFile) (*pb.Result, error) {
		_ = h.Sleep(context.Background(), time.Second)
		held = len(l.Locks)
		return &pb.Result{LeaseNs: int64(30 * time.Second)}, nil // no delegation
	}, func(h host.Host, c *Client) {
		ctx, cancel := h.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		if _, err := c.Lock(ctx, exclusive(1, true)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lock = %v, want DeadlineExceeded", err)
		}
		_ = h.Sleep(context.Background(), 10*time.Second)
		if held != 0 || len(c.m.files) != 0 {
			t.Errorf("the master has %d locks and the client tracks %d files, want 0 and 0", held, len(c.m.files))
		}
	})
}

// delegatingMaster grants every requested delegation, and lets the test send callbacks.
type delegatingMaster struct {
	*fakeCallbacks
	updates []string // for each update, "delegated" or "listed", and the number of locks
}

func withLeader(t *testing.T, body func(h host.Host, c *Client, l *delegatingMaster)) {
	t.Helper()
	l := &delegatingMaster{fakeCallbacks: &fakeCallbacks{}}
	script := func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		op := b.Operations[0].GetLockFile()
		r := &pb.Result{LeaseNs: int64(30 * time.Second)}
		how := "listed"
		if op.Delegate {
			how, r.LockDelegated = "delegated", true
		}
		l.updates = append(l.updates, fmt.Sprint(how, " ", len(op.Locks)))
		return clienttest.Respond(r, nil)
	}

	inVirtualTime(t, client.Config{}, clienttest.Scripts{clienttest.SessionsThen(script)}, func(
		v host.Host, c *Client, m []*clienttest.FakeMaster,
	) {
		l.h = v
		m[0].Callbacks = l.fakeCallbacks
		body(v, c, l)
	})
}

// callBack sends a lock callback and waits until the client has handled it.
func (l *delegatingMaster) callBack(h host.Host, ids ...uint64) {
	_ = h.Sleep(context.Background(), 20*time.Second) // Let the callback stream start.
	l.out.TrySend(&pb.CallbackResponse{Locks: ids})
	_ = h.Sleep(context.Background(), time.Millisecond)
}

func (l *delegatingMaster) want(t *testing.T, what string, got ...string) {
	t.Helper()
	if !slices.Equal(l.updates, got) {
		t.Errorf("%s: the master received %q, want %q", what, l.updates, got)
	}
	l.updates = nil
}

// TestDelegation checks that a client that holds a file's delegation grants locks without RPCs. The
// client must give the delegation up on a callback from the master, request it again later, and
// give it up when it is idle.
func TestDelegation(t *testing.T) {
	withLeader(t, func(h host.Host, c *Client, l *delegatingMaster) {
		ctx := context.Background()
		lock := func(owner, start uint64) {
			t.Helper()
			r := exclusive(owner, false)
			r.Start, r.End = start, start
			if _, err := c.Lock(ctx, r); err != nil {
				t.Error(err)
			}
		}

		for i := range uint64(100) {
			lock(i%3, i)
			c.Unlock(ctx, 7, dfs.Lock{Owner: i % 3, Start: i, End: i})
		}

		lock(1, 1)
		lock(2, 2)
		l.want(t, "delegated", "delegated 1")
		l.callBack(h, 7)
		l.want(t, "after a callback", "listed 2")
		lock(3, 3)
		c.UnlockOwner(ctx, 7, false, 1)
		l.want(t, "under contention", "listed 3", "listed 2")
		_ = h.Sleep(ctx, 2*contendedFor)
		lock(1, 1)
		lock(4, 4)
		l.want(t, "later", "delegated 3")

		for owner := range uint64(5) {
			c.UnlockOwner(ctx, 7, false, owner)
		}

		_ = h.Sleep(ctx, delegationIdleTime/2)
		l.want(t, "soon after the last lock")
		_ = h.Sleep(ctx, delegationIdleTime)
		l.want(t, "when it is idle", "listed 0")
		if n := len(c.m.files); n != 0 {
			t.Errorf("the client tracks %d files, want 0", n)
		}

		l.callBack(h, 8)
		l.want(t, "after a callback for an unknown file", "listed 0")
	})
}

// TestReturnDelegations checks that ReturnDelegations gives up only the delegations of files that
// are not locked.
func TestReturnDelegations(t *testing.T) {
	withLeader(t, func(_ host.Host, c *Client, l *delegatingMaster) {
		ctx := context.Background()
		for file := range dfs.InodeID(3) {
			r := exclusive(1, false)
			r.File = 10 + file
			if _, err := c.Lock(ctx, r); err != nil {
				t.Error(err)
			}
		}

		c.UnlockOwner(ctx, 11, false, 1)
		l.updates = nil
		c.ReturnDelegations(ctx)
		l.want(t, "one of three files is unlocked", "listed 0")
	})
}

// TestDeadlockDetection checks that only the request that completes a cycle gets ErrDeadlock.
func TestDeadlockDetection(t *testing.T) {
	for _, n := range []uint64{2, 3, 5} {
		withLeader(t, func(h host.Host, c *Client, _ *delegatingMaster) {
			ctx := context.Background()
			lock := func(owner, start uint64, wait bool) error {
				r := exclusive(owner, wait)
				r.Start, r.End = start, start
				_, err := c.Lock(ctx, r)
				return err
			}

			for i := range n {
				if err := lock(i, i, false); err != nil {
					t.Error(err)
				}
			}

			got := make([]error, n)
			for i := range n - 1 { // Each owner waits for the next.
				h.Go("waits", func() { got[i] = lock(i, i+1, true) })
				_ = h.Sleep(ctx, time.Millisecond)
			}

			if err := lock(n, 0, false); !dfs.IsKind(err, dfs.Conflict) || errors.Is(err, ErrDeadlock) {
				t.Errorf("a non-blocking request: %v", err)
			}
			if err := lock(n-1, 0, true); !errors.Is(err, ErrDeadlock) {
				t.Errorf("cycle of %d owners: got %v, want ErrDeadlock", n, err)
			}

			for i := range n { // Unlock from the last, which unblocks the others in turn.
				c.UnlockOwner(ctx, 7, false, n-1-i)
				_ = h.Sleep(ctx, time.Millisecond)
			}

			if err := errors.Join(got...); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestBoundsOfLocks checks the limits on locks per file and on locked files.
func TestBoundsOfLocks(t *testing.T) {
	withLeader(t, func(_ host.Host, c *Client, _ *delegatingMaster) {
		by := &Handle{}
		lock := func(file dfs.InodeID, start uint64) error {
			r := exclusive(1, false)
			r.By = by
			r.File = file
			r.Start = start
			r.End = start
			_, err := c.Lock(context.Background(), r)
			return err
		}

		for i := range uint64(maxLocksInFile) {
			if err := lock(7, 2*i); err != nil {
				t.Fatal(err)
			}
		}

		clienttest.WantKind(t, lock(7, 2*maxLocksInFile), dfs.NoSpace)
		if err := lock(7, 1); err != nil { // This merges two locks.
			t.Error(err)
		}

		for i := range dfs.InodeID(maxFilesLocked - 1) {
			if err := lock(100+i, 0); err != nil {
				t.Fatal(err)
			}
		}

		clienttest.WantKind(t, lock(99, 0), dfs.NoSpace)
		if err := lock(100, 5); err != nil {
			t.Error(err)
		}
	})
}

// TestWeakerLocksWakeWaiters checks that downgrading a lock wakes a waiter for a shared one, with
// and without a delegation.
func TestWeakerLocksWakeWaiters(t *testing.T) {
	for _, flock := range []bool{false, true} {
		for _, delegated := range []bool{false, true} {
			withLeader(t, func(h host.Host, c *Client, l *delegatingMaster) {
				ctx := context.Background()
				lock := func(owner uint64, strong bool) error {
					r := exclusive(owner, true)
					r.Flock, r.Exclusive = flock, strong
					_, err := c.Lock(ctx, r)
					return err
				}

				if err := lock(1, true); err != nil {
					t.Error(err)
				}
				if !delegated {
					l.callBack(h, 7)
				}

				got := errors.New("it waits")
				h.Go("waits", func() { got = lock(2, false) })
				_ = h.Sleep(ctx, time.Millisecond)
				if err := lock(1, false); err != nil {
					t.Error(err)
				}
				if _ = h.Sleep(ctx, time.Second); got != nil {
					t.Errorf("flock %v, delegated %v: %v", flock, delegated, got)
				}
			})
		}
	}
}

// TestDataIsSentBeforeItsLock checks that Sync is called before any update that releases or
// downgrades a lock.
func TestDataIsSentBeforeItsLock(t *testing.T) {
	withLeader(t, func(h host.Host, c *Client, l *delegatingMaster) {
		ctx := context.Background()
		lock := func(owner, start uint64, strong bool) {
			r := exclusive(owner, false)
			r.Start = start
			r.End = start
			r.Exclusive = strong
			r.Sync = func() { l.updates = append(l.updates, "data") }
			if _, err := c.Lock(ctx, r); err != nil {
				t.Error(err)
			}
		}

		lock(1, 1, true)
		l.callBack(h, 7)
		l.want(t, "delegation returned", "delegated 1", "data", "listed 1")
		lock(1, 1, false)
		l.want(t, "weakened", "data", "listed 1")
		lock(2, 2, true)
		l.want(t, "additional lock", "listed 2")
		f := c.m.files[7]
		if err := f.updateMu.Lock(ctx); err != nil {
			t.Error(err)
		}

		h.Go("asks first", func() { lock(3, 3, true) })
		_ = h.Sleep(ctx, time.Millisecond)
		h.Go("unlocks", func() { c.UnlockOwner(ctx, 7, false, 2) })
		_ = h.Sleep(ctx, time.Millisecond)
		f.updateMu.Unlock()

		_ = h.Sleep(ctx, time.Millisecond)
		l.want(t, "unlock sent with another owner's request", "data", "listed 2")
	})
}

// TestUnlinkDuringDelegationReturn checks that no update is sent for a file that has lost its path.
func TestUnlinkDuringDelegationReturn(t *testing.T) {
	withLockMaster(t, func(_ host.Host, l *pb.LockFile) (*pb.Result, error) {
		if l.Path == "" {
			return nil, dfs.Errorf(dfs.InvalidArgument, "lock", "", "no path")
		}
		return &pb.Result{LockDelegated: true, LeaseNs: int64(30 * time.Second)}, nil
	}, func(h host.Host, c *Client) {
		ctx := context.Background()
		r := exclusive(1, false)
		if _, err := c.Lock(ctx, r); err != nil {
			t.Error(err)
		}

		f := c.m.files[7]
		if err := f.updateMu.Lock(ctx); err != nil {
			t.Error(err)
		}

		ended := c.m.returnDelegation(f, true)
		r = exclusive(2, false)
		r.Path = ""
		if _, err := c.Lock(ctx, r); !dfs.IsKind(err, dfs.Conflict) {
			t.Error(err)
		}
		f.updateMu.Unlock()
		_ = ended.Wait(ctx)
	})
}

// TestRequestDuringLockLoss checks that a request in flight while its Handle loses its locks fails
// and leaves nothing at the master.
func TestRequestDuringLockLoss(t *testing.T) {
	held := 0
	withLockMaster(t, func(h host.Host, l *pb.LockFile) (*pb.Result, error) {
		if len(l.Locks) == 2 {
			_ = h.Sleep(context.Background(), time.Second)
		}
		held = len(l.Locks)
		return &pb.Result{LeaseNs: int64(30 * time.Second)}, nil
	}, func(h host.Host, c *Client) {
		ctx := context.Background()
		r := exclusive(1, true)
		r.End = 0
		if _, err := c.Lock(ctx, r); err != nil {
			t.Error(err)
		}

		var second error
		h.Go("second", func() {
			r := r
			r.Start, r.End = 5, 5
			_, second = c.Lock(ctx, r)
		})

		_ = h.Sleep(ctx, time.Millisecond)
		m := c.m

		m.mu.Lock()
		m.loseLocked(m.files[r.File])
		m.mu.Unlock()

		if _ = h.Sleep(ctx, time.Minute); !dfs.IsKind(second, dfs.SessionExpired) || held != 0 {
			t.Errorf("second Lock = %v and the master has %d locks; want SessionExpired and 0", second, held)
		}
	})
}

// TestLocalGrantsWaitForRefresh checks that a locally granted lock also waits for a running
// Refresh.
func TestLocalGrantsWaitForRefresh(t *testing.T) {
	withLeader(t, func(h host.Host, c *Client, l *delegatingMaster) {
		ctx := context.Background()
		began := h.Now()
		refreshed := 0
		lock := func(owner uint64) {
			r := exclusive(owner, false)
			r.Exclusive = false
			r.Refresh = func() {
				_ = h.Sleep(ctx, time.Second)
				refreshed++
			}
			if _, err := c.Lock(ctx, r); err != nil || refreshed == 0 {
				t.Errorf("owner %d: Lock returned after %v and %d refreshes, err = %v; want success after a refresh",
					owner, h.Now().Sub(began), refreshed, err)
			}
		}

		h.Go("asks", func() { lock(1) })
		_ = h.Sleep(ctx, time.Millisecond)
		lock(2)
		lock(3)
		l.want(t, "three locks", "delegated 1")
		if refreshed != 1 {
			t.Errorf("Refresh ran %d times, want 1", refreshed)
		}
	})
}

// TestExpiryIsNoticed checks that the locks of an idle client that cannot reach the masters expire
// before the master's lease ends.
func TestExpiryIsNoticed(t *testing.T) {
	silent := func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		switch {
		case clienttest.IsOpenSession(b.Operations[0]):
			return clienttest.Respond(&pb.Result{Session: 1}, nil)
		case b.Operations[0].GetLockFile() != nil:
			return clienttest.Respond(&pb.Result{LockDelegated: true, LeaseNs: int64(30 * time.Second)}, nil)
		}
		return nil, dfs.Errorf(dfs.Unavailable, "execute", "", "scripted")
	}

	// A renewal is retried for keepAlive. With the short one, it fails before the lease ends.
	for _, keepAlive := range []time.Duration{time.Second, client.DefaultKeepAlive} {
		inVirtualTime(t, client.Config{KeepAlive: keepAlive}, clienttest.Scripts{silent}, func(
			h host.Host, c *Client, m []*clienttest.FakeMaster,
		) {
			began := h.Now()
			lost := time.Duration(0)
			r := exclusive(1, false)
			r.Expired = func() { lost = h.Now().Sub(began) }
			if _, err := c.Lock(context.Background(), r); err != nil {
				t.Error(err)
			}
			if _ = h.Sleep(context.Background(), time.Minute); lost < 20*time.Second || lost >= 30*time.Second {
				t.Errorf("keep-alive %v: the expiry was detected after %v, want 20s to 30s", keepAlive, lost)
			}
		})
	}
}

// TestExpiredLocks checks that expired locks block their users until the master has answered, and
// are then held or lost file by file. A file that this client has removed keeps its locks.
func TestExpiredLocks(t *testing.T) {
	const kept, taken, removed = 1, 2, 3
	withLockMaster(t, func(h host.Host, l *pb.LockFile) (*pb.Result, error) {
		result := &pb.Result{LockDelegated: true, LeaseNs: int64(30 * time.Second)}
		if len(l.Reclaim) > 0 {
			_ = h.Sleep(context.Background(), 5*time.Second)
			result.Reclaimed = []uint64{kept}
		}
		return result, nil
	}, func(h host.Host, c *Client) {
		ctx := context.Background()
		handles := map[dfs.InodeID]*Handle{}
		for id := dfs.InodeID(kept); id <= removed; id++ {
			r := exclusive(1, false)
			r.File = id
			r.Removed = func() bool { return id == removed }
			handles[id] = r.By
			if _, err := c.Lock(ctx, r); err != nil {
				t.Error(err)
			}
		}

		began := h.Now()
		c.m.renewed = began.Add(-time.Hour)
		if got := c.State(handles[kept]); got != Expired {
			t.Errorf("after the lease, the state is %v", got)
		}

		r := exclusive(2, false)
		r.File, r.Flock = kept, true
		if _, err := c.Lock(ctx, r); err != nil || h.Now().Sub(began) < 5*time.Second {
			t.Errorf("a lock under an expired delegation returned %v after %v", err, h.Now().Sub(began))
		}

		for id, want := range map[dfs.InodeID]State{kept: Held, taken: Lost, removed: Held} {
			if got := c.State(handles[id]); got != want {
				t.Errorf("file %d: the state is %v, want %v", id, got, want)
			}
		}
	})
}
