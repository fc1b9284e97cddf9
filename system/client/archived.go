package client

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
)

// This file is about files whose content a policy has moved to another store, and of which a link is left (dfs.MovedXattr). Whoever copies, loads or
// judges such a file means its content.

// Content is the status of what has the bytes of s: s itself, unless a policy has moved them. NotFound: they are gone from there.
// No other link is followed: who owns the content could put one in its place, and have the superuser copy what he may not read.
func (c *Client) Content(ctx context.Context, s *dfs.FileStatus, opts ...Option) (*dfs.FileStatus, error) {
	const op = "find the moved content of"
	link := s.Path
	for range maxLinks {
		if !s.Moved() {
			return s, nil
		}
		to, err := dfs.ParsePath(s.Symlink())
		if err == nil {
			s, err = c.Stat(ctx, to, opts...)
		}
		if err == nil && s.IsDir() {
			err = dfs.Errorf(dfs.NotFound, op, string(to), "a directory is in its place")
		}
		if err != nil {
			return nil, dfs.Wrap(err, op, string(link))
		}
	}
	return nil, dfs.Errorf(dfs.InvalidArgument, op, string(link), "%d links lead to each other, or in a circle", maxLinks)
}

// Archived lists what is kept for a link alone, in the order of the way: links that further policies have left, and last the content. Each of them
// names the one before it (dfs.ArchivedXattr), which only the superuser can bring about: so it can be acted on with higher rights than
// those of the link's owner. It is empty for every other file, and when the content's mount has been unmounted since.
func (c *Client) Archived(ctx context.Context, s *dfs.FileStatus, opts ...Option) (way []*dfs.FileStatus, err error) {
	for s.Moved() && len(way) < maxLinks {
		to, err := dfs.ParsePath(s.Symlink())
		if err != nil {
			break // no policy has made it
		}
		next, err := c.Stat(ctx, to, opts...)
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			break
		}
		if err != nil {
			return nil, dfs.Wrap(err, "find the moved content of", string(s.Path))
		}
		if _, link := next.ArchivedFor(); link != s.ID {
			break
		}
		way, s = append(way, next), next
	}
	return way, nil
}
