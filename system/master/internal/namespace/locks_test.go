package namespace

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
)

// sessionOn opens a session and returns a Request of user in it.
func (l *leader) sessionOn(t *testing.T, nonce uint64, user string) Request {
	t.Helper()
	proposal, id, err := l.e.OpenSession(background, security.Unrestricted, nonce, "client")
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

// lock runs LockFile, waits for its entry, and reports whether the session holds a delegation.
func (l *leader) lock(r Request, op *proto.LockFile) (delegated bool, err error) {
	out, err := l.e.LockFile(background, r, op)
	if err == nil {
		err = out.Proposal.Wait(background)
	}
	if err != nil {
		return false, err
	}
	return out.Proposal.LockDelegated(), nil
}

func fileLock(exclusive bool, start, end uint64) *proto.FileLock {
	return rpc.LockToProto(dfs.Lock{Exclusive: exclusive, Owner: 1, PID: 7, Start: start, End: end})
}

// TestLockDelegation checks that the first session to lock a file gets a delegation (the right to
// grant locks locally) until another session requests a lock. Both sessions can then hold
// compatible locks, and the last one remaining gets a delegation again.
func TestLockDelegation(t *testing.T) { testenv.Virtual(t, testLockDelegation) }

func testLockDelegation(t *testing.T) {
	l := newLeader(t)
	f := l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	a, b := l.sessionOn(t, 1, "root"), l.sessionOn(t, 2, "root")
	op := func(delegated bool, locks ...*proto.FileLock) *proto.LockFile {
		return &proto.LockFile{Path: "/f", Inode: uint64(f.ID), Delegate: delegated, Locks: locks}
	}
	for i, step := range []struct {
		client    Request
		op        *proto.LockFile
		delegated bool
		kind      dfs.Kind // Unknown means success
	}{
		{a, op(true, fileLock(true, 0, 9)), true, dfs.Unknown},
		{b, op(true, fileLock(true, 20, 29)), false, dfs.Incomplete},
		{a, op(false, fileLock(true, 0, 9)), false, dfs.Unknown}, // Session a gives up its delegation.
		{b, op(true, fileLock(true, 9, 9)), false, dfs.Conflict},
		// The ranges differ, but exclusive locks of different sessions always conflict.
		{b, op(true, fileLock(true, 20, 29)), false, dfs.Conflict},
		{b, op(true, fileLock(false, 20, 29)), false, dfs.Unknown},
		// The request fails, and session a keeps its earlier locks.
		{a, op(true, fileLock(true, 0, 20)), false, dfs.Conflict},
		{b, op(true, fileLock(false, 20, 29), fileLock(true, 0, 0)), false, dfs.Conflict},
		{a, op(true), false, dfs.Unknown},
		{b, op(false, fileLock(true, 20, 29)), false, dfs.Unknown},
		{a, op(true, fileLock(false, 0, 20)), false, dfs.Conflict},
		// Session b gets a delegation, because no other session has locks.
		{b, op(true, fileLock(false, 20, 29)), true, dfs.Unknown},
		{b, op(false), false, dfs.Unknown},
		{a, op(false, fileLock(false, 0, 20)), false, dfs.Unknown},
		{a, op(false), false, dfs.Unknown},
		{b, op(true, fileLock(true, 0, 9)), true, dfs.Unknown},
		{a, &proto.LockFile{Path: "/", Inode: uint64(f.ID), Delegate: true}, false, dfs.Stale},
		{a, &proto.LockFile{Path: "/none", Inode: uint64(f.ID), Delegate: true}, false, dfs.NotFound},
	} {
		delegated, err := l.lock(step.client, step.op)
		if delegated != step.delegated || (err == nil) != (step.kind == dfs.Unknown) ||
			(err != nil && !dfs.IsKind(err, step.kind)) {
			t.Fatalf("step %d: delegated %v, %v", i, delegated, err)
		}
	}
}

// TestLockPermissions checks that locking a file requires read or write permission, and that the
// number of locks is limited.
func TestLockPermissions(t *testing.T) { testenv.Virtual(t, testLockPermissions) }

func testLockPermissions(t *testing.T) {
	l := newLeader(t)
	f := l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	for i, c := range []struct {
		mode uint32
		may  bool
	}{{0o600, false}, {0o604, true}, {0o602, true}, {0o601, false}} {
		out, err := l.e.SetAttribute(background, asRoot, "/f", &proto.SetAttribute{Mode: &c.mode}, nil)
		done(t, out, err)
		_, err = l.lock(l.sessionOn(t, uint64(i+1), "ann"),
			&proto.LockFile{Path: "/f", Inode: uint64(f.ID), Locks: []*proto.FileLock{fileLock(false, 0, 0)}})
		if (err == nil) != c.may || (err != nil && !dfs.IsKind(err, dfs.PermissionDenied)) {
			t.Errorf("mode %o: %v", c.mode, err)
		}
	}

	many := make([]*proto.FileLock, maxLocksOfFile+1)
	for i := range many {
		many[i] = fileLock(false, uint64(i), uint64(i))
	}

	if _, err := l.lock(l.sessionOn(t, 99, "root"),
		&proto.LockFile{Path: "/f", Inode: uint64(f.ID), Locks: many}); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("%d locks: %v", len(many), err)
	}
}

