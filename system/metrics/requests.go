package metrics

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forebay/forebay/system/dfs"
)

// latencyBuckets are upper bounds in seconds. They range from a cached FUSE request to a timeout.
var latencyBuckets = []float64{
	25e-6, 100e-6, 250e-6, 500e-6, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10, 60,
}

// OK is the result of a request that succeeded.
const OK = "ok"

// Result returns OK if err is nil, and otherwise the label for its kind.
func Result(err error) string {
	if err == nil {
		return OK
	}
	return KindLabel(dfs.KindOf(err))
}

// KindLabel returns a label value such as "not_found".
func KindLabel(kind dfs.Kind) string {
	if int(kind) < len(kindLabels) {
		return kindLabels[kind]
	}
	return kindLabels[dfs.Unknown]
}

var kindLabels = func() (labels []string) {
	for kind := range dfs.Unauthenticated + 1 {
		labels = append(labels, strings.NewReplacer(" ", "_", "-", "_").Replace(kind.String()))
	}
	return labels
}()

// Requests records the rate, errors and latency of requests. A nil Requests records nothing.
type Requests struct {
	total    *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// Requests registers the counter requests_total and the histogram request_duration_seconds. Both
// have the label "operation", and the counter also has "result". what names the requests in the
// help texts, and results describes the values of "result".
func (r *Registry) Requests(what, results string) *Requests {
	total := r.describe("requests_total", "counter", what+". The result is "+results+".", "operation", "result")
	duration := r.describe("request_duration_seconds", "histogram", what+", by duration.", "operation")
	q := &Requests{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{Name: total.Name, Help: total.Help}, total.Labels),
		duration: prometheus.NewHistogramVec(
			prometheus.HistogramOpts{Name: duration.Name, Help: duration.Help, Buckets: latencyBuckets},
			duration.Labels),
	}
	r.all.MustRegister(q.total, q.duration)
	return q
}

// Observe records one request. operation and result must come from small, fixed sets, never from a
// caller's input.
func (q *Requests) Observe(operation, result string, took time.Duration) {
	if q != nil {
		q.total.WithLabelValues(operation, result).Inc()
		q.duration.WithLabelValues(operation).Observe(took.Seconds())
	}
}
