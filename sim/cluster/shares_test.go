package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// The cache of these tests holds shareCacheFiles files below its low watermark, so 1% is two files.
const (
	shareFileBytes      = 64 << 10
	shareCacheFiles     = 200
	packedOverheadBytes = 92
	shareCacheBytes     = shareCacheFiles*(shareFileBytes+packedOverheadBytes)*100/85 + 100
)

// teams is a cluster that several directories compete for.
type teams struct {
	*slowStore
	ctx context.Context
}

func onTeams(t *testing.T, cfg Config, test func(teams)) {
	if cfg.Settings == nil && cfg.WorkerBytes == 0 {
		cfg.WorkerBytes = shareCacheBytes / int64(max(cfg.Workers, 1))
	}
	onSlowConfig(t, cfg, func(ctx context.Context, s *slowStore) {
		s.check(s.client.Remove(ctx, "/ready", client.RemoveOptions{}))
		test(teams{s, ctx})
	})
}

func (s teams) wait(d time.Duration) { s.check(s.node.Sleep(s.ctx, d)) }

// files adds files to the directory /name/0 of the store, and returns their paths.
func (s teams) files(name string, n int, bytes int64) (paths []string) {
	set := store.Dataset{Dir: name + "/%01d", File: "%04d", Files: n, PerDir: n, Size: bytes}
	s.check(s.Store.Declare(set))
	for i := range n {
		paths = append(paths, "/"+set.Path(i))
	}

	_, err := s.client.LoadMetadata(s.ctx, "/", true)
	s.check(err)
	return paths
}

func (s teams) setShare(dir dfs.Path, guaranteed, maximum float64) {
	s.check(admin.For(s.client).SetShare(s.ctx, dir, &guaranteed, &maximum))
	s.wait(3 * time.Second)
}

func (s teams) read(paths []string) (hitPercent int) {
	return epochJob{readers: 4}.run(s.ctx, s.slowStore, paths)
}

// cached returns how many of the files are cached. Unlike a read, it causes no prefetching.
func (s teams) cached(paths []string) (n int) {
	s.wait(3 * time.Second)
	for _, p := range paths {
		status, err := s.client.Stat(s.ctx, p, client.WithLocations())
		s.check(err)
		if err == nil && status.CachedBytes == status.Length {
			n++
		}
	}
	return n
}

// wantUsage checks the number of files that each share is charged.
func (s teams) wantUsage(after string, want map[string]int64) {
	s.Helper()
	s.wait(5 * time.Second)
	shares, err := admin.For(s.client).Shares(s.ctx)
	s.check(err)

	got := map[string]int64{}
	for _, sh := range shares {
		got[sh.Path] = sh.UsedBytes / shareFileBytes
	}
	if !maps.Equal(got, want) {
		s.Errorf("after %s: the shares hold %v files, want %v", after, got, want)
	}
}

// writeUntilRefused writes cache-only files, and returns those that were acknowledged.
func (s teams) writeUntilRefused(dir string) (paths []string) {
	for i := range 2 * shareCacheFiles {
		p := fmt.Sprint(dir, "/new", i)
		err := s.client.WriteFile(s.ctx, p, make([]byte, shareFileBytes), client.WithWriteType(dfs.WriteMustCache))
		if err != nil {
			if !strings.Contains(err.Error(), "cache share") {
				s.Errorf("want an error that names the cache share: %v", err)
			}
			break
		}
		paths = append(paths, p)
	}
	return paths
}

