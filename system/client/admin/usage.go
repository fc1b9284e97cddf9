package admin

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// Usage is the total size of a directory tree.
type Usage struct {
	Path        string `json:"path"`
	Files       int64  `json:"files"`
	Directories int64  `json:"directories"`
	// Bytes is the sum of the files' lengths, regardless of replication.
	Bytes int64 `json:"bytes"`
	// CachedBytes is zero unless client.WithLocations was given.
	CachedBytes int64 `json:"cachedBytes"`
}

// DiskUsage walks the tree at path and sums it up, counting path itself. It fails at the first
// directory that it cannot list, since an incomplete sum would be wrong. The options are those of
// Client.WalkDir.
func DiskUsage(ctx context.Context, c *client.Client, path dfs.Path, opts ...client.Option) (Usage, error) {
	u := Usage{Path: string(path)}
	err := c.WalkDir(ctx, string(path), func(_ string, s *dfs.FileStatus, err error) error {
		switch {
		case err != nil:
			return err
		case s.IsDir():
			u.Directories++
		default:
			u.Files++
			u.Bytes += s.Length
			u.CachedBytes += s.CachedBytes
		}
		return nil
	}, opts...)
	return u, err
}
