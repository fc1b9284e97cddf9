package fuse

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/node/nodetest"
)

// shrinkLargeFile reduces the large file to 8 MiB for one test.
func shrinkLargeFile(t *testing.T) {
	t.Helper()
	before := largeBytes
	largeBytes = 8 << 20
	t.Cleanup(func() { largeBytes = before })
}

// TestRun checks that every measurement runs on every file system, including a directory given in
// Config.Peers, and that nothing stays mounted.
func TestRun(t *testing.T) {
	if f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil {
		t.Skipf("cannot mount FUSE file systems: %v", err)
	} else {
		_ = f.Close()
	}
	shrinkLargeFile(t)
	const files = 20
	peer := Target{Name: "peer", Dir: t.TempDir()}
	rec := record.New("fuse", io.Discard)
	if err := Run(t.Context(),
		Config{Binary: nodetest.Binary(t), Runs: 1, Masters: 3, Files: files, MetadataFiles: files, Entries: 300,
			Loopback: []string{os.Args[0], "loopback"}, Peers: []Target{peer}, Rec: rec}); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{"native", "general", "dataset", "loopback", "peer"} {
		for _, name := range []string{
			firstEpoch, warm, warmRevalidated, evicted, warmAfterEviction, "stat", "list with attributes", "create",
			"rename", "remove",
		} {
			row, ok := rec.Median(name + ", " + target)
			if changes := name == "create" || name == "rename" || name == "remove"; changes && target == "dataset" {
				if ok {
					t.Errorf("%s was measured on a read-only mount", name)
				}
				continue
			}
			if !ok || row.Ops != files || row.ClientCPU <= 0 {
				t.Errorf("%s, %s: %+v", name, target, row)
			}
		}
		if row, ok := rec.Median("read 1 GiB, warm, " + target); !ok || row.Bytes != int64(largeBytes) {
			t.Errorf("the large file, %s: %+v", target, row)
		}
	}
	checkFurtherRows(t, rec, files)
	if mounts, err := os.ReadFile("/proc/self/mounts"); err != nil || bytes.Contains(mounts, []byte("forebay-bench-")) {
		t.Errorf("a FUSE mount was left behind: %v", err)
	}
}

// TestVerifyFile checks that wrong, extra and missing bytes are reported with the file's name.
func TestVerifyFile(t *testing.T) {
	want := bytes.Repeat([]byte("0123456789"), 250_000) // longer than two of verifyFile's 1 MiB reads
	other := bytes.Clone(want)
	other[len(other)-1]++
	for name, tt := range map[string]struct {
		content []byte
		fails   string
	}{
		"equal": {want, ""}, "other": {other, "differs"}, "short": {want[:len(want)-1], "2499999 bytes of 2500000"},
		"long":  {append(bytes.Clone(want), 0), "differs"},
		"empty": {nil, "0 bytes"},
	} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, tt.content, 0o600); err != nil {
			t.Fatal(err)
		}
		err := verifyFile(path, want)
		if (err == nil) != (tt.fails == "") ||
			err != nil && (!strings.Contains(err.Error(), tt.fails) || !strings.Contains(err.Error(), name)) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := verifyFile(filepath.Join(t.TempDir(), "none"), want); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}
}

// TestIncompleteDataSet checks that missing and truncated files fail the measurements.
func TestIncompleteDataSet(t *testing.T) {
	shrinkLargeFile(t)
	b := &bench{cfg: Config{Files: 3, Rec: record.New("fuse", io.Discard)}}
	dir := t.TempDir()
	if err := b.writeDataSet(dir); err != nil {
		t.Fatal(err)
	}
	if err := b.evict(Target{Dir: dir}); err != nil {
		t.Fatal(err)
	}
	if ops, size, err := b.readSmall(filepath.Join(dir, "small")); err != nil || ops != 3 || size != 3*smallBytes {
		t.Errorf("%d files of %d bytes: %v", ops, size, err)
	}
	if err := os.Remove(filepath.Join(dir, "small", name(1))); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(dir, "large"), 5<<20); err != nil {
		t.Fatal(err)
	}
	if _, _, err := b.readSmall(filepath.Join(dir, "small")); err == nil {
		t.Error("readSmall succeeded with a missing file")
	}
	if _, _, err := b.readRandom(filepath.Join(dir, "large")); err == nil {
		t.Error("readRandom succeeded on a truncated file")
	}
	if _, _, err := b.epoch(filepath.Join(dir, "small"), 0); err == nil {
		t.Error("epoch succeeded with a missing file")
	}
	if _, _, err := b.list(filepath.Join(dir, "small")); err == nil {
		t.Error("list succeeded with a missing file")
	}
}
