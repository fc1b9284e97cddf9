package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// stoppedChange is a change to the private file /m/d/f, during which the only master and the client
// crash.
type stoppedChange struct {
	name   string
	begin  func(context.Context, *client.Client) error
	effect func(*testCluster, *store.Store) // what the under store has done by then
	// kept is the path that must still be that file, and private one that others must not read.
	kept, private string
}

func stoppedChanges() []stoppedChange {
	rename := func(from, to string) func(context.Context, *client.Client) error {
		return func(ctx context.Context, c *client.Client) error { return c.Rename(ctx, from, to) }
	}
	write := func(ctx context.Context, c *client.Client) error {
		return c.WriteFile(ctx, "/m/new", []byte("1"),
			client.WithMode(0o600), client.WithAtomic(), client.WithWriteType(dfs.WriteThrough))
	}

	moved := func(from, to string) func(*testCluster, *store.Store) {
		return func(b *testCluster, under *store.Store) {
			b.step("move", func(ctx context.Context) error {
				return under.On(b.n).Rename(ctx, from, to, ufs.RenameOptions{})
			})
		}
	}
	stored := func(path string) func(*testCluster, *store.Store) {
		return func(b *testCluster, under *store.Store) {
			b.step("put", func(context.Context) error { return under.Put(path, content.Of("/x", 1), 1) })
		}
	}

	return []stoppedChange{
		{"file not moved", rename("/m/d/f", "/m/g"), stored("other"), "/m/d/f", "/m/d/f"},
		{"file copied", rename("/m/d/f", "/m/g"), stored("g"), "/m/d/f", "/m/g"},
		{"file moved", rename("/m/d/f", "/m/g"), moved("d/f", "g"), "/m/g", "/m/g"},
		{"directory copied", rename("/m/d", "/m/e"), stored("e/sub/f"), "/m/d/f", "/m/e/sub/f"},
		{"directory moved", rename("/m/d", "/m/e"), moved("d", "e"), "/m/e/f", "/m/e/f"},
		{"POSIX file moved", rename("/m/d/f", "/m/g"), moved("d/f", "g"), "/m/g", "/m/g"},
		{"POSIX directory moved", rename("/m/d", "/m/e"), moved("d", "e"), "/m/e/f", "/m/e/f"},
		{"write committed", write, stored("new"), "/m/d/f", "/m/new"},
	}
}

// interrupt starts a change on a slow store, and crashes the master in the middle of it. It returns
// a function that restores a backup from that moment.
func (b *testCluster) interrupt(change stoppedChange, bucket bool) (restore func()) {
	under, uri, err := b.c.AddStore("m")
	if err != nil {
		b.t.Fatal(err)
	}
	if bucket {
		under.MakeBucket()
	}

	b.step("make private", func(ctx context.Context) error {
		return errors.Join(
			under.Put("d/f", content.Of("/x", 1), 1),
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri}),
			b.client.SetAttr(ctx, "/m/d/f", client.Attributes{Mode: new(uint32(0o600))}),
			b.client.SetXattr(ctx, "/m/d/f", "user.a", []byte("kept"), 0))
	})

	b.n.Go("change", func() { _ = change.begin(context.Background(), b.client) })
	b.advance(time.Second)

	restore = b.backUp()
	b.c.CrashMaster(0)
	b.c.Workers[0].Crash()
	b.n.Crash()
	b.n.Restart()
	change.effect(b, under)
	return restore
}

// TestStoppedChanges checks that a change that no leader continues neither loses a file's
// attributes nor exposes its content.
func TestStoppedChanges(t *testing.T) {
	restarts := map[string]func(b *testCluster, restore func()){
		"restore": func(_ *testCluster, restore func()) { restore() },
		"recovery": func(b *testCluster, _ func()) {
			b.c.Recover()
			b.restart(0)
		},
		"long outage": func(b *testCluster, _ func()) {
			b.n.Go("wait", func() { _ = b.n.Sleep(context.Background(), time.Hour) }) // Idle time does not pass.
			b.advance(time.Hour)
			b.restart(0)
		},
	}

	for cause, restart := range restarts {
		for _, change := range stoppedChanges() {
			if cause == "long outage" && change.name == "directory copied" {
				continue // The leader continues that rename.
			}

			t.Run(cause+"/"+change.name, func(t *testing.T) {
				slow := store.Latency{Median: 5 * time.Second, P99: 6 * time.Second}
				model := store.Model{Latency: store.Latencies{store.Rename: slow, store.Commit: slow}}
				b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Store: model})

				restart(b, b.interrupt(change, !strings.HasPrefix(change.name, "POSIX")))
				b.advance(5 * time.Minute)
				b.step("check", func(ctx context.Context) error { return change.check(ctx, b) })
			})
		}
	}
}

func (change stoppedChange) check(ctx context.Context, b *testCluster) error {
	c, err := b.c.Client(b.n)
	if err != nil {
		return err
	}
	defer c.Close()

	info, err := c.Stat(ctx, change.private, client.WithSyncInterval(0))
	if err != nil {
		return err
	}
	if info.Mode&0o077 != 0 {
		return fmt.Errorf("%s has the mode %o", change.private, info.Mode)
	}

	if _, err := c.Xattr(ctx, change.kept, "user.a"); err != nil {
		return err
	}
	return c.SetXattr(ctx, change.kept, "user.b", nil, 0) // The path must be unlocked.
}
