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

// pending checks how many files below a path wait, fail and are lost, as a client is told.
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
			return fmt.Errorf("%v wait, fail and are lost, want %v", got, want)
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

// TestPersistStatus: files wait, fail while the store is down, are lost while their worker is, and leave the list when both are back.
// They are more than a page, and nobody is told of those in a directory that they may not list.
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
	b.pending("before anybody asks", b.k, "/", [3]int{})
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

// TestFailoverLosesNothing: a new leader, to which no worker has told its blocks yet, does not call their files lost.
func TestFailoverLosesNothing(t *testing.T) {
	b := newBed(t, 2, Config{Masters: 3, Workers: 2})
	b.step("write", func(ctx context.Context) error {
		return b.k.WriteFile(ctx, "/f", data(0), client.WithWriteType(dfs.WriteAsyncThrough))
	})
	for i, w := range b.c.Workers { // the other one stays: a leader that knows no worker at all goes on waiting
		if b.c.Worker(i).Store().Blocks() > 0 {
			w.Crash()
		}
	}
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.restart(leader)
	b.pending("under a new leader", b.k, "/", [3]int{1, 0, 0})
	b.pass(time.Minute)
	b.pending("when the worker has had its time", b.k, "/", [3]int{0, 0, 1})
}
