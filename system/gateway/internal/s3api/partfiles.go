package s3api

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"github.com/versity/versitygw/s3err"
	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// This file keeps the parts of an upload as files, for an under store that cannot take them as parts.
// To complete the upload, the store concatenates them if it can, and otherwise a worker does.

// maxCachedParts is the most parts that an object of 64 MiB can have. A worker can cache such
// an object by copying its cached parts, but must fetch a larger one.
const maxCachedParts = 13

// partName returns the name of a part's file. It includes the upload's ID, so that no other file
// is taken for a part if a user renames another directory to u.Dir.
func (u upload) partName(number int) string { return fmt.Sprintf("%05d.%s", number, u.ID) }

// partNumber is the inverse of partName.
func (u upload) partNumber(name string) (number int, ok bool) {
	digits, ok := strings.CutSuffix(name, "."+u.ID)
	number, err := strconv.Atoi(digits)
	return number, ok && err == nil
}

// partWriteType returns the write type of the part with the given number.
func (r *request) partWriteType(number int32) dfs.WriteType {
	switch {
	case r.WriteType == dfs.WriteMustCache:
		return dfs.WriteMustCache
	case r.WriteType == dfs.WriteThrough || number > maxCachedParts:
		return dfs.WriteThrough
	}
	return dfs.WriteCacheThrough
}

// writePartFile writes the data of d as a part of u.
func (r *request) writePartFile(u upload, number int32, d *digest, withheld uint32) error {
	put := object.Put{Path: u.Dir.Join(u.partName(int(number))), Body: d, Xattrs: func() map[string][]byte {
		return xattrsOf(d.etag(), metadata{Checksum: d.checksum(), Withheld: withheld})
	}}
	put.Mode = new(privateFileMode)
	put.Options = []client.CreateOption{client.WithWriteType(r.partWriteType(number))}

	// A part is encrypted like its object. It does not get the class, which may forbid reading it.
	if storage := u.Properties.Storage; storage.Encryption != "" {
		storage.Class = ""
		put.Options = append(put.Options, client.WithProperties(dfs.Properties{Storage: storage}))
	}

	_, err := put.Do(r.ctx, r.c.Client)
	return err
}

// partFiles is request.parts for an upload that has a directory.
func (r *request) partFiles(u upload, after int) iter.Seq2[part, error] {
	return func(yield func(part, error) bool) {
		for s, err := range r.c.List(r.ctx, string(u.Dir), client.WithResumeAfter(u.partName(min(after, maxParts)))) {
			if object.IsAbsent(err) {
				err = s3err.GetNoSuchUploadErr(u.ID)
			}
			if err != nil {
				yield(part{}, err)
				return
			}

			// Skip a part that another user may have written, or that another program has changed.
			// Such a change drops the ETag attribute.
			number, ok := u.partNumber(s.Name)
			own := (s.Owner == u.Initiator.User || s.Owner == r.c.Identity().User) && s.Mode&0o022 == 0
			if !ok || !own || s.Xattr[object.ETagXattr] == nil {
				continue
			}

			m := metadataOf(s)
			p := part{
				Number: number, ETag: etagOf(s), Size: s.Length, Written: s.ModTime, Checksum: m.Checksum,
				Withheld: m.Withheld, file: s,
			}
			if !yield(p, nil) {
				return
			}
		}
	}
}

