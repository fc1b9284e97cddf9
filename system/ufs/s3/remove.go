package s3

import (
	"context"
	"slices"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
)

// Remove implements ufs.Store.
// Remove of a directory looks and then deletes: an object that is made below it in between stays, and so then does the
// directory. Removing the last object of a directory that has no marker removes the directory, since only keys make
// one.
func (s *Store) Remove(ctx context.Context, path string) error {
	if err := s.begin(ctx, "remove", path); err != nil {
		return err
	}
	if path == "" {
		return dfs.Errorf(dfs.InvalidArgument, "remove", path, "the root stays: unmount the store instead")
	}
	e, err := s.Stat(ctx, path)
	if err != nil {
		return dfs.Wrap(err, "remove", path)
	}
	if !e.Dir {
		return s.delete(ctx, "remove", path, s.key(path))
	}
	marker, staleMark := s.dirKey(path), s.dirKey(path)+renameMark
	keys, err := s.firstKeys(ctx, marker, 3)
	if err != nil {
		return dfs.Wrap(err, "remove", path)
	}
	if slices.ContainsFunc(keys, func(key string) bool { return key != marker && key != staleMark }) {
		return dfs.Errorf(dfs.NotEmpty, "remove", path, "remove what it holds first")
	}
	for _, key := range slices.Backward(keys) {
		if key == marker {
			info, err := s.core.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
			if err == nil && info.Size > 0 {
				return dfs.Errorf(dfs.NotEmpty, "remove", path, "the object %q has content: remove it with an S3 tool first", key)
			}
		}
		if err := s.delete(ctx, "remove", path, key); err != nil {
			return err
		}
	}
	return nil
}

// delete succeeds for a key that is not there, as the protocol has it: who needs to know asks Stat first.
func (s *Store) delete(ctx context.Context, op, path, key string) error {
	return s.convert(s.core.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{}), op, path)
}
