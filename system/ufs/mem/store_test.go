package mem_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// paths returns all paths under dir in depth-first order.
func paths(t *testing.T, s ufs.Store, dir string) (all []string) {
	t.Helper()
	for e, err := range s.List(t.Context(), dir, "") {
		if err != nil {
			t.Fatal(err)
		}
		path := ufs.Join(dir, e.Name)
		all = append(all, path)
		if e.Dir {
			all = append(all, paths(t, s, path)...)
		}
	}
	return all
}

// TestMoves checks that a rename moves a whole subtree and leaves siblings with a common prefix
// alone.
func TestMoves(t *testing.T) { testenv.Virtual(t, testMoves) }

func testMoves(t *testing.T) {
	for _, test := range []struct {
		from, to string
		want     []string
	}{
		{"a", "z", []string{"ab", "ab/x", "z", "z/b", "z/b/c", "z/b/c/x", "z/y"}},
		{"a/b", "b", []string{"a", "a/y", "ab", "ab/x", "b", "b/c", "b/c/x"}},
		{"a/b", "new/deep", []string{"a", "a/y", "ab", "ab/x", "new", "new/deep", "new/deep/c", "new/deep/c/x"}},
		{"a/y", "ab/x", []string{"a", "a/b", "a/b/c", "a/b/c/x", "ab", "ab/x"}},
		{"ab", "a/b/d", []string{"a", "a/b", "a/b/c", "a/b/c/x", "a/b/d", "a/b/d/x", "a/y"}},
		{"a", "a", []string{"a", "a/b", "a/b/c", "a/b/c/x", "a/y", "ab", "ab/x"}},
	} {
		s := mem.New(host.NewReal())
		for _, path := range []string{"a/b/c/x", "a/y", "ab/x"} {
			ufstest.Put(t.Context(), t, s, path, []byte(path))
		}
		if err := s.Rename(t.Context(), test.from, test.to, ufs.RenameOptions{}); err != nil {
			t.Errorf("%s to %s: %v", test.from, test.to, err)
		}
		if got := paths(t, s, ""); !slices.Equal(got, test.want) {
			t.Errorf("%s to %s: %v, want %v", test.from, test.to, got, test.want)
		}
	}
}

// TestRefusedMoves checks that a failed rename returns the right kind and changes nothing, not even
// the target's parents.
func TestRefusedMoves(t *testing.T) { testenv.Virtual(t, testRefusedMoves) }

func testRefusedMoves(t *testing.T) {
	s := mem.New(host.NewReal())
	for _, path := range []string{"d/o", "e/o", "o"} {
		ufstest.Put(t.Context(), t, s, path, []byte(path))
	}

	before := paths(t, s, "")
	for _, test := range []struct {
		from, to string
		kind     dfs.Kind
	}{
		{"missing", "new/x", dfs.NotFound}, {"o/x", "y", dfs.NotDirectory}, {"d", "e", dfs.NotEmpty},
		{"d", "o", dfs.NotDirectory},
		{"o", "d", dfs.IsDirectory}, {"d", "d/o/x", dfs.InvalidArgument}, {"", "x", dfs.InvalidArgument},
		{"o", "", dfs.InvalidArgument},
		{"d", "o/x", dfs.NotDirectory}, {"d", "o/x/y", dfs.NotDirectory}, {"missing", "missing", dfs.NotFound},
	} {
		if err := s.Rename(t.Context(), test.from, test.to, ufs.RenameOptions{}); !dfs.IsKind(err, test.kind) {
			t.Errorf("%q to %q: %v, want %v", test.from, test.to, err, test.kind)
		}
	}

	if after := paths(t, s, ""); !slices.Equal(after, before) {
		t.Errorf("%v became %v", before, after)
	}
}

// TestCommitConflicts checks that Commit fails if the path became a directory or a parent became a
// file, and that it succeeds exactly once after the conflict is removed.
func TestCommitConflicts(t *testing.T) { testenv.Virtual(t, testCommitConflicts) }

func testCommitConflicts(t *testing.T) {
	s := mem.New(host.NewReal())
	begin := func(path string) ufs.Writer {
		w, err := s.Create(t.Context(), path, ufs.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, path); err != nil {
			t.Fatal(err)
		}
		return w
	}

	taken, through := begin("a"), begin("b/c")
	if err := s.Mkdir(t.Context(), "a", ufs.Attributes{Mode: 0}); err != nil {
		t.Fatal(err)
	}

	ufstest.Put(t.Context(), t, s, "b", nil)
	if _, err := taken.Commit(t.Context(), ufs.CommitOptions{Mode: 0o7_0644}); !dfs.IsKind(err, dfs.IsDirectory) {
		t.Errorf("over a directory: %v", err)
	}
	if _, err := through.Commit(t.Context(), ufs.CommitOptions{Mode: 0o7_0644}); !dfs.IsKind(err, dfs.NotDirectory) {
		t.Errorf("through a file: %v", err)
	}

	for _, path := range []string{"a", "b"} {
		if err := s.Remove(t.Context(), path); err != nil {
			t.Error(err)
		}
	}

	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	for path, w := range map[string]ufs.Writer{"a": taken, "b/c": through} {
		if _, err := w.Commit(canceled, ufs.CommitOptions{}); !dfs.IsKind(err, dfs.Canceled) {
			t.Errorf("%s with a canceled context: %v", path, err)
		}
		if e, err := w.Commit(t.Context(), ufs.CommitOptions{Mode: 0o7_0644}); err != nil ||
			e.Size != int64(len(path)) || e.Mode != 0o644 {
			t.Errorf("%s: %+v, %v", path, e, err)
		}

		w.Abort()
		if _, err := w.Commit(t.Context(), ufs.CommitOptions{Mode: 0o7_0644}); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s again: %v", path, err)
		}
		if got := ufstest.Get(t.Context(), t, s, path, 0, 100); string(got) != path {
			t.Errorf("%s holds %q", path, got)
		}
	}
}

