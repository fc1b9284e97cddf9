package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// newBucketOfFiles returns a cluster with a bucket at /m, and the statuses of four files in it.
func newBucketOfFiles(t *testing.T, masters int) (b *testCluster, under *store.Store, files []*dfs.FileStatus) {
	b = newTestCluster(t, 1, Config{Masters: masters, Workers: 1})
	under, uri, err := b.c.AddStore("m")
	if err != nil {
		t.Fatal(err)
	}
	under.MakeBucket()

	b.step("prepare", func(ctx context.Context) error {
		err := admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri})
		for _, path := range []string{"/m/d/0", "/m/d/1", "/m/e/2", "/m/e/3"} {
			err = errors.Join(err, b.client.WriteFile(ctx, path, []byte("ours"), client.WithParents()))
			s, statErr := b.client.Stat(ctx, path)
			files, err = append(files, s), errors.Join(err, statErr)
		}
		return err
	})
	b.advance(time.Minute)
	return b, under, files
}

// TestRemoveFilesSurvivesLeaderKills kills the leader at each step of a batch. Another program then
// writes a name that the batch has already removed.
func TestRemoveFilesSurvivesLeaderKills(t *testing.T) {
	for step, returned := 1, false; !returned; step++ {
		b, under, files := newBucketOfFiles(t, 3)
		var errs []error
		b.n.Go("remove", func() { errs = b.client.RemoveFiles(context.Background(), files) })

		state := func() string { return fmt.Sprint(under.Counts().Requests, b.c.Committed(), pathsIn(under, "")) }
		for range step {
			for last := state(); state() == last && errs == nil; {
				b.advance(50 * time.Microsecond)
			}
		}

		returned = errs != nil
		b.c.CrashMaster(b.c.Leader())
		_, gone := under.Peek("d/0")
		if gone != nil {
			if err := under.Put("d/0", 7, 99); err != nil {
				t.Fatal(err)
			}
		}
		b.advance(time.Minute)

		if errs == nil || (gone == nil && cmp.Or(errs...) != nil) || (gone != nil && !under.HasContent("d/0", 7, 99)) {
			t.Fatalf("step %d: the errors are %v, and the store has %s", step, errs, pathsIn(under, ""))
		}
		b.step("compare", func(ctx context.Context) error {
			for i, s := range files[1:] {
				_, inStore := under.Peek(dfs.Path("/m").Relative(s.Path))
				_, known := b.client.Stat(ctx, string(s.Path), client.WithSyncInterval(0))
				if err := errs[i+1]; (inStore == nil) != (known == nil) || (err == nil && inStore == nil) {
					return fmt.Errorf("step %d: removal: %w, store: %w, stat: %w", step, err, inStore, known)
				}
			}
			return nil
		})
		b.w.Close()
	}
}

// TestRemoveFilesReportsEachFile checks a batch in which some files are not as the caller saw them.
func TestRemoveFilesReportsEachFile(t *testing.T) {
	b, under, files := newBucketOfFiles(t, 1)
	b.step("remove", func(ctx context.Context) error {
		err := errors.Join(
			b.client.Remove(ctx, "/m/d/0", client.RemoveOptions{}), b.client.Mkdir(ctx, "/m/d/0"),
			b.client.WriteFile(ctx, "/m/d/0/kept", []byte("kept")),
			b.client.WriteFile(ctx, "/m/e/2", []byte("newer"), client.WithOverwrite()))
		return cmp.Or(err, cmp.Or(b.client.RemoveFiles(ctx, files)[1:]...))
	})

	for path, want := range map[string]bool{"d/0/kept": true, "d/1": false, "e/3": false} {
		if _, err := under.Peek(path); (err == nil) != want {
			t.Errorf("the store has %s", pathsIn(under, ""))
		}
	}
}
