package namespace

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
)

// tee is a state machine that records the entries it applies, so that tests can replay them on
// followers.
type tee struct {
	*StateMachine
	mu      sync.Mutex
	entries []journal.Entry
}

func (t *tee) Apply(entries []journal.Entry) []error {
	t.mu.Lock()
	for _, e := range entries {
		t.entries = append(t.entries, journal.Entry{Index: e.Index, Data: bytes.Clone(e.Data)})
	}
	t.mu.Unlock()
	return t.StateMachine.Apply(entries)
}

// leader is an evaluator on a new namespace.
type leader struct {
	h   host.Host
	tee *tee
	e   *Evaluator
}

func newLeader(t testing.TB) *leader {
	t.Helper()
	h := host.NewReal()
	l := &leader{h: h, tee: &tee{StateMachine: newTestStateMachine(t, h)}}
	e, err := NewEvaluator(h, l.tee.StateMachine, memjournal.Open(h, l.tee), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)

	if err := e.Bootstrap(context.Background(), "root", "root", "m1", "a:1"); err != nil {
		t.Fatal(err)
	}

	l.e = e
	return l
}

func newTestStateMachine(t testing.TB, h host.Host) *StateMachine {
	t.Helper()
	store, err := inodestore.OpenHeap(h, "")
	if err != nil {
		t.Fatal(err)
	}
	m, err := NewStateMachine(h, store)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// dump formats the state of m as text.
func dump(t testing.TB, m *StateMachine) string {
	t.Helper()
	var b strings.Builder
	var walk func(id dfs.InodeID, path string)
	walk = func(id dfs.InodeID, path string) {
		err := m.store.List(id, "", func(n *inodestore.Inode) bool {
			fmt.Fprintf(&b, "%s/%s %d v%d/%d %v len=%d mode=%o %s xattr=%v writing=%v\n",
				path, n.Name, n.ID, n.Version, n.LastVersion, n.Persist,
				n.Length, n.Mode, n.Owner, slices.Sorted(maps.Keys(n.Xattr)), n.Writing)
			if n.IsDir() {
				walk(n.ID, path+"/"+n.Name)
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	walk(dfs.RootID, "")
	for _, table := range []inodestore.Table{
		inodestore.TableMeta, inodestore.TableLocation, inodestore.TableSession,
		inodestore.TablePersist, inodestore.TableOpenWrite, inodestore.TablePurgeQueue, inodestore.TableIntent,
		inodestore.TableReplicas, inodestore.TableJob, inodestore.TableLock, inodestore.TableAccess,
		inodestore.TableDirs, inodestore.TableUsage,
		inodestore.TableQuota, inodestore.TableListing, inodestore.TableSyncTime, inodestore.TablePin,
	} {
		if err := m.store.Records(table, nil, nil, func(k, v []byte) bool {
			fmt.Fprintf(&b, "%c %x=%x\n", table, k, v)
			return true
		}); err != nil {
			t.Fatal(err)
		}
	}
	return b.String()
}

// mutateRandomly runs one random operation in r's session.
func (l *leader) mutateRandomly(rng *rand.Rand, r Request) error {
	names := []string{"a", "b", "c"}
	path := func() dfs.Path {
		p := dfs.Root
		for range 1 + rng.IntN(3) {
			p = p.Join(names[rng.IntN(len(names))])
		}
		return p
	}

	ctx := context.Background()
	var out Outcome
	var err error
	switch rng.IntN(8) {
	case 0, 1:
		out, err = l.e.MakeDirectory(ctx, r, path(),
			&proto.MakeDirectory{Mode: 0o755, Recursive: rng.IntN(2) == 0}, false)
	case 2, 3:
		p := path()
		own := Request{Identity: r.Identity}
		out, err = l.e.Create(ctx, r, p,
			&proto.CreateFile{Mode: 0o644, Overwrite: rng.IntN(2) == 0, WriteType: proto.WriteType(dfs.WriteMustCache)})
		if err != nil {
			break
		}

		id, v, _ := out.Proposal.Result()
		switch rng.IntN(6) {
		case 0: // Leave the write open.
		case 1:
			_, err = l.e.Abandon(ctx, own, &proto.AbandonFile{Inode: uint64(id), Version: v})
		default:
			_, err = l.e.Complete(ctx, committed(l.e, own, id, ""),
				&proto.CompleteFile{Inode: uint64(id), Version: v, Length: int64(rng.IntN(100))}, nil)
		}
	case 4:
		out, err = l.e.Rename(ctx, r, path(), path(), &proto.Rename{}, nil)
	case 5:
		p := path()
		recursive := rng.IntN(2) == 0
		out, err = l.e.Remove(ctx, r, p, &proto.Remove{Recursive: recursive}, nil)
	case 6:
		pinned := rng.IntN(2) == 0
		out, err = l.e.SetAttribute(ctx, r, path(), &proto.SetAttribute{Pinned: &pinned}, nil)
	case 7:
		_, err = l.e.Purge(ctx, 3, func(*inodestore.Inode) {})
		return err
	}

	if err != nil {
		return nil // Random operations may fail.
	}
	if rng.IntN(4) == 0 {
		return out.Proposal.Wait(ctx)
	}
	return nil // Leave the proposal in flight, to exercise the overlay.
}

// TestReplicasConverge checks that a follower reaches the leader's state when it decodes the
// entries, applies them in different groups, and restarts at random.
func TestReplicasConverge(t *testing.T) { testenv.Virtual(t, testReplicasConverge) }

func testReplicasConverge(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 9))
		l := newLeader(t)
		proposal, session, err := l.e.OpenSession(context.Background(), security.Unrestricted, 1, "test")
		if err != nil || proposal.Wait(context.Background()) != nil {
			t.Fatal(err)
		}

		for i := range 400 {
			r := Request{
				Identity: dfs.Identity{User: "root"}, Superuser: "root", Session: session, Sequence: uint64(i + 1),
				AckedBelow: uint64(max(1, i-20)),
			}
			if err := l.mutateRandomly(rng, r); err != nil {
				t.Fatalf("seed %d, step %d: %v", seed, i, err)
			}
		}

		if err := l.e.AwaitApplied(context.Background()); err != nil {
			t.Fatal(err)
		}

		// Entries leave the overlay asynchronously after they are applied.
		for tries := 0; !l.e.idleNow(); tries++ {
			if tries > 1000 {
				t.Fatalf("seed %d: the overlay does not empty although everything is applied", seed)
			}
			_ = l.h.Sleep(context.Background(), time.Millisecond)
		}

		want := dump(t, l.tee.StateMachine)
		follower := newTestStateMachine(t, l.h)
		for entries := l.tee.entries; len(entries) > 0; {
			n := 1 + rng.IntN(min(5, len(entries)))
			for _, err := range follower.Apply(entries[:n]) {
				if err != nil {
					t.Fatalf("seed %d: the follower refused an entry: %v", seed, err)
				}
			}

			entries = entries[n:]
			if rng.IntN(10) == 0 { // Restart from the store.
				follower, err = NewStateMachine(l.h, follower.store)
				if err != nil {
					t.Fatal(err)
				}
			}
		}

		if got := dump(t, follower); got != want {
			t.Fatalf("seed %d: the follower differs:\n%s", seed, firstDifference(got, want))
		}
		if got, want := len(follower.sessions.byID[session].results),
			len(l.tee.sessions.byID[session].results); got != want {
			t.Errorf("seed %d: the follower has %d results, the leader %d", seed, got, want)
		}
	}
}

func (e *Evaluator) idleNow() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.idleLocked()
}

func firstDifference(got, want string) string {
	a, b := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return fmt.Sprintf("line %d\n got  %s\n want %s", i, a[i], b[i])
		}
	}
	return fmt.Sprintf("%d lines, want %d", len(a), len(b))
}

