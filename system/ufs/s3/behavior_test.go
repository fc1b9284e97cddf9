package s3_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestRanges checks the bytes and the fingerprint of ranged reads, including the range 0-0, which
// minio-go treats as the whole object.
func TestRanges(t *testing.T) { testenv.Virtual(t, testRanges) }

func testRanges(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket/p")
	const text = "0123456789"
	server.Put("p/o", text)
	server.Put("p/empty", "")
	o, err := s.Stat(t.Context(), "o")
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		path           string
		offset, length int64
		want           string
	}{
		{"o", 0, 10, text}, {"o", 0, 1, "0"}, {"o", 0, 2, "01"}, {"o", 9, 1, "9"}, {"o", 3, 4, "3456"},
		{"o", 3, 0, ""}, {"o", 8, 100, "89"},
		{"o", 10, 5, ""}, {"o", 1000, 5, ""}, {"o", 0, 1<<63 - 1, text}, {"o", 5, 1<<63 - 1, "56789"},
		{"o", 1<<63 - 1, 1<<63 - 1, ""},
		{"empty", 0, 10, ""}, {"empty", 0, 1, ""}, {"empty", 5, 1, ""},
	} {
		r, err := s.Open(t.Context(), tt.path, tt.offset, tt.length)
		if err != nil {
			t.Errorf("%s %d+%d: %v", tt.path, tt.offset, tt.length, err)
			continue
		}

		got, err := io.ReadAll(r)
		if err != nil || string(got) != tt.want || r.Close() != nil {
			t.Errorf("%s %d+%d: %q, %v, want %q", tt.path, tt.offset, tt.length, got, err, tt.want)
		}

		if f, ok := r.(ufs.Fingerprinted); tt.path == "o" && (!ok || f.Fingerprint() != o.Fingerprint) {
			t.Errorf("%s %d+%d: the fingerprint is not that of the object", tt.path, tt.offset, tt.length)
		}
	}
}

// TestWriterLifecycle checks that an object is invisible before Commit and after Abort, and that a
// finished writer rejects Write and Commit.
func TestWriterLifecycle(t *testing.T) { testenv.Virtual(t, testWriterLifecycle) }

func testWriterLifecycle(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket")
	for name, size := range map[string]int{"small": 10, "in parts": 6 << 20} {
		for _, commit := range []bool{false, true} {
			w, err := s.Create(t.Context(), name, ufs.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}

			if n, err := io.WriteString(w, strings.Repeat("x", size)); n != size || err != nil {
				t.Fatalf("%s: %d bytes, %v", name, n, err)
			}
			if _, err := s.Stat(t.Context(), name); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("%s is visible before its commit: %v", name, err)
			}

			if commit {
				e, err := w.Commit(t.Context(), ufs.CommitOptions{})
				now, statErr := s.Stat(t.Context(), name)
				if err != nil || statErr != nil || e.Size != int64(size) || e.Name != name ||
					now.Fingerprint != e.Fingerprint || now.Size != e.Size {
					t.Errorf("%s: committed %+v, %v; there is %+v, %v", name, e, err, now, statErr)
				}
			}

			w.Abort()
			w.Abort()
			if _, err := w.Write([]byte("y")); !dfs.IsKind(err, dfs.InvalidArgument) {
				t.Errorf("%s, committed %v: write after the end: %v", name, commit, err)
			}
			if _, err := w.Commit(t.Context(), ufs.CommitOptions{}); !dfs.IsKind(err, dfs.InvalidArgument) {
				t.Errorf("%s, committed %v: a second commit: %v", name, commit, err)
			}
			if _, err := s.Stat(t.Context(), name); (err == nil) != commit {
				t.Errorf("%s, committed %v: %v", name, commit, err)
			}
		}
	}
}

// names returns a directory's entries, separated by spaces.
func names(t *testing.T, s ufs.Store, dir string) string {
	t.Helper()
	var all []string
	for e, err := range s.List(t.Context(), dir, "") {
		if err != nil {
			t.Fatalf("list %q: %v", dir, err)
		}
		name := e.Name
		if e.Dir {
			name += "/"
		}
		all = append(all, name)
	}
	return strings.Join(all, " ")
}

// TestForeignKeys lists a bucket with unusual keys, using several page sizes. It checks that every
// key is either listed as a file or reported as unmappable, and that a directory takes precedence
// over an object of the same name.
func TestForeignKeys(t *testing.T) { testenv.Virtual(t, testForeignKeys) }

