package hf

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

const (
	maxRedirects = 10
	// maxAttempts limits how often a request is sent while the server asks for pauses.
	maxAttempts = 3
	// apiTimeout limits a call of the API, including its pauses.
	apiTimeout = maxPause + time.Minute
	// maxAPIResponseBytes allows for mirrors that ignore "expand" or do not page listings.
	maxAPIResponseBytes = 32 << 20
	// maxDrainBytes is how much of an unwanted body is read so that its connection can be reused.
	maxDrainBytes = 8 << 10
	// healthInterval is how long a response of the API counts as proof that the hub works.
	healthInterval = 5 * time.Minute
)

// client sends requests to the hub, and to the servers that it redirects to. It is safe for
// concurrent use.
//
// It does not use http.Client, which forwards the token to subdomains and other ports, and puts
// signed URLs in errors and in the header Referer.
type client struct {
	h         host.Host
	endpoint  *url.URL
	token     string
	transport *http.Transport

	// The hub limits these classes of requests separately.
	apiPause, resolvePause, signedPause pause

	answered atomic.Pointer[time.Time] // when the last call of the API succeeded; nil if it failed
}

func newClient(h host.Host, o options) (*client, error) {
	transport, err := objectstore.Options{CA: o.ca, PartBytes: objectstore.DefaultPartBytes}.Transport()
	if err != nil {
		return nil, err
	}

	transport.MaxResponseHeaderBytes = 64 << 10
	return &client{h: h, endpoint: o.endpoint, token: o.token, transport: transport}, nil
}

// request describes a GET.
type request struct {
	url       string
	pause     *pause
	byteRange string // the header Range, or ""
	// hideRange sends byteRange only to servers other than the hub.
	hideRange bool
}

func (c *client) resolveRequest(path, byteRange string) request {
	return request{url: c.endpoint.String() + path, pause: &c.resolvePause, byteRange: byteRange}
}

// isHub reports whether u has the endpoint's scheme, host and port.
func (c *client) isHub(u *url.URL) bool { return origin(u) == origin(c.endpoint) }

func origin(u *url.URL) [3]string {
	port := "443"
	if u.Scheme == "http" {
		port = "80"
	}

	// Escaping keeps ToLower from turning a letter of another host's name into ASCII.
	return [3]string{u.Scheme, strings.ToLower(url.QueryEscape(u.Hostname())), cmp.Or(u.Port(), port)}
}

// get returns a response with the status 200 or 206, whose body the caller must close.
func (c *client) get(ctx context.Context, r request) (*http.Response, error) {
	for attempt := 1; ; attempt++ {
		if err := r.pause.wait(ctx, c.h, r.byteRange != ""); err != nil {
			return nil, err
		}

		response, err := c.follow(ctx, r)
		if err != nil {
			return nil, err
		}
		if response.StatusCode == http.StatusOK || response.StatusCode == http.StatusPartialContent {
			return response, nil
		}

		discard(response)
		err = c.statusError(response)
		delay := requestedPause(response.Header, c.h.Now())
		if delay == 0 || !dfs.IsKind(err, dfs.Unavailable) {
			return nil, err
		}

		r.pause.extend(c.h.Now().Add(delay))
		if attempt == maxAttempts {
			return nil, err
		}
	}
}

// follow sends r and follows redirects. It sends the token only until a redirect leaves the hub, so
// that another server can neither see the token nor choose a request that has it.
func (c *client) follow(ctx context.Context, r request) (*http.Response, error) {
	onHub := true
	for range maxRedirects {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.url, nil)
		if err != nil {
			return nil, badResponse("it has a malformed URL")
		}

		onHub = onHub && c.isHub(req.URL)
		req.Header.Set("User-Agent", "forebay")
		req.Header.Set("Accept-Encoding", "identity")
		if onHub && c.token != "" {
			req.Header.Set("Authorization", "Bearer "+c.token)
		}
		if r.byteRange != "" && (!onHub || !r.hideRange) {
			req.Header.Set("Range", r.byteRange)
		}

		response, err := c.transport.RoundTrip(req)
		if err != nil {
			return nil, c.networkError(ctx, req.URL.Host, err)
		}
		if response.StatusCode/100 != 3 {
			return response, nil
		}

		discard(response)
		next, err := response.Location()
		if err != nil || (next.Scheme != "https" && next.Scheme != req.URL.Scheme) {
			return nil, badResponse("it redirects to a malformed or unencrypted URL")
		}
		r.url = next.String()
	}
	return nil, badResponse("it redirects %d times", maxRedirects)
}

func discard(response *http.Response) {
	_, _ = io.CopyN(io.Discard, response.Body, maxDrainBytes)
	_ = response.Body.Close()
}

// callAPI returns the body and the headers of a response of the API.
func (c *client) callAPI(ctx context.Context, path, query string) ([]byte, http.Header, error) {
	ctx, cancel := c.h.WithTimeout(ctx, apiTimeout)
	defer cancel()

	if query != "" {
		path += "?" + query
	}

	response, err := c.get(ctx, request{url: c.endpoint.String() + path, pause: &c.apiPause})
	if err != nil {
		c.answered.Store(nil)
		return nil, nil, err
	}
	defer func() { _ = response.Body.Close() }()

	body, err := io.ReadAll(io.LimitReader(response.Body, maxAPIResponseBytes+1))
	if err != nil {
		return nil, nil, c.networkError(ctx, response.Request.URL.Host, err)
	}
	if len(body) > maxAPIResponseBytes {
		return nil, nil, badResponse("it is longer than %d bytes", maxAPIResponseBytes)
	}

	c.answered.Store(new(c.h.Now()))
	return body, response.Header, nil
}

// answeredRecently reports whether the last call of the API succeeded, within healthInterval.
func (c *client) answeredRecently() bool {
	at := c.answered.Load()
	return at != nil && c.h.Now().Sub(*at) < healthInterval
}
