package s3server

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync"
	"testing"
)

// AtomicEndpoint starts a proxy through which each request to s is atomic, as it is in Amazon S3,
// and returns its URL. versitygw 1.8 locks an object only to write it, so a delete can come between
// the check of a condition and its effect.
func (s *Server) AtomicEndpoint(t testing.TB) string {
	t.Helper()
	transport := &serialTransport{next: &http.Transport{DisableCompression: true, DisableKeepAlives: true}}
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) { // The Host header is signed, and so it stays.
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = s.Address
		},
	})
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// serialTransport lets a request that may change something run only by itself.
type serialTransport struct {
	next http.RoundTripper
	mu   sync.RWMutex
}

// RoundTrip implements http.RoundTripper. It holds the lock only while it waits for the server, so
// a client that hangs delays no other.
func (s *serialTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(context.WithoutCancel(r.Context())) // The server continues without its client.
	if r.Body != nil {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, err
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
	}

	var lock sync.Locker = &s.mu
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		lock = s.mu.RLocker()
	}

	lock.Lock()
	defer lock.Unlock()
	return s.next.RoundTrip(r)
}
