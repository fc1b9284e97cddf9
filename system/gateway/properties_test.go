//go:build e2e

package gateway_test

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

const remote = "remote"

// labels is what labelsOf returns for an object from putLabeled.
const labels = "text/csv gzip map[origin:lab] [team=a]"

// putLabeled writes an object with content headers, metadata and a tag, and returns its ETag.
func (f *fixture) putLabeled(c *s3.Client, key string, data []byte, more ...func(*s3.PutObjectInput)) string {
	f.Helper()
	in := &s3.PutObjectInput{
		Bucket: new(remote), Key: &key, Body: bytes.NewReader(data), ContentType: new("text/csv"),
		ContentEncoding: new("gzip"), Metadata: map[string]string{"origin": "lab"}, Tagging: new("team=a"),
	}
	for _, change := range more {
		change(in)
	}

	out, err := c.PutObject(f.ctx, in)
	f.ok(err)
	return *out.ETag
}

func (f *fixture) head(c *s3.Client, key string) *s3.HeadObjectOutput {
	f.Helper()
	out, err := c.HeadObject(f.ctx, &s3.HeadObjectInput{Bucket: new(remote), Key: &key})
	f.ok(err)
	return out
}

// hasLabels fails the test unless c shows the given properties for an object.
func (f *fixture) hasLabels(c *s3.Client, key, want string) {
	f.Helper()
	h := f.head(c, key)
	tagging, err := c.GetObjectTagging(f.ctx, &s3.GetObjectTaggingInput{Bucket: new(remote), Key: &key})
	f.ok(err)

	var tags []string
	for _, tag := range tagging.TagSet {
		tags = append(tags, *tag.Key+"="+*tag.Value)
	}

	got := fmt.Sprint(aws.ToString(h.ContentType), " ", aws.ToString(h.ContentEncoding), " ", h.Metadata, tags)
	if got != want {
		f.Errorf("%s has %s, want %s", key, got, want)
	}
}

func (f *fixture) status(path string, opts ...client.StatOption) *dfs.FileStatus {
	f.Helper()
	s, err := f.root.Stat(f.ctx, path, opts...)
	f.ok(err)
	return s
}

// appendTo appends to a file as a FUSE mount does.
func (f *fixture) appendTo(path string, t dfs.WriteType) {
	f.Helper()
	s := f.status(path)
	w, err := f.root.Create(f.ctx, path, client.WithIfVersion(s.File()), client.WithWriteType(t))
	f.ok(err)
	f.ok(w.WriteSource(client.Source{File: s, Length: s.Length}))
	_, err = io.WriteString(w, "more")
	f.ok(w.CloseWithError(err))
	testenv.Until(f, "the file is persisted", func() bool { return f.status(path).Persist == dfs.Persisted })
}

// copyByJob runs a copy job.
func (f *fixture) copyByJob(from, to string) {
	f.Helper()
	j, err := admin.For(f.root).SubmitJob(f.ctx, &proto.JobSpec{Kind: job.Copy, Paths: []string{from}, Target: to})
	f.ok(err)
	testenv.Until(f, "the job has finished", func() bool {
		j, err = admin.For(f.root).Job(f.ctx, j.Id)
		f.ok(err)
		return j.Finished != 0
	})
}

// uploadInParts writes an object of two parts like putLabeled, and returns its ETag.
func (f *fixture) uploadInParts(c *s3.Client, key string, encryption types.ServerSideEncryption) string {
	f.Helper()
	u, err := c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{
		Bucket: new(remote), Key: &key, ContentType: new("text/csv"), ContentEncoding: new("gzip"),
		Metadata: map[string]string{"origin": "lab"}, Tagging: new("team=a"), ServerSideEncryption: encryption,
	})
	f.ok(err)

	var parts types.CompletedMultipartUpload
	for i, size := range []int{5 << 20, 10} {
		number := new(int32(i + 1))
		part, err := c.UploadPart(f.ctx, &s3.UploadPartInput{
			Bucket: u.Bucket, Key: &key, UploadId: u.UploadId, PartNumber: number,
			Body: bytes.NewReader(random(1, size)),
		})
		f.ok(err)
		parts.Parts = append(parts.Parts, types.CompletedPart{PartNumber: number, ETag: part.ETag})
	}

	out, err := c.CompleteMultipartUpload(f.ctx,
		&s3.CompleteMultipartUploadInput{Bucket: u.Bucket, Key: &key, UploadId: u.UploadId, MultipartUpload: &parts})
	f.ok(err)
	return *out.ETag
}

