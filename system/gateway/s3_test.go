//go:build e2e

package gateway_test

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// TestS3Objects checks the life of an object with aws-sdk-go-v2.
func TestS3Objects(t *testing.T) {
	f := start(t, 1)
	c := f.alice.s3(f.gateway)
	b := new(bucket)
	key := new("a/b c+%é/d")
	data := random(1, 3<<20+5)
	put, err := c.PutObject(f.ctx, &s3.PutObjectInput{
		Bucket: b, Key: key, Body: bytes.NewReader(data), ContentType: new("text/x-test"), Tagging: new("k=v"),
		Metadata: map[string]string{"origin": "test"}, IfNoneMatch: new("*"),
	})
	f.ok(err)
	if want := fmt.Sprintf(`"%x"`, md5.Sum(data)); *put.ETag != want {
		t.Errorf("the ETag is %s, want %s", *put.ETag, want)
	}
	if stored, err := os.ReadFile(filepath.Join(f.under, bucket, *key)); !bytes.Equal(stored, data) {
		t.Errorf("the under store has %d bytes: %v", len(stored), err)
	}

	f.ok(
		errorOf(c.CopyObject(f.ctx,
			&s3.CopyObjectInput{Bucket: b, Key: new("copy"), CopySource: new("data/a/b%20c%2B%25%C3%A9/d")})))

	for _, key := range []*string{key, new("copy")} {
		out, err := c.GetObject(f.ctx,
			&s3.GetObjectInput{Bucket: b, Key: key, Range: new("bytes=1048570-1048580"), IfMatch: put.ETag})
		f.ok(err)
		if got, _ := io.ReadAll(out.Body); !bytes.Equal(got, data[1048570:1048581]) ||
			*out.ContentType != "text/x-test" ||
			out.Metadata["origin"] != "test" || aws.ToInt32(out.TagCount) != 1 {
			t.Errorf("%s: got %d bytes, %+v", *key, len(got), out)
		}
	}

	f.fails("PreconditionFailed",
		errorOf(c.PutObject(f.ctx, &s3.PutObjectInput{Bucket: b, Key: key, IfNoneMatch: new("*")})))
	f.fails("PreconditionFailed",
		errorOf(c.PutObject(f.ctx, &s3.PutObjectInput{Bucket: b, Key: key, IfMatch: new(`"0"`)})))
	f.fails("NotModified", errorOf(c.GetObject(f.ctx, &s3.GetObjectInput{Bucket: b, Key: key, IfNoneMatch: put.ETag})))
	f.ok(
		errorOf(c.PutObject(f.ctx,
			&s3.PutObjectInput{Bucket: b, Key: key, IfMatch: put.ETag, Body: strings.NewReader("two")})))

	presigner := s3.NewPresignClient(c)
	upload, err := presigner.PresignPutObject(f.ctx, &s3.PutObjectInput{Bucket: b, Key: new("signed")})
	f.ok(err)
	f.expect(f.send("PUT", upload.URL, []byte("by URL")), 200)
	download, err := presigner.PresignGetObject(f.ctx, &s3.GetObjectInput{Bucket: b, Key: new("signed")})
	f.ok(err)
	f.expect(f.send("GET", download.URL, nil), 200, "by URL")

	f.ok(errorOf(c.DeleteObjects(f.ctx, &s3.DeleteObjectsInput{Bucket: b, Delete: &types.Delete{
		Objects: []types.ObjectIdentifier{{Key: key}, {Key: new("copy")}, {Key: new("signed")}, {Key: new("never")}},
	}})))
	if left := f.stored(bucket); len(left) > 0 {
		t.Errorf("the under store still has %v", left)
	}
}

