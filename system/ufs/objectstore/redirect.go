package objectstore

import (
	"net/http"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// SameOrigin is a transport that refuses to follow a redirect to another scheme, host or port.
// Every http.Client of a driver needs it, because a redirected request keeps credentials in its
// body, in most headers, and in the header Referer.
type SameOrigin struct{ *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t SameOrigin) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Response == nil {
		return t.Transport.RoundTrip(r)
	}

	from := r.Response.Request.URL
	if from.Scheme == r.URL.Scheme && strings.EqualFold(from.Host, r.URL.Host) {
		return t.Transport.RoundTrip(r)
	}

	if r.Body != nil {
		_ = r.Body.Close() // The interface requires it.
	}
	return nil, dfs.Errorf(dfs.UnderStore, "", "", "%s redirects to %s://%s, for which the credentials were not "+
		"given: if that is the store, make it the endpoint", from.Host, r.URL.Scheme, r.URL.Host)
}