// TestGapIsRefused checks that an entry whose predecessor was lost has no effect.
func TestGapIsRefused(t *testing.T) { testenv.Virtual(t, testGapIsRefused) }

func testGapIsRefused(t *testing.T) {
	m := newTestStateMachine(t, host.NewReal())
	entry := func(index, epoch, sequence uint64) journal.Entry {
		e := effect{
			kind: effectPutRecord, table: inodestore.TableMeta, key: []byte("k"),
			value: binary.BigEndian.AppendUint64(nil, index),
		}
		return journal.Entry{
			Index: index, Data: appendEntry(nil, entryHeader{epoch: epoch, sequence: sequence}, []effect{e}),
		}
	}

	for _, c := range []struct {
		entry journal.Entry
		ok    bool
	}{
		{entry(1, 7, 1), true}, {entry(2, 7, 2), true}, {entry(3, 7, 4), false}, {entry(4, 7, 2), false},
		{entry(5, 7, 3), true},
		{entry(6, 8, 2), false}, {entry(7, 8, 1), true}, {entry(8, 7, 4), false}, {entry(9, 8, 2), true},
	} {
		err := m.Apply([]journal.Entry{c.entry})[0]
		if (err == nil) != c.ok || (err != nil && !dfs.IsKind(err, dfs.NotLeader)) {
			t.Errorf("entry %d: %v, want accepted %v", c.entry.Index, err, c.ok)
		}

		value, _ := m.store.Record(inodestore.TableMeta, []byte("k"))
		if got := binary.BigEndian.Uint64(value) == c.entry.Index; got != c.ok {
			t.Errorf("entry %d: took effect %v, want %v", c.entry.Index, got, c.ok)
		}
		if m.AppliedIndex() != c.entry.Index {
			t.Errorf("applied index %d after entry %d", m.AppliedIndex(), c.entry.Index)
		}
	}

	if errs := m.Apply([]journal.Entry{entry(5, 9, 1)}); errs[0] != nil || m.AppliedIndex() != 9 {
		t.Errorf("an entry that was applied before: %v", errs)
	}
	if errs := m.Apply([]journal.Entry{{Index: 10, Data: []byte{99}}}); !dfs.IsKind(errs[0], dfs.UnsupportedFeature) {
		t.Errorf("an entry of a newer format: %v", errs)
	}
}

