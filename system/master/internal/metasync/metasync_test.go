package metasync

import (
	"context"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

// fixture is a namespace with one mount at /m, whose under store the test changes directly.
type fixture struct {
	t       testing.TB
	h       host.Host
	m       *namespace.StateMachine
	e       *namespace.Evaluator
	space   mem.Space
	store   *mem.Store // the underlying store
	wrapped ufs.Store  // the store as wrapped for the syncer
	s       *Syncer
	mu      sync.Mutex
	removed []string // guarded by mu, because onRemoved runs in other goroutines
}

var ctx = context.Background()

var root = namespace.Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"}

func newFixture(t testing.TB, h host.Host, wrap func(ufs.Store) ufs.Store) *fixture {
	t.Helper()
	r := &fixture{t: t, h: h}
	inodes, err := inodestore.OpenHeap(h, "")
	r.must(err)
	r.m, err = namespace.NewStateMachine(h, inodes)
	r.must(err)
	j := memjournal.Open(h, r.m)
	r.e, err = namespace.NewEvaluator(h, r.m, j, nil)
	r.must(err)
	r.must(r.e.Bootstrap(ctx, "root", "root", "m1", "a:1"))
	r.store = r.space.Open(h, "a")
	r.wrapped = r.store
	if wrap != nil {
		r.wrapped = wrap(r.store)
	}

	open := func(context.Context, *mounttable.Mount) (ufs.Store, error) { return r.wrapped, nil }
	r.s = New(h, r.m, r.e, open, func(n *inodestore.Inode) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.removed = append(r.removed, n.Name)
	})

	out, err := r.e.Mount(ctx, root, mounttable.Mount{Path: "/m", URI: "mem://a", SyncInterval: dfs.SyncNever})
	r.must(err)
	r.must(out.Proposal.Wait(ctx))
	return r
}

// removedNames returns the names reported to onRemoved so far.
func (r *fixture) removedNames() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.removed)
}

// close stops the fixture's goroutines, which a virtual host waits for.
func (r *fixture) close(j io.Closer) {
	r.e.Close()
	if j != nil {
		r.must(j.Close())
	}
}

func (r *fixture) due(p dfs.Path, children bool, interval time.Duration) bool {
	return r.s.Validity(Query{Path: p, Children: children, Interval: interval}).Due()
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) put(path, content string) {
	r.t.Helper()
	w, err := r.store.Create(ctx, path, ufs.CreateOptions{})
	r.must(err)
	_, err = io.WriteString(w, content)
	r.must(err)
	_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
	r.must(err)
}

func (r *fixture) removeTree(path string) {
	for _, child := range r.list(path) {
		r.removeTree(ufs.Join(path, child.Name))
	}
	_ = r.store.Remove(ctx, path) // The root cannot be removed.
}

func (r *fixture) list(path string) []ufs.Entry {
	var out []ufs.Entry
	for e, err := range r.store.List(ctx, path, "") {
		if err != nil {
			return nil
		}
		out = append(out, e)
	}
	return out
}

func (r *fixture) peek(p dfs.Path) *inodestore.Inode {
	n, _, _, _ := r.m.Peek(p)
	return n
}

func (r *fixture) create(p dfs.Path, w dfs.WriteType) {
	r.t.Helper()
	out, err := r.e.Create(ctx, root, p, &proto.CreateFile{WriteType: proto.WriteType(w), Recursive: true})
	r.must(err)
	id, version, _ := out.Proposal.Result()
	completing, length := root, int64(1) // An empty file would yield to the store.
	if w != dfs.WriteMustCache && w != dfs.WriteAsyncThrough {
		completing.Stored, length = &ufs.Entry{}, 0
	}

	op := &proto.CompleteFile{Inode: uint64(id), Version: version, Length: length}
	out, err = r.e.Complete(ctx, completing, op, nil)
	r.must(err)
	r.must(out.Proposal.Wait(ctx))
}

// storeTree and knownTree describe the under store and the namespace in the same format.
func (r *fixture) storeTree(path string) (out []string) {
	for _, e := range r.list(path) {
		at := ufs.Join(path, e.Name)
		if e.Dir {
			out = append(append(out, at+"/"), r.storeTree(at)...)
			continue
		}
		out = append(out, fmt.Sprintf("%s %d %s", at, e.Size, e.Fingerprint))
	}
	return out
}

func (r *fixture) knownTree() (out []string) {
	var walk func(id dfs.InodeID, path string)
	walk = func(id dfs.InodeID, path string) {
		var children []*inodestore.Inode
		r.must(r.m.View(func(v inodestore.Reader) error {
			return v.List(id, "", func(n *inodestore.Inode) bool { children = append(children, n); return true })
		}))

		for _, n := range children {
			at := ufs.Join(path, n.Name)
			if n.IsDir() {
				out = append(out, at+"/")
				walk(n.ID, at)
				continue
			}

			line := fmt.Sprintf("%s %d %s", at, n.Length, n.Fingerprint)
			if n.Persist != dfs.Persisted {
				line = at + " ours"
			}
			out = append(out, line)
		}
	}

	walk(r.peek("/m").ID, "")
	return out
}

