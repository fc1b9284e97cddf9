//go:build e2e

package gateway_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// lists checks the keys and common prefixes in the bucket "data", which it lists one at a time.
func (f *fixture) lists(prefix, delimiter, after, want string) {
	f.Helper()
	var got []string
	pages := s3.NewListObjectsV2Paginator(f.alice.s3(f.gateway), &s3.ListObjectsV2Input{
		Bucket: new(bucket), Prefix: &prefix, Delimiter: &delimiter, StartAfter: &after, MaxKeys: new(int32(1)),
	})

	for pages.HasMorePages() {
		page, err := pages.NextPage(f.ctx)
		f.ok(err)
		for _, o := range page.Contents {
			got = append(got, *o.Key)
		}
		for _, p := range page.CommonPrefixes {
			got = append(got, *p.Prefix)
		}
	}

	if strings.Join(got, " ") != want {
		f.Errorf("the prefix %q has %q after %q, want %s", prefix, got, after, want)
	}
}

func TestDatasetSnapshots(t *testing.T) {
	f := start(t, 1)
	for _, key := range []string{"s/.snapshot-x", "s/d/a", "s/z", "nfs/.snapshot/own", "nfs/z"} {
		f.put(key, []byte("old"))
	}
	f.ok(os.WriteFile(f.under+"/data/s/lost", []byte("old"), 0o644))

	for _, dir := range []string{"/data/s", "/data/nfs"} {
		f.expect(f.call(f.alice, "POST /api/v1/snapshots?name=v1&mode=444&path="+dir, nil), 202)
		testenv.Until(t, "the snapshot exists", func() bool {
			return strings.Contains(f.call(f.alice, "GET /api/v1/snapshots?path="+dir, nil).body, "sha256:")
		})
	}
	f.ok(os.Remove(f.under + "/data/s/lost"))

	const v1 = "s/.snapshot/v1/"
	f.lists("s/.", "", "", "s/.snapshot-x")
	f.lists("s/.", "/", "s/.snapshot", "s/.snapshot-x")
	f.lists("nfs/", "", "", "nfs/.snapshot/own nfs/z")
	f.lists("nfs/.snapshot/", "/", "", "nfs/.snapshot/own nfs/.snapshot/v1/")
	f.lists(v1, "/", "", fmt.Sprintf("%[1]s.snapshot-x %[1]sd/ %[1]slost %[1]sz", v1))
	f.expect(f.call(f.alice, "GET /webhdfs/v1/data/"+v1+"?op=GETCONTENTSUMMARY", nil), 200, `"fileCount":4`)
	f.expect(f.call(f.alice, "GET /webhdfs/v1/data/"+v1+"z?op=GETFILECHECKSUM", nil), 200, "MD5")

	f.checkSnapshotErrors(v1)
	f.checkSnapshotAccess(v1)

	store := f.mountS3()
	f.checkSnapshotETag(store)
	f.checkAncestorsNeedNoStore(store)
	f.expect(f.call(f.alice, "DELETE /api/v1/snapshots?name=v1&path=/data/s", nil), 202, "snapshot-rm")
}

func (f *fixture) checkSnapshotErrors(root string) {
	c := f.alice.s3(f.gateway)
	b := new(bucket)
	copyObject := func(from, to string) error {
		return errorOf(c.CopyObject(f.ctx, &s3.CopyObjectInput{Bucket: b, Key: &to, CopySource: new("data/" + from)}))
	}

	f.ok(copyObject(root+"z", "restored"))
	f.holds("/data/restored", []byte("old"))

	key := new(root + "z")
	f.fails("AccessDenied", copyObject("restored", *key))
	f.fails("AccessDenied", errorOf(c.PutObject(f.ctx, &s3.PutObjectInput{Bucket: b, Key: key})))
	f.fails("AccessDenied", errorOf(c.DeleteObject(f.ctx, &s3.DeleteObjectInput{Bucket: b, Key: key})))
	f.fails("AccessDenied",
		errorOf(c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: b, Key: key})))
	f.expect(f.call(f.alice, "DELETE /webhdfs/v1/data/"+*key+"?op=DELETE", nil), 403, "read-only")

	f.fails("NoSuchKey", errorOf(get(f.ctx, c, bucket, root+"missing")))
	f.fails("NoSuchBucket", errorOf(get(f.ctx, c, "missing", *key)))
	f.fails("SnapshotContentLost", errorOf(get(f.ctx, c, bucket, root+"lost")))
	f.fails("SnapshotContentLost", copyObject(root+"lost", "restored"))
	f.expect(f.call(f.alice, "GET /api/v1/files?path=/data/"+root+"lost", nil), 410)
	f.expect(f.call(f.alice, "GET /webhdfs/v1/data/"+root+"lost?op=OPEN", nil), 403, "content is gone")
}

