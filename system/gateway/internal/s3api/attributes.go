package s3api

import (
	"cmp"
	"context"
	"encoding/xml"
	"slices"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/dfs"
)

// objectAttributes is the response of GetObjectAttributes. versitygw's type lacks PartsCount.
type objectAttributes struct {
	XMLName      xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ GetObjectAttributesResponse"`
	ETag         string   `xml:",omitempty"`
	Checksum     *types.Checksum
	ObjectParts  *objectParts
	StorageClass types.StorageClass `xml:",omitempty"`
	ObjectSize   *int64
}

// objectParts is one page of the parts of an object.
type objectParts struct {
	PartsCount, PartNumberMarker, NextPartNumberMarker, MaxParts int32

	IsTruncated bool
	Parts       []types.ObjectPart `xml:"Part"`
}

// GetObjectAttributes responds with an object's ETag, size, class, checksum and parts.
func (b *store) GetObjectAttributes(
	ctx context.Context, in *s3.GetObjectAttributesInput,
) (s3response.GetObjectAttributesResponse, error) {
	return s3response.GetObjectAttributesResponse{}, serveVoid(ctx, b, text(in.Bucket), func(r *request) error {
		after, err := strconv.ParseUint(cmp.Or(text(in.PartNumberMarker), "0"), 10, 31)
		if err != nil || in.MaxParts == nil {
			return invalidArgument("x-amz-max-parts and x-amz-part-number-marker must be non-negative integers.")
		}

		s, err := r.find(r.bucket, text(in.Key), text(in.VersionId))
		if err != nil {
			return err
		}
		if err := checkRead(ctx, s); err != nil {
			return err
		}

		setHeader(ctx, "Last-Modified", lastModified(s))
		setDocument(ctx, attributesOf(s, requestedAttributes(ctx), int32(after), *in.MaxParts))
		return nil
	})
}

// requestedAttributes returns the distinct names in the header, which may be repeated.
func requestedAttributes(ctx context.Context) (names []string) {
	if request, ok := ctx.(*fasthttp.RequestCtx); ok {
		for _, list := range request.Request.Header.PeekAll("X-Amz-Object-Attributes") {
			names = append(names, strings.Split(string(list), ",")...)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// attributesOf returns the named attributes of s. after and limit select its parts.
func attributesOf(s *dfs.FileStatus, names []string, after, limit int32) (out objectAttributes) {
	m := metadataOf(s)
	for _, name := range names {
		switch types.ObjectAttributes(name) {
		case types.ObjectAttributesEtag:
			out.ETag = strings.Trim(etagOf(s), `"`)
		case types.ObjectAttributesObjectSize:
			out.ObjectSize = &s.Length
		case types.ObjectAttributesStorageClass:
			out.StorageClass = classOf(s, s.KnownProperties())
		case types.ObjectAttributesObjectParts:
			out.ObjectParts = m.listParts(after, limit)
		case types.ObjectAttributesChecksum:
			if m.Checksum.Value != "" {
				out.Checksum = &types.Checksum{ChecksumType: m.Checksum.Type}
				m.Checksum.setIn(out.Checksum)
			}
		}
	}
	return out
}

// listParts returns up to limit parts whose numbers are greater than after, or nil if m records no
// parts.
func (m metadata) listParts(after, limit int32) *objectParts {
	if m.Parts == nil {
		return nil
	}

	out := &objectParts{PartNumberMarker: after, MaxParts: limit}
	for _, run := range m.Parts {
		for range min(run.Count, maxParts-out.PartsCount) {
			out.PartsCount++
			switch number := out.PartsCount; {
			case number <= after:
			case len(out.Parts) >= int(limit):
				out.IsTruncated = true
			default:
				entry := types.ObjectPart{PartNumber: &number, Size: &run.Size}
				m.partChecksum(number).setIn(&entry)
				out.Parts = append(out.Parts, entry)
				out.NextPartNumberMarker = number
			}
		}
	}
	return out
}