// syncAll syncs every directory top down, as 'load -r' does.
func (r *fixture) syncAll(p dfs.Path) error {
	if err := r.s.SyncNow(ctx, p, true); err != nil {
		return err
	}

	n := r.peek(p)
	if n == nil || !n.IsDir() {
		return nil
	}

	var dirs []string
	r.must(r.m.View(func(v inodestore.Reader) error {
		return v.List(n.ID, "", func(c *inodestore.Inode) bool {
			if c.IsDir() {
				dirs = append(dirs, c.Name)
			}
			return true
		})
	}))

	for _, name := range dirs {
		if err := r.syncAll(p.Join(name)); err != nil {
			return err
		}
	}
	return nil
}

func randomName(rng *rand.Rand) string {
	var parts []string
	for range 1 + rng.IntN(3) {
		parts = append(parts, string(rune('a'+rng.IntN(3))))
	}
	return strings.Join(parts, "/")
}

// mutateStore makes a random change directly in the under store.
func (r *fixture) mutateStore(rng *rand.Rand) { r.mutateStoreAt(rng, randomName(rng)) }

func (r *fixture) mutateStoreAt(rng *rand.Rand, path string) {
	switch rng.IntN(5) {
	case 0, 1:
		if w, err := r.store.Create(ctx, path, ufs.CreateOptions{}); err == nil {
			_, _ = io.WriteString(w, strings.Repeat("x", rng.IntN(9)))
			_, _ = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644}) // fails if the path is a directory
			w.Abort()
		}
	case 2:
		_ = r.store.Mkdir(ctx, path, ufs.Attributes{Mode: 0o755})
	case 3:
		r.removeTree(path)
	case 4:
		r.removeTree(path)
		if rng.IntN(2) == 0 {
			_ = r.store.Mkdir(ctx, ufs.Join(path, "t"), ufs.Attributes{Mode: 0o755})
		} else if w, err := r.store.Create(ctx, path, ufs.CreateOptions{}); err == nil {
			_, _ = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
			w.Abort()
		}
	}
}

// TestModel checks that a full sync makes the namespace match the under store after random changes
// and partial syncs, despite injected errors.
func TestModel(t *testing.T) { testenv.Virtual(t, testModel) }

func testModel(t *testing.T) {
	for seed := range uint64(12) {
		rng := rand.New(rand.NewPCG(seed, 5))
		h := host.NewReal()
		r := newFixture(t, h, func(s ufs.Store) ufs.Store {
			return ufs.Faults(h, s, ufs.FaultOptions{Seed: seed, ErrorRate: 0.05, BrokenReadRate: 0.02})
		})
		for round := range 60 {
			for range 1 + rng.IntN(6) {
				r.mutateStore(rng)
			}

			for range rng.IntN(4) { // Sync some individual paths first.
				p := dfs.Path("/m/" + randomName(rng))
				if err := r.s.SyncNow(ctx, p, rng.IntN(2) == 0); err != nil && !dfs.IsKind(err, dfs.Unavailable) {
					t.Fatalf("seed %d, round %d, %s: %v", seed, round, p, err)
				}
			}

			for tries := 0; ; tries++ {
				err := r.syncAll("/m")
				if err == nil {
					break
				}
				if !dfs.IsKind(err, dfs.Unavailable) || tries > 200 {
					t.Fatalf("seed %d, round %d: %v", seed, round, err)
				}
			}

			if got, want := r.knownTree(), r.storeTree(""); !slices.Equal(got, want) {
				t.Fatalf("seed %d, round %d:\n got  %v\n want %v", seed, round, got, want)
			}
		}
		r.close(nil)
	}
}

// TestUnpersistedFilesSurvive checks that no change in the under store removes an unpersisted file.
func TestUnpersistedFilesSurvive(t *testing.T) { testenv.Virtual(t, testUnpersistedFilesSurvive) }

func testUnpersistedFilesSurvive(t *testing.T) {
	for seed := range uint64(12) {
		rng := rand.New(rand.NewPCG(seed, 6))
		r := newFixture(t, host.NewReal(), nil)
		ours := map[dfs.Path]bool{}
		for round := range 60 {
			r.mutateStore(rng)
			if err := r.syncAll("/m"); err != nil {
				t.Fatalf("seed %d, round %d: %v", seed, round, err)
			}

			p := dfs.Path("/m/" + randomName(rng))
			if n, _, _, err := r.m.Peek(p); n == nil && err == nil && rng.IntN(3) == 0 {
				r.create(p, dfs.WriteAsyncThrough)
				ours[p] = true
			}

			for p := range ours {
				if n := r.peek(p); n == nil || n.Persist == dfs.Persisted {
					t.Fatalf("seed %d, round %d: the unpersisted file %s is %+v", seed, round, p, n)
				}
			}
		}
		r.close(nil)
	}
}

