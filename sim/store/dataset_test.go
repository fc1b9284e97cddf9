package store

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// empty returns an empty store in a new world.
func empty(t testing.TB, m Model) (*Store, *world.World) {
	t.Helper()
	w := world.New(1)
	t.Cleanup(w.Close)
	s, err := New(w, "store", m)
	if err != nil {
		t.Fatal(err)
	}
	return s, w
}

// names returns the names in dir that sort after after.
func names(t testing.TB, s ufs.Store, dir, after string) (all []string) {
	t.Helper()
	for e, err := range s.List(context.Background(), dir, after) {
		if err != nil {
			t.Fatalf("list %q after %q: %v", dir, after, err)
		}
		all = append(all, e.Name)
	}
	return all
}

// TestPatterns checks that a pattern generates fixed-width names in numeric order and matches only
// those names.
func TestPatterns(t *testing.T) {
	for _, text := range []string{"", "file", "%d", "%6d", "%00d", "%010d", "%03d-%03d", "%03x", "a%%03d", "%03d%"} {
		if p, err := parsePattern(text, 1); err == nil {
			t.Errorf("%q was parsed as %+v", text, p)
		}
	}

	if _, err := parsePattern("f%02d", 99); err != nil {
		t.Errorf("99 in two digits: %v", err)
	}
	if _, err := parsePattern("f%02d", 100); err == nil || !strings.Contains(err.Error(), "wider") {
		t.Errorf("100 in two digits: %v", err)
	}

	p, err := parsePattern("part-%03d.tar", 999)
	if err != nil {
		t.Fatal(err)
	}

	last := ""
	for i := range 1000 {
		name := p.name(i)
		if name <= last || p.index(name) != i || name != fmt.Sprintf("part-%03d.tar", i) {
			t.Fatalf("%d is called %q, after %q, and found as %d", i, name, last, p.index(name))
		}
		last = name
	}

	for _, foreign := range []string{
		"", "part-", "part-.tar", "part-01.tar", "part-0001.tar", "part-0x1.tar", "part--01.tar", "part-001.tar ",
		"Part-001.tar", "part-001tar",
	} {
		if i := p.index(foreign); i != -1 {
			t.Errorf("%q matches number %d", foreign, i)
		}
	}
}

// FuzzPattern checks that a pattern matches only the names that it generates. Otherwise a file
// would exist under a second, unlisted name.
func FuzzPattern(f *testing.F) {
	f.Add("train-%04d.rec", "train-0007.rec")
	f.Add("%01d", "9")
	f.Add("a%03da", "aa")

	f.Fuzz(func(t *testing.T, text, name string) {
		p, err := parsePattern(text, 0)
		if err != nil {
			return
		}
		if i := p.index(name); i >= 0 && p.name(i) != name {
			t.Errorf("pattern %q takes %q for %d, which is %q", text, name, i, p.name(i))
		}
		if i := p.index(p.name(7)); i != 7 {
			t.Errorf("pattern %q does not know its own name %q", text, p.name(7))
		}
	})
}

// TestInvalidDatasets checks that Declare reports all errors of an invalid dataset and leaves the
// store unchanged.
func TestInvalidDatasets(t *testing.T) {
	good := Dataset{Dir: "train/%03d", File: "%04d", Files: 2500, PerDir: 1000, Size: 10}
	for _, test := range []struct {
		name   string
		change func(*Dataset)
		want   []string
	}{
		{"no files", func(d *Dataset) { d.Files = 0 }, []string{"0 files"}},
		{"negative size", func(d *Dataset) { d.Size = -1 }, []string{"-1 bytes"}},
		{"two mistakes", func(d *Dataset) {
			d.Files, d.File = -3, "same"
		}, []string{"-3 files", "not a valid pattern"}},
		{"file names too short", func(d *Dataset) { d.File = "%03d" }, []string{"file:", "2499"}},
		{"directory names too short", func(d *Dataset) { d.Dir, d.PerDir = "%01d", 100 }, []string{"dir:", "24"}},
		{"a number above the last directory", func(d *Dataset) {
			d.Dir = "%03d/x"
		}, []string{"dir:", "not a valid pattern"}},
		{"a path that leaves the store", func(d *Dataset) { d.Dir = "../%03d" }, []string{".."}},
		{"a slash in the file's name", func(d *Dataset) { d.Dir, d.File = "d", "a//%04d" }, []string{"a//"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, _ := empty(t, Model{})
			d := good
			test.change(&d)
			err := s.Declare(d)
			if err == nil {
				t.Fatal("Declare succeeded")
			}

			for _, want := range test.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q does not contain %q", err, want)
				}
			}

			if all := names(t, s, "", ""); len(all) != 0 {
				t.Errorf("the store holds %v", all)
			}
		})
	}
}

