package drivers_test

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// TestRedirects checks that no driver of an object store follows a redirect to another server.
func TestRedirects(t *testing.T) { testenv.Virtual(t, testRedirects) }

func testRedirects(t *testing.T) {
	var asked, followed atomic.Int64
	other := testenv.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		followed.Add(1)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer other.Close()

	server := testenv.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		http.Redirect(w, r, other.URL+r.URL.Path, http.StatusFound)
	}))
	defer server.Close()

	for uri, options := range map[string]map[string]string{
		"s3://keys": {"endpoint": server.URL, "access_key": "key", "secret_key": "secret"},
		"s3://role": {
			"endpoint": server.URL, "sts_endpoint": server.URL, "role_arn": "arn:aws:iam::123456789012:role/r",
			"access_key": "key", "secret_key": "secret", "session_token": "secret",
		},
		"gs://bucket":       {"endpoint": server.URL, "anonymous": "true"},
		"az://container":    {"endpoint": server.URL, "sas_token": "sig=secret"},
		"swift://container": {"auth_url": server.URL, "user": "lab:ann", "password": "secret"},
	} {
		_, err := drivers.Open(t.Context(), host.NewReal(), uri, options)
		if a, f := asked.Swap(0), followed.Swap(0); err == nil || a == 0 || f > 0 {
			t.Errorf("%s: %d requests, of which %d followed the redirect: %v", uri, a, f, err)
		}
	}
}
