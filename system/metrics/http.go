package metrics

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Check returns the reason why a process is unhealthy or not ready, or nil. It must not block, and
// must be safe for concurrent use.
type Check func() error

// Handler serves GET and HEAD for /metrics, /healthz (liveness) and /readyz (readiness). A failed
// check responds with 503 and the error's text. A nil check always passes.
func (r *Registry) Handler(healthy, ready Check) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(r.all, promhttp.HandlerOpts{Registry: r.all}))
	mux.Handle("GET /healthz", probe(healthy))
	mux.Handle("GET /readyz", probe(ready))
	return mux
}

// probe returns a handler that runs check on every request. The endpoint is unauthenticated, so the
// error must not contain secrets.
func probe(check Check) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if check != nil {
			if err := check(); err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
				fmt.Fprintln(w, err)
				return
			}
		}
		fmt.Fprintln(w, "ok")
	}
}
