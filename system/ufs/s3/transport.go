package s3

import (
	"cmp"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
)

// ifMatchKey is the context key of the ETag on which a DELETE depends.
type ifMatchKey struct{}

// conditionTransport does for conditional requests what minio-go cannot. It also notes whether the
// server returns version IDs.
type conditionTransport struct {
	base http.RoundTripper
	b    *bucket
}

// RoundTrip implements http.RoundTripper.
func (t conditionTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if etag, ok := r.Context().Value(ifMatchKey{}).(string); ok && r.Method == http.MethodDelete {
		r = r.Clone(r.Context())
		r.Header.Set("If-Match", `"`+etag+`"`) // The signature need not cover this header.
	}

	var connection net.Conn
	if r.Header.Get("If-Match") != "" || r.Header.Get("If-None-Match") != "" {
		r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
			GotConn: func(info httptrace.GotConnInfo) { connection = info.Conn },
		}))
	}

	response, err := t.base.RoundTrip(r)
	if err != nil {
		return nil, err
	}

	if cmp.Or(response.Header.Get("X-Amz-Version-Id"), "null") != "null" {
		t.b.sawVersionID.Store(true)
	}

	// MinIO closes the connection after this status, without saying so. A commit that reused it
	// would fail with an unknown outcome. The connection is not reused before its body is read.
	if connection != nil && response.StatusCode == http.StatusPreconditionFailed && response.ContentLength != 0 {
		_ = connection.Close()
		response.Body = refusalBody{strings.NewReader(refusal), response.Body}
	}
	return response, nil
}

const refusal = "<Error><Code>PreconditionFailed</Code><Message>The condition does not hold</Message></Error>"

// refusalBody replaces a body that is closed without being read.
type refusalBody struct {
	io.Reader
	io.Closer
}