// TestProperties checks that ETags and properties cross between the gateway and a bucket in both
// directions, and survive everything that rewrites or copies an object.
func TestProperties(t *testing.T) {
	f := start(t, 1)
	store := f.mountS3()
	direct := s3Client(store.Endpoint, remotestore.AccessKey, remotestore.SecretKey)
	gateway := f.newUser("root").s3(f.gateway)

	requestsOf := func(do func()) remotestore.Counts {
		before, err := store.Counts()
		f.ok(err)
		do()
		after, err := store.Counts()
		f.ok(err)
		return after.Since(before)
	}

	isCached := func(key string) {
		t.Helper()
		if cost := requestsOf(func() { f.ok(errorOf(f.root.ReadFile(f.ctx, "/remote/"+key))) }); cost.ReadBytes > 0 {
			t.Errorf("%s is not cached: a read took %+v", key, cost)
		}
	}

	// From the store to the gateway.
	etag := f.putLabeled(direct, "theirs", []byte("data"))
	listed, err := gateway.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new(remote)})
	f.ok(err)
	if got := *listed.Contents[0].ETag; got != etag || len(f.status("/remote/theirs").Xattr) > 0 {
		t.Errorf("the listing has the ETag %s, want %s, and no attributes in the inode", got, etag)
	}

	f.ok(errorOf(get(f.ctx, gateway, remote, "theirs")))
	if cost := requestsOf(func() {
		out, err := gateway.GetObject(f.ctx,
			&s3.GetObjectInput{Bucket: new(remote), Key: new("theirs"), IfMatch: &etag})
		f.ok(err)
		f.ok(out.Body.Close())
		if out.Metadata["origin"] != "lab" || aws.ToInt32(out.TagCount) != 1 {
			t.Errorf("a cached read has %v and %v tags", out.Metadata, out.TagCount)
		}
	}); cost.Requests > 0 {
		t.Errorf("a cached read took %+v", cost)
	}
	f.hasLabels(gateway, "theirs", labels)

	f.putLabeled(direct, "theirs", []byte("data"), func(in *s3.PutObjectInput) { in.Metadata["origin"] = "field" })
	f.status("/remote/theirs", client.WithSyncInterval(0))
	if got := f.head(gateway, "theirs").Metadata; got["origin"] != "field" {
		t.Errorf("after a change of only the metadata: %v", got)
	}

	f.ok(f.root.SetAttr(f.ctx, "/remote/theirs", client.Attributes{Mode: new(uint32(0o600))}))
	listed, err = f.alice.s3(f.gateway).ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new(remote)})
	f.ok(err)
	if *listed.Contents[0].ETag == etag {
		t.Error("a user who may not read a file sees the hash of its content")
	}

	// From Forebay to the store.
	for key, etag := range map[string]string{
		"put": f.putLabeled(gateway, "put", []byte("data")), "parts": f.uploadInParts(gateway, "parts", ""),
	} {
		if ours, theirs := *f.head(gateway, key).ETag, *f.head(direct, key).ETag; ours != etag || theirs != etag {
			t.Errorf("%s was written with the ETag %s, and has %s, and %s in the store", key, etag, ours, theirs)
		}
		f.hasLabels(direct, key, labels)
		if key == "put" { // Parts are only passed on.
			isCached(key)
		}

		f.ok(errorOf(gateway.CopyObject(f.ctx,
			&s3.CopyObjectInput{Bucket: new(remote), Key: new(key + "-s3"), CopySource: new("remote/" + key)})))
		f.ok(f.root.Copy(f.ctx, "/remote/"+key, "/remote/"+key+"-cp"))
		f.appendTo("/remote/"+key, dfs.WriteCacheThrough)
		for _, suffix := range []string{"-s3", "-cp", ""} {
			f.hasLabels(direct, key+suffix, labels)
			if key == "put" || suffix == "" { // The store copies a larger object by itself.
				isCached(key + suffix)
			}
		}
	}

	f.putLabeled(direct, "unseen", []byte("data"))
	f.appendTo("/remote/unseen", dfs.WriteAsyncThrough)
	f.copyByJob("/remote/unseen", "/data/on-disk")
	f.appendTo("/data/on-disk", dfs.WriteCacheThrough)
	f.copyByJob("/data/on-disk", "/remote/back")
	for _, key := range []string{"unseen", "back"} {
		f.hasLabels(direct, key, labels)
		f.hasLabels(gateway, key, labels)
	}

	f.putLabeled(gateway, "twice", []byte("data"), func(in *s3.PutObjectInput) { in.Metadata = nil })
	f.copyByJob("/remote/twice", "/remote/twice-job")
	f.putLabeled(gateway, "twice", []byte("data"))
	f.copyByJob("/remote/twice", "/remote/twice-job")
	f.hasLabels(direct, "twice-job", labels)

	retag := func(key string) {
		f.ok(errorOf(gateway.PutObjectTagging(f.ctx, &s3.PutObjectTaggingInput{
			Bucket: new(remote), Key: &key,
			Tagging: &types.Tagging{TagSet: []types.Tag{{Key: new("team"), Value: new("b")}}},
		})))
	}
	retag("back")
	f.hasLabels(direct, "back", strings.Replace(labels, "team=a", "team=b", 1))

	f.ok(f.root.WriteFile(f.ctx, "/remote/late.json", []byte("{}"), client.WithWriteType(dfs.WriteAsyncThrough),
		client.WithProperties(dfs.Properties{Metadata: map[string]string{"origin": "lab"}})))
	before := f.head(gateway, "late.json").ETag
	retag("late.json")
	testenv.Until(f, "the file is persisted", func() bool {
		return f.status("/remote/late.json").Persist == dfs.Persisted
	})
	f.hasLabels(direct, "late.json", "application/json  map[origin:lab] [team=b]")
	f.putLabeled(gateway, "late.json", nil, func(in *s3.PutObjectInput) { in.IfMatch = before })

	f.ok(f.root.WriteFile(f.ctx, "/remote/put", []byte("other")))
	f.hasLabels(gateway, "put", "application/octet-stream  map[] []")
}