func FuzzDecodeEntry(f *testing.F) {
	n := &inodestore.Inode{
		ID: 5, Parent: 1, Name: "n", Owner: "o", Length: 7, BlockSize: 1 << 20, Fingerprint: strings.Repeat("f", 200),
	}
	f.Add(appendEntry(nil, entryHeader{1, 2, 3}, []effect{
		{kind: effectPutInode, inode: n}, {kind: effectDeleteInode, parent: 3, name: "x"},
		{kind: effectPutRecord, table: 'l', key: []byte("k"), value: []byte("v")},
		{kind: effectDeleteRecord, table: 'l', key: []byte("k")},
		{kind: effectResults, results: &sessionResults{session: 9, ackedBelow: 4, results: []result{{5, 6, 7, 8}}}},
	}))

	f.Add([]byte{})
	f.Add([]byte{entryFormat})

	f.Fuzz(func(t *testing.T, b []byte) {
		h, effects, err := decodeEntry(nil, b)
		if err != nil {
			return
		}

		for i := range effects {
			if e := &effects[i]; e.kind == effectPutInode {
				e.inode, err = inodestore.DecodeInode(e.parent, e.name, e.value)
				if err != nil {
					t.Fatalf("an inode accepted by decodeEntry does not decode: %v", err)
				}
			}
		}

		again, effects2, err := decodeEntry(nil, appendEntry(nil, h, effects))
		if err != nil || again != h || len(effects2) != len(effects) {
			t.Fatalf("the entry does not round-trip: %v, %d and %d effects", err, len(effects), len(effects2))
		}
	})
}

