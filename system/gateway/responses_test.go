//go:build e2e

package gateway_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
)

// equal fails the test unless the values, separated by spaces, are want.
func (f *fixture) equal(want string, values ...any) {
	f.Helper()
	if got := strings.TrimSpace(fmt.Sprintln(values...)); got != want {
		f.Errorf("got %s, want %s", got, want)
	}
}

// TestS3Responses checks the responses that versitygw alone would not give as S3 does.
func TestS3Responses(t *testing.T) {
	f := start(t, 1)
	f.checkDocuments()
	f.checkConditions()
	f.checkParts()
	f.checkDeletes()
	f.checkBuckets()
	f.checkHeaders()
}

// checkHeaders checks that no header is sent twice, and that Content-Type describes the content.
func (f *fixture) checkHeaders() {
	const xml, png = "application/xml", "image/png"
	for _, test := range []struct {
		line        string
		headers     []string
		status      int
		contentType string
	}{
		{"PUT /data/image", []string{"Content-Type", png, "X-Amz-Meta-A", "b", "Cache-Control", "private"}, 200, ""},
		{"GET /data/image", nil, 200, png},
		{"HEAD /data/image", nil, 200, png},
		{"GET /data/image?response-content-type=a/b&response-cache-control=public", nil, 200, "a/b"},
		{"GET /data/image", []string{"If-None-Match", "*"}, 304, ""},
		{"HEAD /data/image", []string{"If-None-Match", "*"}, 304, ""},
		{"GET /data/image", []string{"If-Match", `"other"`}, 412, xml},
		{"GET /data/image", []string{"Range", "bytes=1-2"}, 416, xml},
		{"GET /data/image?attributes", []string{"X-Amz-Object-Attributes", "ETag"}, 200, xml},
		{"GET /data/image?tagging", nil, 200, xml},
		{"GET /data/image?torrent", nil, 501, xml},
		{"PUT /data/image2", []string{"X-Amz-Copy-Source", "data/image"}, 200, xml},
		{"POST /data/image?uploads", nil, 200, xml},
		{"DELETE /data/image", nil, 204, ""},
		{"GET /data/image", nil, 404, xml},
		{"HEAD /data/image", nil, 404, xml},
		{"GET /", nil, 200, xml},
		{"GET /data?list-type=2", nil, 200, xml},
		{"GET /data?location", nil, 200, xml},
		{"GET /data?versioning", nil, 200, xml},
		{"HEAD /data", nil, 200, ""},
		{"PATCH /data/image", nil, 405, xml},
	} {
		r := f.expect(f.signed(test.line, test.headers...), test.status)
		if got := r.Header.Get("Content-Type"); got != test.contentType || r.Header.Get("X-Amz-Request-Id") == "" {
			f.Errorf("%s: want the type %q and a request ID, got %v", test.line, test.contentType, r.Header)
		}

		for name, values := range r.Header {
			if len(values) > 1 {
				f.Errorf("%s: %s is sent as %q", test.line, name, values)
			}
		}
	}
}

