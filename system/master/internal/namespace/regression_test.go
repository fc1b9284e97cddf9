package namespace

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

var asRoot = Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"}

// done waits for a mutation to succeed and returns its inode.
func done(t *testing.T, out Outcome, err error) *inodestore.Inode {
	t.Helper()
	if err == nil {
		err = out.Proposal.Wait(background)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.Inode
}

func (l *leader) create(t *testing.T, r Request, p dfs.Path, w dfs.WriteType) *inodestore.Inode {
	t.Helper()
	out, err := l.e.Create(background, r, p,
		&proto.CreateFile{Mode: 0o644, WriteType: proto.WriteType(w), Overwrite: true})
	return done(t, out, err)
}

func (l *leader) complete(t *testing.T, r Request, n *inodestore.Inode) *inodestore.Inode {
	t.Helper()
	out, err := l.e.Complete(background, committed(l.e, r, n.ID, "f"),
		&proto.CompleteFile{Inode: uint64(n.ID), Version: n.LastVersion}, nil)
	return done(t, out, err)
}

// committed returns r as it is after the commit of the file id, if that file is written through.
func committed(e *Evaluator, r Request, id dfs.InodeID, fingerprint string) Request {
	e.mu.Lock()
	defer e.mu.Unlock()
	if open, _, _ := openWriteOf(e.view.Record, id); persistAfter(open.writeType) == dfs.Persisted {
		r.Stored = &ufs.Entry{Fingerprint: fingerprint}
	}
	return r
}

func (l *leader) mkdir(t *testing.T, p dfs.Path) *inodestore.Inode {
	t.Helper()
	out, err := l.e.MakeDirectory(background, asRoot, p, &proto.MakeDirectory{Mode: 0o755, Recursive: true}, false)
	return done(t, out, err)
}

func (l *leader) mount(t *testing.T, p dfs.Path, readOnly bool) {
	t.Helper()
	out, err := l.e.Mount(background, asRoot, mounttable.Mount{Path: p, URI: "mem://a", ReadOnly: readOnly})
	done(t, out, err)
}

func (l *leader) session(t *testing.T, nonce uint64) dfs.SessionID {
	t.Helper()
	proposal, id, err := l.e.OpenSession(background, security.Unrestricted, nonce, "test")
	if err != nil || proposal.Wait(background) != nil {
		t.Fatal(err)
	}
	return id
}

func (l *leader) peek(t *testing.T, p dfs.Path) *inodestore.Inode {
	t.Helper()
	n, _, _, err := l.tee.Peek(p)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func (l *leader) purge(t *testing.T) {
	t.Helper()
	for {
		n, err := l.e.Purge(background, 2, func(*inodestore.Inode) {})
		if err != nil {
			t.Fatal(err)
		}
		if n == 0 {
			return
		}
	}
}

// TestFullSessionRecovers checks that a session at its result limit can still replay results, and
// that a new request succeeds if it acknowledges earlier ones.
func TestFullSessionRecovers(t *testing.T) { testenv.Virtual(t, testFullSessionRecovers) }

func testFullSessionRecovers(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 4)
	l.mkdir(t, "/d")

	var last Outcome
	for i := range maxResultsPerSession {
		r.Sequence = uint64(i + 1)
		out, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{Recursive: true}, false)
		if err != nil {
			t.Fatal(err)
		}
		last = out
	}

	done(t, last, nil)
	r.Sequence = 17
	if out, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{Recursive: true}, false); err != nil ||
		!out.Proposal.Replayed {
		t.Errorf("replay in a full session: %+v, %v", out.Proposal, err)
	}

	r.Sequence = maxResultsPerSession + 1
	_, err := l.e.MakeDirectory(background, r, "/e", &proto.MakeDirectory{}, false)
	if !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("mutation beyond the limit: %v", err)
	}

	r.AckedBelow = maxResultsPerSession
	out, err := l.e.MakeDirectory(background, r, "/e", &proto.MakeDirectory{}, false)
	done(t, out, err)
	r.Sequence = 17
	if _, err := l.e.MakeDirectory(background, r, "/e", &proto.MakeDirectory{}, false); !dfs.IsKind(err,
		dfs.InvalidArgument) {
		t.Errorf("retry of an acknowledged mutation: %v", err)
	}
}

