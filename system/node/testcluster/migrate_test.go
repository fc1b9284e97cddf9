//go:build e2e

package testcluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// TestMigrate checks that migrating a mount from a directory to S3 causes no errors or wrong data
// for concurrent readers, including one that keeps a file open. Writes may be rejected temporarily,
// but acknowledged ones must be in the new under store.
func TestMigrate(t *testing.T) {
	const files = 150
	server := s3server.Start(t)
	c, dir := start(t, 1, 2)
	cl := connect(t, c)
	content := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "file %06d ", i), 1+i*97) }
	path := func(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/data/d%d/f%d", i%7, i)) }
	old := filepath.Join(dir, "old")
	for i := range files {
		where := filepath.Join(old, strings.TrimPrefix(string(path(i)), "/data/"))
		if err := errors.Join(os.MkdirAll(filepath.Dir(where), 0o755),
			os.WriteFile(where, content(i), 0o644)); err != nil {
			t.Fatal(err)
		}
	}

	if err := admin.For(cl).Mount(t.Context(),
		admin.Mount{Path: "/data", URI: "file://" + old, SyncInterval: -1}); err != nil {
		t.Fatal(err)
	}

	var reads atomic.Int64
	var written []dfs.Path
	stop := make(chan struct{})
	running := func() bool {
		select {
		case <-stop:
			return false
		default:
			return true
		}
	}

	var programs sync.WaitGroup
	for reader := range 2 {
		programs.Go(func() { // Read random files, with and without caching.
			for rng := rand.New(rand.NewPCG(uint64(reader), 1)); running(); reads.Add(1) {
				i := rng.IntN(files)
				got, err := cl.ReadFile(t.Context(), string(path(i)),
					client.WithReadType([]dfs.ReadType{dfs.ReadCache, dfs.ReadNoCache}[reader]))
				if err != nil || !bytes.Equal(got, content(i)) {
					t.Errorf("%s: %d bytes, %v", path(i), len(got), err)
					return
				}
			}
		})
	}

	open, err := cl.Open(t.Context(), string(path(files-1)), client.WithReadType(dfs.ReadNoCache))
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()

	programs.Go(func() { // Keep reading a file that was opened before the migration.
		want := content(files - 1)
		for again := true; again; again = running() {
			got, err := io.ReadAll(io.NewSectionReader(open, 0, open.Size()))
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("the open file: %d bytes, %v", len(got), err)
				return
			}
		}
	})

	programs.Go(func() {
		for i := 0; running(); i++ {
			p := dfs.Path(fmt.Sprintf("/data/new%d", i))
			switch err := cl.WriteFile(t.Context(), string(p), []byte(p),
				client.WithWriteType([]dfs.WriteType{dfs.WriteThrough, dfs.WriteAsyncThrough}[i%2])); {
			case err == nil:
				written = append(written, p)
			case !dfs.IsKind(err, dfs.ReadOnly) && !dfs.IsKind(err, dfs.Stale):
				t.Errorf("write %s: %v", p, err)
			}
		}
	})

	args := []string{"fs", "migrate", "/data", "s3://" + server.Bucket(t), "--verify"}
	for k, v := range server.Options() {
		args = append(args, "-O", k+"="+v)
	}

	stdout, stderr, code := forebay(t, c, args...)
	close(stop)
	programs.Wait()
	if code != 0 || !strings.Contains(stdout, "/data is now stored in s3://") ||
		strings.Contains(stdout+stderr, s3server.SecretKey) {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	if reads.Load() < 10 || len(written) == 0 {
		t.Errorf("only %d reads and %d writes, too few for a meaningful test", reads.Load(), len(written))
	}

	for _, p := range written {
		if got, err := cl.ReadFile(t.Context(), string(p)); err != nil || string(got) != string(p) {
			t.Errorf("%s was acknowledged: %q, %v", p, got, err)
		}
	}

	if s, err := cl.Stat(t.Context(), string(path(1))); err != nil || s.Persist != dfs.Persisted {
		t.Errorf("%+v, %v", s, err)
	}
	if err := errors.Join(admin.For(cl).Unmount(t.Context(), "/data.migration"), os.RemoveAll(old)); err != nil {
		t.Fatal(err)
	}

	for i := range files {
		if got, err := cl.ReadFile(t.Context(), string(path(i)), client.WithReadType(dfs.ReadNoCache)); err != nil ||
			!bytes.Equal(got, content(i)) {
			t.Errorf("without the old store, %s: %d bytes, %v", path(i), len(got), err)
		}
	}
}
