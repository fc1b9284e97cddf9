package inodestore

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

type memHost struct {
	host.Host
	fs vfs.FS
}

func (h memHost) FileSystem() host.FileSystem { return h.fs }

func openMem(t *testing.T, fs vfs.FS) *pebbleStore {
	t.Helper()
	s, err := OpenPebble(memHost{host.NewReal(), fs}, "/s", Options{})
	if err != nil {
		t.Fatal(err)
	}
	return s.(*pebbleStore)
}

func generations(t *testing.T, fs vfs.FS) (found []string) {
	t.Helper()
	names, err := fs.List("/s")
	if err != nil {
		t.Fatal(err)
	}

	slices.Sort(names)
	for _, name := range names {
		if name[0] >= '0' && name[0] <= '9' {
			found = append(found, name)
		}
	}
	return found
}

// TestReplacedGenerationIsRemoved checks that a replaced database is kept until its last reader
// releases it.
func TestReplacedGenerationIsRemoved(t *testing.T) {
	testenv.Virtual(t, testReplacedGenerationIsRemoved)
}

func testReplacedGenerationIsRemoved(t *testing.T) {
	fs := vfs.NewMem()
	s := openMem(t, fs)
	replace := func() {
		t.Helper()
		if err := s.Apply(1, func(b Batch) { b.PutInode(&Inode{Parent: 1, Name: "a"}) }); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Checkpoint("/c"); err != nil {
			t.Fatal(err)
		}
		if err := s.Replace("/c"); err != nil {
			t.Fatal(err)
		}
	}

	if err := s.List(1, "", func(*Inode) bool { return true }); err != nil {
		t.Fatal(err)
	}

	reader := s.acquire()
	replace()
	if got := generations(t, fs); !slices.Equal(got, []string{"000001", "000002"}) {
		t.Fatalf("with a reader: %q", got)
	}

	reader.release()
	if got := generations(t, fs); !slices.Equal(got, []string{"000002"}) {
		t.Fatalf("after the reader: %q", got)
	}

	replace()
	if got := generations(t, fs); !slices.Equal(got, []string{"000003"}) {
		t.Fatalf("without a reader: %q", got)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	// The next open removes a database directory left by a crash during Replace.
	if err := fs.MkdirAll("/s/000004", 0o755); err != nil {
		t.Fatal(err)
	}

	s = openMem(t, fs)
	if got := generations(t, fs); !slices.Equal(got, []string{"000003"}) {
		t.Fatalf("after a restart: %q", got)
	}
	if n, err := s.Child(1, "a"); n == nil || err != nil {
		t.Fatal(n, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestUnreadableCurrent(t *testing.T) { testenv.Virtual(t, testUnreadableCurrent) }

func testUnreadableCurrent(t *testing.T) {
	fs := vfs.NewMem()
	if err := openMem(t, fs).Close(); err != nil {
		t.Fatal(err)
	}
	if err := (fileSystem{fs}).writeFile("/s/CURRENT", []byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenPebble(memHost{host.NewReal(), fs}, "/s", Options{}); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("opened: %v", err)
	}
}

// TestReadCurrent checks that a malformed CURRENT file yields a Corrupted error, and that a missing
// file selects database number 1.
func TestReadCurrent(t *testing.T) {
	for content, want := range map[string]uint64{
		"1\n": 1, "7": 7, " 12 \n": 12, "000003\n": 3, "18446744073709551615": 1<<64 - 1,
		"": 0, "\n": 0, "0\n": 0, "-1": 0, "+1": 0, "1 2": 0, "0x10": 0, "1\x00": 0,
		"18446744073709551616": 0, "000001.new": 0,
	} {
		s := &pebbleStore{fs: fileSystem{vfs.NewMem()}, dir: "/"}
		if err := s.fs.writeFile("/"+currentName, []byte(content)); err != nil {
			t.Fatal(err)
		}

		got, err := s.readCurrent()
		if got != want || dfs.IsKind(err, dfs.Corrupted) != (want == 0) {
			t.Errorf("%q names generation %d, want %d: %v", content, got, want, err)
		}
		if want == 0 && !strings.Contains(err.Error(), "/"+currentName) {
			t.Errorf("%q: the file is not named: %v", content, err)
		}
	}

	s := &pebbleStore{fs: fileSystem{vfs.NewMem()}, dir: "/"}
	if got, err := s.readCurrent(); got != firstGeneration || err != nil {
		t.Errorf("a store that was never replaced: generation %d, %v", got, err)
	}
}

// TestOnlyGenerationsAreRemoved checks that removeOthers removes only directories with numeric
// names.
func TestOnlyGenerationsAreRemoved(t *testing.T) {
	s := &pebbleStore{fs: fileSystem{vfs.NewMem()}, dir: "/s"}
	for _, name := range []string{"000001", "000002", "000003", "4", "1000000", "lost+found", "000002.bak", "-5"} {
		if err := s.fs.MkdirAll("/s/"+name+"/tables", 0o755); err != nil {
			t.Fatal(err)
		}
	}

	for _, name := range []string{currentName, lockFileName} {
		if err := s.fs.writeFile("/s/"+name, []byte("2\n")); err != nil {
			t.Fatal(err)
		}
	}

	if err := s.removeOthers(2); err != nil {
		t.Fatal(err)
	}

	left, err := s.fs.List("/s")
	slices.Sort(left)
	if want := []string{"-5", "000002", "000002.bak", currentName, lockFileName, "lost+found"}; err != nil ||
		!slices.Equal(left, want) {
		t.Errorf("remaining: %q, want %q: %v", left, want, err)
	}
}
