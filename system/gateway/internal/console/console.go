// Package console serves the web console: static HTML, CSS and JavaScript modules that are embedded
// in the binary and need no build step. The console has no server-side logic or privileges. It
// calls the REST API from the browser, with the token of the user who has signed in.
//
// The console shares its origin with the files that the REST API and WebHDFS serve, and displays
// names that any user can choose. Two rules keep these away from the token:
//
//   - The console's policy allows only scripts from its own origin, and requires Trusted Types
//     without allowing any, so the browser refuses to parse a string as markup.
//   - Every other response is sandboxed and may not be sniffed, so a user's file can neither run as
//     a page of this origin nor be loaded as a script.
//
// static/main.js describes the structure of the scripts.
package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"
)

// Prefix begins the URL path of every file of the console.
const Prefix = "/console/"

// The Content-Security-Policy of the console's files, and that of all other responses.
const (
	consolePolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"worker-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
		"require-trusted-types-for 'script'; trusted-types 'none'"
	dataPolicy = "sandbox; default-src 'none'; frame-ancestors 'none'"
)

//go:embed static
var static embed.FS

// contentTypes replaces package mime, whose results depend on the machine's configuration. A
// browser refuses a module that has the wrong type.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

type file struct {
	content           []byte
	contentType, etag string
}

// files returns the embedded files by their URL paths.
var files = sync.OnceValue(func() map[string]file {
	all := map[string]file{}
	err := fs.WalkDir(static, "static", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := static.ReadFile(name)
		url := Prefix + strings.TrimSuffix(strings.TrimPrefix(name, "static/"), "index.html")
		all[url] = file{content, contentTypes[path.Ext(name)], fmt.Sprintf(`"%x"`, sha256.Sum256(content))}
		return err
	})
	if err != nil {
		panic(err) // Reading embedded files cannot fail.
	}
	return all
})

// Wrap returns a handler that serves the console below Prefix, and redirects / there. It passes all
// other requests to api, and sandboxes their responses.
func Wrap(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Content-Security-Policy", dataPolicy)

		f, found := files()[r.URL.Path]
		switch reads := r.Method == http.MethodGet || r.Method == http.MethodHead; {
		case reads && found:
			h.Set("Content-Security-Policy", consolePolicy)
			h.Set("Cross-Origin-Opener-Policy", "same-origin")
			h.Set("Referrer-Policy", "no-referrer")
			h.Set("Content-Type", f.contentType)
			h.Set("Cache-Control", "no-cache") // The browser revalidates, so an upgrade takes effect at once.
			h.Set("ETag", f.etag)
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(f.content))
		case reads && (r.URL.Path == "/" || r.URL.Path+"/" == Prefix):
			h.Set("Location", "."+Prefix) // A relative URL also works behind a proxy that adds a prefix.
			w.WriteHeader(http.StatusFound)
		default:
			api.ServeHTTP(w, r)
		}
	})
}
