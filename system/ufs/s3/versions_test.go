//go:build integration

package s3_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/ufs/s3"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// TestMinIOVersions follows a bucket whose objects are older than its versioning.
func TestMinIOVersions(t *testing.T) {
	const bucket = "existing"
	ctx := t.Context()
	h := host.NewReal()
	server := s3server.StartMinIO(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	check(server.Client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}))
	s, err := s3.Open(ctx, h, bucket, "p", server.Options())
	check(err)
	wantKeeps := func(want bool) {
		t.Helper()
		if got, err := ufs.KeepsVersions(ctx, s); got != want || err != nil {
			t.Fatalf("KeepsVersions = %v, %v", got, err)
		}
	}

	var objects []ufs.ObjectVersion
	paths := []string{"0", "a/0", "a/1", "a0", "a.b/c", "a-", "b ", "b\x01", "c+%2F&<", "d[x]", "e\ue000", "é/!"}
	for i, path := range paths {
		e := ufstest.Put(ctx, t, s, path, []byte(strings.Repeat("x", i)))
		objects = append(objects, ufs.ObjectVersion{Path: path, Fingerprint: e.Fingerprint, Size: e.Size, ID: "null"})
	}

	wantKeeps(false)
	check(server.Client.EnableVersioning(ctx, bucket))
	wantKeeps(true)

	faulty := ufs.Faults(h, s, ufs.FaultOptions{ErrorRate: .1, ShortReadRate: .5, BrokenReadRate: .3})
	throttled := ufs.Throttle(h, ufs.Metrics(h, faulty, &ufs.Counters{}), ufs.ThrottleOptions{})
	retries := ufs.RetryOptions{Attempts: 50, Max: time.Microsecond, Base: time.Microsecond, Budget: 1e6}
	wrapped := ufs.ReadOnly(ufs.Final(ufs.Retry(h, throttled, retries)))
	for i, o := range objects {
		ufstest.Put(ctx, t, s, o.Path, []byte("new"))
		check(s.Remove(ctx, o.Path))
		ufstest.CheckVersion(ctx, t, wrapped, o, strings.Repeat("x", i))
	}

	// Pages may begin at any key, and end within the versions of a key.
	b, prefix := objectstore.BucketOf(s)
	for _, from := range paths {
		missing := 0
		for _, path := range paths {
			if path >= from {
				missing += 3
			}
		}

		for _, err := range b.(objectstore.VersionedBucket).ListVersions(ctx, prefix, prefix+from, 7) {
			check(err)
			missing--
		}
		if missing != 0 {
			t.Errorf("the listing from %q lacks %d versions", from, missing)
		}
	}

	check(server.Client.RemoveObject(ctx, bucket, "p/a0", minio.RemoveObjectOptions{VersionID: "null"}))
	if _, err := ufs.OpenVersion(ctx, s, "a0", "null", 0, 1); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("an expired version: %v", err)
	}

	for missing, allowed := range map[string]string{
		"s3:GetBucketVersioning": `"s3:ListBucket"`,
		"s3:GetObjectVersion":    `"s3:ListBucket","s3:ListBucketVersions","s3:GetBucketVersioning"`,
	} {
		check(server.Client.SetBucketPolicy(ctx, bucket, fmt.Sprintf(`{"Version":"2012-10-17","Statement":[
			{"Effect":"Allow","Principal":"*","Action":[%s],"Resource":"arn:aws:s3:::%s"}]}`, allowed, bucket)))
		anonymous, err := s3.Open(ctx, h, bucket, "p",
			map[string]string{"endpoint": server.Options()["endpoint"], "anonymous": "true"})
		check(err)

		if keeps, err := ufs.KeepsVersions(ctx, anonymous); keeps || !strings.Contains(fmt.Sprint(err), missing) {
			t.Errorf("without %s: %v, %v", missing, keeps, err)
		}
	}

	check(server.Client.SetBucketVersioning(ctx, bucket, minio.BucketVersioningConfiguration{
		Status: minio.Enabled, ExcludedPrefixes: []minio.ExcludedPrefix{{Prefix: "*/tmp/"}},
	}))
	wantKeeps(false)
	check(server.Client.SuspendVersioning(ctx, bucket))
	wantKeeps(false)
}