func testForeignKeys(t *testing.T) {
	long := strings.Repeat("n", 300)
	unmappable := []string{
		"../x", "./x", ufs.TempPrefix + "1", "/lead", "/lead2/x", "a", "d//e", "m/", long, long + "2/x",
	}
	for pageKeys := range 4 {
		server := s3fake.Start(t)
		server.MaxKeys = pageKeys

		for _, key := range append([]string{"a-", "a/below", "d/x", "d/y/z", "dd"}, unmappable...) {
			server.Put("p/"+key, "x")
		}

		server.Put("px", "x")
		s := openFake(t, server, "s3://bucket/p")
		var files, reported []string
		var walk func(dir string)
		walk = func(dir string) {
			for e, err := range s.List(t.Context(), dir, "") {
				switch path := ufs.Join(dir, e.Name); {
				case err != nil:
					t.Fatal(err)
				case e.Unmappable != "":
					reported = append(reported, path)
				case e.Dir:
					walk(path)
				default:
					files = append(files, path)
				}
			}
		}

		walk("")
		slices.Sort(reported)
		if !slices.Equal(reported, slices.Sorted(slices.Values(unmappable))) {
			t.Errorf("%d keys a page: unmappable %q", pageKeys, reported)
		}
		if got := strings.Join(files, " "); got != "a/below a- d/x d/y/z dd" {
			t.Errorf("%d keys a page: files %s", pageKeys, got)
		}

		for path, dir := range map[string]bool{"a": true, "d": true, "d/y": true, "dd": false, "m": true} {
			if e, err := s.Stat(t.Context(), path); err != nil || e.Dir != dir {
				t.Errorf("%s: %+v, %v", path, e, err)
			}
		}

		for _, path := range []string{"x", "d/", "../px", "/a"} {
			if e, err := s.Stat(t.Context(), path); err == nil {
				t.Errorf("%q is %+v", path, e)
			}
		}

		if err := s.Remove(t.Context(), "m"); !dfs.IsKind(err, dfs.NotEmpty) {
			t.Errorf("remove of a directory whose marker has content: %v", err)
		}
	}
}

// TestListEdgeCases checks listings of an empty directory, an object and a missing path, and a
// caller that stops early.
func TestListEdgeCases(t *testing.T) { testenv.Virtual(t, testListEdgeCases) }

func testListEdgeCases(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket")
	if err := s.Mkdir(t.Context(), "empty", ufs.Attributes{Mode: 0}); err != nil {
		t.Fatal(err)
	}
	if err := s.Mkdir(t.Context(), "empty", ufs.Attributes{Mode: 0}); err != nil {
		t.Errorf("made again: %v", err)
	}

	server.Put("o", "x")
	if got := names(t, s, "empty"); got != "" {
		t.Errorf("an empty directory has %q", got)
	}

	for path, kind := range map[string]dfs.Kind{
		"o": dfs.NotDirectory, "none": dfs.NotFound, "empty/none": dfs.NotFound, "../x": dfs.InvalidArgument,
	} {
		calls := 0
		for e, err := range s.List(t.Context(), path, "") {
			calls++
			if !dfs.IsKind(err, kind) {
				t.Errorf("%s: %+v, %v, want %v", path, e, err, kind)
			}
		}
		if calls != 1 {
			t.Errorf("%s: %d results", path, calls)
		}
	}

	for range s.List(t.Context(), "", "") {
		break
	}

	if got := names(t, s, ""); got != "empty/ o" {
		t.Errorf("the root has %q", got)
	}
}

// TestRenames checks that renames follow the POSIX replacement rules, and that a rejected rename
// changes nothing.
func TestRenames(t *testing.T) { testenv.Virtual(t, testRenames) }

func testRenames(t *testing.T) {
	for _, tt := range []struct {
		from, to string
		kind     dfs.Kind // 0 for success
		keys     string   // the keys after a successful rename
	}{
		{"o", "new", 0, "d/x e/ new p"}, {"o", "p", 0, "d/x e/ p"}, {"o", "d/x", 0, "d/x e/ p"},
		{"o", "o", 0, "d/x e/ o p"},
		{"d", "new", 0, "e/ new/ new/x o p"}, {"d", "e", 0, "e/ e/x o p"}, {"e", "new", 0, "d/x new/ o p"},
		{"o", "e", dfs.IsDirectory, ""}, {"d", "o", dfs.NotDirectory, ""}, {"e", "d", dfs.NotEmpty, ""},
		{"none", "new", dfs.NotFound, ""},
		{"d", "d/below", dfs.InvalidArgument, ""}, {"", "new", dfs.InvalidArgument, ""},
		{"o", "", dfs.InvalidArgument, ""},
	} {
		server := s3fake.Start(t)
		s := openFake(t, server, "s3://bucket")

		for _, key := range []string{"o", "p", "d/x"} {
			server.Put(key, "content of "+key)
		}

		server.Put("e/", "")
		if tt.kind != 0 {
			tt.keys = strings.Join(server.Keys(), " ")
		}

		err := s.Rename(t.Context(), tt.from, tt.to, ufs.RenameOptions{})
		if (tt.kind == 0 && err != nil) || (tt.kind != 0 && !dfs.IsKind(err, tt.kind)) {
			t.Errorf("%s to %s: %v, want %v", tt.from, tt.to, err, tt.kind)
		}

		if got := strings.Join(server.Keys(), " "); got != tt.keys {
			t.Errorf("%s to %s: there are %s, want %s", tt.from, tt.to, got, tt.keys)
		}
	}
}