// TestS3ForeignChange checks that an object loses its ETag and metadata when another interface or
// another program replaces it, so that a conditional write cannot overwrite the change.
func TestS3ForeignChange(t *testing.T) {
	f := start(t, 1)
	c := f.alice.s3(f.gateway)
	for name, change := range map[string]func(){
		"client": func() { f.ok(f.root.WriteFile(f.ctx, "/data/client", []byte("theirs"))) },
		"store":  func() { f.ok(os.WriteFile(filepath.Join(f.under, bucket, "store"), []byte("theirs"), 0o644)) },
	} {
		etag := f.put(name, []byte("ours"))
		change()
		_, err := c.PutObject(f.ctx,
			&s3.PutObjectInput{Bucket: new(bucket), Key: &name, IfMatch: &etag, Body: strings.NewReader("x")})
		f.fails("PreconditionFailed", err)
		f.holds("/data/"+name, []byte("theirs"))
		if head, err := c.HeadObject(f.ctx, &s3.HeadObjectInput{Bucket: new(bucket), Key: &name}); err != nil ||
			*head.ETag == etag {
			t.Errorf("%s: the ETag is still %s: %v", name, etag, err)
		}
	}
}

// TestS3MinioClient checks minio-go, which signs each chunk, with virtual-hosted addressing.
func TestS3MinioClient(t *testing.T) {
	f := start(t, 1, "gateway.s3.domain=s3.test")
	web := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, network, f.gateway.S3)
	}}
	c, err := minio.New("s3.test:9", &minio.Options{
		Creds: credentials.NewStaticV4(f.alice.key.ID, f.alice.key.Secret, ""), BucketLookup: minio.BucketLookupDNS,
		Transport: web, Region: "us-east-1",
	})
	f.ok(err)

	for key, data := range map[string][]byte{"small": random(1, 100), "large": random(2, 12<<20)} {
		f.ok(
			errorOf(c.PutObject(f.ctx, bucket, key, bytes.NewReader(data), int64(len(data)),
				minio.PutObjectOptions{PartSize: 5 << 20})))
		f.ok(
			errorOf(c.CopyObject(f.ctx, minio.CopyDestOptions{Bucket: bucket, Object: key + "2"},
				minio.CopySrcOptions{Bucket: bucket, Object: key})))
		url, err := c.PresignedGetObject(f.ctx, bucket, key+"2", time.Minute, nil)
		f.ok(err)
		r, err := (&http.Client{Transport: web}).Get(url.String())
		f.ok(err)
		if got, _ := io.ReadAll(r.Body); !bytes.Equal(got, data) {
			t.Errorf("%s: %s, %.200q", key, r.Status, got)
		}
		r.Body.Close()
	}

	var once minio.PutObjectOptions
	once.SetMatchETagExcept("*")
	if _, err := c.PutObject(f.ctx, bucket, "small", strings.NewReader("x"), 1,
		once); minio.ToErrorResponse(err).Code != "PreconditionFailed" {
		t.Errorf("a second conditional put returned %v", err)
	}

	var keys []string
	for o := range c.ListObjectsIter(f.ctx, bucket, minio.ListObjectsOptions{}) {
		f.ok(o.Err)
		keys = append(keys, o.Key)
	}

	if !slices.Equal(keys, []string{"large", "large2", "small", "small2"}) {
		t.Errorf("the keys are %v", keys)
	}
}

