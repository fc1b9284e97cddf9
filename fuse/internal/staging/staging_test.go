package staging

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestStagingBound checks that concurrent reservations never exceed the limit, and that oversized
// ones do not make others fail.
func TestStagingBound(t *testing.T) { testenv.Virtual(t, testStagingBound) }

func testStagingBound(t *testing.T) {
	const limit, each, workers = 1000, 100, 10
	s := New(host.NewReal(), t.TempDir(), limit, nil)
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for range 2000 {
				if err := s.Reserve(limit + 1); !dfs.IsKind(err, dfs.NoSpace) {
					t.Errorf("a reservation above the limit: %v", err)
				}
				if err := s.Reserve(each); err != nil {
					t.Errorf("what fits was refused: %v", err)
					continue
				}
				if used := s.Used(); used > limit {
					t.Errorf("%d bytes are used of %d", used, limit)
				}
				_ = s.Reserve(-each)
			}
		})
	}

	wg.Wait()
	if used := s.Used(); used != 0 {
		t.Errorf("%d bytes are leaked", used)
	}
}

// TestStagingEdges checks reservations at the limit, overflow and shrinking.
func TestStagingEdges(t *testing.T) { testenv.Virtual(t, testStagingEdges) }

func testStagingEdges(t *testing.T) {
	s := New(host.NewReal(), "", 100, nil)
	for _, c := range []struct {
		from, to int64
		ok       bool
	}{{0, 100, true}, {0, 1, false}, {100, 40, true}, {40, 101, false}, {0, 1<<63 - 1, false},
		{40, 40, true}, {40, 0, true}} {
		if err := s.Reserve(c.to - c.from); (err == nil) != c.ok {
			t.Errorf("from %d to %d: %v", c.from, c.to, err)
		}
	}

	if used := s.Used(); used != 0 {
		t.Errorf("%d bytes are used", used)
	}
}

// TestPreserve checks that each preserved copy gets a distinct, recognizable name.
func TestPreserve(t *testing.T) { testenv.Virtual(t, testPreserve) }

func testPreserve(t *testing.T) {
	s := New(host.NewReal(), t.TempDir(), 0, nil)
	for _, name := range []string{"report.csv", "report.csv", strings.Repeat("ü", dfs.MaxNameBytes/2), "a*b", "*"} {
		file, err := s.create()
		if err != nil {
			t.Fatal(err)
		}

		if _, err := file.WriteAt([]byte(name), 0); err != nil {
			t.Fatal(err)
		}

		kept, err := s.preserve(file, 17, name)
		_ = file.Close()
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if got, err := os.ReadFile(kept); err != nil || string(got) != name {
			t.Errorf("%s holds %q: %v", kept, got, err)
		}
		if base := filepath.Base(kept); !strings.HasPrefix(base, "unsent-17-"+name[:1]) {
			t.Errorf("%s was kept as %s", name, base)
		}
	}

	if all, _ := os.ReadDir(s.Path); len(all) != 5 {
		t.Errorf("%d preserved files exist, want 5", len(all))
	}
}

// TestPreserveFails checks that a copy that cannot be renamed stays in place, and that its path is
// returned.
func TestPreserveFails(t *testing.T) { testenv.Virtual(t, testPreserveFails) }

func testPreserveFails(t *testing.T) {
	s := New(host.NewReal(), t.TempDir(), 0, nil)
	file, err := s.create()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	s.Path = filepath.Join(s.Path, "missing")
	if kept, err := s.preserve(file, 1, "f"); err == nil || kept != file.path {
		t.Errorf("Preserve returned %s, %v; the file is at %s", kept, err, file.path)
	}
}

// TestPreserveDeleted checks that a copy whose file was deleted is saved from its descriptor.
func TestPreserveDeleted(t *testing.T) { testenv.Virtual(t, testPreserveDeleted) }

func testPreserveDeleted(t *testing.T) {
	s := New(host.NewReal(), t.TempDir(), 1<<20, nil)
	c, err := s.NewCopy(8)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Release()

	c.gaps = c.gaps.Without(2, 4).Without(6, 8)
	_, err = c.file.WriteAt([]byte("abcdefgh"), 0)
	if err := errors.Join(err, os.RemoveAll(s.Path)); err != nil {
		t.Fatal(err)
	}

	path, err := c.Preserve(1, "f")
	if got, _ := os.ReadFile(path); err != nil || string(got) != "\x00\x00cd\x00\x00gh" {
		t.Errorf("%q holds %q: %v", path, got, err)
	}
}

