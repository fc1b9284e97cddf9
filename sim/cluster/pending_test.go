package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// wantPersistStatus checks the numbers of waiting, failing and lost files that PersistStatus
// reports under a path.
func (b *bed) pending(what string, c *client.Client, below dfs.Path, want [3]int) {
	b.t.Helper()
	b.step(what, func(ctx context.Context) error {
		var got [3]int
		for f, err := range c.PersistStatus(ctx, below) {
			if err != nil {
				return err
			}
			if got[f.State]++; f.State != proto.PendingFile_WAITING && f.Reason == "" {
				return fmt.Errorf("no reason: %v", f)
			}
		}
		if got != want {
			return fmt.Errorf("waiting, failing and lost files = %v, want %v", got, want)
		}
		return nil
	})
}

func (b *bed) trouble(t store.Trouble) {
	b.t.Helper()
	if err := b.c.Store.Set(t); err != nil {
		b.t.Fatal(err)
	}
}

// TestPersistStatus checks that files are reported as waiting, as failing during an under-store
// outage, and as lost while their worker is down, and disappear once persisted. It also covers
// pagination and directories that the caller may not list.
func TestPersistStatus(t *testing.T) {
	const open, closed = 2, 520
	b := newBed(t, 2, Config{Masters: 1, Workers: 1})
	b.step("write", func(ctx context.Context) error {
		for i := range open + closed {
			dir := dfs.Path("/closed/in")
			if i >= closed {
				dir = "/open"
			}
			if err := b.k.WriteFile(ctx, dir+name(i), []byte("x"), client.WithParents(), client.WithWriteType(dfs.WriteMustCache)); err != nil {
				return err
			}
		}
		return b.k.SetAttr(ctx, "/closed", client.Attributes{Mode: new(uint32(0o711))})
	})
	persist := func(p dfs.Path) {
		b.step("persist", func(ctx context.Context) error {
			_, err := b.k.Persist(ctx, p, true)
			return err
		})
	}
	b.pending("before Persist", b.k, "/", [3]int{})
	b.trouble(store.Trouble{Down: true})
	persist("/open")
	b.pending("at once", b.k, "/", [3]int{open, 0, 0})
	b.pass(time.Minute)
	b.pending("without the store", b.k, "/open", [3]int{0, open, 0})
	b.c.Workers[0].Crash()
	persist("/closed")
	b.pass(40 * time.Second)
	b.pending("without the worker", b.k, "/", [3]int{0, 0, open + closed})
	b.pending("one file", b.k, "/closed/in/f1", [3]int{0, 0, 1})
	b.pending("as somebody", b.k.As(dfs.Identity{User: "ann"}), "/", [3]int{0, 0, open})
	b.trouble(store.Trouble{})
	b.restart(-1, 0)
	b.pass(90 * time.Second)
	b.pending("in the end", b.k, "/", [3]int{})
}

// TestFailoverReportsNoLostFiles checks that a new leader does not report files as lost before
// workers have had time to register.
func TestFailoverLosesNothing(t *testing.T) {
	b := newBed(t, 2, Config{Masters: 3, Workers: 2})
	b.step("write", func(ctx context.Context) error {
		return b.k.WriteFile(ctx, "/f", data(0), client.WithWriteType(dfs.WriteAsyncThrough))
	})
	// One worker stays up, because a leader with no workers waits indefinitely.
	for i, w := range b.c.Workers {
		if b.c.Worker(i).Store().Blocks() > 0 {
			w.Crash()
		}
	}
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.restart(leader)
	b.pending("under a new leader", b.k, "/", [3]int{1, 0, 0})
	b.pass(time.Minute)
	b.pending("after the registration timeout", b.k, "/", [3]int{0, 0, 1})
}
