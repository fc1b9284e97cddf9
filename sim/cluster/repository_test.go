package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// TestSnapshotRepositoryIsReserved checks that the namespace neither shows, creates nor removes a
// repository of dataset snapshots.
func TestSnapshotRepositoryIsReserved(t *testing.T) {
	const name = ufs.SnapshotRepository
	for _, bucket := range []bool{true, false} {
		s := newStoppedChange(t, "", bucket)
		s.put("top/only/" + name + "/chunks/x")
		s.put("top/a")
		now := client.WithSyncInterval(0)

		s.withClient("look", func(ctx context.Context, c *client.Client) error {
			for _, p := range []string{name + "/chunks/x", name + "/chunks", name} {
				if _, err := c.Stat(ctx, "/m/top/only/"+p, now); !dfs.IsKind(err, dfs.NotFound) {
					t.Errorf("stat %s: %v", p, err)
				}
				for _, err := range c.List(ctx, "/m/top/only/"+p, now) {
					if !dfs.IsKind(err, dfs.NotFound) {
						t.Errorf("list %s: %v", p, err)
					}
				}
			}

			unmappable := client.WithUnmappable(func(u dfs.Unmappable) { t.Errorf("unmappable: %v", u) })
			for e, err := range c.List(ctx, "/m/top/only", now, unmappable) {
				t.Errorf("listed %v, %v", e, err)
			}
			return nil
		})

		s.withClient("create", func(ctx context.Context, c *client.Client) error {
			through := client.WithWriteType(dfs.WriteThrough)
			for _, rel := range []string{name, strings.ToUpper(name), name + ". ", "\u200c" + name, name + "/sub"} {
				p := "/m/" + rel
				for i, err := range []error{
					c.Mkdir(ctx, p, through), c.Symlink(ctx, "d", p), c.WriteFile(ctx, p, nil, through),
					c.WriteFile(ctx, p, nil, through, client.WithAtomic()), c.Rename(ctx, "/m/d", p),
				} {
					if _, absent := s.under.Peek(strings.TrimSuffix(rel, "/sub")); err == nil || absent == nil {
						t.Errorf("operation %d has created %q: %v", i, p, err)
					}
				}
			}
			return nil
		})

		s.withClient("remove and rename", func(ctx context.Context, c *client.Client) error {
			for _, err := range []error{
				c.Remove(ctx, "/m/top/only", client.RemoveOptions{}),
				c.Remove(ctx, "/m/top", client.RemoveOptions{Recursive: true, Force: true}),
			} {
				if !dfs.IsKind(err, dfs.NotEmpty) || !strings.Contains(fmt.Sprint(err), name) {
					t.Errorf("remove: %v", err)
				}
			}

			if err := c.Rename(ctx, "/m/d", "/m/top/only"); !dfs.IsKind(err, dfs.NotEmpty) {
				t.Errorf("replace: %v", err)
			}

			err := c.Rename(ctx, "/m/top", "/m/new")
			_, fileErr := s.under.Peek("new/a")
			_, chunkErr := s.under.Peek("new/only/" + name + "/chunks/x")
			return errors.Join(err, fileErr, chunkErr)
		})
	}
}

// TestBucketVersions checks that the simulated bucket keeps a version until it expires.
func TestBucketVersions(t *testing.T) {
	s := newStoppedChange(t, "", true)
	s.under.KeepVersions()

	s.step("use versions", func(ctx context.Context) error {
		under := s.under.On(s.n)
		e := ufstest.Put(ctx, t, under, "d/f", []byte("old"))
		v := ufs.ObjectVersion{Path: "d/f", Fingerprint: e.Fingerprint, Size: e.Size}
		found, err := ufs.FindVersions(ctx, under, []ufs.ObjectVersion{v})
		if err := errors.Join(err, under.Rename(ctx, "d", "e", ufs.RenameOptions{})); err != nil {
			return err
		}

		v.ID = found[0].ID
		ufstest.CheckVersion(ctx, t, under, v, "old")
		s.under.ExpireVersions("d")
		if _, err := ufs.OpenVersion(ctx, under, v.Path, v.ID, 0, 1); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("an expired version: %v", err)
		}
		return nil
	})
}
