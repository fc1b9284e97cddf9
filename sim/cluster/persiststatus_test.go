package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// wantPersistStatus checks the numbers of waiting, failing and lost files that PersistStatus
// reports under a path.
func (b *testCluster) wantPersistStatus(what string, c *client.Client, below dfs.Path, want [3]int) {
	b.t.Helper()
	b.step(what, func(ctx context.Context) error {
		var got [3]int
		for f, err := range admin.For(c).PersistStatus(ctx, below) {
			if err != nil {
				return err
			}
			got[f.State]++
			if f.State != proto.PendingFile_WAITING && f.Reason == "" {
				return fmt.Errorf("no reason: %v", f)
			}
		}

		if got != want {
			return fmt.Errorf("waiting, failing and lost files = %v, want %v", got, want)
		}
		return nil
	})
}

func (b *testCluster) setStoreFaults(t store.Faults) {
	b.t.Helper()
	if err := b.c.Store.SetFaults(t); err != nil {
		b.t.Fatal(err)
	}
}

// TestPersistStatus checks that files are reported as waiting, as failing during an under-store
// outage, and as lost while their worker is down, and disappear once persisted. It also covers
// pagination and directories that the caller may not list.
func TestPersistStatus(t *testing.T) {
	const open, closed = 2, 520
	b := newTestCluster(t, 2, Config{Masters: 1, Workers: 1})
	b.step("write", func(ctx context.Context) error {
		for i := range open + closed {
			dir := dfs.Path("/closed/in")
			if i >= closed {
				dir = "/open"
			}
			if err := b.client.WriteFile(ctx, string(dir+name(i)), []byte("x"), client.WithParents(),
				client.WithWriteType(dfs.WriteMustCache)); err != nil {
				return err
			}
		}
		return b.client.SetAttr(ctx, "/closed", client.Attributes{Mode: new(uint32(0o711))})
	})

	b.wantPersistStatus("before Persist", b.client, "/", [3]int{})
	b.setStoreFaults(store.Faults{Down: true})
	b.queueForPersisting("/open")
	b.wantPersistStatus("at once", b.client, "/", [3]int{open, 0, 0})
	b.advance(time.Minute)
	b.wantPersistStatus("without the store", b.client, "/open", [3]int{0, open, 0})
	b.c.Workers[0].Crash()
	b.queueForPersisting("/closed")
	b.advance(40 * time.Second)
	b.wantPersistStatus("without the worker", b.client, "/", [3]int{0, 0, open + closed})
	b.wantPersistStatus("one file", b.client, "/closed/in/f1", [3]int{0, 0, 1})
	b.wantPersistStatus("as another user", b.client.As(dfs.Identity{User: "ann"}), "/", [3]int{0, 0, open})
	b.setStoreFaults(store.Faults{})
	b.restart(-1, 0)
	b.advance(90 * time.Second)
	b.wantPersistStatus("in the end", b.client, "/", [3]int{})
}

// TestFailoverReportsNoLostFiles checks that a new leader does not report files as lost before
// workers have had time to register.
func TestFailoverReportsNoLostFiles(t *testing.T) {
	b := newTestCluster(t, 2, Config{Masters: 3, Workers: 2})
	b.step("write", func(ctx context.Context) error {
		return b.client.WriteFile(ctx, "/f", data(0), client.WithWriteType(dfs.WriteAsyncThrough))
	})

	// Crash only the worker that has the file. The other worker must stay up, because a leader with
	// no registered workers never declares a file lost.
	for i, w := range b.c.Workers {
		if b.c.Worker(i).Store().NumBlocks() > 0 {
			w.Crash()
		}
	}

	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.restart(leader)
	b.wantPersistStatus("under a new leader", b.client, "/", [3]int{1, 0, 0})
	b.advance(time.Minute)
	b.wantPersistStatus("after the registration timeout", b.client, "/", [3]int{0, 0, 1})
}

// TestPersistStatusFollowsNames checks that PersistStatus finds a file that awaits persistence
// under its new name after a rename, but not after its removal.
// This matters because operators take an empty result to mean that it is safe to shut down.
func TestPersistStatusFollowsNames(t *testing.T) {
	b := newTestCluster(t, 2, Config{Masters: 1, Workers: 2})
	b.step("write", func(ctx context.Context) (err error) {
		for _, p := range []dfs.Path{"/a/moved", "/a/removed", "/a/kept", "/ab/f"} {
			err = errors.Join(err,
				b.client.WriteFile(ctx, string(p), data(0), client.WithParents(),
					client.WithWriteType(dfs.WriteMustCache)))
		}
		return err
	})

	for _, w := range b.c.Workers { // Pausing the workers prevents the files from being persisted.
		w.Pause()
	}

	b.queueForPersisting("/")
	b.wantPersistStatus("sibling with the same prefix", b.client, "/a", [3]int{3})

	b.step("change", func(ctx context.Context) error {
		return errors.Join(b.client.Rename(ctx, "/a/moved", "/ab/moved"),
			b.client.Remove(ctx, "/a/removed", client.RemoveOptions{}))
	})

	b.wantPersistStatus("old directory", b.client, "/a", [3]int{1})
	b.wantPersistStatus("new directory", b.client, "/ab", [3]int{2})
	b.wantPersistStatus("each once", b.client, "/", [3]int{3})
}

// queueForPersisting queues the files of a tree. Unlike a job, it needs no worker.
func (b *testCluster) queueForPersisting(root string) {
	b.t.Helper()
	b.step("persist", func(ctx context.Context) error {
		return b.client.WalkDir(ctx, root, func(path string, s *dfs.FileStatus, err error) error {
			if err == nil && !s.IsDir() {
				_, err = b.client.Persist(ctx, path)
			}
			return err
		}, client.WithoutSync())
	})
}