// gate is an under store whose listing pauses at one entry until the test releases it.
type gate struct {
	ufs.Store
	reached, pass chan struct{}
	once          sync.Once
	after         string
}

func (g *gate) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for e, err := range g.Store.List(ctx, dir, after) {
			if e.Name == g.after {
				g.once.Do(func() { close(g.reached); <-g.pass })
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

// TestListingRace checks that a listing does not remove files that are created through Forebay
// while it runs.
func TestListingRace(t *testing.T) { testenv.Virtual(t, testListingRace) }

func testListingRace(t *testing.T) {
	g := &gate{reached: make(chan struct{}), pass: make(chan struct{}), after: "m"}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { g.Store = s; return g })
	defer r.close(nil)

	r.put("m", "middle")
	r.put("z", "end")
	done := make(chan error, 1)
	go func() { done <- r.s.Children(ctx, "/m") }()
	<-g.reached
	created := make(chan struct{})
	go func() { r.create("/m/b", dfs.WriteAsyncThrough); r.create("/m/x", dfs.WriteMustCache); close(created) }()
	close(g.pass)
	r.must(<-done)
	<-created
	r.must(r.s.Children(ctx, "/m"))
	if got := r.knownTree(); len(got) != 4 {
		t.Errorf("known: %v", got)
	}
}

// TestSyncNowIsFresh checks that SyncNow does not reuse a sync that was already in progress.
func TestSyncNowIsFresh(t *testing.T) { testenv.Virtual(t, testSyncNowIsFresh) }

func testSyncNowIsFresh(t *testing.T) {
	g := &gate{reached: make(chan struct{}), pass: make(chan struct{}), after: "z"}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { g.Store = s; return g })
	defer r.close(nil)

	r.put("z", "end")
	early := make(chan error, 1)
	go func() { early <- r.s.Children(ctx, "/m") }()
	<-g.reached
	r.put("a", "created during the listing")
	late := make(chan error, 1)
	go func() { late <- r.s.SyncNow(ctx, "/m", true) }()
	time.Sleep(5 * time.Millisecond) // Let SyncNow join the sync in progress.
	close(g.pass)
	r.must(<-early)
	r.must(<-late)
	if r.peek("/m/a") == nil {
		t.Error("SyncNow missed a file that existed when it was called")
	}
}

// TestMissingMountRoot checks that a missing mount root is an error and is not treated as an empty
// directory.
func TestMissingMountRoot(t *testing.T) { testenv.Virtual(t, testMissingMountRoot) }

func testMissingMountRoot(t *testing.T) {
	missing := &rootless{}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { missing.Store = s; return missing })
	defer r.close(nil)

	r.put("d/f", "data")
	r.must(r.syncAll("/m"))
	missing.gone = true
	if err := r.s.Children(ctx, "/m"); !dfs.IsKind(err, dfs.UnderStore) || !strings.Contains(err.Error(), "mounted") {
		t.Errorf("error %v", err)
	}
	if r.peek("/m/d/f") == nil {
		t.Error("the cached metadata was removed")
	}
}

type rootless struct {
	ufs.Store
	gone bool
}

func (s *rootless) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	if !s.gone {
		return s.Store.List(ctx, dir, after)
	}
	return func(yield func(ufs.Entry, error) bool) {
		yield(ufs.Entry{}, dfs.Errorf(dfs.NotFound, "list", dir, "no such directory"))
	}
}

// TestLargeDirectories checks loading and removing more entries than fit in a batch.
func TestLargeDirectories(t *testing.T) { testenv.Virtual(t, testLargeDirectories) }

func testLargeDirectories(t *testing.T) {
	r := newFixture(t, host.NewReal(), nil)
	defer r.close(nil)

	files := 2*batchEntries.Default + 7
	for i := range files {
		r.put(fmt.Sprintf("d/%05d", i), "x")
	}

	r.must(r.syncAll("/m"))
	if n := len(r.knownTree()); n != files+1 {
		t.Fatalf("%d known", n)
	}

	for i := range files {
		if i%3 > 0 {
			r.must(r.store.Remove(ctx, fmt.Sprintf("d/%05d", i)))
		}
	}

	r.must(r.syncAll("/m"))
	if got, want := r.knownTree(), r.storeTree(""); !slices.Equal(got, want) {
		t.Fatalf("%d in the namespace, %d in the under store", len(got), len(want))
	}

	r.removeTree("d")
	r.must(r.s.Path(ctx, "/m/d"))
	if got := r.knownTree(); len(got) != 0 {
		t.Errorf("left: %v", got)
	}
	if len(r.removedNames()) != files {
		t.Errorf("%d of %d files were reported as removed", len(r.removedNames()), files)
	}
}