// TestDeletedDirectory checks that the directory is recreated, but not its parent, and that one
// which other users can change is refused.
func TestDeletedDirectory(t *testing.T) { testenv.Virtual(t, testDeletedDirectory) }

func testDeletedDirectory(t *testing.T) {
	parent := t.TempDir()
	s := New(host.NewReal(), filepath.Join(parent, "staging"), 0, nil)
	file, err := s.create()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	refused := func(change error) {
		t.Helper()
		_, err := s.create()
		if change != nil || err == nil || dfs.IsKind(err, dfs.NoSpace) || !strings.Contains(err.Error(), "--staging") {
			t.Errorf("the change returned %v, and create %v", change, err)
		}
	}

	refused(os.Chmod(s.Path, 0o777))
	refused(os.RemoveAll(parent))
}

// TestUnsentBytes checks that preserved copies and the files of a dead daemon use staging space
// until they are removed, and that holes and the files of a running daemon do not.
func TestUnsentBytes(t *testing.T) { testenv.Virtual(t, testUnsentBytes) }

func testUnsentBytes(t *testing.T) {
	const each, limit = 1 << 20, 4 << 20
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	wantFree := func(d *Dir, free int64) {
		t.Helper()
		if err := d.Reserve(free + each/2); !dfs.IsKind(err, dfs.NoSpace) {
			t.Fatalf("reserving more than %d bytes: %v", free, err)
		}
		must(d.Reserve(free - each/2))
		must(d.Reserve(each/2 - free))
	}

	first := New(host.NewReal(), t.TempDir(), limit, nil)
	data := make([]byte, each)
	rand.Read(data)

	var files []*file
	for range 3 {
		file, err := first.create()
		must(err)
		defer file.Close()
		_, err = file.WriteAt(data, 1<<30)
		must(err)
		files = append(files, file)
	}

	kept, err := first.preserve(files[0], 1, "f")
	must(err)
	wantFree(first, limit-each)
	must(files[1].Close())
	second := New(host.NewReal(), first.Path, limit, nil)
	wantFree(second, limit-2*each)
	must(os.Remove(kept))
	wantFree(second, limit-each)
}

// TestUnsentCount checks that the number of unsent files is bounded even if they are empty.
func TestUnsentCount(t *testing.T) { testenv.Virtual(t, testUnsentCount) }

func testUnsentCount(t *testing.T) {
	dir := t.TempDir()
	for i := range maxUnsentFiles {
		if err := os.WriteFile(fmt.Sprintf("%s/unsent-%d", dir, i), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	s := New(host.NewReal(), dir, 1<<30, nil)
	if err := s.Admit(); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("at the bound: %v", err)
	}

	_ = os.Remove(dir + "/unsent-0")
	if err := s.Admit(); err != nil {
		t.Errorf("below the bound: %v", err)
	}
}

// FuzzRecord checks that decoding a recovery record never panics.
func FuzzRecord(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		new(file).code(recovery.NewDecoder(data))
		new(Record).Code(recovery.NewDecoder(data))
	})
}

// TestDefaultIsTaken checks that a mount avoids a default directory that another user has created,
// and that the next mount finds the same one.
func TestDefaultIsTaken(t *testing.T) {
	testenv.NeedRoot(t)
	defer func(parent string) { defaultParent = parent }(defaultParent)
	defaultParent = t.TempDir()

	for _, name := range []string{"forebay-staging-0", "forebay-staging-0-0"} {
		taken := filepath.Join(defaultParent, name)
		if err := errors.Join(os.Mkdir(taken, 0o700), os.Chown(taken, 65534, 65534)); err != nil {
			t.Fatal(err)
		}
	}

	first, err := Prepare("")
	if second, _ := Prepare(""); err != nil || first != second {
		t.Errorf("got %q and then %q: %v", first, second, err)
	}
}

func TestCopiesLeaveDescriptors(t *testing.T) { testenv.Virtual(t, testCopiesLeaveDescriptors) }

func testCopiesLeaveDescriptors(t *testing.T) {
	d := New(host.NewReal(), t.TempDir(), 1<<20, nil)
	defer d.Close()
	d.maxCopies = 1

	c, err := d.NewCopy(0)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.CheckDescriptors(); !errors.Is(err, syscall.ENFILE) {
		t.Errorf("at the limit: %v, want ENFILE", err)
	}

	c.Release()
	if err := d.CheckDescriptors(); err != nil {
		t.Errorf("after a release: %v", err)
	}
}