// TestS3Listing compares listings with a sorted list of the keys, for random prefixes, delimiters,
// starts and page sizes. The names have the characters that sort just before and after the slash.
func TestS3Listing(t *testing.T) {
	f := start(t, 1, "client.writetype=MUST_CACHE")
	c := f.alice.s3(f.gateway)
	rng := rand.New(rand.NewPCG(1, 2))
	set := map[string]bool{}

	word := func(n int) (s string) {
		for range n {
			s += []string{"a", "a", "b", "-", "!", "0", "/", "/", "é"}[rng.IntN(9)]
		}
		return s
	}

	for range 600 { // Keys that are no valid path, or that clash with a directory or file, are refused.
		key := word(1 + rng.IntN(6))
		if _, err := c.PutObject(f.ctx, &s3.PutObjectInput{Bucket: new(bucket), Key: &key}); err == nil {
			set[key] = true
		}
	}

	keys := slices.Sorted(maps.Keys(set))
	if len(keys) < 150 {
		t.Fatalf("only %d keys were accepted", len(keys))
	}

	for range 300 {
		prefix := word(rng.IntN(3))
		delimiter := word(rng.IntN(3))
		after := word(rng.IntN(2) * rng.IntN(5))
		var want, got []string
		for _, key := range keys {
			rest, ok := strings.CutPrefix(key, prefix)
			if i := strings.Index(rest, delimiter); ok && delimiter != "" && i >= 0 {
				key = key[:len(prefix)+i+len(delimiter)]
			}
			if ok && key > after {
				want = append(want, key)
			}
		}

		pages := s3.NewListObjectsV2Paginator(c, &s3.ListObjectsV2Input{
			Bucket: new(bucket), Prefix: &prefix, Delimiter: &delimiter, StartAfter: &after,
			MaxKeys: new(1 + rng.Int32N(40)),
		})
		for pages.HasMorePages() {
			page, err := pages.NextPage(f.ctx)
			f.ok(err)
			before := len(got)

			for _, o := range page.Contents {
				got = append(got, *o.Key)
			}

			if !slices.IsSorted(got[before:]) {
				t.Errorf("a page is out of order: %q", got[before:])
			}

			for _, p := range page.CommonPrefixes {
				got = append(got, *p.Prefix)
			}
			slices.Sort(got[before:])
		}

		want = slices.Compact(want)
		if !slices.Equal(got, want) {
			t.Fatalf("prefix %q, delimiter %q, after %q:\ngot  %q\nwant %q", prefix, delimiter, after, got, want)
		}
	}
}

// bytesRead returns how much a process has read from files and sockets.
func (f *fixture) bytesRead(n *testcluster.Node) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.PID()))
	f.ok(err)
	count, err := strconv.Atoi(strings.Fields(string(text))[1])
	f.ok(err)
	return count
}

// TestS3Multipart sends parts out of order through two gateways, and kills the one that started the
// upload. The completion must not read the data, and an S3 under store must not send it to the
// worker either.
func TestS3Multipart(t *testing.T) {
	f := start(t, 1)
	store := f.mountS3()
	second := f.addGateway("g2")
	const partBytes = 5 << 20
	data := random(1, 3*partBytes+1000)
	key := new("dir/big")
	for _, b := range []*string{new(bucket), new("remote")} {
		clients := []*s3.Client{f.alice.s3(f.gateway), f.alice.s3(second)}
		u, err := clients[0].CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: b, Key: key})
		f.ok(err)

		parts := make([]types.CompletedPart, 4)
		for n, i := range []int{2, 3, 0, 1} {
			parts[i].PartNumber = new(int32(i + 1))
			out, err := clients[n%2].UploadPart(f.ctx, &s3.UploadPartInput{
				Bucket: b, Key: key, UploadId: u.UploadId, PartNumber: parts[i].PartNumber,
				Body: bytes.NewReader(data[i*partBytes : min((i+1)*partBytes, len(data))]),
			})
			f.ok(err)
			parts[i].ETag = out.ETag
		}

		f.gateway.Kill()
		if page, err := clients[1].ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: b}); err != nil ||
			len(page.Contents) > 0 {
			t.Errorf("%s: an unfinished upload is listed: %v", *b, err)
		}

		complete := &s3.CompleteMultipartUploadInput{
			Bucket: b, Key: key, UploadId: u.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
		}
		unordered := *complete
		unordered.MultipartUpload = &types.CompletedMultipartUpload{Parts: []types.CompletedPart{parts[3], parts[0]}}
		f.fails("InvalidPartOrder", errorOf(clients[1].CompleteMultipartUpload(f.ctx, &unordered)))

		source := &s3.PutObjectInput{Bucket: b, Key: new("dir/source"), Body: bytes.NewReader(data[:9])}
		f.ok(errorOf(clients[1].PutObject(f.ctx, source)))
		f.fails("InvalidArgument", errorOf(clients[1].UploadPartCopy(f.ctx, &s3.UploadPartCopyInput{
			Bucket: b, Key: key, UploadId: u.UploadId, PartNumber: new(int32(5)),
			CopySource: new(*b + "/dir/source"), CopySourceRange: new("bytes=0-"),
		})))

		f.fails("AccessDenied", errorOf(f.newUser("bob").s3(second).CompleteMultipartUpload(f.ctx, complete)))
		before, _ := store.Counts()
		read := f.bytesRead(second.Node)

		for range 2 { // The second is a retry.
			f.ok(errorOf(clients[1].CompleteMultipartUpload(f.ctx, complete)))
		}

		after, _ := store.Counts()
		read = f.bytesRead(second.Node) - read
		if read > 1<<20 || after.Since(before).ReadBytes > 1<<20 {
			t.Errorf("%s: the gateway read %d bytes, and the store counted %+v", *b, read, after.Since(before))
		}

		if got, err := get(f.ctx, clients[1], *b, *key); !bytes.Equal(got, data) {
			t.Errorf("%s: got %d bytes: %v", *b, len(got), err)
		}

		for s, err := range f.root.List(f.ctx, "/"+*b, client.WithSyncInterval(0)) {
			f.ok(err)
			if s.Name != "dir" {
				t.Errorf("%s was left", s.Path)
			}
		}

		f.ok(f.gateway.Start())
		f.ok(f.gateway.Ready(f.ctx))
	}
}

