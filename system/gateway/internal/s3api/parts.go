package s3api

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strconv"
	"strings"
	"time"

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
)

// part is a finished part of an upload. A part that was passed on has it as its record.
type part struct {
	Number   int       `json:"number"`
	ETag     string    `json:"etag"`
	Size     int64     `json:"size"`
	Written  time.Time `json:"written"`
	Checksum checksum  `json:"checksum,omitzero"`
	// Withheld has the mode bits that an object with this part must not get.
	Withheld uint32 `json:"withheld,omitempty"`

	// One of these says where the part is.
	StoreETag string `json:"storeETag,omitempty"`
	file      *dfs.FileStatus
}

// parts yields the parts of u whose numbers are greater than after.
func (r *request) parts(u upload, after int) iter.Seq2[part, error] {
	if u.Passed != nil {
		return r.partRecords(u, after)
	}
	return r.partFiles(u, after)
}

// writePart writes the part p of u, of which it needs the number, the size and the withheld bits. It
// returns p with the other fields.
func (r *request) writePart(u upload, p part, body io.Reader, want checksum) (part, error) {
	if required := u.Metadata.Checksum.Algorithm; required != "" && want.Algorithm != "" && want.Algorithm != required {
		return p, s3err.GetChecksumTypeMismatchErr(required, want.Algorithm)
	}

	want.Algorithm = cmp.Or(want.Algorithm, u.Metadata.Checksum.Algorithm)
	d, err := newDigest(body, want)
	if err != nil {
		return p, err
	}

	if u.Passed != nil {
		p, err = r.passPart(u, p, d)
	} else {
		err = r.writePartFile(u, int32(p.Number), d, p.Withheld)
		p.ETag, p.Checksum, p.Written = d.etag(), d.checksum(), time.Now().UTC()
	}

	if object.IsAbsent(err) {
		err = s3err.GetNoSuchUploadErr(u.ID)
	}
	return p, err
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

		p := part{Number: int(*in.PartNumber), Size: *in.ContentLength}
		p, err = r.writePart(u, p, uploadedData(ctx, in.Body, p.Size), want)
		if err != nil {
			return nil, err
		}

		reportEncryption(ctx, u.Properties.Storage)
		out := &s3.UploadPartOutput{ETag: &p.ETag}
		if want.Algorithm != "" || u.Metadata.Checksum.Algorithm != "" {
			p.Checksum.setIn(out)
		}
		return out, nil
	})
}

// UploadPartCopy writes a range of another object as a part.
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

		p := part{Number: int(*in.PartNumber), Size: length, Withheld: 0o044 &^ source.PlainMode()}
		p, err = r.copyPart(u, p, client.Source{File: source, Offset: offset, Length: length})
		if err != nil {
			return out, err
		}

		reportEncryption(ctx, u.Properties.Storage)
		out.ETag, out.LastModified = &p.ETag, p.Written
		if u.Metadata.Checksum.Algorithm != "" {
			p.Checksum.setIn(&out)
		}
		return out, nil
	})
}