// TestAcknowledgingTooMuch checks that a request's result is recorded even if its AckedBelow
// exceeds its own sequence number.
func TestAcknowledgingTooMuch(t *testing.T) { testenv.Virtual(t, testAcknowledgingTooMuch) }

func testAcknowledgingTooMuch(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 4)
	r.Sequence = 1
	r.AckedBelow = math.MaxUint64
	out, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	done(t, out, err)
	again, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	if err != nil || !again.Proposal.Replayed {
		t.Errorf("the retry: %v", err)
	}
}

// TestIDsStayReserved checks that the reservation of a new range of inode IDs is logged even if the
// operation that first needed the range failed.
func TestIDsStayReserved(t *testing.T) { testenv.Virtual(t, testIDsStayReserved) }

func testIDsStayReserved(t *testing.T) {
	l := newLeader(t)
	l.e.mu.Lock()
	l.e.nextID = l.e.reserved
	l.e.mu.Unlock()

	_, err := l.e.do(background, asRoot, nil, func(tx *txn) error {
		tx.newID()
		return dfs.Errorf(dfs.NotEmpty, "test", "", "injected failure")
	})
	if !dfs.IsKind(err, dfs.NotEmpty) {
		t.Fatal(err)
	}

	n := l.mkdir(t, "/d")
	logged, _ := l.tee.store.Record(inodestore.TableMeta, metaNextID)
	if uint64(n.ID) >= keyID(logged) {
		t.Errorf("inode %d was assigned, but the next leader would start at %d", n.ID, keyID(logged))
	}
}

// TestMkdirMarksItsParents checks that parents created in the under store by a recursive mkdir are
// marked persisted. Otherwise a removal would leave them in the store, and a sync would restore
// them.
func TestMkdirMarksItsParents(t *testing.T) { testenv.Virtual(t, testMkdirMarksItsParents) }

func testMkdirMarksItsParents(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)
	out, err := l.e.MakeDirectory(background, asRoot, "/m/kept", &proto.MakeDirectory{}, false)
	done(t, out, err)
	out, err = l.e.MakeDirectory(background, asRoot, "/m/kept/a/b/c", &proto.MakeDirectory{Recursive: true}, true)
	done(t, out, err)

	for _, p := range []dfs.Path{"/m/kept", "/m/kept/a", "/m/kept/a/b", "/m/kept/a/b/c"} {
		if n := l.peek(t, p); n == nil || n.Persist != dfs.Persisted {
			t.Errorf("%s: %+v", p, n)
		}
	}
}

// TestResultsIncludeInode checks that the results of no-op mutations include the inode ID, from
// which a replay rebuilds the reply.
func TestResultsIncludeInode(t *testing.T) { testenv.Virtual(t, testResultsIncludeInode) }

func testResultsIncludeInode(t *testing.T) {
	l := newLeader(t)
	d := l.mkdir(t, "/d")
	out, err := l.e.MakeDirectory(background, asRoot, "/d", &proto.MakeDirectory{Recursive: true}, false)
	done(t, out, err)
	if id, _, _ := out.Proposal.Result(); id != d.ID {
		t.Errorf("mkdir of an existing directory returned inode %d, want %d", id, d.ID)
	}

	out, err = l.e.Rename(background, asRoot, "/d", "/d", &proto.Rename{}, nil)
	done(t, out, err)
	if id, _, _ := out.Proposal.Result(); id != d.ID {
		t.Errorf("rename to the same path returned inode %d, want %d", id, d.ID)
	}
}

// TestPurgeRemovesPendingRecords checks that Purge deletes a removed file's records even if they
// are proposed but not yet applied.
func TestPurgeRemovesPendingRecords(t *testing.T) {
	testenv.Virtual(t, testPurgeRemovesPendingRecords)
}