func (f *fixture) checkDocuments() {
	f.ok(f.root.WriteFile(f.ctx, "/data/empty", nil))
	f.startUpload(f.alice.s3(f.gateway), "a b")

	emptyElement := regexp.MustCompile(`<(\w+)></`)
	for query, want := range map[string]string{
		"delimiter=":                      "[Prefix Marker]",
		"list-type=2":                     "[Prefix]",
		"list-type=2&continuation-token=": "[Prefix ContinuationToken]",
		"versions":                        "[KeyMarker Prefix VersionIdMarker]",
		"uploads":                         "[KeyMarker UploadIdMarker NextKeyMarker NextUploadIdMarker Prefix]",
	} {
		var empty []string
		r := f.expect(f.signed("GET /data?"+query), 200, ".000Z<")
		for _, match := range emptyElement.FindAllStringSubmatch(r.body, -1) {
			empty = append(empty, match[1])
		}
		f.equal(want, empty)
	}

	f.expect(f.signed("GET /data?uploads&encoding-type=url"), 200, "<Key>a+b<", "<EncodingType>url<")
	f.expect(f.signed("GET /data?encoding-type=other"), 400, "InvalidArgument")
	r := f.expect(f.signed("GET /data/empty", "Range", "bytes=0-9"), 416, "<ActualObjectSize>0<")
	f.equal("bytes */0", r.Header.Get("Content-Range"))

	const document = "<DeleteResult><Delimiter></Delimiter>"
	f.put("document.xml", []byte(document))
	f.expect(f.signed("GET /data/document.xml"), 200, document)

	f.expect(f.signed("PUT /data/tagged", "X-Amz-Tagging", "e=&c=&a=&d=&b=&f="), 200)
	keys := regexp.MustCompile(`>\w<`).FindAllString(f.signed("GET /data/tagged?tagging").body, -1)
	f.equal("[>a< >b< >c< >d< >e< >f<]", keys)

	f.expect(f.signed("PUT /data/tagged?acl"), 501)
	f.expect(f.signed("PUT /data/tagged?acl", "X-Amz-Acl", "private"), 200)
	f.fails("AccessDenied", errorOf(get(f.ctx, f.newUser("bob").s3(f.gateway), bucket, "tagged")))
}

func (f *fixture) checkConditions() {
	etag := f.put("k", nil)
	modified := time.Unix(1e9, 5)
	f.ok(f.root.SetAttr(f.ctx, "/data/k", client.Attributes{ModTime: &modified}))
	at := modified.UTC().Format(http.TimeFormat)
	before := modified.Add(-time.Second).UTC().Format(http.TimeFormat)

	c := f.alice.s3(f.gateway)
	upload, err := c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: new(bucket), Key: new("copy")})
	f.ok(err)

	for _, test := range []struct {
		name, value string
		read, copy  int
	}{
		{"If-Match", `"other", ` + etag, 200, 200},
		{"If-Match", "W/" + etag, 412, 412},
		{"If-None-Match", `"other"`, 200, 200},
		{"If-None-Match", `"other", W/` + etag, 304, 412},
		{"If-Modified-Since", before, 200, 200},
		{"If-Modified-Since", at, 304, 412},
		{"If-Unmodified-Since", before, 412, 412},
		{"If-Unmodified-Since", at, 200, 200},
	} {
		for _, line := range []string{"GET /data/k", "HEAD /data/k", "GET /data/k?attributes"} {
			r := f.expect(f.signed(line, test.name, test.value, "X-Amz-Object-Attributes", "ETag"), test.read)
			if test.read == 304 {
				f.equal(etag, r.Header.Get("ETag"))
			}
			if test.read != 412 {
				f.equal(at, r.Header.Get("Last-Modified"))
			}
		}

		for _, line := range []string{"PUT /data/copy", "PUT /data/copy?partNumber=1&uploadId=" + *upload.UploadId} {
			const source = "X-Amz-Copy-Source"
			f.expect(f.signed(line, source, "data/k", source+"-"+test.name, test.value), test.copy)
		}
	}

	for _, line := range []string{"PUT /data/new", "PUT /data/directory/"} { // Both get the same ETag as k.
		f.expect(f.signed(line, "If-Match", "*"), 404, "NoSuchKey")
		f.expect(f.signed(line, "If-None-Match", "*"), 200)
		f.expect(f.signed(line, "If-None-Match", "*"), 412)
		f.expect(f.signed(line, "If-None-Match", etag), 412)
		f.expect(f.signed(line, "If-Match", `"other"`), 412)
		f.expect(f.signed(line, "If-Match", etag, "If-None-Match", `"other"`), 200)
	}

	f.expect(f.signed("DELETE /data/k", "X-Amz-If-Match-Last-Modified-Time", "Fri, 01 Jan 2100 00:00:00 GMT"), 412)
	f.expect(f.signed("DELETE /data/k", "X-Amz-If-Match-Size", "x"), 400)
	f.expect(f.signed("DELETE /data/k", "X-Amz-If-Match-Last-Modified-Time", at), 204)
}

