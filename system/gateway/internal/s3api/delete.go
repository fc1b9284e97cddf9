package s3api

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"
	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// DeleteObject removes an object. A key that does not exist is no error.
func (b *store) DeleteObject(ctx context.Context, in *s3.DeleteObjectInput) (*s3.DeleteObjectOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (*s3.DeleteObjectOutput, error) {
		c, err := deleteConditions(ctx)
		if err != nil {
			return nil, err
		}
		return &s3.DeleteObjectOutput{}, r.removeKeys([]deletion{{text(in.Key), text(in.VersionId), c}})[0]
	})
}

// DeleteObjects reports the outcome for each object. versitygw limits their number, and applies the
// quiet mode.
func (b *store) DeleteObjects(ctx context.Context, in *s3.DeleteObjectsInput) (s3response.DeleteResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.DeleteResult, _ error) {
		var keys []deletion
		for _, o := range in.Delete.Objects {
			keys = append(keys, deletion{text(o.Key), text(o.VersionId), backend.ObjectDeletePreconditions{
				IfMatch: backend.TrimEtag(o.ETag), IfMatchLastModTime: o.LastModifiedTime, IfMatchSize: o.Size,
			}})
		}

		for i, err := range r.removeKeys(keys) {
			o := in.Delete.Objects[i]
			if failure, ok := errors.AsType[s3err.S3Error](r.convert(err)); ok {
				e := failure.BaseError()
				out.Error = append(out.Error, types.Error{
					Key: o.Key, VersionId: o.VersionId, Code: &e.Code, Message: &e.Description,
				})
			} else {
				out.Deleted = append(out.Deleted, types.DeletedObject{Key: o.Key, VersionId: o.VersionId})
			}
		}
		return out, nil
	})
}

// deletion is a key to be removed.
type deletion struct {
	key, version string
	conditions   backend.ObjectDeletePreconditions
}

// concurrentDeletes is the number of keys that one request looks up or removes at a time.
const concurrentDeletes = 32

// forEach calls do concurrently with the elements of a slice and their indexes.
func forEach[T any](elements []T, do func(int, T)) {
	var group errgroup.Group
	group.SetLimit(concurrentDeletes)
	for i, e := range elements {
		group.Go(func() error { do(i, e); return nil })
	}
	_ = group.Wait() // No call fails.
}

// removeKeys removes objects, prunes their directories, and returns an error or nil for each. Plain
// files go first and together, and then the deepest keys, so that a directory's key finds it empty.
func (r *request) removeKeys(keys []deletion) []error {
	found := make([]*dfs.FileStatus, len(keys))
	forEach(keys, func(i int, d deletion) { found[i] = r.plainFile(d) })

	errs := make([]error, len(keys))
	files := slices.DeleteFunc(slices.Clone(found), func(s *dfs.FileStatus) bool { return s == nil })
	results := r.c.RemoveFiles(r.ctx, files)
	emptied, others := map[dfs.Path]bool{}, map[int][]int{}
	for i, s := range found {
		if s == nil {
			depth := strings.Count(strings.TrimSuffix(keys[i].key, "/"), "/")
			others[depth] = append(others[depth], i)
			continue
		}

		if errs[i], results = results[0], results[1:]; errs[i] == nil || object.IsAbsent(errs[i]) {
			errs[i], emptied[s.Path.Parent()] = nil, true
		}
	}

	for _, depth := range slices.Backward(slices.Sorted(maps.Keys(others))) {
		forEach(others[depth], func(_, i int) { errs[i] = r.remove(keys[i].key, keys[i].version, keys[i].conditions) })
	}
	forEach(slices.Sorted(maps.Keys(emptied)), func(_ int, dir dfs.Path) { r.prune(dir) })
	return errs
}

// plainFile returns the file of a deletion without conditions, or nil. Its status may be as old as
// the sync interval, because the under store removes whichever version it has.
func (r *request) plainFile(d deletion) *dfs.FileStatus {
	p, isDir, err := pathOf(r.bucket, d.key)
	if err != nil || isDir || checkVersion(d.version) != nil || d.conditions != (backend.ObjectDeletePreconditions{}) {
		return nil
	}

	s, err := r.c.Stat(r.ctx, string(p), client.AsBulkWork())
	if err != nil || s.IsDir() || !s.Completed {
		return nil
	}
	return s
}

// remove removes an object, and prunes its directories.
func (r *request) remove(key, version string, c backend.ObjectDeletePreconditions) error {
	p, isDir, invalid := pathOf(r.bucket, key)
	if err := cmp.Or(checkVersion(version), invalid); err != nil { // The under store may have such a key.
		return err
	}

	s, err := r.c.Stat(r.ctx, string(p))
	if object.IsAbsent(err) { // Success must mean that the under store does not have the object either.
		s, err = r.c.Stat(r.ctx, string(p), client.WithSyncInterval(0))
	}

	if err == nil && s.IsDir() && !isDir {
		return r.checkShadowed(p, false)
	}
	if object.IsAbsent(err) || (err == nil && (s.IsDir() != isDir || (!isDir && !s.Completed))) {
		return nil
	} else if err != nil {
		return err
	}

	o := client.RemoveOptions{DirectoryOnly: isDir, FileOnly: !isDir}
	if text(c.IfMatch) == "*" {
		c.IfMatch = nil
	}

	if c != (backend.ObjectDeletePreconditions{}) {
		if err := backend.EvaluateObjectDeletePreconditions(etagFor(s, c.IfMatch), s.ModTime, s.Length, c); err != nil {
			return err
		}
		o.Only = s.File()
	}

	switch err = r.c.Remove(r.ctx, string(p), o); {
	case isDir && (dfs.IsKind(err, dfs.NotEmpty) || s.MountPoint): // The directory remains as a prefix of other keys.
		if err := r.checkShadowed(p, true); err != nil || s.Xattr[metadataXattr] == nil {
			return err
		}
		return cmp.Or(r.removeXattr(p, dfs.PropertiesXattr), r.removeXattr(p, metadataXattr))
	case err != nil && !object.IsAbsent(err):
		return err
	}

	r.prune(p.Parent())
	return nil
}