func testPurgeRemovesPendingRecords(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)
	l.mkdir(t, "/m/d")

	var begun []*inodestore.Inode
	for i := range 20 {
		begun = append(begun, l.create(t, asRoot, dfs.Path(fmt.Sprintf("/m/d/%d", i)), dfs.WriteAsyncThrough))
	}

	out, err := l.e.Remove(background, asRoot, "/m/d", &proto.Remove{Recursive: true}, nil)
	done(t, out, err)

	for i, n := range begun { // Do not wait, so that Purge runs while these are pending.
		op := &proto.CompleteFile{Inode: uint64(n.ID), Version: n.LastVersion}
		if i%2 == 0 {
			_, err = l.e.Complete(background, asRoot, op, nil)
		} else {
			_, err = l.e.Abandon(background, asRoot, &proto.AbandonFile{Inode: op.Inode, Version: op.Version})
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	l.purge(t)
	checkRecords(t, l.tee.StateMachine)
	if queue, _ := l.tee.PersistQueue(0, 10); len(queue) > 0 {
		t.Errorf("the persist queue holds removed files: %v", queue)
	}
}

// TestCloseSessionAbandonsPendingWrites checks that CloseSession also abandons writes that are not
// applied yet, and that no write can start once it is proposed.
func TestCloseSessionAbandonsPendingWrites(t *testing.T) {
	testenv.Virtual(t, testCloseSessionAbandonsPendingWrites)
}

func testCloseSessionAbandonsPendingWrites(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	for round := range 20 {
		r.Session = l.session(t, uint64(round+10))
		r.Sequence = 0
		for i := range 5 {
			r.Sequence++
			if _, err := l.e.Create(background, r, dfs.Path(fmt.Sprintf("/f%d-%d", round, i)),
				&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)}); err != nil {
				t.Fatal(err)
			}
		}

		closed := make(chan error, 1)
		go func() { closed <- l.e.CloseSession(background, r.Session) }()

		for { // Keep creating files until the session is closed.
			r.Sequence++
			_, err := l.e.Create(background, r, dfs.Path(fmt.Sprintf("/late%d-%d", round, r.Sequence)),
				&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)})
			if dfs.IsKind(err, dfs.SessionExpired) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}

		if err := <-closed; err != nil {
			t.Fatal(err)
		}
	}

	left := 0
	_ = l.tee.store.Records(inodestore.TableOpenWrite, nil, nil, func(_, _ []byte) bool { left++; return true })
	if left > 0 {
		t.Errorf("%d open writes of closed sessions remain", left)
	}
	checkRecords(t, l.tee.StateMachine)
}

// TestWritesBelongToTheirSession checks that only a write's own session and user can complete or
// abandon it.
func TestWritesBelongToTheirSession(t *testing.T) {
	testenv.Virtual(t, testWritesBelongToTheirSession)
}

func testWritesBelongToTheirSession(t *testing.T) {
	l := newLeader(t)
	ann := Request{Identity: dfs.Identity{User: "ann"}, Superuser: "root", Session: l.session(t, 1), Sequence: 1}
	mode := uint32(0o777)
	out, err := l.e.SetAttribute(background, asRoot, "/", &proto.SetAttribute{Mode: &mode}, nil)
	done(t, out, err)
	n := l.create(t, ann, "/f", dfs.WriteMustCache)
	complete := &proto.CompleteFile{Inode: uint64(n.ID), Version: 1, Length: 3}
	other := ann
	impostor := ann
	sessionless := asRoot
	other.Session = l.session(t, 2)
	other.Sequence = 1
	impostor.Identity.User, impostor.Sequence = "bob", 2 // Session IDs are not secret.

	for name, r := range map[string]Request{
		"another session": other, "another user": impostor, "no session": sessionless,
	} {
		if _, err := l.e.Complete(background, r, complete, nil); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("complete by %s: %v", name, err)
		}
		if _, err := l.e.Abandon(background, r,
			&proto.AbandonFile{Inode: complete.Inode, Version: 1}); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("abandon by %s: %v", name, err)
		}
	}

	unknown := ann
	unknown.Session, unknown.Sequence = 4711, 0
	if _, err := l.e.Create(background, unknown, "/g",
		&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)}); !dfs.IsKind(err, dfs.SessionExpired) {
		t.Errorf("a write in a session that does not exist: %v", err)
	}

	ann.Sequence = 2
	l.complete(t, ann, n)
}