// TestLocksOfRandomSessions checks after each random operation that no two sessions hold
// conflicting locks, that a delegation is exclusive, that deleted files and closed sessions have no
// active locks, and that the records match the leader's table.
func TestLocksOfRandomSessions(t *testing.T) { testenv.Virtual(t, testLocksOfRandomSessions) }

func testLocksOfRandomSessions(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 9))
		l := newLeader(t)
		var client [3]Request
		files := []dfs.Path{"/a", "/b"}

		for i := range client {
			client[i] = l.sessionOn(t, uint64(i+1), "root")
		}

		for step := range 300 {
			i := rng.IntN(len(client))
			p := files[rng.IntN(len(files))]
			n := l.peek(t, p)
			switch kind := rng.IntN(40); {
			case n == nil:
				l.complete(t, asRoot, l.create(t, asRoot, p, dfs.WriteMustCache))
			case kind == 0:
				out, err := l.e.Remove(background, asRoot, p, &proto.Remove{}, nil)
				done(t, out, err)
			case kind == 1:
				out, err := l.e.Rename(background, asRoot, p, "/"+dfs.Path([]string{"a", "b"}[rng.IntN(2)]),
					&proto.Rename{}, nil)
				done(t, out, err)
			case kind == 2:
				if err := l.e.CloseSession(background, client[i].Session); err != nil {
					t.Fatal(err)
				}
				client[i] = l.sessionOn(t, uint64(1000+step), "root")
			default:
				op := &proto.LockFile{Path: string(p), Inode: uint64(n.ID), Delegate: rng.IntN(2) == 0}
				for range rng.IntN(3) {
					start := uint64(rng.IntN(10))
					op.Locks = append(op.Locks, fileLock(rng.IntN(3) == 0, start, start+uint64(rng.IntN(3))))
				}
				if _, err := l.lock(client[i], op); err != nil && !dfs.IsKind(err, dfs.Conflict) &&
					!dfs.IsKind(err, dfs.Incomplete) {
					t.Fatal(err)
				}
			}

			again, err := l.tee.loadLocks()
			if err != nil || !reflect.DeepEqual(again, l.e.locks) {
				t.Fatalf("seed %d, step %d: the records have %+v, the leader has %+v: %v",
					seed, step, again, l.e.locks, err)
			}

			for id, sets := range again.files {
				for i, s := range sets {
					if (s.delegated && len(sets) > 1) || (s.isActive() && !l.tee.HasSession(s.session)) {
						t.Fatalf("seed %d, step %d: inode %d has %+v", seed, step, id, sets)
					}

					for _, o := range sets[:i] {
						for _, x := range s.locks {
							for _, y := range o.locks {
								if x.ExcludesRemote(y) {
									t.Fatalf("seed %d, step %d: two sessions hold conflicting locks %+v and %+v",
										seed, step, x, y)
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

// TestLocksOfMissingSessions checks that loadLocks ignores the locks of sessions that no longer
// exist.
func TestLocksOfMissingSessions(t *testing.T) { testenv.Virtual(t, testLocksOfMissingSessions) }

func testLocksOfMissingSessions(t *testing.T) {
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

// TestExpireLocksRechecksSilence checks that a client keeps its locks if it contacts the leader
// just before they expire.
func TestExpireLocksRechecksSilence(t *testing.T) {
	testenv.Virtual(t, testExpireLocksRechecksSilence)
}

func testExpireLocksRechecksSilence(t *testing.T) {
	l := newLeader(t)
	f := l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	a := l.sessionOn(t, 1, "root")
	if _, err := l.lock(a,
		&proto.LockFile{Path: "/f", Inode: uint64(f.ID), Locks: []*proto.FileLock{fileLock(true, 0, 9)}}); err != nil {
		t.Fatal(err)
	}

	for _, silent := range []bool{false, true} {
		if err := l.e.ExpireLocks(background, a.Session, func() bool { return silent }); err != nil {
			t.Fatal(err)
		}
		if free := len(l.e.Unlocked([]dfs.InodeID{f.ID})) == 1; free != silent {
			t.Errorf("silent = %v, but unlocked = %v", silent, free)
		}
	}
}

// TestReclaim checks which expired locks their client gets back in a new session: those that no
// other session has overridden, even briefly, and that were not discarded.
func TestReclaim(t *testing.T) { testenv.Virtual(t, testReclaim) }

func testReclaim(t *testing.T) {
	const key = 77
	l := newLeader(t)
	other := l.sessionOn(t, 1, "root")
	read, write := []*proto.FileLock{fileLock(false, 0, 9)}, []*proto.FileLock{fileLock(true, 0, 9)}
	for i, c := range []struct {
		name                 string
		held, meanwhile      []*proto.FileLock
		delegated, discarded bool
		key                  uint64
		want                 bool
	}{
		{name: "untouched", held: write, key: key, want: true},
		{name: "untouched delegation", held: write, delegated: true, key: key, want: true},
		{name: "two readers", held: read, meanwhile: read, key: key, want: true},
		{name: "writer overrides reader", held: read, meanwhile: write, key: key},
		{name: "reader overrides writer", held: write, meanwhile: read, key: key},
		{name: "reader overrides delegation", held: read, delegated: true, meanwhile: read, key: key},
		{name: "discarded", held: write, discarded: true, key: key},
		{name: "wrong key", held: write, key: key + 1},
	} {
		path := dfs.Path("/" + c.name)
		id := uint64(l.complete(t, asRoot, l.create(t, asRoot, path, dfs.WriteMustCache)).ID)
		before, after := l.sessionOn(t, uint64(10+2*i), "root"), l.sessionOn(t, uint64(11+2*i), "root")
		must := func(_ bool, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
		}

		must(l.lock(before, &proto.LockFile{
			Path: string(path), Inode: id, Locks: c.held, Delegate: c.delegated, Key: key,
		}))
		must(false, l.e.CloseSession(background, before.Session))
		must(l.lock(other, &proto.LockFile{Path: string(path), Inode: id, Locks: c.meanwhile, Delegate: true}))
		must(l.lock(other, &proto.LockFile{Inode: id}))
		if c.discarded {
			must(false, l.e.DiscardExpiredLocks(background, before.Session))
		}

		if !c.want { // An update that was delayed must not bring the locks back.
			must(l.lock(after, &proto.LockFile{Path: string(path), Inode: id, Locks: c.held, Key: c.key, Held: true}))
		}

		must(l.lock(after, &proto.LockFile{Reclaim: []uint64{id}, Key: c.key}))
		_, err := l.lock(other, &proto.LockFile{Path: string(path), Inode: id, Locks: write})
		reclaimed := len(l.e.LockedFiles(after.Session, []uint64{id})) == 1
		if reclaimed != c.want || (err != nil) != c.want {
			t.Errorf("%s: reclaimed = %v, and another session's lock returned %v", c.name, reclaimed, err)
		}
	}
}

// TestLocksBlockMountSwap checks that a migration cannot give a locked file's path to another file.
func TestLocksBlockMountSwap(t *testing.T) { testenv.Virtual(t, testLocksBlockMountSwap) }

func testLocksBlockMountSwap(t *testing.T) {
	l := newLeader(t)
	applied := func(out Outcome, err error) {
		t.Helper()
		if err == nil {
			err = out.Proposal.Wait(background)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	for _, p := range []dfs.Path{"/a", "/b", "/c"} {
		applied(l.e.Mount(background, asRoot, mounttable.Mount{Path: p, URI: "mem:/" + string(p)}))
	}

	f := l.complete(t, asRoot, l.create(t, asRoot, "/a/f", dfs.WriteMustCache))
	holder := l.sessionOn(t, 1, "root")
	op := &proto.LockFile{Path: "/a/f", Inode: uint64(f.ID), Locks: []*proto.FileLock{fileLock(true, 0, 9)}}
	for _, op.Delegate = range []bool{true, false} {
		if _, err := l.lock(holder, op); err != nil {
			t.Fatal(err)
		}
		swap := &proto.ChangeMount{Swap: "/a"}
		if _, err := l.e.ChangeMount(background, asRoot, "/b", swap); !dfs.IsKind(err, dfs.Conflict) {
			t.Fatalf("swap with a locked file: %v, want Conflict", err)
		}
	}
	applied(l.e.ChangeMount(background, asRoot, "/b", &proto.ChangeMount{Swap: "/c"}))

	if _, err := l.lock(holder, &proto.LockFile{Inode: op.Inode}); err != nil {
		t.Fatal(err)
	}
	applied(l.e.ChangeMount(background, asRoot, "/b", &proto.ChangeMount{Swap: "/a"}))
}