// TestDeclaredFiles checks the paths, contents and listings of the files that a dataset generates,
// including a last directory that is not full.
func TestDeclaredFiles(t *testing.T) {
	for _, d := range []Dataset{
		{Dir: "a/b/%02d", File: "%05d.x", Files: 25, PerDir: 10, Size: 100},
		{Dir: "a/%02d", File: "%05d", Files: 20, PerDir: 10, Size: 1},
		{Dir: "flat", File: "f%02d", Files: 13, PerDir: 5, Size: 0},
		{Dir: "", File: "r%01d", Files: 3, Size: 7},
	} {
		t.Run(fmt.Sprintf("%s, %d files", d.Dir, d.Files), func(t *testing.T) {
			s, _ := empty(t, Model{})
			if err := s.Declare(d); err != nil {
				t.Fatal(err)
			}

			listed := map[string][]string{}
			for i := range d.Files {
				path := d.Path(i)
				dir, name := ufs.Split(path)
				listed[dir] = append(listed[dir], name)
				e, err := s.Peek(path)
				if err != nil || e.Dir || e.Size != d.Size || e.Name != name || e.Fingerprint == "" {
					t.Fatalf("%s is %+v, %v", path, e, err)
				}
				if got := string(read(t, s, path)); got != string(d.Content(i).Bytes(int(d.Size))) {
					t.Fatalf("%s has the wrong content", path)
				}
			}

			for dir, want := range listed {
				if got := names(t, s, dir, ""); !slices.Equal(got, want) {
					t.Errorf("%q lists %v, want %v", dir, got, want)
				}
				for i, name := range want {
					if got := names(t, s, dir, name); !slices.Equal(got, want[i+1:]) {
						t.Errorf("%q after %q lists %v", dir, name, got)
					}
				}
			}

			if _, err := s.Peek(d.Path(d.Files)); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("the file after the last: %v", err)
			}
			if err := s.Declare(d); err == nil {
				t.Error("a second Declare succeeded")
			}
		})
	}
}

// read reads a whole file.
func read(t testing.TB, s ufs.Store, path string) []byte {
	t.Helper()
	b, err := readRange(context.Background(), s, path, 0, 1<<30)
	if err != nil {
		t.Fatalf("read %s: %v", path, err)
	}
	return b
}

// TestHugeDatasetCostsNothing checks that a hundred million files can be declared, looked up and
// listed without being materialized.
func TestHugeDatasetCostsNothing(t *testing.T) {
	s, _ := empty(t, Model{})
	d := Dataset{Dir: "big/%06d", File: "%09d", Files: 100_000_000, PerDir: 1000, Size: 1 << 40}
	if err := s.Declare(d); err != nil {
		t.Fatal(err)
	}
	if e, err := s.Peek(d.Path(d.Files - 1)); err != nil || e.Size != 1<<40 {
		t.Errorf("the last: %+v, %v", e, err)
	}
	if got := names(t, s, "big", "099997"); !slices.Equal(got, []string{"099998", "099999"}) {
		t.Errorf("the last directories: %v", got)
	}

	tail, err := readRange(context.Background(), s, d.Path(5), 1<<40-3, 100)
	want := make([]byte, 3)
	d.Content(5).Fill(want, 1<<40-3)
	if err != nil || string(tail) != string(want) {
		t.Errorf("the end of a file of a TiB: %v, %v, want %v", tail, err, want)
	}
}

// TestPutChangesFingerprint checks that every Put gives a new fingerprint, even for the same
// content.
func TestPutChangesFingerprint(t *testing.T) {
	s, _ := empty(t, Model{})
	d := Dataset{Dir: "d", File: "%01d", Files: 2, Size: 50}
	if err := s.Declare(d); err != nil {
		t.Fatal(err)
	}

	seen := map[string]bool{}
	for round := range 5 {
		e, err := s.Peek(d.Path(1))
		if err != nil || seen[e.Fingerprint] {
			t.Fatalf("round %d: %+v, %v, seen before: %v", round, e, err, seen[e.Fingerprint])
		}
		seen[e.Fingerprint] = true
		if err := s.Put(d.Path(1), content.Of("/"+d.Path(1), uint64(round%2)), 50); err != nil {
			t.Fatal(err)
		}
	}

	for path, kind := range map[string]dfs.Kind{
		"": dfs.IsDirectory, "d": dfs.IsDirectory, "d/0/x": dfs.NotDirectory, "a/../b": dfs.InvalidArgument,
	} {
		if err := s.Put(path, 1, 1); !dfs.IsKind(err, kind) {
			t.Errorf("put at %q: %v, want %v", path, err, kind)
		}
	}
}

// TestSetContent checks that set.content agrees with Dataset.Content.
func TestSetContent(t *testing.T) {
	for _, dir := range []string{"", "flat", "%03d", "a/b/part-%03d.d"} {
		d := Dataset{Dir: dir, File: "f%04d.bin", Files: 100, PerDir: 7}
		s, err := d.check()
		if err != nil {
			t.Fatal(err)
		}
		for i := range d.Files {
			if s.content(i) != d.Content(i) {
				t.Fatalf("%s has two contents", d.Path(i))
			}
		}
	}
}