// copyPart is like writePart. The data passes through the gateway unless the under store has the
// upload and the source, and the part needs no checksum.
func (r *request) copyPart(u upload, p part, source client.Source) (part, error) {
	if u.Passed != nil && u.Metadata.Checksum.Algorithm == "" {
		if p, err := r.copyPassedPart(u, p, source); !dfs.IsKind(err, dfs.UnsupportedFeature) {
			return p, err
		}
	}

	body, err := object.ReadRange(r.ctx, r.c.Client, source.File, source.Offset, source.Length)
	if err != nil {
		return p, err
	}
	defer func() { _ = body.Close() }()
	return r.writePart(u, p, body, checksum{})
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

			entry := s3response.Part{PartNumber: p.Number, ETag: p.ETag, Size: p.Size, LastModified: p.Written}
			if out.ChecksumAlgorithm != "" {
				p.Checksum.setIn(&entry)
			}
			out.Parts, out.NextPartNumberMarker = append(out.Parts, entry), p.Number
		}
		return out, nil
	})
}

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
			s, err = r.complete(u, p, in, completionConditions(ctx))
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
func (r *request) complete(
	u upload, p dfs.Path, in *s3.CompleteMultipartUploadInput, c conditions,
) (*dfs.FileStatus, error) {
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

	mode := uint32(0o644)
	for _, part := range parts {
		mode &^= part.Withheld
		if n := len(m.Parts); n == 0 || m.Parts[n-1].Size != part.Size {
			m.Parts = append(m.Parts, partRun{Size: part.Size})
		}
		m.Parts[len(m.Parts)-1].Count++
		m.PartChecksums = append(m.PartChecksums, part.Checksum.Value)
	}

	m.Upload = u.ID
	if len(m.Parts) > maxPartRuns {
		m.Parts = nil
	}
	if m.Parts == nil || u.Metadata.Checksum.Algorithm == "" || len(encode(m.PartChecksums)) > maxPartChecksumBytes {
		m.PartChecksums = nil
	}

	r.private = r.private || u.Private
	put := object.Put{
		Path: p, Xattrs: func() map[string][]byte { return xattrsOf(etag, m) },
		Options: []client.CreateOption{client.WithProperties(u.Properties), client.WithMode(mode)},
	}
	if u.Passed != nil {
		return r.completePassed(u, put, parts, c)
	}
	return r.concatenate(u, put, parts, c)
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

// listedParts returns the parts that a completion lists, after checking their ETags
// and sizes.
func (r *request) listedParts(u upload, in *s3.CompleteMultipartUploadInput) (parts []part, err error) {
	if err := checkPartList(text(in.UploadId), in.MultipartUpload.Parts); err != nil {
		return nil, err
	}

	uploaded := map[int32]part{}
	for p, err := range r.parts(u, 0) {
		if err != nil {
			return nil, err
		}
		uploaded[int32(p.Number)] = p
	}

	var size int64
	for i, listed := range in.MultipartUpload.Parts {
		number := *listed.PartNumber
		switch p, ok := uploaded[number]; {
		case !ok || !backend.AreEtagsSame(p.ETag, *listed.ETag):
			return nil, s3err.GetInvalidPartErr(u.ID, number, *listed.ETag)
		case p.Size < backend.MinPartSize && i < len(in.MultipartUpload.Parts)-1:
			return nil, s3err.GetEntityTooSmallErr(p.Size, backend.MinPartSize)
		default:
			parts = append(parts, p)
			size += p.Size
		}
	}

	if in.MpuObjectSize != nil && *in.MpuObjectSize != size {
		return nil, s3err.GetIncorrectMpObjectSizeErr(size, *in.MpuObjectSize)
	}
	return parts, nil
}

// combineChecksums derives the object's checksum from the checksums of its parts, and verifies the
// checksums that the request lists. If the upload names no algorithm, the object gets a checksum
// only if all parts use the same CRC algorithm.
func combineChecksums(u upload, parts []part, in *s3.CompleteMultipartUploadInput) (c checksum, err error) {
	c = u.Metadata.Checksum
	if in.ChecksumType != "" && in.ChecksumType != c.Type {
		return c, s3err.GetChecksumTypeMismatchOnMpErr(cmp.Or(c.Type, "null"))
	}
	if c.Algorithm == "" {
		c = checksum{Algorithm: parts[0].Checksum.Algorithm, Type: types.ChecksumTypeFullObject}
	}

	var composite *utils.CompositeChecksumReader
	if c.Type == types.ChecksumTypeComposite {
		composite, err = utils.NewCompositeChecksumReader(hashType(c.Algorithm))
		if err != nil {
			return c, err
		}
	}

	combinable := composite != nil || utils.IsChecksumComposable(c.Algorithm)
	for i, p := range parts {
		own := p.Checksum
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
			c.Value, err = utils.AddCRCChecksum(c.Algorithm, c.Value, own.Value, p.Size)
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
