package objectstore

import (
	"context"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

const opRemove = "remove"

// deleteParallelism is the number of objects that one call deletes at a time without a batch.
const deleteParallelism = 32

// delete deletes a key. A missing key is not an error.
func (s *Store) delete(ctx context.Context, op, key string) error {
	return s.deleteVersion(ctx, op, key, "")
}

// deleteVersion is like delete, but asks the server to keep an object that does not have the given
// version, unless that is empty. That the server keeps it is not an error.
func (s *Store) deleteVersion(ctx context.Context, op, key, version string) error {
	err := s.convert(s.bucket().Delete(ctx, key, version), op, key)
	if dfs.IsKind(err, dfs.NotFound) || (version != "" && dfs.IsKind(err, dfs.Conflict)) {
		return nil
	}
	return err
}

// removeObject deletes the object e at path. If the outcome is unknown, its error wraps a
// ufs.RemovalError.
func (s *Store) removeObject(ctx context.Context, path string, e ufs.Entry) error {
	var requests requestTrace
	cause := s.bucket().Delete(requests.attach(ctx), s.key(path), "")
	err := s.convert(cause, "remove", s.key(path))
	switch {
	case err == nil || dfs.IsKind(err, dfs.NotFound):
		return nil
	case requests.mayHaveApplied(s.bucket(), cause):
		return withCause(err, &ufs.RemovalError{Entry: e, Hashed: s.cfg.MD5Versions})
	}
	return err
}

// deleteHidden deletes one of Forebay's own objects, and tries to leave no old version of it.
func (s *Store) deleteHidden(ctx context.Context, key string) error {
	if purger, ok := s.bucket().(VersionPurger); ok && purger.PurgeVersions(ctx, key) {
		return nil
	}
	return s.delete(ctx, "remove", key)
}

// RemoveFiles implements ufs.BatchRemover.
func (s *Store) RemoveFiles(ctx context.Context, files []ufs.Removal) error {
	var left []*ufs.Removal
	for i := range files {
		if err := ufs.CheckFilePath(opRemove, strings.TrimSuffix(files[i].Path, "/")); err != nil {
			return err
		}
		if !files[i].Done {
			left = append(left, &files[i])
		}
	}

	for batch := range slices.Chunk(left, ufs.RemoveBatchFiles) {
		if err := s.removeBatch(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// removeBatch removes up to ufs.RemoveBatchFiles files. Of their errors, it prefers one that is
// transient, so that a retry finds out about all.
func (s *Store) removeBatch(ctx context.Context, files []*ufs.Removal) (failure error) {
	objects := make([]Object, len(files))
	for i, f := range files {
		objects[i].Key = s.key(f.Path)
	}

	began := s.h.Now()
	var requests requestTrace
	for i, err := range s.deleteObjects(requests.attach(ctx), opRemove, objects, true) {
		f := files[i]
		f.Done = err == nil
		if err != nil && f.Tried.IsZero() && transient(err) && requests.mayHaveApplied(s.bucket(), err) {
			f.Tried = began
		}
		if failure == nil || transient(err) {
			failure = err
		}
	}
	return failure
}

// deleteObjects deletes up to ufs.RemoveBatchFiles objects, and returns the error for each. If
// batch is set and the bucket allows, that takes one request, which has no conditions. Otherwise
// each object is passed to deleteVersion.
func (s *Store) deleteObjects(ctx context.Context, op string, objects []Object, batch bool) []error {
	errs := make([]error, len(objects))
	if deleter, ok := s.bucket().(BatchDeleter); ok && batch && len(objects) > 1 {
		keys := make([]string, len(objects))
		for i, o := range objects {
			keys[i] = o.Key
		}

		if failures, supported := deleter.DeleteBatch(ctx, keys); supported {
			for i, key := range keys {
				if err := s.convert(failures[key], op, key); !dfs.IsKind(err, dfs.NotFound) {
					errs[i] = err
				}
			}
			return errs
		}
	}

	group := host.NewGroup(s.h, deleteParallelism)
	for i, o := range objects {
		err := group.Go(ctx, "objectstore-delete", func() error {
			errs[i] = s.deleteVersion(ctx, op, o.Key, o.Version)
			return nil
		})
		if err != nil {
			errs[i] = dfs.Wrap(err, op, s.path(o.Key))
		}
	}

	_ = group.Wait(context.WithoutCancel(ctx)) // The errors are in errs.
	return errs
}
