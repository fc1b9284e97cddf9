package console

import (
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"testing"
)

// TestRouting checks which requests reach the API, and that only the console's own files escape the
// sandbox.
func TestRouting(t *testing.T) {
	const fromAPI = http.StatusTeapot
	handler := Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(fromAPI) }))
	for _, c := range []struct {
		method, url, etag string
		status            int
		policy            string
	}{
		{"GET", "/", "", 302, dataPolicy},
		{"GET", "/console", "", 302, dataPolicy},
		{"GET", "/console/", "", 200, consolePolicy},
		{"HEAD", "/console/pages/files.js", "", 200, consolePolicy},
		{"GET", "/console/main.js", files()["/console/main.js"].etag, 304, consolePolicy},
		{"GET", "/console/main.js", files()["/console/"].etag, 200, consolePolicy},
		{"POST", "/console/", "", fromAPI, dataPolicy},
		{"GET", "/console/pages/", "", fromAPI, dataPolicy},
		{"GET", "/console/../api/v1/files?path=/page.html", "", fromAPI, dataPolicy},
		{"GET", "/webhdfs/v1/console/?op=OPEN", "", fromAPI, dataPolicy},
	} {
		r := httptest.NewRequestWithContext(t.Context(), c.method, c.url, nil)
		w := httptest.NewRecorder()
		r.Header.Set("If-None-Match", c.etag)
		handler.ServeHTTP(w, r)
		if w.Code != c.status || w.Header().Get("Content-Security-Policy") != c.policy ||
			w.Header().Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s %s: got %d with %v, want %d with %q", c.method, c.url, w.Code, w.Header(), c.status, c.policy)
		}
	}
}

// TestFiles checks without a browser that each file has a type, refers only to embedded files, and
// never parses a string as markup or code.
func TestFiles(t *testing.T) {
	reference := regexp.MustCompile(`(?:\bfrom |\bsrc=|<link .*href=)"([^"]+)"`)
	unsafe := regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|document\.write|DOMParser|\beval\(`)
	for url, f := range files() {
		if f.contentType == "" {
			t.Errorf("%s has no content type", url)
		}
		if found := unsafe.Find(f.content); found != nil {
			t.Errorf("%s uses %s", url, found)
		}

		for _, m := range reference.FindAllSubmatch(f.content, -1) {
			if _, found := files()[path.Join(path.Dir(url), string(m[1]))]; !found {
				t.Errorf("%s refers to %s, which is not embedded", url, m[1])
			}
		}
	}
}
