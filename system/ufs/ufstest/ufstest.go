// Package ufstest provides the conformance suite for ufs.Store drivers and wrappers. Tests run it
// with Run, and the command "forebay ufs test" with Check.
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
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Options describe the store under test.
type Options struct {
	// BigObjectBytes is an object size that exercises the driver's path for large objects, such as
	// multipart uploads. The default is 3 MiB.
	BigObjectBytes int64
	// NoAttributes is set for stores without mode and owner.
	NoAttributes bool
	// NoFileAsDirectory is set for stores, like S3, in which an object and a directory can share a
	// name. A path through an object then does not return NotDirectory.
	NoFileAsDirectory bool
	// Retried is set for stores that treat NotFound on a retry as success.
	Retried bool
	// NotFoundBelowFile is set for stores in which a path through a file may be NotFound.
	NotFoundBelowFile bool
	// PutKey writes an object under any key, relative to the root of s, as another program could.
	// It is nil for stores whose names are all valid paths.
	PutKey func(ctx context.Context, s ufs.Store, key, content string) error
	// LoseReply makes the connection break instead of delivering the server's n-th reply from now
	// on. It returns a function that cancels this, and reports whether it has happened. It may be
	// nil.
	LoseReply func(n int) (stop func() (lost bool))
	// ListingLag is how long listings may lack the effect of a request whose reply was lost.
	ListingLag time.Duration
	// Model returns an empty reference store from package mem. If it is nil, the randomized test is
	// skipped.
	Model func() ufs.Store
}

