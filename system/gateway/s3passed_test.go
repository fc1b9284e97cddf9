//go:build e2e

package gateway_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
)

// openUpload is a multipart upload to the bucket "remote".
type openUpload struct {
	f *fixture
	c *s3.Client
	s3.CompleteMultipartUploadInput
}

func (f *fixture) beginUpload(c *s3.Client, key string, parts ...[]byte) *openUpload {
	f.Helper()
	begun, err := c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: new(remote), Key: &key})
	f.ok(err)

	u := &openUpload{f, c, s3.CompleteMultipartUploadInput{
		Bucket: begun.Bucket, Key: &key, UploadId: begun.UploadId, MultipartUpload: &types.CompletedMultipartUpload{},
	}}
	for i, data := range parts {
		out, err := c.UploadPart(f.ctx, u.part(i+1, data))
		f.ok(err)
		u.add(out.ETag)
	}
	return u
}

func (u *openUpload) part(number int, data []byte) *s3.UploadPartInput {
	return &s3.UploadPartInput{
		Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, PartNumber: new(int32(number)), Body: bytes.NewReader(data),
	}
}

func (u *openUpload) add(etag *string) {
	parts := &u.MultipartUpload.Parts
	*parts = append(*parts, types.CompletedPart{PartNumber: new(int32(len(*parts) + 1)), ETag: etag})
}

func (u *openUpload) complete() error {
	return errorOf(u.c.CompleteMultipartUpload(u.f.ctx, &u.CompleteMultipartUploadInput))
}

// TestS3PassedUploads uploads to an S3 under store, beside a program that uses that directly.
func TestS3PassedUploads(t *testing.T) {
	f := start(t, 1)
	store := f.mountS3WithSync(0)
	c, direct := f.alice.s3(f.gateway), s3Client(store.Endpoint, remotestore.AccessKey, remotestore.SecretKey)
	first := random(1, 5<<20)
	stored := func(key string, want []byte) {
		t.Helper()
		if got, err := get(f.ctx, direct, remote, key); !bytes.Equal(got, want) {
			t.Errorf("the store has %d bytes (%.9q) at %s, want %d: %v", len(got), got, key, len(want), err)
		}
	}

	// A part costs one request, and no byte is read back.
	u := f.beginUpload(c, "many")
	before, _ := store.Counts()
	for i := range 6 {
		out, err := c.UploadPart(f.ctx, u.part(i+1, first))
		f.ok(err)
		u.add(out.ETag)
	}
	f.ok(u.complete())
	after, _ := store.Counts()
	if cost := after.Since(before); cost.Requests-cost.Heads-cost.Lists != 6+1 || cost.Gets > 0 {
		t.Errorf("six parts and their completion cost %+v", cost)
	}
	stored("many", bytes.Repeat(first, 6))

	// A part with a wrong checksum does not replace the good one, and a part can be a copy.
	u = f.beginUpload(c, "mixed", first)
	damaged := u.part(1, random(2, len(first)))
	damaged.ContentMD5 = new("AAAAAAAAAAAAAAAAAAAAAA==")
	f.fails("BadDigest", errorOf(c.UploadPart(f.ctx, damaged)))
	copied, err := c.UploadPartCopy(f.ctx, &s3.UploadPartCopyInput{
		Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, PartNumber: new(int32(2)),
		CopySource: new(remote + "/many"), CopySourceRange: new("bytes=10-19"),
	})
	f.ok(err)
	u.add(copied.CopyPartResult.ETag)
	f.ok(u.complete())
	stored("mixed", append(bytes.Clone(first), first[10:20]...))

	// A completion has the conditions of a PUT, and can be repeated with others.
	u = f.beginUpload(c, "contended", []byte("ours"))
	theirs, err := direct.PutObject(f.ctx,
		&s3.PutObjectInput{Bucket: u.Bucket, Key: u.Key, Body: bytes.NewReader([]byte("theirs"))})
	f.ok(err)
	u.IfNoneMatch = new("*")
	f.fails("PreconditionFailed", u.complete())
	u.IfNoneMatch, u.IfMatch = nil, new(`"other"`)
	f.fails("PreconditionFailed", u.complete())
	stored("contended", []byte("theirs"))
	u.IfMatch = theirs.ETag
	f.fails("AccessDenied", u.complete())
	f.ok(f.root.SetAttr(f.ctx, "/remote/contended", client.Attributes{Mode: new(uint32(0o666))}))
	f.ok(u.complete())
	stored("contended", []byte("ours"))

	// A lifecycle rule ends an upload.
	u = f.beginUpload(c, "expired", []byte("x"))
	open, err := direct.ListMultipartUploads(f.ctx, &s3.ListMultipartUploadsInput{Bucket: u.Bucket})
	f.ok(err)
	f.ok(errorOf(direct.AbortMultipartUpload(f.ctx,
		&s3.AbortMultipartUploadInput{Bucket: u.Bucket, Key: u.Key, UploadId: open.Uploads[0].UploadId})))
	f.fails("NoSuchUpload", errorOf(c.UploadPart(f.ctx, u.part(2, []byte("y")))))
	f.fails("NoSuchUpload", u.complete())

	// An abort reaches the store.
	u = f.beginUpload(c, "aborted", first)
	f.ok(errorOf(c.AbortMultipartUpload(f.ctx,
		&s3.AbortMultipartUploadInput{Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId})))
	f.fails("NoSuchUpload", u.complete())
	if open, err := direct.ListMultipartUploads(f.ctx, &s3.ListMultipartUploadsInput{Bucket: u.Bucket}); err != nil ||
		len(open.Uploads) > 0 {
		t.Errorf("the store has the uploads %+v: %v", open, err)
	}
}

