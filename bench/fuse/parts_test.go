package fuse

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
)

// TestMain is the loopback's daemon when it is told to be.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "loopback" {
		fmt.Fprintln(os.Stderr, Loopback(context.Background(), os.Args[2], os.Args[3]))
		return
	}
	m.Run()
}

// checkFurtherRows looks at what TestRun has measured of some targets only, and at whose daemons were counted.
func checkFurtherRows(t *testing.T, rec *record.Recorder, files int64) {
	t.Helper()
	for _, target := range []string{"general", "loopback"} {
		for name, ops := range map[string]int64{uncachedStat: files, coldSmall: files, coldLarge: 1, hugeListing: 300, "rename" + apart: files, "rename" + atOnce: files} {
			if row, _ := rec.Median(name + ", " + target); row.Ops != ops || row.ServerCPU <= 0 {
				t.Errorf("%s, %s: %+v", name, target, row)
			}
		}
	}
	if row, _ := rec.Median("create, native"); row.ServerCPU != 0 {
		t.Errorf("the local disk pays for daemons: %+v", row)
	}
	storm, _ := rec.Median("create, general")
	if all, _ := rec.Median("create" + drained + ", general"); all.Ops != files || all.ServerCPU <= storm.ServerCPU {
		t.Errorf("the storm: %+v; with what it left: %+v", storm, all)
	}
	for _, want := range []string{"warm, general without passthrough", "dataset: the daemon has", "peer: the CPU time of its daemons is missing", "3 masters"} {
		if !strings.Contains(rec.Table(), want) {
			t.Errorf("no %q in\n%s", want, rec.Table())
		}
	}
}

// TestDrain: afterwards the under store has what was created, so that the next storm does not pay for it.
func TestDrain(t *testing.T) {
	c, under := nodetest.Embedded(t)
	for i := range 5 {
		if _, err := c.CreateEmpty(t.Context(), dfs.Path("/"+name(i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := (&bench{client: c}).drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		if _, err := os.Stat(filepath.Join(under, name(i))); err != nil {
			t.Error(err)
		}
	}
}

// TestDaemonsThatFail: one that does not mount is quoted, and one that is gone gives no row.
func TestDaemonsThatFail(t *testing.T) {
	for want, command := range map[string][]string{"it said: no fuse": {"sh", "-c", "echo no fuse >&2"}, "start other": {"/does/not/exist"}} {
		_, _, err := server{name: "other", command: command}.start(t.Context(), t.TempDir(), filepath.Join(t.TempDir(), "point"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v", command, err)
		}
	}
	b := &bench{cfg: Config{Rec: record.New("fuse", io.Discard)}}
	err := b.measure(Target{Name: "peer", Daemons: []int{1 << 23}}, "stat", 1, func() (int64, int64, error) { return 1, 0, nil })
	if err == nil || !b.cfg.Rec.Empty() {
		t.Errorf("measured without its daemon: %v", err)
	}
}

// TestRcloneLeftOut: the table says why.
func TestRcloneLeftOut(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for program, want := range map[string]string{"": "--rclone", "/bin/rclone": "install fuse3"} {
		cfg := Config{Rclone: program, Rec: record.New("fuse", io.Discard)}
		if others := cfg.others(); len(others) != 0 || !strings.Contains(cfg.Rec.Table(), want) {
			t.Errorf("%q: %v\n%s", program, others, cfg.Rec.Table())
		}
	}
}

// TestShared: everything is done once, and an error is not lost among the threads that had none.
func TestShared(t *testing.T) {
	var done [21]atomic.Int32
	err := shared(len(done), threads, func(i int) error {
		if done[i].Add(1); i == 19 {
			return syscall.EIO
		}
		return nil
	})
	if !errors.Is(err, syscall.EIO) {
		t.Error(err)
	}
	for i := range done {
		if n := done[i].Load(); n != 1 {
			t.Errorf("%d was done %d times", i, n)
		}
	}
}

// TestCalls: each does what it is called, and one that fails names its file.
func TestCalls(t *testing.T) {
	dir := t.TempDir()
	for i, want := range []string{"f", "f.new", ""} {
		err := storms[i].one(filepath.Join(dir, "f"))
		if names, _ := fs.Glob(os.DirFS(dir), "*"); err != nil || strings.Join(names, " ") != want {
			t.Errorf("after %s there is %v: %v", storms[i].name, names, err)
		}
		if err := storms[i].one("/no/such"); !errors.Is(err, syscall.ENOENT) || !strings.Contains(err.Error(), "/no/such") {
			t.Error(err)
		}
	}
}

// TestListNames: an entry too few or too many fails the listing.
func TestListNames(t *testing.T) {
	dir := t.TempDir()
	nodetest.Tree(t, dir, map[string][]byte{"a": nil, "b": nil})
	for want := range 4 {
		if err := listNames(dir, want, func(int) {}); (err == nil) != (want == 2) {
			t.Errorf("2 entries for %d: %v", want, err)
		}
	}
}

// TestHoldsData: a read is not cold while a real worker has a page, whatever it names its files.
func TestHoldsData(t *testing.T) {
	c, under := nodetest.Embedded(t)
	if holdsData(filepath.Dir(under)) {
		t.Error("a new worker holds something")
	}
	if err := c.WriteFile(t.Context(), "/f", []byte("x")); err != nil || !holdsData(filepath.Dir(under)) {
		t.Errorf("a cached file is not found: %v", err)
	}
}

// TestLoad: afterwards nothing of the data set comes from the under store; a missing file is an error.
func TestLoad(t *testing.T) {
	small(t)
	c, under := nodetest.Embedded(t)
	b := &bench{cfg: Config{Files: 2}, client: c, under: under}
	if err := errors.Join(b.originals(under), b.load(t.Context())); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/large", "/small/" + name(0), "/small/" + name(1)} {
		_, err := c.ReadFile(t.Context(), dfs.Path(path))
		if s := c.Stats(); err != nil || s.BytesFromCache != s.BytesRead {
			t.Errorf("%s: %+v, %v", path, s, err)
		}
	}
	b.cfg.Files++
	if err := b.load(t.Context()); !dfs.IsKind(err, dfs.NotFound) {
		t.Error(err)
	}
}

// TestStorms: the warm-up has no rows, other targets have none for persistence, and a peer's folder is left as it was.
func TestStorms(t *testing.T) {
	b := &bench{cfg: Config{Names: 19, Rec: record.New("fuse", io.Discard)}}
	peer := Target{Name: "peer", Dir: t.TempDir()}
	for run := range 2 {
		if err := b.names(t.Context(), peer, run, threads, apart); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range storms {
		if rows := b.cfg.Rec.Runs(s.name + apart + ", peer"); len(rows) != 1 || rows[0].Ops != 19 {
			t.Errorf("%s: %+v", s.name, rows)
		}
		if s.one(filepath.Join(peer.Dir, "no/such")) == nil {
			t.Errorf("%s that fails is counted", s.name)
		}
	}
	if left, err := os.ReadDir(peer.Dir); err != nil || len(left) > 0 || strings.Contains(b.cfg.Rec.Table(), drained) {
		t.Errorf("%v, %v\n%s", left, err, b.cfg.Rec.Table())
	}
}