// TestS3UploadsExpire checks that an abandoned upload is removed, also from the under store.
func TestS3UploadsExpire(t *testing.T) {
	f := start(t, 1)
	c := f.alice.s3(f.gateway)
	u, err := c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: new(bucket), Key: new("k")})
	f.ok(err)
	part := &s3.UploadPartInput{Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, PartNumber: new(int32(1))}
	f.ok(errorOf(c.UploadPart(f.ctx, part)))
	f.addGateway("g2", "gateway.s3.expiry=1s")
	testenv.UntilWithin(f, time.Minute, "the upload has expired", func() bool {
		out, err := c.ListMultipartUploads(f.ctx, &s3.ListMultipartUploadsInput{Bucket: u.Bucket})
		return err == nil && len(out.Uploads) == 0
	})
	f.fails("NoSuchUpload", errorOf(c.UploadPart(f.ctx, part)))
	if len(f.stored(bucket)) > 0 {
		t.Errorf("the under store still has %v", f.stored(bucket))
	}
}

// roundTripper adapts a function to http.RoundTripper.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestS3Refusals checks that bad requests get S3's errors and change nothing.
func TestS3Refusals(t *testing.T) {
	f := start(t, 1, "gateway.timeout=1s")
	old := []byte("old")
	large := random(1, 3<<20)
	f.put("k", old)

	put := func(c *s3.Client, key string, change func(*s3.PutObjectInput)) error {
		in := &s3.PutObjectInput{Bucket: new(bucket), Key: &key, Body: bytes.NewReader(large)}
		if change != nil {
			change(in)
		}
		return errorOf(c.PutObject(f.ctx, in))
	}

	c := f.alice.s3(f.gateway)
	endpoint := "http://" + f.gateway.S3
	f.fails("InvalidAccessKeyId", put(s3Client(endpoint, "FBNOBODY", "x"), "k", nil))
	f.fails("SignatureDoesNotMatch", put(s3Client(endpoint, f.alice.key.ID, "wrong"), "k", nil))
	f.fails("AccessDenied", put(f.newUser("bob").s3(f.gateway), "k", nil))
	f.fails("BadDigest", put(c, "k", func(in *s3.PutObjectInput) { in.ChecksumCRC32 = new("AAAAAA==") }))
	f.fails("BadDigest", put(c, "k", func(in *s3.PutObjectInput) { in.ContentMD5 = new("1B2M2Y8AsgTpgAmY7PhCfg==") }))
	f.fails("NotImplemented", put(c, "k", func(in *s3.PutObjectInput) { in.ServerSideEncryption = "AES256" }))
	f.fails("NoSuchBucket", put(c, "k", func(in *s3.PutObjectInput) { in.Bucket = new("nothing") }))
	f.fails("NotImplemented", errorOf(c.PutBucketVersioning(f.ctx, &s3.PutBucketVersioningInput{
		Bucket: new(bucket), VersioningConfiguration: &types.VersioningConfiguration{Status: "Enabled"},
	})))

	for _, key := range []string{
		"../k", "x/../k", "x//k", "./k", "k/below", strings.Repeat("n", 300), ".forebay-upload-1/k",
	} {
		if put(c, key, nil) == nil {
			t.Errorf("the key %q was accepted", key)
		}
	}

	tampering, err := minio.New(f.gateway.S3, &minio.Options{
		Creds: credentials.NewStaticV4(f.alice.key.ID, f.alice.key.Secret, ""), Region: "us-east-1", MaxRetries: 1,
		Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			body[len(body)-1000] ^= 1
			r.Body = io.NopCloser(bytes.NewReader(body))
			return http.DefaultTransport.RoundTrip(r)
		}),
	})

	f.ok(err)
	if _, err = tampering.PutObject(f.ctx, bucket, "k", bytes.NewReader(large), int64(len(large)),
		minio.PutObjectOptions{}); minio.ToErrorResponse(err).Code != "SignatureDoesNotMatch" {
		t.Errorf("a tampered chunk gave %v", err)
	}

	presign := func(key string, lifetime time.Duration) string {
		signed, err := s3.NewPresignClient(c).PresignPutObject(f.ctx,
			&s3.PutObjectInput{Bucket: new(bucket), Key: &key},
			s3.WithPresignExpires(lifetime))
		f.ok(err)
		return signed.URL
	}

	f.expect(f.send("PUT", strings.Replace(presign("j", time.Hour), "/j?", "/k?", 1), []byte("x")), 403,
		"SignatureDoesNotMatch")
	brief := presign("k", time.Second)
	testenv.UntilWithin(f, time.Minute, "the URL has expired", func() bool {
		return strings.Contains(f.send("PUT", brief, old).body, "expired")
	})

	for _, key := range []string{"k", "new/k"} {
		for _, target := range [][2]string{
			{f.gateway.S3, strings.TrimPrefix(presign(key, time.Hour), endpoint)},
			{f.gateway.REST, "/api/v1/files?parents=true&path=/data/" + key},
			{f.gateway.REST, "/webhdfs/v1/data/" + key + "?op=CREATE&overwrite=true&data=true"},
		} {
			f.sendHalf(target[0], target[1], large, false)
			f.sendHalf(target[0], target[1], large, true)
		}
	}

	f.holds("/data/k", old)
	testenv.UntilWithin(f, time.Minute, "the aborted writes are gone", func() bool {
		_, err := f.root.Stat(f.ctx, "/data/new/k")
		page, _ := c.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new(bucket), Prefix: new("new/k")})
		return dfs.IsKind(err, dfs.NotFound) && len(page.Contents) == 0
	})
}

