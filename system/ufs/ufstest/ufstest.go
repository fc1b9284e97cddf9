// Package ufstest is the conformance suite of under stores: what ufs.Store promises, as tests that every driver and
// every wrapper runs. It is imported by tests only.
package ufstest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Options tell the suite what a store does not have.
type Options struct {
	// BigObjectBytes is the size of the object that must go through the driver's path for large ones.
	BigObjectBytes int64
	// NoAttributes is set for stores without mode and owner.
	NoAttributes bool
	// NoFileAsDirectory is set for stores which let an object and a directory below it coexist (S3): a path through an
	// object is NotFound or works there, not NotDirectory.
	NoFileAsDirectory bool
	// Retried is set for stores that take a second attempt's NotFound for the first one's success.
	Retried bool
	// Model makes the store to compare random operations with, package mem's; without it there are none.
	Model func() ufs.Store
}

// Run runs the suite. open makes a fresh, empty store for each test.
// Every test has its own store, so that what one leaves behind, or fails to remove, explains no other's failure. It
// has a minute: a driver that waits for ever fails with a deadline, and not with the whole run. Run closes the store,
// which must succeed after anything that a test did.
func Run(t *testing.T, open func(t *testing.T) ufs.Store, options Options) {
	tests := []struct {
		name string
		run  func(*testing.T, *fixture)
	}{
		{"CreateOpen", testCreateOpen}, {"Ranges", testRanges}, {"Replace", testReplace}, {"Abort", testAbort},
		{"Big", testBig}, {"Stat", testStat}, {"List", testList}, {"ListOrder", testListOrder},
		{"ListAfter", testListAfter}, {"Remove", testRemove}, {"RenameObject", testRenameObject},
		{"RenameDirectory", testRenameDirectory}, {"RenameErrors", testRenameErrors}, {"Mkdir", testMkdir},
		{"Confinement", testConfinement}, {"Staged", testStaged}, {"Names", testNames}, {"SetAttr", testSetAttr}, {"Canceled", testCanceled},
		{"Fingerprint", testFingerprint}, {"Concurrent", testConcurrent}, {"Random", testRandom},
		{"Exclusive", testExclusive}, {"NoReplace", testNoReplace}, {"Symlinks", testSymlinks}, {"Compare", testCompare},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := open(t)
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			f := &fixture{TB: t, ctx: ctx, s: s, o: options}
			defer func() {
				cancel()
				if err := s.Close(); err != nil {
					t.Errorf("close: %v", err)
				}
			}()
			test.run(t, f)
		})
	}
}

// fixture is one test's store with what the options say of it. Its methods end the test where going on would only
// repeat the failure (ok, put, get, list), and let it go on where the next check says something new (want, wantList).
type fixture struct {
	testing.TB
	ctx context.Context
	s   ufs.Store
	o   Options
}

// Put writes one object, failing the test on any error.
// It calls Abort after Commit, as every caller does by defer: a driver whose Abort undoes a commit fails everywhere.
func Put(ctx context.Context, t testing.TB, s ufs.Store, path string, content []byte) ufs.Entry {
	t.Helper()
	w, err := s.Create(ctx, path, ufs.CreateOptions{Mode: 0o644})
	if err != nil {
		t.Fatalf("create %q: %v", path, err)
	}
	defer w.Abort()
	if n, err := w.Write(content); err != nil || n != len(content) {
		t.Fatalf("write %q: %d, %v", path, n, err)
	}
	e, err := w.Commit(ctx)
	if err != nil {
		t.Fatalf("commit %q: %v", path, err)
	}
	return e
}

// Get reads a range, failing the test on any error.
func Get(ctx context.Context, t testing.TB, s ufs.Store, path string, offset, length int64) []byte {
	t.Helper()
	r, err := s.Open(ctx, path, offset, length)
	if err != nil {
		t.Fatalf("open %q: %v", path, err)
	}
	defer func() { _ = r.Close() }()
	b, err := io.ReadAll(r)
	if err != nil {
		t.Fatalf("read %q: %v", path, err)
	}
	return b
}

