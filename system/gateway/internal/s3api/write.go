package s3api

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// maxPruneRaces limits how often a write is repeated because another request has pruned its
// directory.
const maxPruneRaces = 3

// put writes an object and creates its directories.
func (r *request) put(p object.Put, c conditions) (*dfs.FileStatus, error) {
	if r.private {
		p.Mode = new(privateFileMode)
	}
	if p.Prepare == nil && c != (conditions{}) {
		p.Prepare = func(current *dfs.FileStatus) ([]client.Source, error) { return p.Sources, c.check(current) }
	}

	p.Options = append(p.Options, client.WithImplicitParents())
	s, err := p.Do(r.ctx, r.c.Client)
	if err == nil {
		return s, nil
	}
	if dfs.IsKind(err, dfs.NotFound) { // Another request has pruned a directory just after this one created it.
		err = dfs.Errorf(dfs.Stale, "write", string(p.Path), "%s: try again", dfs.DetailOf(err))
	}
	if p.Prepare != nil && (dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.Conflict)) {
		err = dfs.Errorf(dfs.Incomplete, "write", string(p.Path), "%s", dfs.DetailOf(err))
	}
	return nil, err
}

// putDirectory creates a directory, and marks it as a key.
func (r *request) putDirectory(p dfs.Path, key string, m metadata, properties dfs.Properties, c conditions) error {
	if c != (conditions{}) {
		current, err := r.find(r.bucket, key, "")
		if err != nil && !errors.Is(err, s3err.GetAPIError(s3err.ErrNoSuchKey)) {
			return err
		}
		if err := c.check(current); err != nil {
			return err
		}
	}

	mode := client.XattrAny
	if text(c.ifNoneMatch) == "*" {
		mode = client.XattrCreate
	}

	var err error
	for range maxPruneRaces {
		if err = r.mkdir(p, client.WithImplicitParents()); dfs.IsKind(err, dfs.AlreadyExists) {
			return s3err.GetAPIError(s3err.ErrObjectParentIsFile)
		} else if err == nil {
			err = r.c.SetXattr(r.ctx, string(p), metadataXattr, encode(m), mode)
		}
		if !dfs.IsKind(err, dfs.NotFound) {
			break
		}
	}

	if dfs.IsKind(err, dfs.AlreadyExists) {
		return s3err.GetPreconditionFailedErr(s3err.ConditionIfNoneMatch)
	} else if err != nil {
		return err
	}
	return r.c.SetXattr(r.ctx, string(p), dfs.PropertiesXattr, properties.Encode(), client.XattrAny)
}

// PutObject writes an object.
func (b *store) PutObject(ctx context.Context, in s3response.PutObjectInput) (s3response.PutObjectOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.PutObjectOutput, err error) {
		p, isDir, err := pathOf(r.bucket, text(in.Key))
		if err != nil {
			return out, err
		}

		properties, err := r.newProperties(ctx, p, in, in.Metadata)
		if err != nil {
			return out, err
		}

		d, err := newDigest(uploadedData(ctx, in.Body, *in.ContentLength),
			requestedChecksum(in, in.ChecksumAlgorithm, in.Body))
		if err != nil {
			return out, err
		}

		var m metadata
		c := conditions{in.IfMatch, in.IfNoneMatch}
		xattrs := func() map[string][]byte {
			m.Checksum = d.checksum()
			return xattrsOf(d.etag(), m)
		}
		if isDir && *in.ContentLength > 0 {
			return out, s3err.GetAPIError(s3err.ErrDirectoryObjectContainsData)
		} else if !isDir {
			options := []client.CreateOption{client.WithProperties(properties)}
			_, err = r.put(object.Put{Path: p, Body: d, Xattrs: xattrs, Options: options}, c)
		} else if _, err = io.Copy(io.Discard, d); err == nil {
			m.Checksum = d.checksum()
			err = r.putDirectory(p, text(in.Key), m, properties, c)
		}

		if err != nil {
			return out, err
		}

		reportEncryption(ctx, properties.Storage)
		out = s3response.PutObjectOutput{ETag: d.etag(), Size: in.ContentLength, ChecksumType: m.Checksum.Type}
		m.Checksum.setIn(&out)
		return out, nil
	})
}

