package jobclient

import (
	"context"
	"path"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/dfs"
)

// maxStubs limits the chain of stubs of a file that was moved repeatedly.
const maxStubs = 40

// Content returns the status of the file that holds the data of s. That is s itself, unless s is a
// stub: a symbolic link that a policy left behind when it moved the file (see dfs.MovedXattr).
// Content returns NotFound if the stub's target is gone.
//
// It follows no other symbolic links, because a user could create one to make a job that runs as
// the superuser copy a file that the user may not read.
func (c *Client) Content(ctx context.Context, s *dfs.FileStatus, opts ...client.StatOption) (*dfs.FileStatus, error) {
	const op = "find the moved content of"
	link := s.Path
	for range maxStubs {
		if !s.Moved() {
			return s, nil
		}

		stub := s.ID
		to, err := dfs.ParsePath(s.Symlink())
		if err == nil {
			s, err = parts.NoFollow(c.client).Stat(ctx, string(to), opts...)
		}
		if err == nil && s.IsDir() {
			err = dfs.Errorf(dfs.NotFound, op, string(to), "a directory is in its place")
		}
		if err != nil {
			return nil, dfs.Wrap(err, op, string(link))
		}
		if _, own := s.ArchivedFor(); own != 0 && own != stub {
			return nil, dfs.Errorf(dfs.NotFound, op, string(link), "%s now holds another archived file", to)
		}
	}

	return nil, dfs.Errorf(dfs.InvalidArgument, op, string(link), "more than %d levels of symbolic links",
		maxStubs)
}

// Archived returns the files to which a policy moved the data of s, where s is the symbolic link
// (stub) that the policy left behind. If the data was moved several times, the chain has further
// stubs and ends with the data.
//
// Each file in the chain names its predecessor in dfs.ArchivedXattr, which only the superuser can
// set, so the caller may safely act on these files as the superuser. The chain is empty if s is not
// a stub, or if its target's under store was unmounted.
func (c *Client) Archived(
	ctx context.Context, s *dfs.FileStatus, opts ...client.StatOption,
) (chain []*dfs.FileStatus, err error) {
	for s.Moved() && len(chain) < maxStubs {
		to, err := dfs.ParsePath(s.Symlink())
		if err != nil {
			break // A policy would have written an absolute target, so this link is not a stub.
		}

		next, err := parts.NoFollow(c.client).Stat(ctx, string(to), opts...)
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

// CheckReplace returns InvalidArgument if a symbolic link leads to the entry at target.
// Replacing that with the link would destroy the data.
func (c *Client) CheckReplace(ctx context.Context, link *dfs.FileStatus, target dfs.Path) error {
	replaced, err := c.client.Stat(ctx, string(target))
	if dfs.IsKind(err, dfs.NotFound) {
		return nil
	} else if err != nil {
		return err
	}

	next := link.Symlink() // It may be another link, which Resolve would pass.
	if !path.IsAbs(next) {
		next = path.Join(string(link.Path.Parent()), next)
	}

	content, err := c.client.Resolve(ctx, string(link.Path))
	if path.Clean(next) == string(replaced.Path) || (err == nil && content.Path == replaced.Path) {
		return dfs.Errorf(dfs.InvalidArgument, "copy or move", string(link.Path),
			"it is a link to %s, which it would replace: remove the link, or choose another target", target)
	}

	broken := []dfs.Kind{dfs.NotFound, dfs.NotDirectory, dfs.InvalidArgument, dfs.NameTooLong, dfs.PermissionDenied}
	if slices.Contains(broken, dfs.KindOf(err)) {
		return nil
	}
	return err
}
