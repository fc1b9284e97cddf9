//go:build e2e

package gateway_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// TestIdleConnectionsAreEvicted checks that connections without a request, whether new or used
// before, make room for other callers, and that an older upload in progress does not.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	const limit = 4
	f := start(t, 1, fmt.Sprint("gateway.connections=", limit), "gateway.timeout=1h")
	presigned, err := s3.NewPresignClient(f.alice.s3(f.gateway)).PresignPutObject(f.ctx,
		&s3.PutObjectInput{Bucket: new(bucket), Key: new("f")})
	f.ok(err)

	rest := "http://" + f.gateway.REST + "/api/v1/files?path=/data/f"
	for target, headers := range map[string]string{
		presigned.URL: "",
		rest:          "Authorization: Bearer " + f.alice.token.Secret + "\r\n",
	} {
		u, err := url.Parse(target)
		f.ok(err)

		connect := func(text string) net.Conn {
			c, err := net.Dial("tcp", u.Host)
			f.ok(err)
			t.Cleanup(func() { _ = c.Close() })
			f.ok(c.SetDeadline(time.Now().Add(2 * time.Minute)))
			_, err = c.Write([]byte(text))
			f.ok(err)
			return c
		}

		beginPut := func(sent int) (finish func()) {
			c := connect(fmt.Sprintf("PUT %s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %d\r\n\r\n%s",
				u.RequestURI(), u.Host, headers, sent+1, make([]byte, sent)))
			return func() {
				_, err := c.Write([]byte{0})
				f.ok(err)
				if r := f.receive(bufio.NewReader(c)); r.StatusCode >= http.StatusMultipleChoices {
					t.Fatalf("an upload to %s got %s", u.Path, r.Status)
				}
			}
		}

		finish := beginPut(48 << 20) // This exceeds the sockets' buffers, so the request has been admitted.
		for range limit {
			connect("GET /")
		}
		for range limit {
			beginPut(0)()
		}
		finish()
	}
}