// copySource returns the object that the header X-Amz-Copy-Source names.
func (r *request) copySource(source, expectedOwner *string) (*dfs.FileStatus, error) {
	name, key, version, err := backend.ParseCopySource(text(source))
	if err != nil {
		return nil, err
	}

	bucket, err := bucketPath(name)
	if err != nil {
		return nil, err
	}

	if text(expectedOwner) != "" {
		if s, err := r.statBucket(bucket); err == nil && s.Owner != *expectedOwner {
			return nil, s3err.GetAPIError(s3err.ErrAccessDenied)
		}
	}
	return r.find(bucket, key, version)
}

// CopyObject copies an object. If the source is persisted, a worker or the under store copies the
// data; see client.WithSources. The gateway also reads the source if the request asks for another
// checksum algorithm.
func (b *store) CopyObject(ctx context.Context, in s3response.CopyObjectInput) (s3response.CopyObjectOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.CopyObjectOutput, err error) {
		p, isDir, err := pathOf(r.bucket, text(in.Key))
		if err != nil {
			return out, err
		}

		var properties dfs.Properties
		source, err := untilCurrent(func() (*dfs.FileStatus, error) {
			source, err := r.copySource(in.CopySource, in.ExpectedSourceBucketOwner)
			if err == nil {
				err = checkCopySource(ctx, source)
			}
			if err == nil {
				properties, err = r.propertiesOfCopy(ctx, source, p, in)
			}
			return source, err
		})
		if err != nil {
			return out, err
		}

		m := metadataOf(source)
		etag := etagOf(source)
		c := conditions{header(ctx, "If-Match"), header(ctx, "If-None-Match")}
		put := object.Put{Path: p, Xattrs: func() map[string][]byte { return xattrsOf(etag, m) }}
		put.Options = []client.CreateOption{client.WithProperties(properties)}

		if in.ChecksumAlgorithm != "" && in.ChecksumAlgorithm != m.Checksum.Algorithm {
			m.PartChecksums = nil
			m.Checksum, err = r.checksumOf(source, in.ChecksumAlgorithm)
			if err != nil {
				return out, err
			}
		}

		if !source.IsDir() {
			put.Sources = []client.Source{object.Whole(source)}
			// Clients rename by copying, which must not make a private object readable. As with
			// cp, a target that exists keeps its own mode.
			put.Options = append(put.Options, client.WithMode(privateFileMode|source.PlainMode()&0o044))
		}

		if isDir && source.Length > 0 {
			return out, s3err.GetAPIError(s3err.ErrDirectoryObjectContainsData)
		} else if isDir {
			err = r.putDirectory(p, text(in.Key), m, properties, c)
		} else {
			err = r.putCopy(put, source, c)
		}

		if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.Incomplete) {
			// Another program may have changed the source. Let the client's retry see that.
			_, _ = r.c.Stat(r.ctx, string(source.Path), client.WithSyncInterval(0))
		}

		if err == nil && requestedEncryption(ctx) != "" {
			reportEncryption(ctx, properties.Storage)
		}

		out.CopyObjectResult = &s3response.CopyObjectResult{
			ETag: &etag, LastModified: new(r.modTime(p)), ChecksumType: m.Checksum.Type,
		}
		m.Checksum.setIn(out.CopyObjectResult)
		return out, err
	})
}

// putCopy is like put for a copy of source. It reads a file of a dataset snapshot itself, to tell
// lost content from a lost race for the target.
func (r *request) putCopy(p object.Put, source *dfs.FileStatus, c conditions) error {
	if source.Snapshot != nil {
		body, err := object.ReadRange(r.ctx, r.c.Client, source, 0, source.Length)
		if err != nil {
			return err
		}
		defer func() { _ = body.Close() }()

		p.Sources = nil
		p.Body = body
	}

	_, err := r.put(p, c)
	return err
}

// checksumOf reads a file and returns its checksum.
func (r *request) checksumOf(s *dfs.FileStatus, algorithm types.ChecksumAlgorithm) (checksum, error) {
	body, err := object.ReadRange(r.ctx, r.c.Client, s, 0, s.Length)
	if err != nil {
		return checksum{}, err
	}
	defer func() { _ = body.Close() }()

	d, err := newDigest(body, checksum{Algorithm: algorithm})
	if err != nil {
		return checksum{}, err
	}

	_, err = io.Copy(io.Discard, d)
	return d.checksum(), err
}

// modTime returns the modification time of a file that was just written, or else the current time.
func (r *request) modTime(p dfs.Path) time.Time {
	if s, err := r.c.Stat(r.ctx, string(p), client.WithoutSync()); err == nil {
		return s.ModTime.UTC()
	}
	return time.Now().UTC()
}