// TestFileBecomesDirectory checks that a file replaced by a directory is synced, and vice versa.
func TestFileBecomesDirectory(t *testing.T) { testenv.Virtual(t, testFileBecomesDirectory) }

func testFileBecomesDirectory(t *testing.T) {
	r := newFixture(t, host.NewReal(), nil)
	defer r.close(nil)

	r.put("x", "file")
	r.must(r.s.Path(ctx, "/m/x"))
	r.removeTree("x")
	r.put("x/y/z", "deep")
	r.must(r.s.Path(ctx, "/m/x/y/z"))
	if n := r.peek("/m/x/y/z"); n == nil || n.Length != 4 {
		t.Errorf("below what was a file: %+v", n)
	}

	r.removeTree("x")
	r.put("x", "again")
	r.must(r.s.Children(ctx, "/m/x"))
	if n := r.peek("/m/x"); n == nil || n.IsDir() || n.Length != 5 {
		t.Errorf("what was a directory: %+v", n)
	}
}

// TestDue checks sync intervals on a virtual clock, including one that is set back.
func TestDue(t *testing.T) {
	v := hosttest.NewVirtual(1)
	err := v.Run(func() {
		r := newFixture(t, v, nil)
		defer func() { r.e.Close() }()

		r.put("d/f", "x")
		r.must(r.s.Children(ctx, "/m/d"))

		for _, c := range []struct {
			p        dfs.Path
			children bool
			interval time.Duration
			sleep    time.Duration
			want     bool
		}{
			{"/m/d", true, time.Minute, 0, false},
			{"/m/d", true, 0, 0, true},
			{"/m/d", true, dfs.SyncNever, 0, false},
			{"/m/d/f", false, time.Minute, 0, false}, // covered by the parent's listing
			{"/m/d/f", true, time.Minute, 0, true},
			{"/m/other", true, dfs.SyncNever, 0, false},
			{"/m/other", true, time.Hour, 0, true},
			{"/m/d", true, time.Minute, 59 * time.Second, false},
			{"/m/d", true, time.Minute, time.Second, true},
			{"/m/d/f", false, time.Minute, 0, true},
		} {
			_ = v.Sleep(ctx, c.sleep)
			if got := r.due(c.p, c.children, c.interval); got != c.want {
				t.Errorf("%+v: due %v", c, got)
			}
		}

		r.s.MarkSynced(Target{"/m/d", Children}, v.Now().Add(time.Hour)) // The clock was an hour ahead.
		if !r.due("/m/d", true, time.Minute) {
			t.Error("setting the clock back delayed the next sync")
		}
	})
	if err != nil && !strings.Contains(err.Error(), "1 goroutines are blocked") {
		// The journal's goroutine is expected to remain blocked.
		t.Error(err)
	}
}

// TestSyncTimesAreBounded checks that the oldest sync times are forgotten at the limit.
func TestSyncTimesAreBounded(t *testing.T) { testenv.Virtual(t, testSyncTimesAreBounded) }

func testSyncTimesAreBounded(t *testing.T) {
	r := newFixture(t, host.NewReal(), nil)
	defer r.close(nil)

	for i := range maxSyncTimes.Default {
		r.s.MarkSynced(Target{Path: dfs.Path(fmt.Sprint("/m/", i))}, r.h.Now())
	}

	r.must(r.s.Path(ctx, "/m/x"))
	if n := r.s.entries.Len(); n > maxSyncTimes.Default ||
		!r.due("/m/0", false, time.Hour) || r.due("/m/x", false, time.Hour) {
		t.Errorf("%d remembered, or the wrong ones", n)
	}
	if r.s.inFlight.Len() != 0 {
		t.Errorf("%d syncs are still in flight", r.s.inFlight.Len())
	}
}

// TestWaiterRetries checks that a caller retries if the sync that it shared was canceled.
func TestWaiterRetries(t *testing.T) { testenv.Virtual(t, testWaiterRetries) }

func testWaiterRetries(t *testing.T) {
	g := &gate{reached: make(chan struct{}), pass: make(chan struct{}), after: "f"}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { g.Store = s; return g })
	defer r.close(nil)

	r.put("f", "x")
	short, cancel := context.WithCancel(ctx)
	first := make(chan error, 1)
	go func() { first <- r.s.Children(short, "/m") }()
	<-g.reached
	second := make(chan error, 1)
	go func() { second <- r.s.Children(ctx, "/m") }()
	cancel()
	close(g.pass)
	<-first
	r.must(<-second)
	if r.peek("/m/f") == nil {
		t.Error("the second caller's sync did not happen")
	}
}
