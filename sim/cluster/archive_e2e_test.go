//go:build e2e

package cluster

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestArchiveWhileRead checks that readers never see a missing, empty or corrupted file while a
// policy archives a tree, and that all files end up archived. Meanwhile the leader and a worker
// crash, and the under store fails 10% of requests.
func TestArchiveWhileRead(t *testing.T) {

	const files = 400
	b := newTestCluster(t, 11, Config{Masters: 3, Workers: 4, Jobs: true})
	set := store.Dataset{Dir: "data/%04d", File: "f%06d", Files: files, PerDir: 100, Size: 1000}
	if err := b.c.Store.Declare(set); err != nil {
		t.Fatal(err)
	}

	same := func(ctx context.Context, c *client.Client, i int) error {
		p := dfs.Path("/" + set.Path(i))
		got, err := c.ReadFile(ctx, string(p))
		if err == nil && !bytes.Equal(got, set.Content(i).Bytes(int(set.Size))) {
			err = dfs.Errorf(dfs.Corrupted, "compare", string(p), "read %d bytes with the wrong content", len(got))
		}
		return err
	}

	b.step("mount", func(ctx context.Context) error {
		return admin.For(b.client).Mount(ctx, admin.Mount{Path: "/cold", URI: storeURI})
	})
	if err := b.c.Store.SetFaults(store.Faults{Errors: 0.1}); err != nil {
		t.Fatal(err)
	}

	b.step("add policy", func(ctx context.Context) error {
		_, err := admin.For(b.client).PutPolicy(ctx,
			&proto.Policy{Name: "old", Pattern: "/data", MoveTo: "/cold/archive"}, "")
		return err
	})

	reads, stop := 0, false
	for i := range 4 {
		n := b.w.NewNode(fmt.Sprintf("reader%d", i), world.NodeConfig{})
		n.Go("read", func() {
			c, err := b.c.Client(n)
			if err != nil {
				t.Error(err)
				return
			}

			for ctx := context.Background(); !stop; reads++ {
				at := n.Rand().IntN(files)
				switch err := same(ctx, c, at); dfs.KindOf(err) {
				case dfs.NotFound, dfs.Corrupted, dfs.Stale, dfs.DataLost, dfs.InvalidArgument:
					t.Errorf("at %v: %v", b.w.Sched.Elapsed(), err)
				}
				_ = n.Sleep(ctx, 5*time.Millisecond)
			}
		})
	}

	b.advance(300 * time.Millisecond)
	leader := b.c.Leader()
	b.c.CrashMaster(leader)
	b.advance(2 * time.Second)
	b.c.Workers[1].Crash()
	b.advance(2 * time.Second)
	b.restart(leader, 1)

	moved := 0
	for range 100 {
		b.advance(10 * time.Second)
		moved = 0
		b.step("count", func(ctx context.Context) error {
			for i := range files {
				s, err := b.client.Stat(ctx, "/"+set.Path(i))
				if err != nil {
					return err
				}
				if s.Symlink() != "" {
					moved++
				}
			}
			return nil
		})

		if moved == files {
			break
		}
	}

	stop = true
	if err := b.c.Store.SetFaults(store.Faults{}); err != nil {
		t.Fatal(err)
	}

	b.step("check", func(ctx context.Context) error {
		for i := range files {
			if err := same(ctx, b.client, i); err != nil {
				return err
			}
			if _, err := b.c.Store.Peek(set.Path(i)); err == nil {
				return fmt.Errorf("%s still exists at its old path", set.Path(i))
			}
		}
		return nil
	})

	b.step("check for duplicate copies", func(ctx context.Context) error {
		return b.client.WalkDir(ctx, "/cold/archive", func(visited string, _ *dfs.FileStatus, err error) error {
			p := dfs.Path(visited)
			if strings.Contains(p.Name(), "~") {
				t.Errorf("found duplicate %s", p)
			}
			return err
		})
	})

	if moved != files || reads < 100 {
		t.Errorf("%d of %d files moved after %v, with %d reads", moved, files, b.w.Sched.Elapsed(), reads)
	}
}
