package s3api

import (
	"context"
	"strings"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3err"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
)

// inSnapshot implements store.inSnapshot. It tries only the first possible root, which bounds the
// cost of a request that has not been authenticated.
func inSnapshot(ctx context.Context, own *client.Client, p dfs.Path) bool {
	for root := range snapshot.PossibleRoots(p) {
		s, err := own.Stat(ctx, string(root), client.WithoutSync())
		return err == nil && s.Snapshot != nil
	}
	return false
}

// missingAt is like missing for the key with the path p.
func (r *request) missingAt(bucket, p dfs.Path) error {
	if r.inSnapshot(p) {
		return s3err.GetAPIError(s3err.ErrNoSuchKey)
	}
	return r.missing(bucket)
}

// listsSnapshot reports whether a request lists a prefix within a dataset snapshot.
func (b *store) listsSnapshot(ctx context.Context, bucket string) bool {
	request, ok := ctx.(*fasthttp.RequestCtx)
	if !ok || !request.IsGet() || parameter(ctx, "acl") != nil || dfs.CheckName(bucket) != nil {
		return false
	}

	p, _, err := pathOf(dfs.Root.Join(bucket), text(parameter(ctx, "prefix")))
	return err == nil && b.inSnapshot(p)
}

// hides reports whether e, an entry of the directory with the given key, is a dataset snapshot that
// the prefix does not ask for. The walk meets those in a store's own .snapshot directory.
func (l *lister) hides(e *dfs.FileStatus, key string) bool {
	return snapshot.IsRoot(e) && !strings.HasPrefix(l.prefix, key)
}

// statListed returns the status of p, or NotFound if a listing of its directory would not have it.
func (l *lister) statListed(p dfs.Path) (*dfs.FileStatus, error) {
	if p.Name() != snapshot.DirName {
		return l.c.Stat(l.ctx, string(p), client.WithoutSync())
	}

	const justBefore = ".snapshos\U0010ffff"
	for s, err := range l.c.List(l.ctx, string(p.Parent()), client.WithResumeAfter(justBefore)) {
		if err != nil || s.Name == snapshot.DirName {
			return s, err
		}
		if s.Name > snapshot.DirName {
			break
		}
	}
	return nil, dfs.Errorf(dfs.NotFound, "list", string(p), "its directory does not list it")
}
