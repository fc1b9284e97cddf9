//go:build e2e

package testcluster_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// fill creates files with distinct contents, some empty, in a few directories.
func fill(t *testing.T, dir string, files int) (want map[string]string) {
	t.Helper()
	want = map[string]string{}
	for i := range files {
		rel := fmt.Sprintf("d%d/e%d/f%05d", i%5, i%3, i)
		p := filepath.Join(dir, rel)
		if err := os.MkdirAll(filepath.Dir(p), 0o755); err != nil {
			t.Fatal(err)
		}

		want[rel] = fmt.Sprintf("%0*d", i%4000, i)
		if i%100 == 0 {
			want[rel] = ""
		}
		if err := os.WriteFile(p, []byte(want[rel]), 0o640); err != nil {
			t.Fatal(err)
		}
	}
	return want
}

// checkContents compares a directory of an under store with want. It ignores temporary files left
// by a killed worker.
func checkContents(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	found := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasPrefix(d.Name(), ufs.TempPrefix) {
			return err
		}
		found++
		rel, _ := filepath.Rel(dir, path)
		if got, err := os.ReadFile(path); err != nil || string(got) != want[rel] {
			t.Errorf("%s: %d bytes of %d, %v", path, len(got), len(want[rel]), err)
		}
		return nil
	})
	if err != nil || found != len(want) {
		t.Errorf("%s has %d files of %d, %v", dir, found, len(want), err)
	}
}

// awaitProgress waits until a job has made progress, and fails the test if it has already finished.
func awaitProgress(t *testing.T, cl *client.Client, id uint64) {
	t.Helper()
	for {
		j, err := admin.For(cl).Job(t.Context(), id)
		switch {
		case err != nil:
			t.Fatal(err)
		case j.Finished != 0:
			t.Fatalf("the job finished before the fault was injected: %v", j)
		case j.Counts.Done > 0 || j.Counts.Bytes > 0:
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// awaitEnd returns a job once it has finished. It allows any time for that, but not for a stall.
func awaitEnd(t *testing.T, cl *client.Client, id uint64) *proto.Job {
	t.Helper()
	const longestStall = 90 * time.Second
	for done, advanced := int64(0), time.Now(); ; time.Sleep(50 * time.Millisecond) {
		j, err := admin.For(cl).Job(t.Context(), id)
		switch {
		case err != nil:
			t.Fatal(err)
		case j.Finished != 0:
			return j
		case j.Counts.Done > done:
			done, advanced = j.Counts.Done, time.Now()
		case time.Since(advanced) > longestStall:
			t.Fatalf("the job has made no progress for %v: %v", longestStall, j)
		}
	}
}

// TestMoveSurvivesKills checks that a move between mounts completes although the leader and a
// worker are killed during it.
func TestMoveSurvivesKills(t *testing.T) {
	c, dir := start(t, 3, 2)
	want := fill(t, filepath.Join(dir, "under", "data"), 4000)
	cold := filepath.Join(dir, "cold")
	if err := os.Mkdir(cold, 0o755); err != nil {
		t.Fatal(err)
	}

	cl := connect(t, c)
	if err := admin.For(cl).Mount(t.Context(), admin.Mount{Path: "/cold", URI: cold}); err != nil {
		t.Fatal(err)
	}

	j, err := admin.For(cl).SubmitJob(t.Context(),
		&proto.JobSpec{Kind: job.Move, Paths: []string{"/data"}, Target: "/cold/data"})
	if err != nil {
		t.Fatal(err)
	}

	awaitProgress(t, cl, j.Id)
	leader := c.Leader(t.Context())
	leader.Kill()
	awaitProgress(t, cl, j.Id)
	victim := c.Nodes("worker")[0]
	victim.Kill()
	restart(t, leader, victim)
	j = awaitEnd(t, cl, j.Id)
	if j.State != proto.JobState_JOB_DONE || j.Counts.Done != int64(len(want)) || j.Counts.Failed != 0 {
		t.Errorf("the job ended as %v", j)
	}

	checkContents(t, filepath.Join(cold, "data"), want)
	if _, err := os.Stat(filepath.Join(dir, "under", "data")); !os.IsNotExist(err) {
		t.Errorf("the source is still there: %v", err)
	}
	if _, err := cl.Stat(t.Context(), "/data"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the source is still seen: %v", err)
	}
	noPanics(t, c)
}

func restart(t *testing.T, nodes ...*testcluster.Node) {
	t.Helper()
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
}