func (f *fixture) put(path, content string) ufs.Entry {
	f.Helper()
	return Put(f.ctx, f, f.s, path, []byte(content))
}

// get reads far past the end: ranges are cut short, so no size is needed first.
func (f *fixture) get(path string) string {
	f.Helper()
	return string(Get(f.ctx, f, f.s, path, 0, 1<<40))
}

// list describes the entries: "name" or "name/".
func (f *fixture) list(dir, after string) []string {
	f.Helper()
	names := []string{}
	for e, err := range f.s.List(f.ctx, dir, after) {
		if err != nil {
			f.Fatalf("list %q after %q: %v", dir, after, err)
		}
		if e.Dir {
			e.Name += "/"
		}
		names = append(names, e.Name)
	}
	return names
}

func (f *fixture) wantList(dir, after string, want ...string) {
	f.Helper()
	if got := f.list(dir, after); fmt.Sprint(got) != fmt.Sprint(want) {
		f.Errorf("list %q after %q = %q, want %q", dir, after, got, want)
	}
}

// want compares kinds and never texts. The kind is the contract: the master and the Retry wrapper act on it, and a
// driver is free in its words.
func (f *fixture) want(kind dfs.Kind, what string, err error) {
	f.Helper()
	if !dfs.IsKind(err, kind) {
		f.Errorf("%s: got %v, want %v", what, err, kind)
	}
}

func (f *fixture) ok(what string, err error) {
	f.Helper()
	if err != nil {
		f.Fatalf("%s: %v", what, err)
	}
}

// statKind is Unknown for a path that is there.
func (f *fixture) statKind(path string) dfs.Kind {
	_, err := f.s.Stat(f.ctx, path)
	if err == nil {
		return dfs.Unknown
	}
	return dfs.KindOf(err)
}

// testCreateOpen: Create makes the parents, an empty object is an object, and Commit tells the whole entry: its
// fingerprint goes into the metadata without another request, which could already meet someone else's content. A
// directory can be neither opened nor replaced by an object, and IsDirectory says so: NotFound would invite callers to
// create it.
func testCreateOpen(t *testing.T, f *fixture) {
	for _, content := range []string{"", "x", string(make([]byte, 100_000))} {
		e := f.put("d1/d2/object", content)
		if e.Name != "object" || e.Dir || e.Size != int64(len(content)) || e.Fingerprint == "" || e.ModTime.IsZero() {
			t.Errorf("commit's entry: %+v", e)
		}
		if got := f.get("d1/d2/object"); got != content {
			t.Errorf("got %d bytes, want %d", len(got), len(content))
		}
	}
	_, err := f.s.Open(f.ctx, "missing", 0, 1)
	f.want(dfs.NotFound, "open of a missing object", err)
	_, err = f.s.Open(f.ctx, "d1", 0, 1)
	f.want(dfs.IsDirectory, "open of a directory", err)
	_, err = f.s.Create(f.ctx, "", ufs.CreateOptions{Mode: 0o644})
	f.want(dfs.IsDirectory, "create of the root", err)
	if !f.o.NoFileAsDirectory {
		_, err = f.s.Create(f.ctx, "d1", ufs.CreateOptions{Mode: 0o644})
		f.want(dfs.IsDirectory, "create over a directory", err)
		_, err = f.s.Stat(f.ctx, "d1/d2/object/below")
		f.want(dfs.NotDirectory, "stat through an object", err)
	}
}

