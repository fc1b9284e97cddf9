package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// TestRefusedOptions checks that unknown, malformed and contradictory options are refused before
// any request is sent, and that the error does not show a secret.
func TestRefusedOptions(t *testing.T) { testenv.Virtual(t, testRefusedOptions) }

func testRefusedOptions(t *testing.T) {
	for _, option := range []string{
		"part_size=1000", "part_size=16M", "part_size=", "part_size=99999999999", "anonymous=yes", "path_style=",
		"Endpoint=h:1", "=", "secret=x", "secret_key=", "access_key=", "profile=p", "external_id=x", "ca=/etc/ca.pem",
		"encryption=rot13", "web_identity_token=hunter2",
	} {
		options := map[string]string{"access_key": "a", "secret_key": "hunter2", "endpoint": "http://unused"}
		name, value, _ := strings.Cut(option, "=")
		options[name] = value
		_, err := Open(t.Context(), host.NewReal(), "bucket", "", options)
		if !dfs.IsKind(err, dfs.InvalidArgument) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", option, err)
		}
	}
}

// TestEndpoints checks the accepted endpoint forms and when TLS is used.
func TestEndpoints(t *testing.T) {
	for _, test := range []struct {
		endpoint string
		insecure bool
		host     string // "" if the endpoint is rejected
		secure   bool
	}{
		{"", false, "s3.amazonaws.com", true}, {"", true, "s3.amazonaws.com", true},
		{"h:9000", false, "h:9000", true}, {"h:9000", true, "h:9000", false},
		{"http://h:9000", false, "h:9000", false}, {"https://h", true, "h", true}, {"https://h/", false, "h", true},
		{"https://[::1]:9000", false, "[::1]:9000", true},
		{"ftp://h", false, "", false}, {"http://", false, "", false}, {"https://h/path", false, "", false},
		{"http://h:port", false, "", false}, {"://h", false, "", false},
	} {
		host, secure, err := options{endpoint: test.endpoint, insecure: test.insecure}.parseEndpoint()
		if (test.host == "" && !dfs.IsKind(err, dfs.InvalidArgument)) ||
			(test.host != "" && (err != nil || host != test.host || secure != test.secure)) {
			t.Errorf("%q, insecure %v: %q, %v, %v", test.endpoint, test.insecure, host, secure, err)
		}
	}
}

// TestClassify checks the kinds of context, network and S3 errors, and that an error code takes
// precedence over the HTTP status.
func TestClassify(t *testing.T) {
	for _, test := range []struct {
		err  error
		kind dfs.Kind
	}{
		{context.Canceled, dfs.Canceled},
		{&url.Error{Op: "Get", URL: "http://h", Err: context.DeadlineExceeded}, dfs.DeadlineExceeded},
		{io.ErrUnexpectedEOF, dfs.Unavailable}, {fmt.Errorf("body: %w", io.EOF), dfs.Unavailable},
		{&url.Error{Op: "Get", URL: "http://h", Err: &net.OpError{Op: "dial", Err: errors.New("refused")}},
			dfs.Unavailable},
		{&net.DNSError{Err: "no such host", Name: "h"}, dfs.Unavailable}, {errors.New("something"), dfs.UnderStore},
		{minio.ErrorResponse{Code: "NoSuchKey", StatusCode: 500}, dfs.NotFound},
		{minio.ErrorResponse{Code: "SlowDown", StatusCode: 403}, dfs.Unavailable},
		{minio.ErrorResponse{StatusCode: 404}, dfs.NotFound},
		{minio.ErrorResponse{StatusCode: 401}, dfs.PermissionDenied},
		{minio.ErrorResponse{StatusCode: 507}, dfs.NoSpace},
		{minio.ErrorResponse{StatusCode: 429}, dfs.Unavailable},
		{minio.ErrorResponse{StatusCode: 599}, dfs.Unavailable}, {minio.ErrorResponse{StatusCode: 418}, dfs.UnderStore},
		{fmt.Errorf("wrapped: %w", minio.ErrorResponse{Code: "QuotaExceeded", StatusCode: 403}), dfs.NoSpace},
	} {
		if kind, detail := objectstore.Classify(&bucket{}, test.err); kind != test.kind || detail == "" {
			t.Errorf("%#v: %v (%s), want %v", test.err, kind, detail, test.kind)
		}
	}
}
