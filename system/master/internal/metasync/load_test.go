package metasync

import (
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/synthetic"
)

// shrinkingHost shrinks limits, so that small trees get chunks and sorted tables.
type shrinkingHost struct {
	host.Host
	limits map[string]int
}

func newShrinkingHost(rng *rand.Rand) *shrinkingHost {
	h := &shrinkingHost{Host: host.NewReal(), limits: map[string]int{}}
	for _, l := range []*host.Limit{largeChunk, minStaged, batchEntries} {
		h.limits[l.Name] = l.Min * rng.IntN(3)
	}
	h.limits["namespace.maxTableBytes"] = rng.IntN(2)
	return h
}

func (h *shrinkingHost) ShrunkLimit(name string) int { return h.limits[name] }

// load loads the tree at /m, and returns the number of files. With short, each step ends as soon as
// it can.
func (r *fixture) load(short bool) (files int64, err error) {
	until := time.Now().Add(time.Hour)
	if short {
		until = time.Unix(1, 0)
	}

	for op := (&proto.Load{Recursive: true}); ; {
		progress, err := r.s.Load(ctx, &root, "/m", op, until)
		if err != nil {
			return 0, err
		}
		files, op.Cursor = files+progress.Files, []byte(progress.Cursor)
		if progress.Cursor == "" {
			return files, nil
		}
	}
}

// checkLoaded checks that the namespace equals the store, that its totals are right, and that the
// inode store has nothing else once the purge queue is empty.
func (r *fixture) checkLoaded(what string) {
	r.t.Helper()
	got := r.knownTree()
	want := r.storeTree("")
	if !slices.Equal(got, want) {
		r.t.Fatalf("%s:\n got  %v\n want %v", what, got, want)
	}

	for purged := 1; purged > 0; {
		var err error
		purged, err = r.e.Purge(ctx, 100, func(*inodestore.Inode) {})
		r.must(err)
	}

	u, err := namespace.UsageOf(r.m.Store(), r.peek("/m"))
	if stored := r.m.Store().Stats().Inodes; err != nil || u.Inodes() != int64(len(want)) || u.Unloaded != 0 ||
		stored != u.Inodes()+2 || !r.peek("/m").Loaded {
		r.t.Fatalf("%s: %d entries, but the usage is %+v and the inode store has %d: %v",
			what, len(want), u, stored, err)
	}
}

// TestReloadWritesNothing checks that a large tree is imported in a few journal entries, and that
// loading it again finds no difference.
func TestReloadWritesNothing(t *testing.T) { testenv.Virtual(t, testReloadWritesNothing) }

func testReloadWritesNothing(t *testing.T) {
	store, err := synthetic.Open("200000")
	if err != nil {
		t.Fatal(err)
	}

	r := newFixture(t, host.NewReal(), func(ufs.Store) ufs.Store { return store })
	defer r.close(nil)

	for _, maxEntries := range []uint64{50, 0} {
		before := r.m.Store().AppliedIndex()
		files, err := r.load(false)
		if entries := r.m.Store().AppliedIndex() - before; err != nil || files != store.Files() ||
			entries > maxEntries {
			t.Fatalf("%d files in %d journal entries, want at most %d: %v", files, entries, maxEntries, err)
		}
	}

	for i := int64(0); i < store.Files(); i += 97 {
		want := store.File(i)
		if n := r.peek(dfs.Path("/m/" + want.Name)); n == nil || namespace.Differs(n, &want) {
			t.Fatalf("the store has %+v, and the namespace %+v", want, n)
		}
	}
}

// TestLoadRacesWithClients checks that a listing neither hides files that clients create meanwhile,
// nor brings back those that they remove.
func TestLoadRacesWithClients(t *testing.T) { testenv.Virtual(t, testLoadRacesWithClients) }

func testLoadRacesWithClients(t *testing.T) {
	g := &gate{reached: make(chan struct{}), pass: make(chan struct{}), after: "z"}
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { g.Store = s; return g })
	defer r.close(nil)

	for _, path := range []string{"d/gone", "d/kept", "e/f", "gone", "z"} {
		r.put(path, "x")
	}

	done := make(chan error, 1)
	go func() { _, err := r.load(false); done <- err }()
	<-g.reached

	for _, path := range []string{"d/gone", "gone"} {
		p := dfs.Path("/m/" + path)
		r.must(r.s.SyncNow(ctx, p, false))
		r.must(r.store.Remove(ctx, path))
		r.must(r.s.SyncNow(ctx, p, false))
	}

	r.put("b", "new")
	r.must(r.s.SyncNow(ctx, "/m/b", false))
	close(g.pass)
	r.must(<-done)
	r.checkLoaded("after the race")
}

// oddKeys is a store in which every directory also has many entries with invalid names.
type oddKeys struct{ ufs.Store }

func (o oddKeys) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for i := 0; i < 500 && dir != "" && after == ""; i++ {
			if !yield(ufs.Entry{Name: fmt.Sprintf("%0300d", i), Unmappable: "the name is too long"}, nil) {
				return
			}
		}
		o.Store.List(ctx, dir, after)(yield)
	}
}

// TestManyUnmappableNames checks that the names that an import records do not exceed the size of a
// journal entry.
func TestManyUnmappableNames(t *testing.T) { testenv.Virtual(t, testManyUnmappableNames) }

func testManyUnmappableNames(t *testing.T) {
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { return oddKeys{s} })
	defer r.close(nil)

	for i := range minStaged.Default {
		r.put(fmt.Sprintf("d%d/f%d", i%50, i), "x")
	}

	before := r.m.Store().AppliedIndex()
	_, err := r.load(false)
	r.must(err)
	if entries := r.m.Store().AppliedIndex() - before; entries < 50 {
		t.Errorf("50 lists of 128 KiB took only %d journal entries", entries)
	}
	r.checkLoaded("with unmappable names")
}

// reversed is a store that lists in descending order.
type reversed struct{ ufs.Store }

func (s reversed) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		_ = yield(ufs.Entry{Name: "b"}, nil) && yield(ufs.Entry{Name: "a"}, nil)
	}
}

// TestUnsortedListingFails checks that a listing that is out of order does not pass for complete.
func TestUnsortedListingFails(t *testing.T) { testenv.Virtual(t, testUnsortedListingFails) }

func testUnsortedListingFails(t *testing.T) {
	r := newFixture(t, host.NewReal(), func(s ufs.Store) ufs.Store { return reversed{s} })
	defer r.close(nil)
	if _, err := r.load(false); !dfs.IsKind(err, dfs.UnderStore) || r.peek("/m").Loaded {
		t.Errorf("got %v, and the directory is %+v", err, r.peek("/m"))
	}
}
