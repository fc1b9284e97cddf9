package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/gateway/internal/webhdfs"
	"github.com/forebay/forebay/system/tracing"
)

// httpResults describes the label "result" of a gateway's requests.
const httpResults = "the HTTP status code, or aborted"

// observe wraps the handler of the REST API and WebHDFS, to count and trace their requests. It also
// limits how long the body of a request may stall.
func (s *Server) observe(next http.HandlerFunc) http.HandlerFunc {
	api := s.cfg.Metrics.Part("gateway_rest").Requests("REST requests", httpResults)
	hdfs := s.cfg.Metrics.Part("gateway_webhdfs").Requests("WebHDFS requests", httpResults)
	return func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		recorder := &statusRecorder{ResponseWriter: w}
		result := "aborted"
		ctx, span := tracing.Begin(r.Context(), s.cfg.Tracer, r.Method, r.Header.Get(tracing.Header))
		r = limitBodyStalls(w, r.WithContext(ctx), s.cfg.Timeout)
		defer func() { // A handler aborts a response by panicking.
			requests, operation := api, r.Pattern // set by the handler's http.ServeMux
			if strings.HasPrefix(r.URL.Path, webhdfs.Prefix) {
				requests = hdfs
				operation = webhdfs.OperationOf(r)
			}

			operation = cmp.Or(operation, "other")
			requests.Observe(operation, result, time.Since(began))
			span.SetName(operation)

			if result < "500" {
				span.End(nil)
			} else {
				span.End(errors.New(result))
			}
		}()

		next(recorder, r)
		result = strconv.Itoa(cmp.Or(recorder.status, http.StatusOK))
	}
}

// statusRecorder remembers the status code of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *statusRecorder) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap returns the wrapped writer, for http.ResponseController.
func (w *statusRecorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }
