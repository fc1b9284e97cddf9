package objectstore

import (
	"context"

	"github.com/forebay/forebay/system/ufs"
)

// enforces reports whether the server is known to enforce c in a Put.
func (s *Store) enforces(context.Context, ufs.Condition) bool { return false }

// CheckWrite implements ufs.WriteChecker. It always uses the same key, so that at most one object
// remains in a directory if deletes are denied.
func (s *Store) CheckWrite(ctx context.Context, dir string, data []byte) error {
	const op = "test write access"
	key := s.dirKey(dir) + probePrefix + "write"
	if _, err := s.bucket.Put(ctx, key, &Body{Data: data}, ufs.Condition{}); err != nil {
		return s.convertForBucket(err, op, key)
	}

	ctx, cancel := s.h.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	_ = s.delete(ctx, op, key) // Writing needs no right to delete.
	return nil
}
