//go:build e2e

package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// awaitCached waits until the master reports want cached bytes for a file.
func awaitCached(t *testing.T, cl *client.Client, p dfs.Path, want int64) {
	t.Helper()
	for range 500 {
		s, err := cl.Stat(t.Context(), string(p), client.WithLocations(), client.WithoutSync())
		if err != nil {
			t.Fatal(err)
		}
		if s.CachedBytes == want {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Fatalf("timed out waiting for %s to have %d cached bytes", p, want)
}

// TestCheckFindsWrongBytes checks that a consistency job detects content that changed in the under
// store without a change of size or time, and that a repair drops the stale replicas.
func TestCheckFindsWrongBytes(t *testing.T) { testenv.Virtual(t, testCheckFindsWrongBytes) }

func testCheckFindsWrongBytes(t *testing.T) {
	c, cl := start(t, 1, 2)
	ctx := t.Context()
	underFiles(t, c, "data", 10, 3<<20)
	await(t, cl, submit(t, cl, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}, Replicas: 2}).Id)
	awaitCached(t, cl, "/data/d3/f0003", 3<<20)
	path := filepath.Join(c.Dir, "under", "data", "d3", "f0003")
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}

	if err := overwrite(path, 2<<20); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, before.ModTime(), before.ModTime()); err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct {
		spec             *proto.JobSpec
		state            proto.JobState
		failed, repaired int64
	}{
		{&proto.JobSpec{}, proto.JobState_JOB_DONE, 0, 0},
		{&proto.JobSpec{Data: true}, proto.JobState_JOB_FAILED, 1, 0},
		{&proto.JobSpec{Data: true, Repair: true}, proto.JobState_JOB_DONE, 0, 1},
		{&proto.JobSpec{Data: true}, proto.JobState_JOB_DONE, 0, 0},
	} {
		test.spec.Kind, test.spec.Paths = job.Consistency, []string{"/data"}
		j := await(t, cl, submit(t, cl, test.spec).Id)
		if n := j.Counts; j.State != test.state || n.Failed != test.failed || n.Repaired != test.repaired ||
			n.Done != 10-n.Failed {
			t.Errorf("%v ended as %v", test.spec, j)
		}
	}

	want, _ := os.ReadFile(path)
	if got, err := cl.ReadFile(ctx, "/data/d3/f0003"); err != nil || string(got) != string(want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

// TestWhatFindsDamage plants each kind of damage to a cached file, and checks which of scrubbing, a
// check of the metadata and a check of the data notices it.
func TestWhatFindsDamage(t *testing.T) {
	const length = 3 << 20
	type found struct{ byScrubbing, byCheck, byDataCheck bool }

	// rewrite changes one byte of a file. It keeps the modification time, as cp -p and bit rot do.
	rewrite := func(t *testing.T, path string, value byte) {
		before, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}

		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		content[2<<20] = value
		err = errors.Join(os.WriteFile(path, content, 0), os.Chtimes(path, time.Time{}, before.ModTime()))
		if err != nil {
			t.Fatal(err)
		}
	}

	for name, test := range map[string]struct {
		beforeLoad, afterLoad func(t *testing.T, stored, cached string)
		want                  found
	}{
		"none": {},
		"bit rot in the cache": {
			afterLoad: func(t *testing.T, _, cached string) { rewrite(t, cached, 1) },
			want:      found{byScrubbing: true}, // It has dropped the page before the checks run.
		},
		"a change in the store": {
			afterLoad: func(t *testing.T, stored, _ string) {
				if err := os.WriteFile(stored, []byte("new"), 0); err != nil {
					t.Fatal(err)
				}
			},
			want: found{byCheck: true, byDataCheck: true},
		},
		"a change in the store that keeps size and time": {
			afterLoad: func(t *testing.T, stored, _ string) { rewrite(t, stored, 1) },
			want:      found{byDataCheck: true},
		},
		"wrong bytes from the store when the file was cached": {
			beforeLoad: func(t *testing.T, stored, _ string) { rewrite(t, stored, 1) },
			afterLoad:  func(t *testing.T, stored, _ string) { rewrite(t, stored, 0) },
			want:       found{byDataCheck: true},
		},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c, cl := start(t, 1, 1)
			underFiles(t, c, "data", 1, length)
			stored := filepath.Join(c.Dir, "under", "data", "d0", "f0000")
			if test.beforeLoad != nil {
				test.beforeLoad(t, stored, "")
			}

			await(t, cl, submit(t, cl, &proto.JobSpec{Kind: job.Load, Paths: []string{"/data"}}).Id)
			awaitCached(t, cl, "/data/d0/f0000", length)
			if test.afterLoad != nil {
				test.afterLoad(t, stored, fileOfSize(t, filepath.Join(c.Dir, "w1", "ssd"), length))
			}

			counters := &c.workers[0].worker.Store().Counters
			scrubbed := counters.ScrubbedPages.Load()
			time.Sleep(90 * time.Second)
			if counters.ScrubbedPages.Load() == scrubbed {
				t.Fatal("nothing was scrubbed")
			}

			fails := func(data bool) bool {
				spec := &proto.JobSpec{Kind: job.Consistency, Paths: []string{"/data"}, Data: data}
				return await(t, cl, submit(t, cl, spec).Id).State != proto.JobState_JOB_DONE
			}
			if got := (found{counters.BadPages.Load() > 0, fails(false), fails(true)}); got != test.want {
				t.Errorf("found %+v, want %+v", got, test.want)
			}
		})
	}
}

// fileOfSize returns a file below dir that has at least the given size.
func fileOfSize(t *testing.T, dir string, size int64) (found string) {
	t.Helper()
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() && info.Size() >= size {
			found = path
		}
		return err
	})
	if err != nil || found == "" {
		t.Fatalf("%s has no file of %d bytes: %v", dir, size, err)
	}
	return found
}
