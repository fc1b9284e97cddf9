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

// TestMain runs the loopback daemon if the arguments request it.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "loopback" {
		fmt.Fprintln(os.Stderr, Loopback(context.Background(), os.Args[2], os.Args[3]))
		return
	}
	m.Run()
}

// checkFurtherRows checks the measurements that only some file systems have, and that server CPU
// time is counted for FUSE mounts but not for the local disk.
func checkFurtherRows(t *testing.T, rec *record.Recorder, files int64) {
	t.Helper()
	for _, target := range []string{"general", "loopback"} {
		for name, ops := range map[string]int64{
			uncachedStat: files, coldSmall: files, coldLarge: 1, hugeListing: 300, "rename" + perThreadDirs: files,
			"rename" + withoutPause: files,
		} {
			if row, _ := rec.Median(name + ", " + target); row.Ops != ops || row.ServerCPU <= 0 {
				t.Errorf("%s, %s: %+v", name, target, row)
			}
		}
	}
	if row, _ := rec.Median("create, native"); row.ServerCPU != 0 {
		t.Errorf("the local disk has server CPU time: %+v", row)
	}
	storm, _ := rec.Median("create, general")
	if all, _ := rec.Median("create" + untilPersisted + ", general"); all.Ops != files ||
		all.ServerCPU <= storm.ServerCPU {
		t.Errorf("create: %+v; until persisted: %+v", storm, all)
	}
	for _, want := range []string{
		"warm, general without passthrough", "dataset: the daemon uses",
		"peer: the CPU time of its daemons is missing", "3 masters",
	} {
		if !strings.Contains(rec.Table(), want) {
			t.Errorf("no %q in\n%s", want, rec.Table())
		}
	}
}

// TestDrain checks that all files are in the under store when drain returns.
func TestDrain(t *testing.T) {
	c, under := nodetest.Embedded(t)
	for i := range 5 {
		if _, err := c.CreateEmpty(t.Context(), "/"+name(i)); err != nil {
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

// TestFailingDaemons checks that the error for a failed mount includes the daemon's output, and
// that no row is recorded without the daemon.
func TestFailingDaemons(t *testing.T) {
	for want, command := range map[string][]string{
		"its output: no fuse": {"sh", "-c", "echo no fuse >&2"}, "start other": {"/does/not/exist"},
	} {
		_, _, err := server{name: "other", command: command}.start(t.Context(), t.TempDir(),
			filepath.Join(t.TempDir(), "point"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v", command, err)
		}
	}
	b := &bench{cfg: Config{Rec: record.New("fuse", io.Discard)}}
	err := b.measure(Target{Name: "peer", Daemons: []int{1 << 23}}, "stat", 1, func() (int64, int64, error) {
		return 1, 0, nil
	})
	if err == nil || !b.cfg.Rec.Empty() {
		t.Errorf("measured without its daemon: %v", err)
	}
}

// TestRcloneSkipped checks that the table says why rclone was not measured.
func TestRcloneSkipped(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for program, want := range map[string]string{"": "--rclone", "/bin/rclone": "install fuse3"} {
		cfg := Config{Rclone: program, Rec: record.New("fuse", io.Discard)}
		if others := cfg.others(); len(others) != 0 || !strings.Contains(cfg.Rec.Table(), want) {
			t.Errorf("%q: %v\n%s", program, others, cfg.Rec.Table())
		}
	}
}

// TestPartitioned checks that each index is processed once and that an error is returned.
func TestPartitioned(t *testing.T) {
	var done [21]atomic.Int32
	err := partitioned(len(done), threads, func(i int) error {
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

// TestMetadataOps checks the effect of each operation, and that errors name the file.
func TestMetadataOps(t *testing.T) {
	dir := t.TempDir()
	for i, want := range []string{"f", "f.new", ""} {
		err := metadataOps[i].fn(filepath.Join(dir, "f"))
		if names, _ := fs.Glob(os.DirFS(dir), "*"); err != nil || strings.Join(names, " ") != want {
			t.Errorf("after %s the directory has %v: %v", metadataOps[i].name, names, err)
		}
		if err := metadataOps[i].fn("/no/such"); !errors.Is(err, syscall.ENOENT) ||
			!strings.Contains(err.Error(), "/no/such") {
			t.Error(err)
		}
	}
}

// TestListNames checks that a wrong entry count is an error.
func TestListNames(t *testing.T) {
	dir := t.TempDir()
	nodetest.Tree(t, dir, map[string][]byte{"a": nil, "b": nil})
	for want := range 4 {
		if err := listNames(dir, want, func(int) {}); (err == nil) != (want == 2) {
			t.Errorf("2 entries for %d: %v", want, err)
		}
	}
}

// TestHoldsData checks holdsData against a real worker's directory layout.
func TestHoldsData(t *testing.T) {
	c, under := nodetest.Embedded(t)
	if holdsData(filepath.Dir(under)) {
		t.Error("holdsData is true for a new worker")
	}
	if err := c.WriteFile(t.Context(), "/f", []byte("x")); err != nil || !holdsData(filepath.Dir(under)) {
		t.Errorf("a cached file is not found: %v", err)
	}
}

// TestLoad checks that load caches the whole data set, and fails if a file is missing.
func TestLoad(t *testing.T) {
	shrinkLargeFile(t)
	c, under := nodetest.Embedded(t)
	b := &bench{cfg: Config{Files: 2}, client: c, under: under}
	if err := errors.Join(b.writeDataSet(under), b.load(t.Context())); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/large", "/small/" + name(0), "/small/" + name(1)} {
		_, err := c.ReadFile(t.Context(), path)
		if s := c.Stats(); err != nil || s.BytesFromCache != s.BytesRead {
			t.Errorf("%s: %+v, %v", path, s, err)
		}
	}
	b.cfg.Files++
	if err := b.load(t.Context()); !dfs.IsKind(err, dfs.NotFound) {
		t.Error(err)
	}
}

// TestMetadataRows runs the metadata benchmarks on a plain directory. It checks that the warm-up
// records no rows, that there are no "until persisted" rows, and that the directory is empty
// afterwards.
func TestMetadataRows(t *testing.T) {
	b := &bench{cfg: Config{MetadataFiles: 19, Rec: record.New("fuse", io.Discard)}}
	peer := Target{Name: "peer", Dir: t.TempDir()}
	for run := range 2 {
		if err := b.metadata(t.Context(), peer, run, threads, perThreadDirs); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range metadataOps {
		if rows := b.cfg.Rec.Runs(s.name + perThreadDirs + ", peer"); len(rows) != 1 || rows[0].Ops != 19 {
			t.Errorf("%s: %+v", s.name, rows)
		}
		if s.fn(filepath.Join(peer.Dir, "no/such")) == nil {
			t.Errorf("%s succeeded on a missing directory", s.name)
		}
	}
	if left, err := os.ReadDir(peer.Dir); err != nil || len(left) > 0 ||
		strings.Contains(b.cfg.Rec.Table(), untilPersisted) {
		t.Errorf("%v, %v\n%s", left, err, b.cfg.Rec.Table())
	}
}
