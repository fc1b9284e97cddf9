//go:build e2e

package gateway_test

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
	"github.com/forebay/forebay/system/testenv"
)

// startedUpload is a private multipart upload with one part.
type startedUpload struct {
	dir      string
	part     *s3.UploadPartInput
	complete *s3.CompleteMultipartUploadInput
}

func (f *fixture) startUpload(c *s3.Client, key string) startedUpload {
	f.Helper()
	u, err := c.CreateMultipartUpload(f.ctx,
		&s3.CreateMultipartUploadInput{Bucket: new(bucket), Key: &key, ACL: "private"})
	f.ok(err)

	part := &s3.UploadPartInput{Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, PartNumber: new(int32(1))}
	out, err := c.UploadPart(f.ctx, part)
	f.ok(err)

	parts := []types.CompletedPart{{ETag: out.ETag, PartNumber: part.PartNumber}}
	return startedUpload{"/data/.forebay-upload-" + *u.UploadId, part, &s3.CompleteMultipartUploadInput{
		Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
	}}
}

// atEOF is an empty reader that calls a function.
type atEOF func()

func (f atEOF) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// TestPrivateACL checks that every request with the ACL "private" excludes other users, or fails.
func TestPrivateACL(t *testing.T) {
	f := start(t, 1)
	f.mountS3()
	alice, bob := f.alice.s3(f.gateway), f.newUser("bob").s3(f.gateway)
	f.ok(f.root.SetAttr(f.ctx, "/", client.Attributes{Mode: new(uint32(0o777))}))
	f.ok(f.root.SetXattr(f.ctx, "/data", dfs.DefaultACLXattr,
		[]byte("user::rwx,user:bob:rwx,group::rwx,mask::rwx,other::rwx"), client.XattrAny))
	put := func(path string, acl types.ObjectCannedACL) error {
		bucket, key, _ := strings.Cut(path, "/")
		return errorOf(alice.PutObject(f.ctx, &s3.PutObjectInput{Bucket: &bucket, Key: &key, ACL: acl}))
	}

	f.ok(errorOf(alice.CreateBucket(f.ctx, &s3.CreateBucketInput{Bucket: new("own")}))) // It needs no ACL.
	for _, path := range []string{"own/k", "data/open", "data/old", "remote/old", "data/dir/k"} {
		f.ok(put(path, ""))
	}
	for _, path := range []string{"data/new", "remote/new", "data/old", "remote/old", "data/dir/"} {
		f.ok(put(path, "private"))
	}

	f.expect(f.signed("PUT /data/query?X-Amz-Acl=private"), 200)
	f.ok(errorOf(alice.CompleteMultipartUpload(f.ctx, f.startUpload(alice, "parts").complete)))
	for source, acl := range map[string]types.ObjectCannedACL{"open": "private", "new": ""} {
		f.ok(errorOf(alice.CopyObject(f.ctx, &s3.CopyObjectInput{
			Bucket: new(bucket), Key: new(source + ".copy"), CopySource: new("data/" + source), ACL: acl,
		})))
	}

	b := new(bucket)
	key := new("new.parts")
	first := new(int32(1))
	upload, err := alice.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: b, Key: key})
	f.ok(err)
	part, err := alice.UploadPartCopy(f.ctx, &s3.UploadPartCopyInput{
		Bucket: b, Key: key, UploadId: upload.UploadId, PartNumber: first, CopySource: new("data/parts"),
	})
	f.ok(err)

	f.ok(errorOf(alice.CompleteMultipartUpload(f.ctx, &s3.CompleteMultipartUploadInput{
		Bucket: b, Key: key, UploadId: upload.UploadId, MultipartUpload: &types.CompletedMultipartUpload{
			Parts: []types.CompletedPart{{ETag: part.CopyPartResult.ETag, PartNumber: first}},
		},
	})))

	f.ok(errorOf(get(f.ctx, bob, bucket, "open")))
	for path := range strings.FieldsSeq("own/k data/new remote/new data/old remote/old data/dir/k data/query " +
		"data/parts data/open.copy data/new.copy data/new.parts") {
		bucket, key, _ := strings.Cut(path, "/")
		f.ok(errorOf(get(f.ctx, alice, bucket, key)))
		if _, err := get(f.ctx, bob, bucket, key); codeOf(err) != "AccessDenied" {
			t.Errorf("another user reads %s: %v", path, err)
		}
	}

	f.fails("AccessDenied",
		errorOf(bob.PutObjectAcl(f.ctx, &s3.PutObjectAclInput{Bucket: b, Key: new("open"), ACL: "private"})))
	f.fails("NotImplemented",
		errorOf(alice.PutBucketAcl(f.ctx, &s3.PutBucketAclInput{Bucket: new(bucket), ACL: "private"})))
	f.expect(f.signed("PUT /data?publicAccessBlock"), 501)

	// Another user's file never gets private data, even if it appears during the upload.
	plant := atEOF(func() {
		f.ok(f.root.As(dfs.Identity{User: "bob"}).WriteFile(f.ctx, "/data/trap", nil, client.WithMode(0o622)))
	})
	body := io.MultiReader(bytes.NewReader(random(1, 1<<20)), plant)
	_, err = object.Put{Path: "/data/trap", Body: body, Mode: new(uint32(0o600))}.Do(f.ctx, f.root)
	if !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("a private write over a planted file: %v", err)
	}
	f.fails("AccessDenied", put("data/trap", "private"))
	f.holds("/data/trap", nil)
}