// testRanges: a range past the end is cut short and is no error, since readers ask for whole pages and the last page
// of an object seldom is one. Lengths near the largest integer are here because offset+length overflows: an HTTP range
// computed from it is refused, or is another range. An empty range still says NotFound, so that a reader of nothing
// does not take a missing object for an empty one.
func testRanges(t *testing.T, f *fixture) {
	content := "0123456789"
	f.put("o", content)
	f.put("empty", "")
	for _, r := range []struct{ offset, length int64 }{{0, 10}, {0, 0}, {0, 1}, {3, 4}, {9, 1}, {9, 100}, {10, 5}, {50, 5}, {5, 0},
		{0, math.MaxInt64}, {3, math.MaxInt64}, {1 << 62, 5}, {1<<62 + 1, 5}, {math.MaxInt64, math.MaxInt64}, {math.MaxInt64 - 1, 0}} {
		from := min(r.offset, 10)
		want := content[from : from+min(r.length, 10-from)]
		if got := string(Get(f.ctx, f, f.s, "o", r.offset, r.length)); got != want {
			t.Errorf("range %d+%d = %q, want %q", r.offset, r.length, got, want)
		}
	}
	if got := Get(f.ctx, f, f.s, "empty", 0, 10); len(got) != 0 {
		t.Errorf("empty object reads %q", got)
	}
	_, err := f.s.Open(f.ctx, "o", -1, 5)
	f.want(dfs.InvalidArgument, "negative offset", err)
	_, err = f.s.Open(f.ctx, "missing", 5, 0)
	f.want(dfs.NotFound, "empty range of a missing object", err)
}

// testReplace: until Commit readers have the old content, whole, and after it the new one. A driver that truncates the
// target at Create loses the object when the writer dies.
func testReplace(t *testing.T, f *fixture) {
	f.put("o", "first content")
	w, err := f.s.Create(f.ctx, "o", ufs.CreateOptions{Mode: 0o644})
	f.ok("create", err)
	_, err = w.Write([]byte("second"))
	f.ok("write", err)
	if got := f.get("o"); got != "first content" {
		t.Errorf("before the commit: %q", got)
	}
	_, err = w.Commit(f.ctx)
	f.ok("commit", err)
	w.Abort() // safe after Commit
	if got := f.get("o"); got != "second" {
		t.Errorf("after the commit: %q", got)
	}
}

// testAbort: what is being written is in no listing either, or the master would take the temporary file into the
// namespace. Abort may be called twice, as callers abort on an error and by defer.
func testAbort(t *testing.T, f *fixture) {
	w, err := f.s.Create(f.ctx, "o", ufs.CreateOptions{Mode: 0o644})
	f.ok("create", err)
	_, err = w.Write([]byte("never seen"))
	f.ok("write", err)
	f.wantList("", "")
	w.Abort()
	w.Abort()
	f.wantList("", "")
	if k := f.statKind("o"); k != dfs.NotFound {
		t.Errorf("stat after abort: %v", k)
	}
}

// testBig writes and reads through the path for large objects, in odd pieces, and checks content and ranges.
// The pieces are of odd sizes up to 1 MiB, so that they end nowhere near the driver's parts: bytes at the seam of two
// parts are what gets lost. The default of 3 MiB suits drivers without such a path; one with multipart uploads sets
// more than a part.
func testBig(t *testing.T, f *fixture) {
	size := f.o.BigObjectBytes
	if size == 0 {
		size = 3 << 20
	}
	r := rand.New(rand.NewPCG(1, 2))
	content := make([]byte, size)
	for i := range content {
		content[i] = byte(r.Uint32())
	}
	w, err := f.s.Create(f.ctx, "big", ufs.CreateOptions{Mode: 0o600})
	f.ok("create", err)
	defer w.Abort()
	for rest := content; len(rest) > 0; {
		n := min(len(rest), 1+r.IntN(1<<20))
		_, err := w.Write(rest[:n])
		f.ok("write", err)
		rest = rest[n:]
	}
	e, err := w.Commit(f.ctx)
	f.ok("commit", err)
	if e.Size != size {
		t.Errorf("size %d, want %d", e.Size, size)
	}
	if sha256.Sum256(Get(f.ctx, f, f.s, "big", 0, size)) != sha256.Sum256(content) {
		t.Error("content differs")
	}
	if got := Get(f.ctx, f, f.s, "big", size-1000, 5000); !bytes.Equal(got, content[size-1000:]) {
		t.Error("the tail differs")
	}
}

