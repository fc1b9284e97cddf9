package fetch_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// hashingStore gives every file the fingerprint sum.
type hashingStore struct {
	ufs.Store
	sum         string
	hashedBytes atomic.Int64
}

type hashedReader struct {
	io.ReadCloser
	sum string
}

func (r hashedReader) Fingerprint() string { return r.sum }

func (s *hashingStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	body, err := s.Store.Open(ctx, path, offset, length)
	return hashedReader{body, s.sum}, err
}

type sumCheck struct {
	hash.Hash
	store *hashingStore
	sum   string
}

func (c sumCheck) Write(p []byte) (int, error) {
	c.store.hashedBytes.Add(int64(len(p)))
	return c.Hash.Write(p)
}

func (c sumCheck) Matches() bool { return hex.EncodeToString(c.Sum(nil)) == c.sum }

func (s *hashingStore) CheckContent(sum string, _ int64) ufs.ContentCheck {
	return sumCheck{sha256.New(), s, sum}
}

func TestDamagedFileFailsAndIsDropped(t *testing.T) {
	for name, pages := range map[string][]int64{
		"one page": {0}, "in order": {0, 1, 2, 3, 4, 5}, "backward": {5, 4, 3, 2, 1, 0}, "shuffled": {4, 0, 5, 1, 3, 2},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) { testDamagedFile(t, pages) })
	}
}

// setupHashed returns a fixture whose file has a hash, and a function that reads one of its pages.
func setupHashed(t *testing.T, pages int) (*fixture, *hashingStore, func(page int64) error) {
	store := new(hashingStore)
	f := setup(t, int64(pages)*mib-1, func(c *fetch.Config, _ *blockstore.Config) {
		c.Mount = func(context.Context, dfs.MountID) (ufs.Store, error) { return store, nil }
	})

	sum := sha256.Sum256(f.content)
	store.Store, store.sum = f.ufs, hex.EncodeToString(sum[:])
	f.ref.Fingerprint = store.sum
	return f, store, func(page int64) error {
		defer time.Sleep(time.Millisecond) // The page is cached after it is served.
		return f.fetcher.Read(t.Context(), fetch.Request{File: f.ref, Offset: page * mib, Length: mib},
			func(fetch.Piece) error { return nil })
	}
}

func testDamagedFile(t *testing.T, pages []int64) {
	f, _, read := setupHashed(t, len(pages))
	damaged := slices.Clone(f.content)
	damaged[pages[0]*mib]++
	ufstest.Put(t.Context(), t, f.ufs.Store, f.ref.UfsPath, damaged)

	last := pages[len(pages)-1]
	for _, page := range append(pages, last) { // The last read is a client's retry.
		if err := read(page); dfs.IsKind(err, dfs.Stale) != (page == last) {
			t.Fatalf("reading page %d: %v", page, err)
		}
	}

	ref, _ := fetch.Ref(f.ref)
	if slices.ContainsFunc(pages, func(page int64) bool { return f.store.Has(ref, page*mib) }) {
		t.Error("a page of the damaged file is still cached")
	}

	ufstest.Put(t.Context(), t, f.ufs.Store, f.ref.UfsPath, f.content)
	time.Sleep(3 * time.Second)
	for _, page := range append([]int64{0}, pages...) {
		if err := read(page); err != nil {
			t.Fatalf("reading page %d of the repaired file: %v", page, err)
		}
	}
}

// TestShortReadsOfDamagedFile checks that the fragment that would complete a damaged file is refused,
// also when the kernel asks again for less.
func TestShortReadsOfDamagedFile(t *testing.T) { testenv.Virtual(t, testShortReadsOfDamagedFile) }