// sendHalf sends a PUT with half of its body, and then stalls or closes its side of the connection.
// The gateway must close the connection without a success.
func (f *fixture) sendHalf(address, uri string, body []byte, stall bool) {
	conn, err := net.Dial("tcp", address)
	f.ok(err)
	defer conn.Close()

	token := ""
	if address == f.gateway.REST {
		token = "Authorization: Bearer " + f.alice.token.Secret + "\r\n"
	}

	fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %d\r\n\r\n%s",
		uri, address, token, len(body), body[:len(body)/2])
	if !stall {
		f.ok(conn.(*net.TCPConn).CloseWrite())
	}

	f.ok(conn.SetReadDeadline(time.Now().Add(time.Minute)))
	if reply, err := io.ReadAll(conn); os.IsTimeout(err) || !bytes.HasPrefix(reply, []byte("HTTP/1.1 400")) {
		f.Errorf("%s, stalling %v: %v, %q", uri, stall, err, reply)
	}
}

// TestAccess checks anonymous requests, permissions and revocation on all three protocols.
func TestAccess(t *testing.T) {
	f := start(t, 1)
	for _, key := range []string{"open/a", "open/private", "opened", "closed/a"} {
		f.put(key, []byte("content"))
	}

	f.ok(f.root.SetAttr(f.ctx, "/data/open/private", client.Attributes{Mode: new(uint32(0o600))}))
	f.ok(f.root.Symlink(f.ctx, "../closed/a", "/data/open/link"))
	f.ok(f.root.Symlink(f.ctx, "../closed", "/data/open/directory"))

	readable := func(u user, key string) (n int) {
		c := u.s3(f.gateway)
		if u.key.ID == "" {
			c = u.s3(f.gateway, func(o *s3.Options) { o.Credentials = aws.AnonymousCredentials{} })
		}

		viaS3, _ := get(f.ctx, c, bucket, key)
		for _, got := range []string{
			string(viaS3), f.call(u, "GET /api/v1/files?path=/data/"+key, nil).body,
			f.call(u, "GET /webhdfs/v1/data/"+key+"?op=OPEN", nil).body,
		} {
			if got == "content" {
				n++
			}
		}
		return n
	}

	anonymous := user{}
	bob := f.newUser("bob")
	if n := readable(anonymous, "open/a"); n != 0 {
		t.Errorf("%d protocols serve anonymous requests by default", n)
	}

	f.ok(f.store.AddPublic(f.ctx, "/data/open"))
	testenv.UntilWithin(f, time.Minute, "the path is public", func() bool { return readable(anonymous, "open/a") == 3 })

	for _, key := range []string{"open/private", "open/link", "opened", "closed/a", "open/../closed/a"} {
		if n := readable(anonymous, key); n != 0 {
			t.Errorf("%d protocols serve %s to anyone", n, key)
		}
	}

	f.expect(f.send("GET", "http://"+f.gateway.S3+"/data?list-type=2&prefix=open/", nil), 200, "open/a")
	f.expect(f.send("GET", "http://"+f.gateway.S3+"/data?list-type=2&prefix=open", nil), 403)
	f.expect(f.send("PUT", "http://"+f.gateway.S3+"/data/open/b", []byte("x")), 403)
	f.expect(f.call(anonymous, "DELETE /api/v1/files?path=/data/open/a", nil), 401)
	f.expect(f.call(anonymous, "DELETE /webhdfs/v1/data/open/a?op=DELETE&user.name=root", nil), 401)
	if readable(bob, "open/private") != 0 || readable(f.alice, "open/private") != 3 || readable(bob, "open/link") != 3 {
		t.Error("the modes of the files do not decide who reads them")
	}

	if readable(anonymous, "open/directory/a") != 0 || readable(bob, "open/directory/a") != 0 {
		t.Error("a key leads through a link to a directory")
	}

	f.ok(f.store.Revoke(f.ctx, bob.key.Kind, bob.key.ID))
	f.ok(f.store.Revoke(f.ctx, bob.token.Kind, bob.token.ID))
	testenv.UntilWithin(f, time.Minute, "the credentials are refused", func() bool {
		return readable(bob, "closed/a") == 0
	})
}