// TestSwappedUploads checks that renaming something into the place of an upload neither gets it
// removed, nor gives access to the upload's data.
func TestSwappedUploads(t *testing.T) {
	f := start(t, 1)
	bob := f.root.As(dfs.Identity{User: "bob"})
	alice, root := f.alice.s3(f.gateway), f.newUser("root").s3(f.gateway)

	u := f.startUpload(alice, "k")
	name := "/" + f.stored(u.dir)[0]
	etag, err := f.root.Xattr(f.ctx, u.dir+name, object.ETagXattr)
	f.ok(err)
	f.ok(bob.Rename(f.ctx, u.dir, u.dir+".old"))
	f.ok(bob.Mkdir(f.ctx, u.dir, client.WithMode(0o777)))
	f.ok(errorOf(object.Put{
		Path: dfs.Path(u.dir + name), Mode: new(uint32(0o666)),
		Xattrs: func() map[string][]byte { return map[string][]byte{object.ETagXattr: etag} },
	}.Do(f.ctx, bob)))
	f.fails("InvalidPart", errorOf(alice.CompleteMultipartUpload(f.ctx, u.complete)))
	f.fails("AccessDenied", errorOf(alice.UploadPart(f.ctx, u.part)))

	var kept []string
	for _, c := range []*s3.Client{alice, root} {
		u := f.startUpload(c, "k")
		f.ok(f.root.Mkdir(f.ctx, "/data/p", client.WithMode(0o700)))
		f.ok(f.root.WriteFile(f.ctx, "/data/p/00001", []byte("kept")))
		f.ok(bob.Rename(f.ctx, u.dir, u.dir+".old"))
		f.ok(bob.Rename(f.ctx, "/data/p", u.dir))
		_, _ = c.AbortMultipartUpload(f.ctx,
			&s3.AbortMultipartUploadInput{Bucket: u.part.Bucket, Key: u.part.Key, UploadId: u.part.UploadId})
		kept = append(kept, u.dir+"/00001")
	}

	f.addGateway("g2", "gateway.s3.expiry=1s")
	testenv.UntilWithin(f, time.Minute, "the records have expired", func() bool {
		out, err := root.ListMultipartUploads(f.ctx, &s3.ListMultipartUploadsInput{Bucket: new(bucket)})
		return err == nil && len(out.Uploads) == 0
	})
	for _, path := range kept {
		f.holds(path, []byte("kept"))
	}
}