// TestOutOfRangeNumbers checks that invalid numbers are rejected before a conversion can truncate
// them.
func TestOutOfRangeNumbers(t *testing.T) { testenv.Virtual(t, testOutOfRangeNumbers) }

func testOutOfRangeNumbers(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)

	for name, op := range map[string]*proto.CreateFile{
		"write type 200":       {WriteType: 200},
		"write type 257":       {WriteType: 257},
		"negative min":         {ReplicationMin: -1},
		"negative durable":     {ReplicationDurable: -1},
		"min over max":         {ReplicationMin: 3, ReplicationMax: 2},
		"block of 1 byte":      {BlockSize: 1},
		"negative block":       {BlockSize: -1 << 20},
		"block of 5 GiB":       {BlockSize: 5 << 30},
		"block of half a page": {BlockSize: 1<<20 + 1<<19},
	} {
		if _, err := l.e.Create(background, asRoot, "/m/f", op); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}

	n := l.create(t, asRoot, "/m/f", dfs.WriteMustCache)
	for _, length := range []int64{-1, math.MinInt64, math.MaxInt64, n.BlockSize * MaxFileBlocks} {
		_, err := l.e.Complete(background, asRoot,
			&proto.CompleteFile{Inode: uint64(n.ID), Version: 1, Length: length}, nil)
		if !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("length %d: %v", length, err)
		}
	}

	l.complete(t, asRoot, n)
	low := int32(-1)
	mode := uint32(0o10000)
	for name, op := range map[string]*proto.SetAttribute{
		"min": {ReplicationMin: &low}, "mode": {Mode: &mode},
	} {
		if _, err := l.e.SetAttribute(background, asRoot, "/m/f", op, nil); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestOnlyIf checks that a request with OnlyIf does not affect another file that has since taken
// the path.
func TestOnlyIf(t *testing.T) { testenv.Virtual(t, testOnlyIf) }

func testOnlyIf(t *testing.T) {
	l := newLeader(t)
	old := l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	out, err := l.e.Remove(background, asRoot, "/f", &proto.Remove{}, nil)
	done(t, out, err)
	l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	r := asRoot
	r.OnlyIf = func(n *inodestore.Inode) bool { return n.ID == old.ID }
	if _, err := l.e.Remove(background, r, "/f", &proto.Remove{}, nil); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("remove: %v", err)
	}
	if _, err := l.e.CheckRemove(r, "/f", &proto.Remove{}); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("check: %v", err)
	}
	if _, err := l.e.SetAttribute(background, r, "/f", &proto.SetAttribute{}, nil); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("set attribute: %v", err)
	}
}

// TestSyncKeepsDirectoryWithUnpersistedFiles checks that a directory that has vanished from the
// under store is kept while it contains unpersisted files.
func TestSyncKeepsDirectoryWithUnpersistedFiles(t *testing.T) {
	testenv.Virtual(t, testSyncKeepsDirectoryWithUnpersistedFiles)
}

func testSyncKeepsDirectoryWithUnpersistedFiles(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)

	sync := func(dir dfs.Path, entries ...SyncEntry) int {
		t.Helper()
		n, err := l.e.SyncChildren(background, nil, dir, entries, true, nil)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	sync("/m", SyncEntry{Entry: ufs.Entry{Name: "d", Dir: true}})
	l.complete(t, asRoot, l.create(t, asRoot, "/m/d/waits", dfs.WriteAsyncThrough))
	gone := SyncEntry{Entry: ufs.Entry{Name: "d"}, Gone: true}
	sync("/m", gone)
	if n := l.peek(t, "/m/d"); n == nil || n.Persist != dfs.NotPersisted || l.peek(t, "/m/d/waits") == nil {
		t.Fatalf("the directory or its unpersisted file was lost: %+v", n)
	}

	asFile := SyncEntry{Entry: ufs.Entry{Name: "d", Size: 5, Fingerprint: "x"}}
	if n := sync("/m", gone, asFile); n != 0 || l.peek(t, "/m/d/waits") == nil {
		t.Errorf("%d changes although the directory has an unpersisted file", n)
	}
	if queue, err := l.tee.PersistQueue(0, 9); err != nil || len(queue) != 1 {
		t.Errorf("queue %v, %v", queue, err)
	}
	if _, err := l.e.SyncChildren(background, nil, "/m/d/waits", []SyncEntry{asFile}, false, nil); !dfs.IsKind(err,
		dfs.NotDirectory) {
		t.Errorf("children below a file: %v", err)
	}
}

