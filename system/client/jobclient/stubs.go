package jobclient

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
)

// Content returns the status of the file that holds the data of s: s itself, or the target if s is
// a stub (see dfs.MovedXattr). It returns NotFound if the target is gone.
//
// It follows no other symbolic links, because an owner could use one to make the superuser copy a
// file that the owner may not read.
func (c *Client) Content(ctx context.Context, s *dfs.FileStatus, opts ...client.Option) (*dfs.FileStatus, error) {
	const op = "find the moved content of"
	link := s.Path
	for range session.MaxLinks {
		if !s.Moved() {
			return s, nil
		}
		to, err := dfs.ParsePath(s.Symlink())
		if err == nil {
			s, err = c.client.Stat(ctx, string(to), opts...)
		}
		if err == nil && s.IsDir() {
			err = dfs.Errorf(dfs.NotFound, op, string(to), "a directory is in its place")
		}
		if err != nil {
			return nil, dfs.Wrap(err, op, string(link))
		}
	}
	return nil, dfs.Errorf(dfs.InvalidArgument, op, string(link), "more than %d levels of symbolic links",
		session.MaxLinks)
}

// Archived returns the chain of files that exist only for the stub s: further stubs, and finally
// the data. Each refers back to its predecessor with dfs.ArchivedXattr, which only the superuser
// can set, so the caller may act on them with the superuser's permissions. The chain is empty if s
// is not a stub or its target's under store was unmounted.
func (c *Client) Archived(
	ctx context.Context, s *dfs.FileStatus, opts ...client.Option,
) (chain []*dfs.FileStatus, err error) {
	for s.Moved() && len(chain) < session.MaxLinks {
		to, err := dfs.ParsePath(s.Symlink())
		if err != nil {
			break // It was not created by a policy.
		}
		next, err := c.client.Stat(ctx, string(to), opts...)
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			break
		}
		if err != nil {
			return nil, dfs.Wrap(err, "find the moved content of", string(s.Path))
		}
		if _, link := next.ArchivedFor(); link != s.ID {
			break
		}
		chain, s = append(chain, next), next
	}
	return chain, nil
}
