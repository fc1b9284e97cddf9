package s3api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

const (
	maxParts = 10_000
	// maxPartRuns limits the runs of equally sized parts that an object's metadata records. If
	// there are more, a GET by part number treats the object as one part.
	maxPartRuns = 500
	// maxPartChecksumBytes limits the checksums of parts that an object's metadata records. That is
	// enough for about 740 parts with CRC32, or 170 with SHA-256.
	maxPartChecksumBytes = 8 << 10
	// maxCachedParts is the most parts that an object of 64 MiB can have. A worker can cache such
	// an object by copying its cached parts, but must fetch a larger one.
	maxCachedParts = 13
)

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

// writePart writes a part of u, and returns its ETag and its checksum. withheld has the mode bits
// that an object with this part must not get.
func (r *request) writePart(u upload, number int32, body io.Reader, want checksum, withheld uint32) (*digest, error) {
	if required := u.Metadata.Checksum.Algorithm; required != "" && want.Algorithm != "" && want.Algorithm != required {
		return nil, s3err.GetChecksumTypeMismatchErr(required, want.Algorithm)
	}

	want.Algorithm = cmp.Or(want.Algorithm, u.Metadata.Checksum.Algorithm)
	d, err := newDigest(body, want)
	if err != nil {
		return nil, err
	}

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

	if _, err = put.Do(r.ctx, r.c.Client); object.IsAbsent(err) {
		err = s3err.GetNoSuchUploadErr(u.ID)
	}
	return d, err
}

// UploadPart writes a part.
func (b *store) UploadPart(ctx context.Context, in *s3.UploadPartInput) (*s3.UploadPartOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (*s3.UploadPartOutput, error) {
		u, err := r.findUpload(in.Key, in.UploadId)
		if err != nil {
			return nil, err
		}

		want := requestedChecksum(in, in.ChecksumAlgorithm, in.Body)
		if c := u.Metadata.Checksum; want.Algorithm == "" && c.Type == types.ChecksumTypeComposite {
			return nil, s3err.GetChecksumTypeMismatchErr(c.Algorithm, "null")
		}

		d, err := r.writePart(u, *in.PartNumber, uploadedData(ctx, in.Body, *in.ContentLength), want, 0)
		if err != nil {
			return nil, err
		}

		reportEncryption(ctx, u.Properties.Storage)
		out := &s3.UploadPartOutput{ETag: new(d.etag())}
		if want.Algorithm != "" || u.Metadata.Checksum.Algorithm != "" {
			d.checksum().setIn(out)
		}
		return out, nil
	})
}

// UploadPartCopy writes a range of another object as a part. The data passes through the gateway,
// which must compute the part's ETag.
func (b *store) UploadPartCopy(ctx context.Context, in *s3.UploadPartCopyInput) (s3response.CopyPartResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.CopyPartResult, err error) {
		u, err := r.findUpload(in.Key, in.UploadId)
		if err != nil {
			return out, err
		}

		source, err := r.copySource(in.CopySource, in.ExpectedSourceBucketOwner)
		if err == nil {
			err = checkCopySource(ctx, source)
		}
		if err != nil {
			return out, err
		}

		if strings.HasSuffix(text(in.CopySourceRange), "-") { // Unlike Range, it must have an end.
			return out, s3err.GetInvalidArgumentErr(s3err.InvalidArgCopySourceRange, *in.CopySourceRange)
		}

		offset, length, err := backend.ParseCopySourceRange(source.Length, text(in.CopySourceRange))
		if err != nil {
			return out, err
		}

		body, err := object.ReadRange(r.ctx, r.c.Client, source, offset, length)
		if err != nil {
			return out, err
		}
		defer func() { _ = body.Close() }()

		d, err := r.writePart(u, *in.PartNumber, body, checksum{}, 0o044&^source.PlainMode())
		if err != nil {
			return out, err
		}

		reportEncryption(ctx, u.Properties.Storage)
		out.ETag = new(d.etag())
		out.LastModified = r.modTime(u.Dir.Join(u.partName(int(*in.PartNumber))))
		if u.Metadata.Checksum.Algorithm != "" {
			d.checksum().setIn(&out)
		}
		return out, nil
	})
}

// part is a finished part of an upload.
type part struct {
	number int
	*dfs.FileStatus
}

// parts yields the parts of u whose numbers are greater than after.
func (r *request) parts(u upload, after int) iter.Seq2[part, error] {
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
			if ok && own && s.Xattr[object.ETagXattr] != nil && !yield(part{number, s}, nil) {
				return
			}
		}
	}
}