// testStat: the root is always there, also in a store without objects. Directories have no size and no fingerprint, or
// what is made below them would show as a change of their own. Stat's fingerprint is Commit's: by comparing the two
// the master tells its own write from someone else's. "a/b/cc" shares a prefix with an object, and "a/x" with a
// directory: a store that finds paths by prefix must not take them for one another.
func testStat(t *testing.T, f *fixture) {
	root, err := f.s.Stat(f.ctx, "")
	f.ok("stat root", err)
	if !root.Dir || root.Name != "" {
		t.Errorf("root: %+v", root)
	}
	committed := f.put("a/b/c", "content")
	for _, dir := range []string{"a", "a/b"} {
		e, err := f.s.Stat(f.ctx, dir)
		f.ok("stat "+dir, err)
		_, name := ufs.Split(dir)
		if !e.Dir || e.Name != name || e.Fingerprint != "" || e.Size != 0 {
			t.Errorf("%q: %+v", dir, e)
		}
	}
	e, err := f.s.Stat(f.ctx, "a/b/c")
	f.ok("stat", err)
	if e.Dir || e.Name != "c" || e.Size != 7 || e.Fingerprint != committed.Fingerprint {
		t.Errorf("stat %+v, commit said %+v", e, committed)
	}
	for _, missing := range []string{"x", "a/x", "x/y/z", "a/b/cc", "a/b/"[:3] + "x"} {
		if k := f.statKind(missing); k != dfs.NotFound {
			t.Errorf("stat %q: %v", missing, k)
		}
	}
}

// testFingerprint: all ways to learn a fingerprint agree, since they are compared with each other: the listing's by a
// sync, the reader's by a worker that fills pages. One form with quotes and another without would make every page
// stale. The second content is as long as the first and follows at once, so that size and a coarse time do not
// suffice.
func testFingerprint(t *testing.T, f *fixture) {
	first := f.put("o", "aaaa")
	r, err := f.s.Open(f.ctx, "o", 0, 4)
	f.ok("open", err)
	if got := ufs.FingerprintOf(r); got != "" && got != first.Fingerprint {
		t.Errorf("the reader's fingerprint %q, commit's %q", got, first.Fingerprint)
	}
	f.ok("close", r.Close())
	for e, err := range f.s.List(f.ctx, "", "") {
		f.ok("list", err)
		if e.Fingerprint != first.Fingerprint {
			t.Errorf("the listing's fingerprint %q, commit's %q", e.Fingerprint, first.Fingerprint)
		}
	}
	if second := f.put("o", "bbbb"); second.Fingerprint == first.Fingerprint {
		t.Error("the same fingerprint for another content")
	}
}

// testCanceled: a canceled listing says Canceled and does not end as if the directory were over, which a sync would
// take for deletions. Stat may answer all the same: a driver that needs no waiting need not ask its context.
func testCanceled(t *testing.T, f *fixture) {
	f.put("o", "x")
	ctx, cancel := context.WithCancel(f.ctx)
	cancel()
	_, err := f.s.Stat(ctx, "o")
	if err != nil {
		f.want(dfs.Canceled, "stat", err)
	}
	for _, err = range f.s.List(ctx, "", "") {
		if err != nil {
			break
		}
	}
	f.want(dfs.Canceled, "list", err)
}

// testConcurrent checks that concurrent writers of one path leave one whole content, and others do not disturb it.
// Last writer wins is all that a store promises. A temporary file or an upload that is named after its target alone
// would be shared by the eight, and their bytes mixed.
func testConcurrent(t *testing.T, f *fixture) {
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for j := range 5 {
				content := bytes.Repeat([]byte{byte(i)}, 10_000)
				w, err := f.s.Create(f.ctx, "shared", ufs.CreateOptions{Mode: 0o644})
				if err != nil {
					t.Errorf("create: %v", err)
					return
				}
				_, err = w.Write(content)
				if err == nil {
					_, err = w.Commit(f.ctx)
				}
				if err != nil {
					t.Errorf("write: %v", err)
				}
				f.put(fmt.Sprintf("own/%d/%d", i, j), "x")
			}
		})
	}
	wg.Wait()
	got := f.get("shared")
	if len(got) != 10_000 || got != string(bytes.Repeat([]byte{got[0]}, 10_000)) {
		t.Errorf("a torn content of %d bytes", len(got))
	}
	f.wantList("own", "", "0/", "1/", "2/", "3/", "4/", "5/", "6/", "7/")
}
