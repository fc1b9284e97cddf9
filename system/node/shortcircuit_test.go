//go:build e2e

package node

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// dataFiles returns the data files of all workers below dir.
func dataFiles(t *testing.T, dir string) []string {
	t.Helper()
	var found []string
	err := filepath.Walk(dir, func(path string, _ os.FileInfo, err error) error {
		if filepath.Ext(path) == ".data" {
			found = append(found, path)
		}
		return err
	})
	if err != nil || len(found) == 0 {
		t.Fatalf("no backing files below %s: %v", dir, err)
	}
	return found
}

// TestShortCircuitReads checks that every read method of a co-located client uses short-circuit
// reads, and falls back to the worker if the data file is corrupted, truncated or removed.
func TestShortCircuitReads(t *testing.T) { testenv.Virtual(t, testShortCircuitReads) }

func testShortCircuitReads(t *testing.T) {
	ctx := t.Context()
	dir := t.TempDir()
	c, cl := up(t, UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB"})
	t.Cleanup(func() { down(t, c, cl) })

	want := bytes.Repeat([]byte("0123456789abcdef-"), 300_000)
	if err := cl.WriteFile(ctx, "/f", want, client.WithWriteType(dfs.WriteCacheThrough)); err != nil {
		t.Fatal(err)
	}

	localBytes := func() int64 { return cl.Stats().BytesLocal }
	f, err := cl.Open(ctx, "/f")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	at := make([]byte, 1_000_000)
	for name, read := range map[string]func() ([]byte, []byte, error){
		"ReadAt": func() ([]byte, []byte, error) {
			n, err := f.ReadAt(at, 77)
			return at[:n], want[77 : 77+len(at)], err
		},
		"Read": func() ([]byte, []byte, error) {
			got, err := io.ReadAll(struct{ io.Reader }{f})
			return got, want, err
		},
		"WriteTo": func() ([]byte, []byte, error) { got, err := cl.ReadFile(ctx, "/f"); return got, want, err },
	} {
		before := localBytes()
		got, part, err := read()
		if err != nil || !bytes.Equal(got, part) {
			t.Errorf("%s: %d bytes of %d, %v", name, len(got), len(part), err)
		}
		if localBytes() == before {
			t.Errorf("%s did not use a short-circuit read", name)
		}
	}

	for _, fault := range []struct {
		name string
		do   func(path string) error
	}{
		{"damage", func(path string) error { return overwrite(path, 2<<20+5) }},
		{"a cut", func(path string) error { return os.Truncate(path, 1<<20) }},
		{"removal", os.Remove},
	} {
		name := fault.name
		for _, path := range dataFiles(t, dir) {
			if err := fault.do(path); err != nil {
				t.Fatal(err)
			}
		}

		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				got := make([]byte, len(want))
				if n, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got[:n], want) {
					t.Errorf("after %s: %d bytes, %v", name, n, err)
				}
			})
		}

		wg.Wait()
		if got, err := cl.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, want) {
			t.Errorf("after %s and reopening: %d bytes, %v", name, len(got), err)
		}
	}
}

// overwrite changes one byte.
func overwrite(path string, offset int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteAt([]byte{0xEE}, offset)
	return err
}
