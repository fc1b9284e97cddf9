//go:build e2e

package gateway_test

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/minio/minio-go/v7/pkg/signer"
)

const (
	signedPayload          = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	signedTrailerPayload   = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
	unsignedTrailerPayload = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
)

type closingHash struct{ hash.Hash }

func (closingHash) Close() {}

// encodeUpload returns the body and the headers of a valid upload by alice.
func (f *fixture) encodeUpload(url, payload string, data []byte) (body []byte, headers []string) {
	r, err := http.NewRequestWithContext(f.ctx, "PUT", url, bytes.NewReader(data))
	f.ok(err)
	sum := sha256.Sum256(data)
	checksum := base64.StdEncoding.EncodeToString(sum[:])
	key := f.alice.key

	switch payload {
	case signedPayload, signedTrailerPayload:
		if payload == signedTrailerPayload {
			r.Trailer = http.Header{"x-amz-checksum-sha256": {checksum}}
		}
		r = signer.StreamingSignV4(r, key.ID, key.Secret, "", "us-east-1", int64(len(data)), time.Now().UTC(),
			closingHash{sha256.New()})
		body, err = io.ReadAll(r.Body)
		f.ok(err)
		body = bytes.Replace(body, []byte(checksum+"\n"), []byte(checksum), 1) // AWS's SDKs send only CRLF.
	default:
		if len(data) > 0 {
			body = fmt.Appendf(nil, "%x\r\n%s\r\n", len(data), data)
		}
		body = fmt.Appendf(body, "0\r\nx-amz-checksum-sha256:%s\r\n\r\n", checksum)
		r.ContentLength = 0 // Leave it unsigned.
		r.Header.Set("X-Amz-Content-Sha256", payload)
		r.Header.Set("X-Amz-Trailer", "x-amz-checksum-sha256")
		r.Header.Set("X-Amz-Decoded-Content-Length", fmt.Sprint(len(data)))
		credentials := aws.Credentials{AccessKeyID: key.ID, SecretAccessKey: key.Secret}
		f.ok(v4.NewSigner().SignHTTP(f.ctx, credentials, r, payload, "s3", "us-east-1", time.Now()))
	}

	for name := range r.Header {
		headers = append(headers, name, r.Header.Get(name))
	}
	return body, headers
}

// damaged returns invalid variants of a body that encodes data.
func damaged(body, data []byte) [][]byte {
	variants := [][]byte{nil, body[:len(body)-1]}
	if len(data) == 0 {
		return variants
	}

	end := bytes.LastIndex(body, data[len(data)-16:]) + 16
	changed := bytes.Clone(body)
	changed[end-1]++
	variants = append(variants, changed, append([]byte("-"), body[:100]...))
	for _, offset := range []int{-1, 0, 2, 5} {
		variants = append(variants, changed[:end+offset])
	}
	return variants
}

// TestPayloadTypes checks that objects and parts are stored only from valid bodies.
func TestPayloadTypes(t *testing.T) {
	f := start(t, 1)
	c := f.alice.s3(f.gateway)
	upload, err := c.CreateMultipartUpload(f.ctx, &s3.CreateMultipartUploadInput{Bucket: new(bucket), Key: new("k")})
	f.ok(err)
	object := "http://" + f.gateway.S3 + "/data/k"
	part := object + "?partNumber=1&uploadId=" + *upload.UploadId

	for _, payload := range []string{signedPayload, signedTrailerPayload, unsignedTrailerPayload} {
		for _, size := range []int{0, 100, 1 << 20, 2 << 20} {
			data := random(1, size)
			for _, url := range []string{object, part} {
				body, headers := f.encodeUpload(url, payload, data)
				etag := f.expect(f.send("PUT", url, body, headers...), 200).Header.Get("ETag")
				for i, variant := range damaged(body, data) {
					if r := f.send("PUT", url, variant, headers...); r.StatusCode/100 != 4 {
						t.Errorf("%s, %d bytes, variant %d to %s: %s", payload, size, i, url, r.Status)
					}
				}
				if url == part {
					f.expect(f.signed("GET /data/k?uploadId="+*upload.UploadId), 200, strings.Trim(etag, `"`))
				}
			}
			f.holds("/data/k", data)
		}
	}

	_, headers := f.encodeUpload(object, "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD", []byte("data"))
	f.expect(f.send("PUT", object, []byte("data"), headers...), 501)
}

