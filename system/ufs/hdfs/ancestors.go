package hdfs

import (
	"context"
	"path"
	"time"

	"github.com/forebay/forebay/system/ufs"
)

// ancestorsMaxAge is how long the permissions above the root are reused. Reading them takes a
// request for each directory.
const ancestorsMaxAge = time.Minute

type knownAncestors struct {
	entries []ufs.Entry
	read    time.Time
}

// Ancestors implements ufs.Nested.
func (s *Store) Ancestors(ctx context.Context) ([]ufs.Entry, error) {
	now := s.h.Now()
	if known := s.ancestors.Load(); known != nil && now.Sub(known.read).Abs() < ancestorsMaxAge {
		return known.entries, nil
	}

	var ancestors []ufs.Entry
	for name := path.Join("/", s.root); name != "/"; {
		name = path.Dir(name)
		e, err := s.describeAncestor(ctx, name)
		if err != nil {
			return nil, err
		}
		ancestors = append(ancestors, e)
	}

	s.ancestors.Store(&knownAncestors{ancestors, now})
	return ancestors, nil
}

// describeAncestor returns the entry of the directory with an absolute name in HDFS.
func (s *Store) describeAncestor(ctx context.Context, name string) (ufs.Entry, error) {
	var e ufs.Entry
	err := s.do(ctx, "check the directories above", "", func(c *client) error {
		st, err := c.stat(name)
		if err != nil {
			return err
		}

		e = entryOf("", st)
		if !hasACL(st) {
			return nil
		}
		return c.addACLs(&e, name)
	})
	if err != nil {
		return ufs.Entry{}, err
	}
	return e, nil
}