// TestLargeInodeInEntry checks that inodes whose length needs more than two bytes round-trip.
func TestLargeInodeInEntry(t *testing.T) {
	for _, size := range []int{0, 100, 1 << 14, 1<<14 + 1, 200_000} {
		n := &inodestore.Inode{
			ID: 5, Parent: 1, Name: "n", Xattr: map[string][]byte{"user.x": bytes.Repeat([]byte{7}, size)},
		}
		_, effects, err := decodeEntry(nil,
			appendEntry(nil, entryHeader{1, 1, 1},
				[]effect{{kind: effectPutInode, inode: n}, {kind: effectDeleteInode, name: "after"}}))
		if err != nil || len(effects) != 2 || effects[1].name != "after" {
			t.Fatalf("xattr of %d bytes: %v, %d effects", size, err, len(effects))
		}

		n, err = inodestore.DecodeInode(1, "n", effects[0].value)
		if err != nil || len(n.Xattr["user.x"]) != size {
			t.Errorf("xattr of %d bytes: %v, %v", size, n, err)
		}
	}
}

// TestNameCacheNeverHidesAName checks lookups in a directory before and after the name cache loads
// its names.
func TestNameCacheNeverHidesAName(t *testing.T) { testenv.Virtual(t, testNameCacheNeverHidesAName) }

func testNameCacheNeverHidesAName(t *testing.T) {
	l := newLeader(t)
	ctx := context.Background()
	r := Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"}

	must := func(out Outcome, err error) *inodestore.Inode {
		t.Helper()
		if err != nil || out.Proposal.Wait(ctx) != nil {
			t.Fatal(err)
		}
		return out.Inode
	}

	must(l.e.MakeDirectory(ctx, r, "/d", &proto.MakeDirectory{}, false))
	for i := range 50 {
		must(l.e.Create(ctx, r, dfs.Path(fmt.Sprintf("/d/%d", i)),
			&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)}))
	}

	l.e.mu.Lock()
	*l.e.view.absent = *newNameCache() // Empty the negative lookup cache, as a failover would.
	l.e.mu.Unlock()

	for i := range 300 {
		name := dfs.Path(fmt.Sprintf("/d/%d", i%100))
		_, err := l.e.Create(ctx, r, name, &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)})
		exists := i%100 < 50 || i >= 100
		if exists != dfs.IsKind(err, dfs.AlreadyExists) {
			t.Fatalf("step %d, %s: exists %v, but Create returned %v", i, name, exists, err)
		}
	}

	for i := range 2 * learnAfterMisses {
		if _, err := l.e.CheckRemove(r, dfs.Path(fmt.Sprintf("/d/absent-%d", i)),
			&proto.Remove{}); !dfs.IsKind(err, dfs.NotFound) {
			t.Fatal(err)
		}
	}

	dir := must(l.e.SetAttribute(ctx, r, "/d", &proto.SetAttribute{}, nil))
	l.e.mu.Lock()
	defer l.e.mu.Unlock()

	s := l.e.view.absent.dirs[dir.ID]
	if s == nil || len(s.hashes) != 100 {
		t.Fatalf("the directory's names were not cached: %+v", s)
	}

	for i := range 100 {
		if l.e.view.absent.absent(dir.ID, fmt.Sprint(i)) {
			t.Errorf("name %d is reported absent", i)
		}
	}

	if !l.e.view.absent.absent(dir.ID, "never") {
		t.Error("a missing name is not reported absent")
	}
}

// TestPathLocksExclude checks that a path lock blocks conflicting paths, but not unrelated paths or
// its holder.
func TestPathLocksExclude(t *testing.T) { testenv.Virtual(t, testPathLocksExclude) }

