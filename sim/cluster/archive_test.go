package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestReadContinuesAfterArchive checks that an open file stays readable after a policy moves it,
// and that the read fails with Stale if the archived copy has changed.
func TestReadContinuesAfterArchive(t *testing.T) {
	b := newTestCluster(t, 12, Config{Masters: 1, Workers: 2, Jobs: true})
	content := bytes.Repeat([]byte("0123456789abcdef"), 3<<16) // 3 MiB
	files := map[dfs.Path]*client.File{"/data/kept": nil, "/data/changed": nil}
	b.step("start reading", func(ctx context.Context) error {
		if err := admin.For(b.client).Mount(ctx, admin.Mount{Path: "/cold", URI: storeURI}); err != nil {
			return err
		}

		for p := range files {
			if err := b.client.WriteFile(ctx, string(p), content, client.WithParents(),
				client.WithWriteType(dfs.WriteThrough)); err != nil {
				return err
			}

			f, err := b.client.Open(context.Background(), string(p))
			if err != nil {
				return err
			}

			files[p] = f
			if _, err := f.ReadAt(make([]byte, 10), 5); err != nil {
				return err
			}
		}

		_, err := admin.For(b.client).PutPolicy(ctx,
			&proto.Policy{Name: "old", Pattern: "/data", MoveTo: "/cold/archive"}, "")
		return err
	})

	b.advance(20 * time.Second)
	b.step("read on", func(ctx context.Context) error {
		if err := b.client.WriteFile(ctx, "/cold/archive/data/changed", content[:1<<20]); err != nil {
			return err
		}

		rest := make([]byte, len(content)-10)
		if n, err := files["/data/kept"].ReadAt(rest, 10); err != nil || !bytes.Equal(rest[:n], content[10:]) {
			return fmt.Errorf("read of the remainder returned %d bytes, %w", n, err)
		}
		if s := files["/data/kept"].Status(); s.Path != "/cold/archive/data/kept" {
			return fmt.Errorf("read from %s, want the archive", s.Path)
		}
		if n, err := files["/data/changed"].ReadAt(rest, 10); !dfs.IsKind(err, dfs.Stale) {
			return fmt.Errorf("read of the changed file returned %d bytes, %w; want Stale", n, err)
		}
		return nil
	})
}