// TestS3BatchDelete checks that the keys of one DeleteObjects share a request to the store.
func TestS3BatchDelete(t *testing.T) {
	f := start(t, 1)
	store := f.mountS3()
	c := f.newUser("root").s3(f.gateway)
	direct := s3Client(store.Endpoint, remotestore.AccessKey, remotestore.SecretKey)
	deleteAll := func(keys []types.ObjectIdentifier) *s3.DeleteObjectsOutput {
		in := &s3.DeleteObjectsInput{Bucket: new(remote), Delete: &types.Delete{Objects: keys}}
		out, err := c.DeleteObjects(f.ctx, in)
		f.ok(err)
		return out
	}

	for i := range 201 {
		in := &s3.PutObjectInput{Bucket: new(remote), Key: new(fmt.Sprintf("%03d", i)), Body: strings.NewReader("x")}
		f.ok(errorOf(direct.PutObject(f.ctx, in)))
	}

	listed, err := c.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new(remote)})
	f.ok(err)
	keys := []types.ObjectIdentifier{{Key: new("missing")}, {Key: listed.Contents[1].Key}}
	for _, o := range listed.Contents[1:] {
		keys = append(keys, types.ObjectIdentifier{Key: o.Key})
	}

	before, _ := store.Counts()
	out := deleteAll(keys)
	after, _ := store.Counts()
	if cost := after.Since(before); len(out.Deleted) != len(keys) || cost.Requests > 10 {
		t.Errorf("%d keys are deleted, with the errors %+v and the cost %+v", len(out.Deleted), out.Errors, cost)
	}

	keys = nil
	for _, key := range []string{"x/", "x/a/", "x/a/b/"} {
		f.ok(errorOf(direct.PutObject(f.ctx, &s3.PutObjectInput{Bucket: new(remote), Key: &key})))
		keys = append(keys, types.ObjectIdentifier{Key: &key})
	}
	if out := deleteAll(keys); len(out.Errors) > 0 {
		t.Errorf("nested directories: %s", *out.Errors[0].Message)
	}

	for _, lister := range []*s3.Client{c, direct} {
		left, err := lister.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new(remote)})
		f.ok(err)
		if len(left.Contents) != 1 || *left.Contents[0].Key != "000" {
			t.Errorf("%d keys are left", len(left.Contents))
		}
	}
}