// ListParts returns one page of an upload's parts.
func (b *store) ListParts(ctx context.Context, in *s3.ListPartsInput) (s3response.ListPartsResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.ListPartsResult, err error) {
		u, err := r.findUpload(in.Key, in.UploadId)
		if err != nil {
			return out, err
		}

		after, _ := strconv.Atoi(text(in.PartNumberMarker)) // versitygw has checked it.
		out = s3response.ListPartsResult{
			Bucket: text(in.Bucket), Key: u.Key, UploadID: u.ID, Owner: u.owner(),
			Initiator:    s3response.Initiator(u.owner()),
			StorageClass: u.class(), PartNumberMarker: after, MaxParts: int(*in.MaxParts),
			ChecksumAlgorithm: u.Metadata.Checksum.Algorithm, ChecksumType: u.Metadata.Checksum.Type,
		}

		for p, err := range r.parts(u, after) {
			out.IsTruncated = len(out.Parts) == out.MaxParts
			if err != nil || out.IsTruncated {
				return out, err
			}

			entry := s3response.Part{
				PartNumber: p.number, ETag: etagOf(p.FileStatus), Size: p.Length, LastModified: p.ModTime,
			}
			if out.ChecksumAlgorithm != "" {
				metadataOf(p.FileStatus).Checksum.setIn(&entry)
			}
			out.Parts, out.NextPartNumberMarker = append(out.Parts, entry), p.number
		}
		return out, nil
	})
}

// errCompleted means that an earlier request has completed the upload.
var errCompleted = errors.New("the upload is complete")

// CompleteMultipartUpload concatenates the listed parts. A repeated request, to any gateway, waits
// for the first one and returns the same result.
func (b *store) CompleteMultipartUpload(
	ctx context.Context, in *s3.CompleteMultipartUploadInput,
) (s3response.CompleteMultipartUploadResult, string, error) {
	out, err := serve(ctx, b, in.Bucket, func(r *request) (out s3response.CompleteMultipartUploadResult, err error) {
		p, _, err := pathOf(r.bucket, text(in.Key))
		if err != nil {
			return out, s3err.GetNoSuchUploadErr(text(in.UploadId))
		}

		var s *dfs.FileStatus
		u, err := r.findUpload(in.Key, in.UploadId)
		if err == nil {
			s, err = r.complete(u, p, in)
		}

		if err != nil {
			var statErr error
			s, statErr = r.c.Stat(r.ctx, string(p))
			if statErr != nil || !completedBy(s, in) {
				return out, err
			}
		}

		reportEncryption(ctx, u.Properties.Storage)
		out = s3response.CompleteMultipartUploadResult{Bucket: in.Bucket, Key: in.Key, ETag: new(etagOf(s))}
		if c := metadataOf(s).Checksum; c.Value != "" {
			out.ChecksumType = &c.Type
			c.setIn(&out)
		}
		return out, nil
	})
	return out, "", err
}

// completedBy reports whether an earlier request with the same upload and parts has written s.
func completedBy(s *dfs.FileStatus, in *s3.CompleteMultipartUploadInput) bool {
	id := text(in.UploadId)
	etag, err := backend.ComputeMultipartETagFromPartETags(id, in.MultipartUpload.Parts)
	return err == nil && id != "" && metadataOf(s).Upload == id && object.HasETag(s, etag)
}

// complete writes the object of an upload to p, and removes the upload.
func (r *request) complete(u upload, p dfs.Path, in *s3.CompleteMultipartUploadInput) (*dfs.FileStatus, error) {
	parts, err := r.listedParts(u, in)
	if err != nil {
		return nil, err
	}

	m := u.Metadata
	m.Checksum, err = combineChecksums(u, parts, in)
	if err != nil {
		return nil, err
	}

	etag, err := backend.ComputeMultipartETagFromPartETags(text(in.UploadId), in.MultipartUpload.Parts)
	if err != nil {
		return nil, err
	}

	var sources []client.Source
	mode := uint32(0o644)
	for _, part := range parts {
		mode &^= metadataOf(part).Withheld
		if n := len(m.Parts); n == 0 || m.Parts[n-1].Size != part.Length {
			m.Parts = append(m.Parts, partRun{Size: part.Length})
		}
		m.Parts[len(m.Parts)-1].Count++
		m.PartChecksums = append(m.PartChecksums, metadataOf(part).Checksum.Value)
		sources = append(sources, object.Whole(part))
	}

	m.Upload = u.ID
	if len(m.Parts) > maxPartRuns {
		m.Parts = nil
	}
	if m.Parts == nil || u.Metadata.Checksum.Algorithm == "" || len(encode(m.PartChecksums)) > maxPartChecksumBytes {
		m.PartChecksums = nil
	}

	r.private = r.private || u.Private
	s, err := r.put(object.Put{
		Path: p, Xattrs: func() map[string][]byte { return xattrsOf(etag, m) },
		Options: []client.CreateOption{client.WithProperties(u.Properties), client.WithMode(mode)},
		Prepare: func(current *dfs.FileStatus) ([]client.Source, error) {
			if current != nil && metadataOf(current).Upload == u.ID {
				return nil, errCompleted
			}
			return sources, conditions{in.IfMatch, in.IfNoneMatch}.check(current)
		},
	}, conditions{})
	if err == nil || errors.Is(err, errCompleted) {
		if err := r.removeUpload(u); err != nil {
			r.Log.Warn("cannot remove the parts of a completed upload; they will expire", "directory",
				u.Dir, "error", err)
		}
	}
	return s, err
}