// TestClosedEvaluatorProposesNothing checks that nothing is proposed after Close returns, which the
// next leader's barrier relies on.
func TestClosedEvaluatorProposesNothing(t *testing.T) {
	testenv.Virtual(t, testClosedEvaluatorProposesNothing)
}

func testClosedEvaluatorProposesNothing(t *testing.T) {
	l := newLeader(t)
	for i := range 50 {
		_, _ = l.e.MakeDirectory(background, asRoot, dfs.Path(fmt.Sprintf("/%d", i)), &proto.MakeDirectory{}, false)
	}

	l.e.Close()
	if !l.e.stopped.IsSet() {
		t.Error("the commit loop still runs")
	}
	if _, err := l.e.MakeDirectory(background, asRoot, "/late", &proto.MakeDirectory{},
		false); !dfs.IsKind(err, dfs.NotLeader) {
		t.Errorf("after Close: %v", err)
	}
}

// TestCanceledPathLockWaiters checks that canceled waiters for a path lock use no memory.
func TestCanceledPathLockWaiters(t *testing.T) { testenv.Virtual(t, testCanceledPathLockWaiters) }

func testCanceledPathLockWaiters(t *testing.T) {
	l := newLeader(t)
	lock, err := l.e.LockPaths(background, "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Unlock()

	gone, cancel := context.WithCancel(background)
	cancel()
	if _, err := l.e.LockPaths(gone, "/a"); err == nil {
		t.Fatal("a conflicting path lock was granted")
	}

	for range 100 {
		if _, err := l.e.LockPaths(gone, "/a/b"); err == nil {
			t.Fatal("a conflicting path lock was granted")
		}
	}

	if n := len(l.e.pathLocks.queue); n != 0 {
		t.Errorf("%d canceled waiters are still queued", n)
	}
}

// TestEntriesAreBoundedInBytes checks that a batch of large effects is closed at maxBatchBytes.
func TestEntriesAreBoundedInBytes(t *testing.T) { testenv.Virtual(t, testEntriesAreBoundedInBytes) }

func testEntriesAreBoundedInBytes(t *testing.T) {
	l := newLeader(t)
	var last Outcome
	for i := range 400 {
		p := dfs.Path(fmt.Sprintf("/f%d", i))
		l.create(t, asRoot, p, dfs.WriteMustCache)
		out, err := l.e.SetXattr(background, asRoot, p,
			&proto.SetXattr{Name: "user.x", Value: make([]byte, maxXattrBytes)})
		if err != nil {
			t.Fatal(err)
		}
		last = out
	}

	done(t, last, nil)
	for _, e := range l.tee.entries {
		if len(e.Data) > maxBatchBytes+2*maxXattrBytes {
			t.Errorf("entry %d has %d bytes", e.Index, len(e.Data))
		}
	}
}

// TestNameCacheIsBounded checks that empty directories count toward the name cache's limit.
func TestNameCacheIsBounded(t *testing.T) {
	a := newNameCache()
	for i := range maxNames/dirWeight + 10 {
		a.addEmpty(dfs.InodeID(i))
		if i > 100 && i%1000 != 0 {
			a.dirs[dfs.InodeID(i)].hashes = nil // Save memory in the test.
		}
	}

	if a.total > maxNames || len(a.dirs) > maxNames/dirWeight {
		t.Errorf("%d directories, total size %d", len(a.dirs), a.total)
	}

	a.drop(5)
	a.addEmpty(7)
	a.put(7, "x")
	if a.absent(7, "x") || !a.absent(7, "y") {
		t.Error("wrong lookup results after the limit was reached")
	}
}

func TestSyncHandlesExtremeSizes(t *testing.T) { testenv.Virtual(t, testSyncHandlesExtremeSizes) }

func testSyncHandlesExtremeSizes(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)
	_, err := l.e.SyncChildren(background, nil, "/m", []SyncEntry{
		{Entry: ufs.Entry{Name: "huge", Size: 1 << 50, Fingerprint: "a"}},
		{Entry: ufs.Entry{Name: "negative", Size: -7, Fingerprint: "b"}},
	}, true, nil)
	if err != nil {
		t.Fatal(err)
	}

	if n := l.peek(t, "/m/huge"); n.Length/n.BlockSize >= MaxFileBlocks {
		t.Errorf("%d bytes in blocks of %d", n.Length, n.BlockSize)
	}
	if n := l.peek(t, "/m/negative"); n.Length != 0 {
		t.Errorf("length %d", n.Length)
	}
}