func (f *fixture) checkParts() {
	const sha256 = types.ChecksumAlgorithmSha256
	c := f.alice.s3(f.gateway)
	u, err := c.CreateMultipartUpload(f.ctx,
		&s3.CreateMultipartUploadInput{Bucket: new(bucket), Key: new("parts"), ChecksumAlgorithm: sha256})
	f.ok(err)

	var parts []types.CompletedPart
	for i, size := range []int{5 << 20, 5 << 20, 3} {
		number := new(int32(i + 1))
		out, err := c.UploadPart(f.ctx, &s3.UploadPartInput{
			Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, PartNumber: number, ChecksumAlgorithm: sha256,
			Body: bytes.NewReader(random(byte(i), size)),
		})
		f.ok(err)

		parts = append(parts, types.CompletedPart{
			PartNumber: number, ETag: out.ETag, ChecksumSHA256: out.ChecksumSHA256,
		})
	}

	complete := func(ifMatch, ifNoneMatch *string) error {
		return errorOf(c.CompleteMultipartUpload(f.ctx, &s3.CompleteMultipartUploadInput{
			Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, IfMatch: ifMatch, IfNoneMatch: ifNoneMatch,
			MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
		}))
	}
	etag := f.put("parts", nil)
	f.fails("PreconditionFailed", complete(nil, new("*")))
	f.fails("PreconditionFailed", complete(new("other"), nil))
	f.ok(complete(&etag, nil))

	out, err := c.GetObjectAttributes(f.ctx, &s3.GetObjectAttributesInput{
		Bucket: u.Bucket, Key: u.Key, MaxParts: new(int32(1)), PartNumberMarker: new("1"),
		ObjectAttributes: []types.ObjectAttributes{"ObjectParts", "Checksum"},
	})
	f.ok(err)

	page := out.ObjectParts
	f.equal("COMPOSITE <nil>", out.Checksum.ChecksumType, out.ETag)
	f.equal("3 2 true 1", *page.TotalPartsCount, *page.NextPartNumberMarker, *page.IsTruncated, len(page.Parts))
	f.equal("5242880 "+*parts[1].ChecksumSHA256, *page.Parts[0].Size, aws.ToString(page.Parts[0].ChecksumSHA256))

	h := f.expect(f.signed("GET /data/parts?partNumber=3", "X-Amz-Checksum-Mode", "ENABLED"), 206).Header
	f.equal("COMPOSITE "+*parts[2].ChecksumSHA256, h.Get("X-Amz-Checksum-Type"), h.Get("X-Amz-Checksum-Sha256"))

	// The parts' checksums must not be reported under another algorithm.
	f.expect(f.signed("PUT /data/crc", "X-Amz-Copy-Source", "data/parts", "X-Amz-Checksum-Algorithm", "CRC32"), 200)
	h = f.expect(f.signed("GET /data/crc?partNumber=3", "X-Amz-Checksum-Mode", "ENABLED"), 206).Header
	f.equal("", h.Get("X-Amz-Checksum-Crc32"))
}

func (f *fixture) checkDeletes() {
	c := f.alice.s3(f.gateway)
	f.put("removed", nil)
	f.put("kept", nil)
	objects := []types.ObjectIdentifier{
		{Key: new("removed")}, {Key: new("kept"), VersionId: new("null"), ETag: new("x")},
	}

	in := &s3.DeleteObjectsInput{Bucket: new(bucket), Delete: &types.Delete{Objects: slices.Repeat(objects[:1], 1001)}}
	f.fails("MalformedXML", errorOf(c.DeleteObjects(f.ctx, in)))
	f.holds("/data/removed", nil)

	in.Delete = &types.Delete{Objects: objects, Quiet: new(true)}
	out, err := c.DeleteObjects(f.ctx, in)
	f.ok(err)
	f.equal("0 1", len(out.Deleted), len(out.Errors))
	f.expect(f.signed("HEAD /data/removed"), 404)
}