// TestReadersKeepTheirContent checks that an open reader is unaffected when its object is replaced
// or removed.
func TestReadersKeepTheirContent(t *testing.T) { testenv.Virtual(t, testReadersKeepTheirContent) }

func testReadersKeepTheirContent(t *testing.T) {
	s := mem.New(host.NewReal())
	first := ufstest.Put(t.Context(), t, s, "o", []byte("first"))
	var readers []io.ReadCloser
	for range 2 {
		r, err := s.Open(t.Context(), "o", 1, 100)
		if err != nil {
			t.Fatal(err)
		}
		readers = append(readers, r)
	}

	second := ufstest.Put(t.Context(), t, s, "o", []byte("other"))
	if second.Fingerprint == first.Fingerprint {
		t.Error("two contents of one length share a fingerprint")
	}

	for i, r := range readers {
		if b, err := io.ReadAll(r); string(b) != "irst" || err != nil || ufs.FingerprintOf(r) != first.Fingerprint {
			t.Errorf("reader %d: %q, %v, fingerprint %q", i, b, err, ufs.FingerprintOf(r))
		}
		_ = s.Remove(t.Context(), "o")
	}
}

// TestListAcrossPages checks that a multi-page listing yields each unchanged name once and in order
// during concurrent changes, and stops when its context is canceled.
func TestListAcrossPages(t *testing.T) { testenv.Virtual(t, testListAcrossPages) }

func testListAcrossPages(t *testing.T) {
	s := mem.New(host.NewReal())
	const n = 2500
	for i := range n {
		if err := s.Mkdir(t.Context(), fmt.Sprintf("d/%05d", 2*i), ufs.Attributes{Mode: 0}); err != nil {
			t.Fatal(err)
		}
	}

	var got []string
	i := 0
	for e, err := range s.List(t.Context(), "d", "00000") {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, e.Name)
		if i%3 == 0 { // Add an entry after the cursor and remove the one at it.
			_ = s.Mkdir(t.Context(), "d/"+e.Name+"-new", ufs.Attributes{Mode: 0})
			_ = s.Remove(t.Context(), "d/"+e.Name)
		}
		i++
	}

	even := slices.DeleteFunc(slices.Clone(got), func(name string) bool { return len(name) != 5 })
	if len(even) != n-1 || !slices.IsSorted(got) || len(slices.Compact(slices.Clone(got))) != len(got) {
		t.Errorf("%d names that stayed, want %d; sorted: %v", len(even), n-1, slices.IsSorted(got))
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	seen := 0
	var last error
	for _, err := range s.List(ctx, "d", "") {
		last = err
		if err == nil {
			seen++
		}
		cancel()
	}

	if !dfs.IsKind(last, dfs.Canceled) || seen > 1000 {
		t.Errorf("%d entries after cancellation, then %v", seen, last)
	}
}

// TestSetAttr checks that nil arguments change nothing, that file type bits are dropped from the
// mode, and that invalid paths fail.
func TestSetAttr(t *testing.T) { testenv.Virtual(t, testSetAttr) }

func testSetAttr(t *testing.T) {
	s := mem.New(host.NewReal())
	before := ufstest.Put(t.Context(), t, s, "o", []byte("x"))
	mode := uint32(0o104711)
	owner := "ann"
	group := "staff"
	when := time.Unix(1_600_000_000, 0)
	if err := s.SetAttr(t.Context(), "o", nil, nil, nil, nil); err != nil {
		t.Error(err)
	}
	if e, err := s.Stat(t.Context(), "o"); err != nil || e != before {
		t.Errorf("nothing set: %+v, %v", e, err)
	}
	if err := s.SetAttr(t.Context(), "o", &mode, &owner, nil, &when); err != nil {
		t.Error(err)
	}
	if e, _ := s.Stat(t.Context(), "o"); e.Mode != 0o4711 || e.Owner != owner || e.Group != "" ||
		!e.ModTime.Equal(when) || e.Fingerprint != before.Fingerprint {
		t.Errorf("set: %+v", e)
	}

	for path, kind := range map[string]dfs.Kind{
		"missing": dfs.NotFound, "o/x": dfs.NotDirectory, "../o": dfs.InvalidArgument,
	} {
		if err := s.SetAttr(t.Context(), path, &mode, nil, &group, nil); !dfs.IsKind(err, kind) {
			t.Errorf("%s: %v", path, err)
		}
	}
}