// TestShareMaximum checks that a maximum bounds reads, pins and writes, also when it is lowered,
// and that it neither fails a read nor drops unpersisted data.
func TestShareMaximum(t *testing.T) {
	onTeams(t, Config{}, func(s teams) {
		paths := s.files("a", 100, shareFileBytes)
		s.setShare("/a", 0, 20)
		s.read(s.files("a/large", 1, 8<<20))
		s.read(paths)
		s.check(s.client.Pin(s.ctx, "/a"))
		s.read(paths)
		s.wantUsage("pinning", map[string]int64{"/a": 40, "": 0})

		report, err := s.Master(0).Report(s.ctx, &proto.ReportRequest{})
		if !strings.Contains(fmt.Sprint(report.GetProblems()), "cache share of /a") {
			t.Errorf("the problems omit the share: %v, %v", report.GetProblems(), err)
		}

		s.check(s.client.WriteFile(s.ctx, "/a/through", make([]byte, shareFileBytes)))
		s.setShare("/a", 0, 10)
		s.read(paths)
		s.wantUsage("lowering the maximum", map[string]int64{"/a": 20, "": 0})

		s.check(s.client.Unpin(s.ctx, "/a"))
		s.wait(3 * time.Second)
		written := s.writeUntilRefused("/a")
		s.setShare("/a", 0, 1)
		s.read(slices.Concat(paths, written))
		s.wantUsage("writing", map[string]int64{"/a": 19, "": 0}) // 18 files and their meta files
	})
}

// TestShareBoundsReplication checks that replicas which do not fit are not fetched without end.
func TestShareBoundsReplication(t *testing.T) {
	onTeams(t, Config{Workers: 2, Jobs: true}, func(s teams) {
		s.check(s.client.Mkdir(s.ctx, "/a"))
		s.setShare("/a", 0, 20)
		for i := range 40 {
			s.check(s.client.WriteFile(s.ctx, fmt.Sprint("/a/", i), make([]byte, shareFileBytes),
				client.WithReplication(2, 0)))
		}

		s.wait(5 * time.Minute)
		s.wantUsage("the repair", map[string]int64{"/a": 40, "": 0})
		if _, fetched := s.measure(s.ctx, func() { s.wait(3 * time.Minute) }); fetched > 0 {
			t.Errorf("another %d bytes were fetched", fetched)
		}
	})
}

// TestSharesFollowChanges checks which share is charged as the namespace and the cluster change.
func TestSharesFollowChanges(t *testing.T) {
	onTeams(t, Config{Masters: 3, Workers: 2}, func(s teams) {
		fault := func(f func()) { // A task cannot kill a process.
			s.World.Sched.After(0, f)
			s.wait(time.Second)
		}

		restartWorker := func(i int) {
			s.Workers[i].Restart()
			s.StartWorker(i)
			s.wait(10 * time.Second)
		}

		move := func(from, to string) {
			s.check(s.client.Rename(s.ctx, from, to))
			s.read([]string{to})
		}

		for i, dir := range []string{"/a", "/a/inner", "/ab"} {
			for j := range 4 + i {
				s.check(s.client.WriteFile(s.ctx, fmt.Sprint(dir, "/", j), make([]byte, shareFileBytes),
					client.WithParents()))
			}
		}

		s.setShare("/a", 50, 0)
		s.wantUsage("setting a share on cached files", map[string]int64{"/a": 9, "": 6})
		s.setShare("/a/inner", 50, 0)
		s.wantUsage("nesting", map[string]int64{"/a": 4, "/a/inner": 5, "": 6})
		move("/ab/0", "/a/in")
		move("/a/inner/0", "/ab/out")
		s.wantUsage("renaming files", map[string]int64{"/a": 5, "/a/inner": 4, "": 6})

		want := map[string]int64{"/c": 5, "/c/inner": 4, "": 6}
		s.check(s.client.Rename(s.ctx, "/a", "/c"))
		s.wantUsage("renaming the directory", want)
		fault(func() { s.CrashMaster(s.Leader()) })
		s.wait(time.Minute)
		s.wantUsage("a failover", want)

		fault(s.Workers[0].Kill)
		restartWorker(0)
		s.wantUsage("a restart", want)

		fault(s.Workers[1].Kill)
		s.setShare("/c/inner", 0, 0)
		s.setShare("/ab", 10, 0)
		restartWorker(1)
		s.read([]string{"/c/inner/1", "/c/inner/2", "/c/inner/3", "/c/inner/4"})
		s.wantUsage("a worker has joined", map[string]int64{"/c": 9, "/ab": 6, "": 0})

		s.check(s.client.Remove(s.ctx, "/c", client.RemoveOptions{Recursive: true}))
		s.setShare("/ab", 100, 0)
		s.wantUsage("removing the directory", map[string]int64{"/ab": 6, "": 0})
	})
}