// checkPartList checks the form and the order of a completion's list. S3 reports these errors
// before those of any one part.
func checkPartList(upload string, parts []types.CompletedPart) error {
	var last int32
	for _, listed := range parts {
		switch number := listed.PartNumber; {
		case number == nil || listed.ETag == nil:
			return s3err.GetAPIError(s3err.ErrMalformedXML)
		case *number < 1:
			return s3err.GetInvalidArgumentErr(s3err.InvalidArgCompleteMpPartNumber, fmt.Sprint(*number))
		case *number <= last:
			return s3err.GetInvalidPartOrderErr(upload)
		}
		last = *listed.PartNumber
	}
	return nil
}

// listedParts returns the files of the parts that a completion lists, after checking their ETags
// and sizes.
func (r *request) listedParts(u upload, in *s3.CompleteMultipartUploadInput) (files []*dfs.FileStatus, err error) {
	if err := checkPartList(text(in.UploadId), in.MultipartUpload.Parts); err != nil {
		return nil, err
	}

	uploaded := map[int32]*dfs.FileStatus{}
	for p, err := range r.parts(u, 0) {
		if err != nil {
			return nil, err
		}
		uploaded[int32(p.number)] = p.FileStatus
	}

	var size int64
	for i, listed := range in.MultipartUpload.Parts {
		number := *listed.PartNumber
		switch s := uploaded[number]; {
		case s == nil || !backend.AreEtagsSame(etagOf(s), *listed.ETag):
			return nil, s3err.GetInvalidPartErr(u.ID, number, *listed.ETag)
		case s.Length < backend.MinPartSize && i < len(in.MultipartUpload.Parts)-1:
			return nil, s3err.GetEntityTooSmallErr(s.Length, backend.MinPartSize)
		default:
			files = append(files, s)
			size = size + s.Length
		}
	}

	if in.MpuObjectSize != nil && *in.MpuObjectSize != size {
		return nil, s3err.GetIncorrectMpObjectSizeErr(size, *in.MpuObjectSize)
	}
	return files, nil
}

// combineChecksums derives the object's checksum from the checksums of its parts, and verifies the
// checksums that the request lists. If the upload names no algorithm, the object gets a checksum
// only if all parts use the same CRC algorithm.
func combineChecksums(u upload, parts []*dfs.FileStatus, in *s3.CompleteMultipartUploadInput) (c checksum, err error) {
	c = u.Metadata.Checksum
	if in.ChecksumType != "" && in.ChecksumType != c.Type {
		return c, s3err.GetChecksumTypeMismatchOnMpErr(cmp.Or(c.Type, "null"))
	}
	if c.Algorithm == "" {
		c = checksum{Algorithm: metadataOf(parts[0]).Checksum.Algorithm, Type: types.ChecksumTypeFullObject}
	}

	var composite *utils.CompositeChecksumReader
	if c.Type == types.ChecksumTypeComposite {
		composite, err = utils.NewCompositeChecksumReader(hashType(c.Algorithm))
		if err != nil {
			return c, err
		}
	}

	combinable := composite != nil || utils.IsChecksumComposable(c.Algorithm)
	for i, s := range parts {
		own := metadataOf(s).Checksum
		listed := in.MultipartUpload.Parts[i]
		if composite != nil && len(checksumsIn(listed)) == 0 {
			return c, apiError(http.StatusBadRequest, "InvalidRequest", fmt.Sprintf(
				"The upload was created using a %s checksum. The complete request must include the checksum for "+
					"each part. It was missing for part %d in the request.", hashType(c.Algorithm), *listed.PartNumber))
		}

		for _, given := range checksumsIn(listed) {
			if !utils.IsValidChecksum(given.Value, given.Algorithm) {
				return c, s3err.GetInvalidArgumentErr(s3err.InvalidArgChecksumPart, given.Value)
			} else if given.Algorithm != own.Algorithm || given.Value != own.Value {
				return c, s3err.GetInvalidPartErr(u.ID, *listed.PartNumber, *listed.ETag)
			}
		}

		combinable = combinable && own.Algorithm == c.Algorithm
		switch {
		case !combinable:
		case composite != nil:
			err = composite.Process(own.Value)
		case i == 0:
			c.Value = own.Value
		default:
			c.Value, err = utils.AddCRCChecksum(c.Algorithm, c.Value, own.Value, s.Length)
		}

		if err != nil {
			return c, err
		}
	}

	if !combinable {
		c = checksum{}
	} else if composite != nil {
		c.Value = fmt.Sprintf("%s-%d", composite.Sum(), len(parts))
	}

	for _, given := range checksumsIn(in) {
		if bare, _, _ := strings.Cut(c.Value, "-"); given.Algorithm != c.Algorithm ||
			(given.Value != c.Value && given.Value != bare) {
			return c, s3err.GetChecksumBadDigestErr(given.Algorithm)
		}
	}
	return c, nil
}
