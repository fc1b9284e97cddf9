package objectstore

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on the option part_size. The smallest is S3's.
const (
	DefaultPartBytes = 16 << 20
	MinPartBytes     = ufs.SpliceAlignmentBytes
	maxPartBytes     = 400 << 20 // Later parts are ten times as large, and Azure allows 4,000 MiB.
)

// Settings of a connection, of which a store may have thousands. Long reads and writes bypass its
// buffers.
const (
	connBufferBytes = 16 << 10
	maxUnsentBytes  = 256 << 10 // in the kernel, which would otherwise take megabytes
	maxIdleConns    = 4096
)

// Options are the under-store mount options that every object store has.
type Options struct {
	CA        string // certificates in PEM to trust besides the system's
	PartBytes int64
}

// Fields sets the defaults of o, adds its fields to those of a driver, and returns the result for
// ufs.ParseOptions.
func (o *Options) Fields(driver map[string]any) map[string]any {
	o.PartBytes = DefaultPartBytes
	driver["ca"], driver["part_size"] = &o.CA, &o.PartBytes
	return driver
}

// Transport checks o and returns a connection pool for one store. Its timeouts cover unreachable
// servers and callers without a deadline.
func (o Options) Transport() (*http.Transport, error) {
	if o.PartBytes < MinPartBytes || o.PartBytes > maxPartBytes {
		return nil, ufs.InvalidOption("part_size", "%d bytes: want at least %d and at most %d",
			o.PartBytes, MinPartBytes,
			maxPartBytes)
	}

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := sockets.DialTimeout(ctx, address, 5*time.Second)
		if err != nil {
			return nil, err
		}

		sockets.LimitUnsent(conn, maxUnsentBytes)
		return storeConn{conn}, nil
	}
	t := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           dial,
		MaxIdleConnsPerHost:   maxIdleConns,
		IdleConnTimeout:       time.Minute,
		TLSHandshakeTimeout:   5 * time.Second,
		ResponseHeaderTimeout: time.Minute,
		DisableCompression:    true,
		WriteBufferSize:       connBufferBytes,
		ReadBufferSize:        connBufferBytes,
	}

	if o.CA != "" {
		roots, err := x509.SystemCertPool()
		if err != nil {
			roots = x509.NewCertPool()
		}
		if !roots.AppendCertsFromPEM([]byte(o.CA)) {
			return nil, ufs.InvalidOption("ca", "it has no certificate in PEM: to name a file, use ca_file")
		}
		t.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return t, nil
}

// ClassifyStatus returns the kind of an HTTP error, and adds a remedy to its message. Unknown
// client errors are UnderStore, so that they are not retried.
func ClassifyStatus(status int, detail string) (dfs.Kind, string) {
	switch {
	case status == http.StatusNotFound:
		return dfs.NotFound, detail
	case status == http.StatusForbidden || status == http.StatusUnauthorized:
		return dfs.PermissionDenied, detail + ": check the mount's credentials and their permissions"
	case status == http.StatusPreconditionFailed || status == http.StatusNotModified:
		return dfs.Conflict, detail + ": the object was changed concurrently"
	case status == http.StatusInsufficientStorage:
		return dfs.NoSpace, detail
	case status == http.StatusTooManyRequests:
		return dfs.Unavailable, detail + ": the server is throttling requests: lower the mount's max_requests"
	case status == http.StatusNotImplemented || status == http.StatusHTTPVersionNotSupported:
		return dfs.UnsupportedFeature, detail
	case status == http.StatusRequestTimeout || status >= http.StatusInternalServerError:
		return dfs.Unavailable, detail
	}
	return dfs.UnderStore, detail
}

// Classify returns the kind and message for any error of b. Network errors are Unavailable.
func Classify(b Bucket, err error) (dfs.Kind, string) {
	var own *dfs.Error
	var network net.Error
	var certificate *tls.CertificateVerificationError
	var malformed textproto.ProtocolError
	switch {
	case errors.As(err, &own):
		return own.Kind, own.Detail
	case errors.Is(err, context.Canceled):
		return dfs.Canceled, "the request was canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return dfs.DeadlineExceeded, "the server did not answer in time"
	case errors.Is(err, http.ErrSchemeMismatch):
		return dfs.UnderStore, "the server does not use TLS: if that is intended, begin the endpoint with http://"
	case errors.As(err, &certificate):
		return dfs.UnderStore, certificate.Error() + ": check the endpoint, or trust its issuer with the option ca_file"
	case errors.As(err, &malformed):
		return dfs.UnderStore, "cannot read the server's answer: " + malformed.Error()
	}

	if kind, detail, ok := b.Classify(err); ok {
		return kind, detail
	} else if errors.As(err, &network) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		return dfs.Unavailable, "no connection to the server: " + withoutQuery(err).Error() +
			": is it running, and is the endpoint right?"
	}
	return dfs.UnderStore, err.Error()
}

// withoutQuery returns the cause of a failed request with the server's address in place of the
// request's URL, whose query may hold a secret.
func withoutQuery(err error) error {
	var request *url.Error
	if !errors.As(err, &request) {
		return err
	}
	if u, parseErr := url.Parse(request.URL); parseErr == nil {
		return fmt.Errorf("%s: %w", u.Host, request.Err)
	}
	return request.Err
}

// CheckRange returns an error unless a response with the given Content-Range and Content-Length
// begins at offset.
func CheckRange(contentRange string, contentLength, offset int64) error {
	if offset == 0 || contentLength == 0 || strings.HasPrefix(contentRange, fmt.Sprintf("bytes %d-", offset)) {
		return nil
	}
	return dfs.Errorf(dfs.UnderStore, "", "", "asked for bytes from offset %d and got range %q: "+
		"the server, or a proxy before it, does not honor ranges", offset, contentRange)
}

// RangeHeader returns the value of the header Range for a length of at least 1.
func RangeHeader(offset, length int64) string {
	return fmt.Sprintf("bytes=%d-%d", offset, offset+length-1)
}

// IsTransient reports whether err is not nil, and repeating the failed request of b may succeed.
func IsTransient(b Bucket, err error) bool {
	if err == nil {
		return false
	}
	kind, _ := Classify(b, err)
	return transient(&dfs.Error{Kind: kind})
}

// storeConn is a connection to a store.
type storeConn struct{ net.Conn }

// ReadFrom sends the body of a request without TLS. The default of 32 KiB at a time takes more system
// calls and packets, and allocates a buffer for each request.
func (c storeConn) ReadFrom(r io.Reader) (int64, error) {
	buffer := rpc.NewPageBuffer(maxUnsentBytes / 2)
	defer buffer.Free()
	return io.CopyBuffer(struct{ io.Writer }{c.Conn}, r, buffer.Bytes())
}