// TestHTTPS checks both listeners with a certificate. Over HTTPS, the SDK sends its checksum as a
// trailer.
func TestHTTPS(t *testing.T) {
	issuer := httptest.NewTLSServer(nil) // It has a certificate for 127.0.0.1, and a client that trusts it.
	defer issuer.Close()

	certificate := issuer.TLS.Certificates[0]
	file := filepath.Join(t.TempDir(), "tls.pem")
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err == nil {
		err = os.WriteFile(file,
			append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]}),
				pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600)
	}

	if err != nil {
		t.Fatal(err)
	}

	f := start(t, 1, "gateway.tls.cert="+file, "gateway.tls.key="+file)
	data := random(1, 1<<20)
	c := s3Client("https://"+f.gateway.S3, f.alice.key.ID, f.alice.key.Secret, func(o *s3.Options) {
		o.HTTPClient = issuer.Client()
	})
	f.ok(
		errorOf(
			c.PutObject(f.ctx, &s3.PutObjectInput{Bucket: new(bucket), Key: new("k"), Body: bytes.NewReader(data)})))
	r, err := issuer.Client().Get(
		"https://" + f.gateway.REST + "/webhdfs/v1/data/k?op=OPEN&delegation=" + f.alice.token.Secret)
	f.ok(err)
	defer r.Body.Close()

	if got, _ := io.ReadAll(r.Body); !bytes.Equal(got, data) {
		t.Errorf("%s: %.200q", r.Status, got)
	}
}
