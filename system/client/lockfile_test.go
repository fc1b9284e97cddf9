package client_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestLockFile checks that exclusive locks exclude each other across clients, and that shared locks
// do not.
func TestLockFile(t *testing.T) { testenv.Virtual(t, testLockFile) }

func testLockFile(t *testing.T) {
	c := newCluster(t, 0)
	other := c.newClient(c.address)
	_, err := c.client.CreateEmpty(c.ctx, "/f")
	c.ok(err)

	var inside atomic.Int64
	var all sync.WaitGroup
	for i := range 6 {
		cl := []*client.Client{c.client, other}[i%2]
		all.Go(func() {
			for range 15 {
				by, unlock, err := filelock.For(cl).LockFile(c.ctx, "/f", true)
				if err != nil {
					t.Error(err)
					return
				}

				if n := inside.Add(1); n != 1 || filelock.For(cl).State(by) != filelock.Held {
					t.Errorf("%d holders of the exclusive lock, lost = %v; want 1 and false",
						n, filelock.For(cl).State(by) != filelock.Held)
				}

				time.Sleep(time.Millisecond)
				inside.Add(-1)
				unlock()
			}
		})
	}

	all.Wait()
	for _, cl := range []*client.Client{c.client, other, c.client} {
		_, unlock, err := filelock.For(cl).LockFile(c.ctx, "/f", false)
		c.ok(err)
		defer unlock()
	}

	ctx, cancel := context.WithTimeout(c.ctx, 50*time.Millisecond)
	defer cancel()

	_, _, err = filelock.For(other).LockFile(ctx, "/f", true)
	c.wants(dfs.DeadlineExceeded, err)
	_, _, err = filelock.For(other).LockFile(c.ctx, "/none", true)
	c.wants(dfs.NotFound, err)
}

// TestLockHolder checks that Holder finds conflicting locks of the same client and of another one,
// both when the master tracks the locks and when it has delegated them to a client.
func TestLockHolder(t *testing.T) { testenv.Virtual(t, testLockHolder) }

func testLockHolder(t *testing.T) {
	c := newCluster(t, 0)
	other := c.newClient(c.address)
	s, err := c.client.CreateEmpty(c.ctx, "/f")
	c.ok(err)

	ask := func(owner, start, end uint64) filelock.Request {
		return filelock.Request{
			Lock: dfs.Lock{Exclusive: true, Owner: owner, PID: uint32(owner), Start: start, End: end}, File: s.ID,
			Path: "/f", By: &filelock.Handle{},
		}
	}

	holder := func(cl *client.Client, r filelock.Request, want uint32) {
		t.Helper()
		held, err := filelock.For(cl).Holder(c.ctx, r)
		c.ok(err)
		if got := held; (want == 0 && got != nil) || (want != 0 && (got == nil || got.PID != want)) {
			t.Errorf("holder of bytes %d to %d = %+v, want PID %d", r.Start, r.End, got, want)
		}
	}

	holder(c.client, ask(1, 0, 9), 0)
	_, err = filelock.For(c.client).Lock(c.ctx, ask(1, 0, 9))
	c.ok(err)
	if all, err := filelock.For(other).Locks(c.ctx, "/f"); err != nil || len(all) != 1 || !all[0].Delegated {
		t.Errorf("without contention: Locks = %+v, %v; want one delegation", all, err)
	}

	holder(c.client, ask(2, 5, 5), 1)
	holder(c.client, ask(1, 5, 5), 0)
	holder(other, ask(1, 5, 5), 1) // Owner 1 of another client is a different owner.

	// Exclusive locks of different clients conflict even if their ranges do not overlap.
	holder(other, ask(3, 10, 20), 1)
	shared := ask(3, 10, 20)
	shared.Exclusive = false
	holder(other, shared, 0)
	_, err = filelock.For(other).Lock(c.ctx, shared)
	c.ok(err)
	holder(c.client, ask(1, 0, dfs.LockEnd), 3)
	holder(other, ask(3, 0, dfs.LockEnd), 1)
	if all, err := filelock.For(other).Locks(c.ctx, "/f"); err != nil || len(all) != 2 ||
		all[0].Session == all[1].Session || all[0].PID+all[1].PID != 4 {
		t.Errorf("Locks = %+v, %v; want PIDs 1 and 3 in different sessions", all, err)
	}

	filelock.For(c.client).UnlockOwner(c.ctx, s.ID, false, 1)
	holder(other, ask(3, 0, dfs.LockEnd), 0)
}