// TB is the part of testing.TB that the suite uses.
type TB interface {
	Context() context.Context
	Helper()
	Error(args ...any)
	Errorf(format string, args ...any)
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

type testCase struct {
	name string
	run  func(TB, *fixture)
}

var cases = []testCase{
	{"CreateOpen", testCreateOpen}, {"Ranges", testRanges}, {"Replace", testReplace}, {"Abort", testAbort},
	{"Big", testBig}, {"Stat", testStat}, {"List", testList}, {"ListOrder", testListOrder},
	{"ListAfter", testListAfter}, {"Remove", testRemove}, {"RenameObject", testRenameObject},
	{"RenameDirectory", testRenameDirectory}, {"RenameErrors", testRenameErrors}, {"Mkdir", testMkdir},
	{"Confinement", testConfinement}, {"Prepare", testPrepare}, {"Names", testNames}, {"SetAttr", testSetAttr},
	{"Canceled", testCanceled}, {"Fingerprint", testFingerprint}, {"Concurrent", testConcurrent},
	{"Random", testRandom}, {"Exclusive", testExclusive}, {"NoReplace", testNoReplace}, {"Symlinks", testSymlinks},
	{"IfFingerprint", testIfFingerprint}, {"TreeListing", testTreeListing}, {"ChangeDuringRead", testChangeDuringRead},
	{"ForeignKeys", testForeignKeys}, {"LostReplies", testLostReplies}, {"Append", testAppend},
	{"Rewrite", testRewrite},
	{"Borrowed", testBorrowed},
	{"CommitElsewhere", testCommitElsewhere}, {"Properties", testProperties}, {"Races", testRaces},
	{"RenameFingerprints", testRenameFingerprints}, {"RemoveFiles", testRemoveFiles},
	{"Versions", testVersions}, {"SnapshotRepository", testSnapshotRepository}, {"SymlinkObjects", testSymlinkObjects},
	{"OvertakenWrite", testOvertakenWrite}, {"RenameProperties", testRenameProperties},
	{"DefaultEncryption", testDefaultEncryption},
}

// Cases returns the names of the suite's cases, in the order in which they run.
func Cases() (names []string) {
	for _, c := range cases {
		names = append(names, c.name)
	}
	return names
}

// caseTimeout allows for a distant store.
const caseTimeout = 5 * time.Minute

// runOn runs the case and then closes s. It returns the reason if the case does not apply to s.
func (c testCase) runOn(t TB, s ufs.Store, o Options) (notApplicable string) {
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer func() {
		cancel()
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	}()
	f := &fixture{TB: t, ctx: ctx, s: s, o: o}
	c.run(t, f)
	return f.notApplicable
}

// Run runs each case of the suite as a subtest. T is *testing.T. open must return a new, empty
// store, which Run closes.
func Run[T interface {
	TB
	Run(string, func(T)) bool
}](t T, open func(t T) ufs.Store, o Options) {
	RunWith(t, T.Run, open, o)
}

// RunWith is like Run, but starts the subtests with run, which can give them virtual time.
func RunWith[T TB](t T, run func(T, string, func(T)) bool, open func(t T) ufs.Store, o Options) {
	for _, c := range cases {
		run(t, c.name, func(t T) { c.runOn(t, open(t), o) })
	}
}

// fixture is one test's store and options. Its ok, put, get and list methods stop the test on
// failure, while want and wantList let it continue.
type fixture struct {
	TB
	ctx context.Context
	s   ufs.Store
	o   Options
	// notApplicable is set by a case that does not apply to the store, and gives the reason.
	notApplicable string
}

// Put writes one object, failing the test on any error. Like production callers, it calls Abort
// after Commit.
func Put(ctx context.Context, t TB, s ufs.Store, path string, content []byte) ufs.Entry {
	t.Helper()
	w, err := s.Create(ctx, path, ufs.CreateOptions{})
	if err != nil {
		t.Fatalf("create %q: %v", path, err)
	}
	defer w.Abort()

	if n, err := w.Write(content); err != nil || n != len(content) {
		t.Fatalf("write %q: %d, %v", path, n, err)
	}

	e, err := w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
	if err != nil {
		t.Fatalf("commit %q: %v", path, err)
	}
	return e
}

// Get reads a range, failing the test on any error.
func Get(ctx context.Context, t TB, s ufs.Store, path string, offset, length int64) []byte {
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

// get returns the whole content of an object.
func (f *fixture) get(path string) string {
	f.Helper()
	return string(Get(f.ctx, f, f.s, path, 0, 1<<40))
}

// list returns the names in dir, with a trailing "/" for directories.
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

// want checks that err has the given kind. Error messages are not part of the contract.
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

// statKind returns the kind of Stat's error, or Unknown if path exists.
func (f *fixture) statKind(path string) dfs.Kind {
	_, err := f.s.Stat(f.ctx, path)
	if err == nil {
		return dfs.Unknown
	}
	return dfs.KindOf(err)
}

// testCreateOpen checks that Commit makes parents, that Commit returns a complete entry, even for
// an empty object, and that a directory can be neither opened nor overwritten.
func testCreateOpen(t TB, f *fixture) {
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
	_, err = f.s.Create(f.ctx, "", ufs.CreateOptions{})
	f.want(dfs.IsDirectory, "create of the root", err)

	if !f.o.NoFileAsDirectory {
		f.want(dfs.IsDirectory, "write over a directory", f.write("d1", ufs.CommitOptions{Mode: 0o644}, nil, nil))
		if _, err = f.s.Stat(f.ctx, "d1/d2/object/below"); !f.o.NotFoundBelowFile || !dfs.IsKind(err, dfs.NotFound) {
			f.want(dfs.NotDirectory, "stat through an object", err)
		}
	}
}

// testRanges checks that a range past the end is truncated, even if offset+length overflows, and
// that an empty range of a missing object returns NotFound.
func testRanges(t TB, f *fixture) {
	content := "0123456789"
	f.put("o", content)
	f.put("empty", "")

	for _, r := range []struct{ offset, length int64 }{
		{0, 10}, {0, 0}, {0, 1}, {3, 4}, {9, 1}, {9, 100}, {10, 5}, {50, 5}, {5, 0},
		{0, math.MaxInt64}, {3, math.MaxInt64}, {1 << 62, 5}, {1<<62 + 1, 5}, {math.MaxInt64, math.MaxInt64},
		{math.MaxInt64 - 1, 0},
	} {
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

// testReplace checks that readers see the old content until Commit, and the new content afterwards.
func testReplace(t TB, f *fixture) {
	f.put("o", "first content")
	w, err := f.s.Create(f.ctx, "o", ufs.CreateOptions{})
	f.ok("create", err)
	_, err = w.Write([]byte("second"))
	f.ok("write", err)
	if got := f.get("o"); got != "first content" {
		t.Errorf("before the commit: %q", got)
	}

	_, err = w.Commit(f.ctx, ufs.CommitOptions{Mode: 0o644})
	f.ok("commit", err)
	w.Abort() // safe after Commit
	if got := f.get("o"); got != "second" {
		t.Errorf("after the commit: %q", got)
	}
}

// testAbort checks that an uncommitted object is never listed, and that Abort is idempotent.
func testAbort(t TB, f *fixture) {
	w, err := f.s.Create(f.ctx, "o", ufs.CreateOptions{})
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

// testBig checks a large object that is written in pieces of random size, which do not align with
// the driver's part boundaries.
func testBig(t TB, f *fixture) {
	size := f.o.BigObjectBytes
	if size == 0 {
		size = 3 << 20
	}

	r := rand.New(rand.NewPCG(1, 2))
	content := make([]byte, size)
	for i := range content {
		content[i] = byte(r.Uint32())
	}

	w, err := f.s.Create(f.ctx, "big", ufs.CreateOptions{})
	f.ok("create", err)
	defer w.Abort()

	for rest := content; len(rest) > 0; {
		n := min(len(rest), 1+r.IntN(1<<20))
		_, err := w.Write(rest[:n])
		f.ok("write", err)
		rest = rest[n:]
	}

	e, err := w.Commit(f.ctx, ufs.CommitOptions{Mode: 0o600})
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

// testStat checks that the root always exists, that directories have no size or fingerprint, and
// that Stat returns the fingerprint that Commit did. A path that only shares a prefix with an
// existing one must be NotFound.
func testStat(t TB, f *fixture) {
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

// testFingerprint checks that Commit, List and readers report the same fingerprint, and that it
// changes after an immediate overwrite with the same length.
func testFingerprint(t TB, f *fixture) {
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

// testCanceled checks that a canceled listing returns Canceled. If it just ended early, metadata
// sync would conclude that the remaining entries were deleted. Stat may still succeed with a
// canceled context.
func testCanceled(t TB, f *fixture) {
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

// testConcurrent checks that concurrent writers of one path leave exactly one writer's content.
func testConcurrent(t TB, f *fixture) {
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for j := range 5 {
				content := bytes.Repeat([]byte{byte(i)}, 10_000)
				w, err := f.s.Create(f.ctx, "shared", ufs.CreateOptions{})
				if err != nil {
					t.Errorf("create: %v", err)
					return
				}

				_, err = w.Write(content)
				if err == nil {
					_, err = w.Commit(f.ctx, ufs.CommitOptions{Mode: 0o644})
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