func testPathLocksExclude(t *testing.T) {
	l := newLeader(t)
	ctx := context.Background()
	r := Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"}
	lock, err := l.e.LockPaths(ctx, "/a/b")
	if err != nil {
		t.Fatal(err)
	}

	if _, err := l.e.MakeDirectory(ctx, r, "/free", &proto.MakeDirectory{}, false); err != nil {
		t.Errorf("unrelated path: %v", err)
	}

	for _, p := range []dfs.Path{"/a", "/a/b", "/a/b/c", "/"} {
		short, cancel := context.WithTimeout(ctx, 2e6)
		if _, err := l.e.MakeDirectory(short, r, p, &proto.MakeDirectory{}, false); err == nil {
			t.Errorf("%s was changed despite another caller's path lock", p)
		}
		if _, err := l.e.LockPaths(short, p, "/elsewhere"); err == nil {
			t.Errorf("%s was locked twice", p)
		}
		cancel()
	}

	own := r
	own.Lock = lock
	if _, err := l.e.MakeDirectory(ctx, own, "/a", &proto.MakeDirectory{}, false); err != nil {
		t.Errorf("lock holder: %v", err)
	}

	done := make(chan error, 1)
	go func() {
		_, err := l.e.MakeDirectory(ctx, r, "/a/b", &proto.MakeDirectory{}, false)
		done <- err
	}()
	lock.Unlock()

	if err := <-done; err != nil {
		t.Errorf("after Unlock: %v", err)
	}
}

// TestFailedCommitEndsTheEpoch checks that all calls fail after the journal has lost an entry.
func TestFailedCommitEndsTheEpoch(t *testing.T) { testenv.Virtual(t, testFailedCommitEndsTheEpoch) }

func testFailedCommitEndsTheEpoch(t *testing.T) {
	l := newLeader(t)
	ctx := context.Background()
	r := Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"}
	l.e.fail(dfs.Errorf(dfs.NoSpace, "append to the journal", "/disk", "no space left"))
	_, err := l.e.MakeDirectory(ctx, r, "/d", &proto.MakeDirectory{}, false)
	if !dfs.IsKind(err, dfs.Unavailable) || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("after a lost entry: %v", err)
	}

	if _, err := l.e.LockPaths(ctx, "/x"); err == nil {
		t.Error("LockPaths succeeded after the epoch ended")
	}
	if err := l.e.AwaitApplied(ctx); err == nil {
		t.Error("AwaitApplied succeeded after the epoch ended")
	}
}

func TestSessionBounds(t *testing.T) { testenv.Virtual(t, testSessionBounds) }

func testSessionBounds(t *testing.T) {
	l := newLeader(t)
	ctx := context.Background()
	proposal, id, err := l.e.OpenSession(ctx, security.Unrestricted, 3, strings.Repeat("x", 1000))
	if err != nil || proposal.Wait(ctx) != nil {
		t.Fatal(err)
	}

	r := Request{Identity: dfs.Identity{User: "root"}, Superuser: "root", Session: id}
	var last Outcome
	for i := range maxResultsPerSession + 1 {
		r.Sequence = uint64(i + 1)
		last, err = l.e.MakeDirectory(ctx, r, dfs.Path(fmt.Sprintf("/%d", i)), &proto.MakeDirectory{},
			false)
		if err != nil {
			break
		}

		if i%512 == 511 {
			if err := last.Proposal.Wait(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}

	if !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("a session that acknowledges nothing: %v", err)
	}

	r.AckedBelow, r.Sequence = r.Sequence-1, r.Sequence-1
	r.Sequence++
	out, err := l.e.MakeDirectory(ctx, Request{Identity: r.Identity, Superuser: "root"}, "/other",
		&proto.MakeDirectory{}, false)
	if err != nil || out.Proposal.Wait(ctx) != nil {
		t.Errorf("request outside the full session: %v", err)
	}

	_, err = l.e.MakeDirectory(ctx, Request{Identity: r.Identity, Session: 12345, Sequence: 1}, "/x",
		&proto.MakeDirectory{}, false)
	if !dfs.IsKind(err, dfs.SessionExpired) {
		t.Errorf("an unknown session: %v", err)
	}
}
