//go:build e2e

package gateway_test

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/forebay/forebay/system/client"
)

// signed sends a request such as "PUT /data/k?acl" to the S3 address, as alice, with pairs of
// header names and values.
func (f *fixture) signed(line string, headers ...string) response {
	f.Helper()
	const payload = "UNSIGNED-PAYLOAD"
	method, path, _ := strings.Cut(line, " ")
	r, err := http.NewRequestWithContext(f.ctx, method, "http://"+f.gateway.S3+path, nil)
	f.ok(err)
	r.Header.Set("X-Amz-Content-Sha256", payload)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	key := aws.Credentials{AccessKeyID: f.alice.key.ID, SecretAccessKey: f.alice.key.Secret}
	f.ok(v4.NewSigner().SignHTTP(f.ctx, key, r, payload, "s3", "us-east-1", time.Now()))

	for name := range r.Header {
		headers = append(headers, name, r.Header.Get(name))
	}
	return f.send(method, r.URL.String(), nil, headers...)
}

// TestUnknownOperations checks that a request for a missing feature is not executed as a simpler
// one.
func TestUnknownOperations(t *testing.T) {
	f := start(t, 1)
	old := f.put("k", []byte("outdated"))
	current := f.put("k", []byte("original"))

	for _, line := range []string{
		"PUT /data/k?encryption", "PUT /data/k?annotation&annotationName=a", "PUT /data/k?versionId=3",
		"DELETE /data/k?acl",
		"DELETE /data/k?annotation", "GET /data/k?annotation", "DELETE /data?metadataTable", "DELETE /data?versioning",
	} {
		f.expect(f.signed(line), 501, "NotImplemented")
	}

	f.expect(f.signed("PUT /data/k", "Content-Range", "bytes 2-5/10"), 501)
	f.expect(f.call(f.alice, "PUT /api/v1/files?path=/data/k", nil, "Content-MD5", "AAAA"), 400)
	f.expect(f.call(f.alice, "PUT /api/v1/xattrs?path=/data/k&name=forebay.content.etag", []byte(`{"value": "AA=="}`),
		"Content-Type", "application/json"), 422)
	f.expect(f.signed("GET /data/k", "Range", "bytes=4-", "If-Range", old), 200, "original")
	f.expect(f.signed("GET /data/k", "Range", "bytes=4-", "If-Range", current), 206, "inal")
}

// TestPrivateFilesStayPrivate checks that neither a delete nor an overwrite exposes data that its
// owner has protected.
func TestPrivateFilesStayPrivate(t *testing.T) {
	f := start(t, 1)
	bob := f.newUser("bob").s3(f.gateway)
	f.put("private/a", nil)
	f.ok(f.root.SetAttr(f.ctx, "/data/private", client.Attributes{Mode: new(uint32(0o700))}))
	f.expect(f.signed("DELETE /data/private/a"), 204)
	f.put("private/b", nil)
	f.fails("AccessDenied", errorOf(get(f.ctx, bob, bucket, "private/b")))

	for _, line := range []string{
		"PUT /api/v1/files?path=/data/k&mode=600", "PUT /webhdfs/v1/data/k?op=CREATE&overwrite=true&permission=600",
	} {
		f.put("k", nil)
		f.ok(f.root.SetAttr(f.ctx, "/data/k", client.Attributes{Mode: new(uint32(0o644))}))
		f.call(f.alice, line, []byte("secret"))
		f.holds("/data/k", []byte("secret"))
		f.fails("AccessDenied", errorOf(get(f.ctx, bob, bucket, "k")))
	}
}

// TestUnseenChanges checks copies and deletes of objects that another program has just written.
func TestUnseenChanges(t *testing.T) {
	f := start(t, 1)
	c := f.alice.s3(f.gateway)
	f.put("source", []byte("old"))
	f.ok(errorOf(c.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new(bucket)})))

	for _, name := range []string{"source", "unseen"} {
		f.ok(os.WriteFile(filepath.Join(f.under, bucket, name), []byte("newer"), 0o644))
	}

	in := &s3.CopyObjectInput{Bucket: new(bucket), Key: new("copy"), CopySource: new(bucket + "/source")}
	f.ok(errorOf(c.CopyObject(f.ctx, in)))
	f.holds("/data/copy", []byte("newer"))
	f.expect(f.signed("DELETE /data/unseen"), 204)
	if got := strings.Join(f.stored(bucket), " "); got != "copy source" {
		t.Errorf("the under store has %s", got)
	}
}

// TestUnusedConnection checks that the S3 gateway ends a connection without any request with the
// status 408, and not with an internal error.
func TestUnusedConnection(t *testing.T) {
	f := start(t, 1, "gateway.timeout=1s")
	conn, err := net.Dial("tcp", f.gateway.S3)
	f.ok(err)
	defer conn.Close()
	f.ok(conn.SetDeadline(time.Now().Add(time.Minute)))
	if reply, err := io.ReadAll(conn); err != nil || !strings.HasPrefix(string(reply), "HTTP/1.1 408") {
		t.Errorf("got %q, %v", reply, err)
	}
}