// createDirectory records u and creates the directory for its parts. It creates that directory in the
// highest ancestor of target that is in the same bucket and under store and that the caller may
// write to. There the parts are least likely to disturb other programs, or to count toward the same
// quota as the finished object.
func (r *request) createDirectory(u upload, target dfs.Path) error {
	scope := r.c.Identity().Scope
	if scope.Path != "" { // The parts must be within the scope, which may be a prefix without keys.
		if err := r.c.Mkdir(r.ctx, string(scope.Path), client.WithParents()); err != nil {
			return err
		}
	}

	var places []dfs.Path
	dir := dfs.Root
	for _, name := range target.Parent().Components() {
		dir = dir.Join(name)
		s, err := r.c.Stat(r.ctx, string(dir))
		if object.IsAbsent(err) {
			break
		} else if err != nil {
			return err
		} else if !s.IsDir() {
			return s3err.GetAPIError(s3err.ErrObjectParentIsFile)
		} else if s.Snapshot != nil {
			return dfs.Errorf(dfs.ReadOnly, "upload to", string(target), "dataset snapshots are read-only")
		} else if s.MountPoint {
			places = nil
		}

		if scope.Contains(dir) {
			places = append(places, dir)
		}
	}

	var err error = s3err.GetBucketErr(s3err.ErrNoSuchBucket, r.bucket.Name())
	for _, dir := range places {
		u.Dir = dir.Join(uploadPrefix + u.ID)
		if err := r.uploads.Put(r.ctx, u.recordKey(), encode(u)); err != nil {
			// The record is written before the directory, so that expiry can find every directory.
			return err
		}
		if err = r.c.Mkdir(r.ctx, string(u.Dir), client.WithMode(privateDirectoryMode)); err == nil {
			return nil
		} else if !dfs.IsKind(err, dfs.PermissionDenied) {
			break
		}
	}

	// If the cleanup fails, the upload expires.
	if u.Dir == "" || dfs.IsKind(err, dfs.PermissionDenied) {
		_ = r.removeRecord(u)
	} else {
		_ = r.removeDirectory(u)
	}
	return err
}

// maxRemovalPasses limits how often removeDirectory looks for parts that have arrived meanwhile.
const maxRemovalPasses = 4

// removeDirectory removes the parts of u with the caller's permissions, and then its record.
func (r *request) removeDirectory(u upload) error {
	err := r.removeParts(u)
	for pass := 1; pass < maxRemovalPasses && dfs.IsKind(err, dfs.NotEmpty); pass++ {
		err = r.removeParts(u, client.WithSyncInterval(0))
	}

	if err != nil && !object.IsAbsent(err) {
		return err
	}
	return r.removeRecord(u)
}

// removeParts removes the parts of u, and then their directory. The removal is not recursive,
// because any user who may write to the parent can rename one of the caller's trees to u.Dir.
func (r *request) removeParts(u upload, opts ...client.ListOption) error {
	var removals errgroup.Group
	removals.SetLimit(concurrentDeletes)

	for s, err := range r.c.List(r.ctx, string(u.Dir), opts...) {
		if err != nil {
			return cmp.Or(removals.Wait(), err)
		}
		if _, ok := u.partNumber(s.Name); !ok {
			continue
		}

		removals.Go(func() error {
			if err := r.c.Remove(r.ctx, string(s.Path), client.RemoveOptions{FileOnly: true}); !object.IsAbsent(err) {
				return err
			}
			return nil
		})
	}

	if err := removals.Wait(); err != nil {
		return err
	}
	return r.c.Remove(r.ctx, string(u.Dir), client.RemoveOptions{DirectoryOnly: true})
}

// errCompleted means that an earlier request has completed the upload.
var errCompleted = errors.New("the upload is complete")

// concatenate writes the files of parts with put, and removes the upload.
func (r *request) concatenate(u upload, put object.Put, parts []part, c conditions) (*dfs.FileStatus, error) {
	var sources []client.Source
	for _, part := range parts {
		sources = append(sources, object.Whole(part.file))
	}

	put.Prepare = func(current *dfs.FileStatus) ([]client.Source, error) {
		if current != nil && metadataOf(current).Upload == u.ID {
			return nil, errCompleted
		}
		return sources, c.check(current)
	}

	s, err := r.put(put, conditions{})
	if err == nil || errors.Is(err, errCompleted) {
		if err := r.removeDirectory(u); err != nil {
			r.Log.Warn("cannot remove the parts of a completed upload; they will expire", "directory",
				u.Dir, "error", err)
		}
	}
	return s, err
}