func (f *fixture) checkBuckets() {
	root := f.newUser("root").s3(f.gateway)
	for _, name := range []string{"a..b", "a.-b", "a-.b"} {
		f.fails("InvalidBucketName", errorOf(root.CreateBucket(f.ctx, &s3.CreateBucketInput{Bucket: &name})))
	}

	in := &s3.CreateBucketInput{Bucket: new("a.b--c")}
	for range 2 {
		f.ok(errorOf(root.CreateBucket(f.ctx, in)))
	}

	in.ACL = types.BucketCannedACLPrivate
	f.fails("BucketAlreadyOwnedByYou", errorOf(root.CreateBucket(f.ctx, in)))
	f.expect(f.signed("GET /?bucket-region=eu-west-1"), 400, "regional endpoint")
}

// TestS3UnreadableDirectories checks that a listing skips what the caller may not read, and only with
// gateway.partial what the servers may not. It fails if a whole store refuses or is down.
func TestS3UnreadableDirectories(t *testing.T) {
	f := start(t, 1)
	store := f.mountS3()
	for _, key := range []string{"a", "denied/k", "z/k"} {
		f.ok(f.root.WriteFile(f.ctx, "/remote/"+key, []byte("x"), client.WithParents()))
	}

	upstream, err := url.Parse(store.Endpoint)
	f.ok(err)

	var failure atomic.Int32 // the status of every response, if not 0
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		wholeBucket := query.Has("list-type") && query.Get("prefix")+query.Get("delimiter") == ""
		switch {
		case failure.Load() != 0:
			w.WriteHeader(int(failure.Load()))
		case wholeBucket && query.Get("max-keys") != "1", strings.HasPrefix(query.Get("prefix"), "denied/"):
			w.WriteHeader(http.StatusForbidden)
		default:
			httputil.NewSingleHostReverseProxy(upstream).ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)

	f.ok(admin.For(f.root).Unmount(f.ctx, "/remote"))
	f.ok(admin.For(f.root).Mount(f.ctx, admin.Mount{
		Path: "/data/m", URI: "s3://remote", Shared: true, SyncInterval: time.Hour, Options: map[string]string{
			"endpoint": proxy.URL, "access_key": remotestore.AccessKey, "secret_key": remotestore.SecretKey,
			"path_style": "true", "region": remotestore.Region, "dir_mode": "755",
		},
	}))

	for name, mode := range map[string]uint32{"closed": 0o700, "unlistable": 0o711} {
		f.ok(f.root.Mkdir(f.ctx, "/data/"+name, client.WithMode(mode)))
		f.ok(f.root.WriteFile(f.ctx, "/data/"+name+"/k", nil))
	}
	f.put("z", nil)

	failure.Store(http.StatusForbidden)
	f.expect(f.signed("GET /data"), 403, "AccessDenied")
	failure.Store(0)
	f.expect(f.signed("GET /data"), 403, "AccessDenied", "denied")

	f.gateway = f.addGateway("partial", "gateway.partial=true")
	for _, pageKeys := range []int32{1, 1000} {
		var keys []string
		in := &s3.ListObjectsV2Input{Bucket: new(bucket), MaxKeys: &pageKeys}
		for pages := s3.NewListObjectsV2Paginator(f.alice.s3(f.gateway), in); pages.HasMorePages(); {
			page, err := pages.NextPage(f.ctx)
			f.ok(err)
			for _, o := range page.Contents {
				keys = append(keys, *o.Key)
			}
		}
		f.equal("[m/a m/z/k z]", keys)
	}
	f.expect(f.signed("GET /data?prefix=closed/"), 403, "AccessDenied")

	// Now the mount point is loaded. Neither status is retried, which keeps the test short.
	for _, status := range []int32{http.StatusForbidden, http.StatusTeapot} {
		failure.Store(status)
		if r := f.signed("GET /data"); r.StatusCode < 400 {
			t.Errorf("the store answers %d, but the listing is %s", status, r.body)
		}
	}
}