func testShortReadsOfDamagedFile(t *testing.T) {
	f, _, read := setupHashed(t, 6)
	damaged := slices.Clone(f.content)
	damaged[0]++
	ufstest.Put(t.Context(), t, f.ufs.Store, f.ref.UfsPath, damaged)
	readPart := func(offset, length int64) error {
		return f.fetcher.Read(t.Context(), fetch.Request{File: f.ref, Offset: offset, Length: length},
			func(fetch.Piece) error { return nil })
	}

	if err := errors.Join(read(0), read(1), read(2), read(4), read(5), readPart(3*mib, mib/2)); err != nil {
		t.Fatal(err)
	}
	for _, length := range []int64{mib / 2, mib / 2, 4096} {
		if err := readPart(3*mib+mib/2, length); !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("reading %d of the missing bytes: %v", length, err)
		}
	}
}

// TestPrefetchDoesNotHideDamage checks that a reader learns of a mismatch that its readahead has
// found, even if the start of the file is prefetched again in the meantime.
func TestPrefetchDoesNotHideDamage(t *testing.T) {
	for name, purpose := range map[string]fetch.Purpose{
		"readahead": fetch.Readahead, "plan": fetch.Plan, "guess": fetch.Guess,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) { testPrefetchAfterDamage(t, purpose) })
	}
}

func testPrefetchAfterDamage(t *testing.T, purpose fetch.Purpose) {
	f, _, read := setupHashed(t, 6)
	damaged := slices.Clone(f.content)
	damaged[0]++
	ufstest.Put(t.Context(), t, f.ufs.Store, f.ref.UfsPath, damaged)
	prefetch := func(purpose fetch.Purpose, page, pages int64) error {
		_, err := f.fetcher.Prefetch(t.Context(),
			fetch.Range{File: f.ref, Offset: page * mib, Length: pages * mib, Purpose: purpose})
		return err
	}

	if err := errors.Join(read(0), read(1), read(2)); err != nil {
		t.Fatal(err)
	}
	if err := prefetch(fetch.Readahead, 3, 3); !dfs.IsKind(err, dfs.Stale) {
		t.Fatalf("prefetching the rest: %v", err)
	}

	time.Sleep(3 * time.Second)
	_ = prefetch(purpose, 0, 1)
	if err := errors.Join(read(3), read(4), read(5)); err == nil {
		t.Error("the reader has got all of a damaged file")
	}

	ufstest.Put(t.Context(), t, f.ufs.Store, f.ref.UfsPath, f.content)
	if err := prefetch(fetch.Load, 0, 6); err != nil {
		t.Errorf("loading the repaired file: %v", err)
	}
}

// TestRefetchedPageIsOnlyCompared checks that evictions neither repeat nor end a check, and that a
// damaged page of a checked file is refused.
func TestRefetchedPageIsOnlyCompared(t *testing.T) { testenv.Virtual(t, testRefetchedPage) }

func testRefetchedPage(t *testing.T) {
	f, store, read := setupHashed(t, 6)
	ref, _ := fetch.Ref(f.ref)
	for _, pages := range [][]int64{{0, 1, 2}, {1, 3, 4, 5}, {0, 1, 2, 3, 4, 5}} {
		for _, page := range pages {
			if err := read(page); err != nil {
				t.Fatalf("reading page %d of %v: %v", page, pages, err)
			}
		}
		f.store.Free(ref.File.Inode, ref.File.Version)
	}

	if got := store.hashedBytes.Load(); got != ref.Length {
		t.Errorf("%d bytes were hashed, want %d", got, ref.Length)
	}

	damaged := slices.Clone(f.content)
	damaged[3*mib]++
	ufstest.Put(t.Context(), t, f.ufs.Store, f.ref.UfsPath, damaged)
	if err := read(3); !dfs.IsKind(err, dfs.Stale) || f.store.Has(ref, 3*mib) {
		t.Errorf("reading a damaged page: %v, cached: %v", err, f.store.Has(ref, 3*mib))
	}
	if err := read(5); err != nil {
		t.Errorf("reading an intact page: %v", err)
	}
}