// TestApplyEmptyGroup checks that Apply accepts zero entries.
func TestApplyEmptyGroup(t *testing.T) { testenv.Virtual(t, testApplyEmptyGroup) }

func testApplyEmptyGroup(t *testing.T) {
	l := newLeader(t)
	if errs := l.tee.StateMachine.Apply(nil); len(errs) != 0 {
		t.Errorf("%v", errs)
	}
}

// FuzzDecodeRecords checks that the record decoders never panic, and that decoded records
// round-trip.
func FuzzDecodeRecords(f *testing.F) {
	f.Add(location{7, "name"}.encode())
	f.Add(encodeIntent(Subject{File: dfs.FileVersion{Inode: 7, Version: 2}, Began: time.Unix(9, 1)}, []byte("plan")))
	f.Add(openWrite{location: location{7, "name"}, version: 2, session: 9}.encode())
	f.Add(openWrite{version: 1, atomic: &proto.CreateFile{Path: "/a/b", Atomic: true}}.encode())
	f.Add(appendResults(nil, &sessionResults{session: 1, ackedBelow: 3, results: []result{{1, 2, 3, -4}}}))

	f.Fuzz(func(t *testing.T, b []byte) {
		if l, err := decodeLocation(b); err == nil {
			if again, err := decodeLocation(l.encode()); err != nil || again != l {
				t.Errorf("location %+v became %+v, %v", l, again, err)
			}
		}

		subject, plan := decodeIntent(b)
		if again, planAgain := decodeIntent(encodeIntent(subject, plan)); again != subject ||
			!bytes.Equal(plan, planAgain) {
			t.Errorf("intent %+v became %+v", subject, again)
		}

		if w, err := decodeOpenWrite(b); err == nil {
			if again, err := decodeOpenWrite(w.encode()); err != nil || !bytes.Equal(again.encode(), w.encode()) {
				t.Errorf("open write %+v became %+v, %v", w, again, err)
			}
		}

		if a, err := decodeResults(1, b); err == nil {
			again, err := decodeResults(1, appendResults(nil, a))
			if err != nil || len(again.results) != len(a.results) || again.ackedBelow != a.ackedBelow {
				t.Errorf("results %+v became %+v, %v", a, again, err)
			}
		}
		_, _ = mounttable.Decode(b)
	})
}

// TestVeryDeepTree checks that a tree that renames have nested beyond the longest path is not taken
// for a cycle, which let any user crash the leader.
func TestVeryDeepTree(t *testing.T) { testenv.Virtual(t, testVeryDeepTree) }

func testVeryDeepTree(t *testing.T) {
	const depth = dfs.MaxPathBytes + 10
	l := newLeader(t)
	top, next := dfs.Path("/a"), dfs.Path("/b")
	bottom := l.mkdir(t, top)

	for range depth {
		l.mkdir(t, next)
		out, err := l.e.Rename(background, asRoot, top, next.Join("d"), &proto.Rename{}, nil)
		done(t, out, err)
		top, next = next, top
	}

	if p, _, err := l.tee.PathOf(bottom.ID); err != nil || p != top+dfs.Path(strings.Repeat("/d", depth)) {
		t.Errorf("the path has %d bytes: %v", len(p), err)
	}
}