// TestPresignedPayloadTypes checks the payload types of uploads to presigned URLs.
func TestPresignedPayloadTypes(t *testing.T) {
	f := start(t, 1)
	hashOf := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
	for payload, status := range map[string]int{hashOf("data"): 200, hashOf("other"): 400, signedPayload: 501} {
		r, err := http.NewRequestWithContext(f.ctx, "PUT", "http://"+f.gateway.S3+"/data/k?X-Amz-Expires=600", nil)
		f.ok(err)
		r.Header.Set("X-Amz-Content-Sha256", payload)
		key := aws.Credentials{AccessKeyID: f.alice.key.ID, SecretAccessKey: f.alice.key.Secret}
		url, _, err := v4.NewSigner().PresignHTTP(f.ctx, key, r, "UNSIGNED-PAYLOAD", "s3", "us-east-1", time.Now(),
			func(o *v4.SignerOptions) { o.DisableHeaderHoisting = true })
		f.ok(err)

		f.expect(f.send("PUT", url, []byte("data"), "X-Amz-Content-Sha256", payload), status)
	}
}

// beginPut sends the headers and the given bytes of a PUT of /data/k on a new connection.
func (f *fixture) beginPut(body string, headers ...string) (*net.TCPConn, *bufio.Reader) {
	conn, err := net.Dial("tcp", f.gateway.S3)
	f.ok(err)
	f.Cleanup(func() { _ = conn.Close() })
	f.ok(conn.SetDeadline(time.Now().Add(20 * time.Second)))

	request := fmt.Appendf(nil, "PUT /data/k HTTP/1.1\r\nHost: %s\r\n", f.gateway.S3)
	for i := 0; i < len(headers); i += 2 {
		request = fmt.Appendf(request, "%s: %s\r\n", headers[i], headers[i+1])
	}

	f.ok(errorOf(fmt.Fprintf(conn, "%s\r\n%s", request, body)))
	return conn.(*net.TCPConn), bufio.NewReader(conn)
}

// receive reads the next response of a connection.
func (f *fixture) receive(conn *bufio.Reader) response {
	f.Helper()
	r, err := http.ReadResponse(conn, nil)
	f.ok(err)
	defer r.Body.Close()

	text, err := io.ReadAll(r.Body)
	f.ok(err)
	return response{r, string(text)}
}

// TestBodyBoundaries checks that the gateway ends each body where its request says.
func TestBodyBoundaries(t *testing.T) {
	f := start(t, 1)
	url := "http://" + f.gateway.S3 + "/data/k"
	body, headers := f.encodeUpload(url, unsignedTrailerPayload, []byte("data"))
	headers = append(headers, "Transfer-Encoding", "chunked")
	chunk := func(data string) string { return fmt.Sprintf("%x\r\n%s\r\n", len(data), data) }

	// The connection serves another request after an upload of unknown length.
	_, responses := f.beginPut(chunk(string(body))+chunk("")+"GET / HTTP/1.1\r\nHost: a\r\n\r\n", headers...)
	f.expect(f.receive(responses), 200)
	f.expect(f.receive(responses), 403)

	_, responses = f.beginPut(chunk("data")+chunk(""), "Transfer-Encoding", "chunked")
	if !f.expect(f.receive(responses), 403).Close {
		t.Error("the connection stays open although a body is unread")
	}

	// Excess bytes are refused without waiting for their end.
	_, responses = f.beginPut(chunk(chunk("evil")+"0\r\n"+strings.Repeat("a", 64<<10)), headers...)
	f.expect(f.receive(responses), 400)

	for _, length := range []string{"-1", "20000"} {
		r, err := http.NewRequestWithContext(f.ctx, "PUT", url, nil)
		f.ok(err)
		r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		r.Header.Set("X-Amz-Decoded-Content-Length", length)
		key := aws.Credentials{AccessKeyID: f.alice.key.ID, SecretAccessKey: f.alice.key.Secret}
		f.ok(v4.NewSigner().SignHTTP(f.ctx, key, r, "UNSIGNED-PAYLOAD", "s3", "us-east-1", time.Now()))

		headers := []string{"Content-Length", "50000"}
		for name := range r.Header {
			headers = append(headers, name, r.Header.Get(name))
		}

		conn, responses := f.beginPut(strings.Repeat("a", 20000), headers...)
		f.ok(conn.CloseWrite())
		f.expect(f.receive(responses), 400)
	}
	f.holds("/data/k", []byte("data"))
}