// checkSnapshotAccess checks that the gateway does not use one caller's grant for another.
func (f *fixture) checkSnapshotAccess(root string) {
	root = "/data/" + root
	read := "GET /api/v1/files?path=" + root
	f.expect(f.call(f.restrictedRoot(dfs.Scope{Path: dfs.Path(root[:len(root)-1])}), read+"z", nil), 200)
	f.expect(f.call(f.restrictedRoot(dfs.Scope{Path: dfs.Path(root + "d")}), read+"z", nil), 403)
	f.expect(f.call(f.restrictedRoot(dfs.Scope{Path: "/data/s/d"}), read+"d/a", nil), 403)

	f.ok(f.store.AddPublic(f.ctx, "/data/s"))
	f.ok(f.store.AddPublic(f.ctx, dfs.Path(root+"d")))
	testenv.Until(f.T, "the path is public", func() bool { return f.call(user{}, read+"d/a", nil).StatusCode == 200 })
	f.expect(f.call(user{}, read+"z", nil), 401)
}

// checkSnapshotETag checks that a file has the ETag of another program's object.
func (f *fixture) checkSnapshotETag(store *remotestore.Store) {
	b := new("remote")
	direct := s3Client(store.Endpoint, remotestore.AccessKey, remotestore.SecretKey)
	put, err := direct.PutObject(f.ctx, &s3.PutObjectInput{Bucket: b, Key: new("a"), Body: strings.NewReader("old")})
	f.ok(err)
	f.ok(errorOf(admin.For(f.root).CreateSnapshot(f.ctx, "/remote", "v1", admin.SnapshotOptions{Owner: "alice"})))

	c := f.alice.s3(f.gateway)
	key := new(".snapshot/v1/a")
	head, err := c.HeadObject(f.ctx, &s3.HeadObjectInput{Bucket: b, Key: key, IfMatch: put.ETag})
	f.ok(err)
	if *head.ETag != *put.ETag {
		f.Errorf("the ETag is %s, want %s", *head.ETag, *put.ETag)
	}
	f.ok(errorOf(c.CopyObject(f.ctx, &s3.CopyObjectInput{Bucket: b, Key: new("b"), CopySource: new("remote/" + *key)})))
}

// checkAncestorsNeedNoStore looks up the directories above a snapshot, as a kernel keeps doing.
func (f *fixture) checkAncestorsNeedNoStore(store *remotestore.Store) {
	operator := admin.For(f.root)
	f.ok(f.root.WriteFile(f.ctx, "/remote/sets/one/a", []byte("a"), client.WithParents()))
	f.ok(errorOf(operator.CreateSnapshot(f.ctx, "/remote/sets/one", "v1", admin.SnapshotOptions{})))
	f.ok(operator.UpdateMount(f.ctx, "/remote", admin.MountUpdate{SyncInterval: new(time.Duration)}))

	before, err := store.Counts()
	f.ok(err)

	const rounds = 20 // more than background work can cause requests
	for range rounds {
		for p := dfs.Path("/remote/sets/one/.snapshot"); !p.IsRoot(); p = p.Parent() {
			f.ok(errorOf(f.root.Stat(f.ctx, string(p))))
		}
	}

	if after, err := store.Counts(); err != nil || after.Since(before).Requests >= rounds {
		f.Errorf("the store has got %+v: %v", after.Since(before), err)
	}
}
