// Package metrics provides a process's Prometheus registry, its /metrics, /healthz and /readyz
// endpoints, and its logger. Each package registers its own metrics on a Registry that it is given.
// There is no global registry, so several nodes can run in one process.
package metrics

import (
	"bytes"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"
)

// namespace is the prefix of every metric name.
const namespace = "forebay"

// Registry creates and holds metrics named "forebay_<part>_<name>". Names should end in their unit
// (_bytes, _seconds), and counters in _total. Registering a name twice panics. All metrics must be
// registered before the registry is used concurrently.
type Registry struct {
	all      *prometheus.Registry
	families *[]Family
	part     string
}

// Family describes the series that have one name.
type Family struct {
	Name, Type, Help string
	Labels           []string
}

// New returns a registry that holds the Go runtime and process metrics.
func New() *Registry {
	all := prometheus.NewRegistry()
	all.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return &Registry{all: all, families: new([]Family)}
}

// Part returns a view of the registry whose metric names use the given part, such as "master" or
// "worker".
func (r *Registry) Part(name string) *Registry {
	return &Registry{all: r.all, families: r.families, part: name}
}

// Families returns Forebay's own metrics, including those that have no series yet.
func (r *Registry) Families() []Family { return slices.Clone(*r.families) }

// Text returns the current values in the Prometheus text format.
func (r *Registry) Text() []byte {
	var text bytes.Buffer
	families, _ := r.all.Gather() // After an error, it still returns the other metrics.
	for _, f := range families {
		_, _ = expfmt.MetricFamilyToText(&text, f) // A bytes.Buffer never fails.
	}
	return text.Bytes()
}

func (r *Registry) describe(name, kind, help string, labels ...string) Family {
	f := Family{prometheus.BuildFQName(namespace, r.part, name), kind, help, labels}
	*r.families = append(*r.families, f)
	return f
}

// Value registers a metric without labels, and calls read on each scrape. The metric is a counter
// if its name ends in _total, and otherwise a gauge.
func (r *Registry) Value(name, help string, read func() float64) {
	r.Values(name, help, nil, func(emit Emit) { emit(read()) })
}

// Count is like Value for an integer.
func (r *Registry) Count(name, help string, read func() int64) {
	r.Value(name, help, func() float64 { return float64(read()) })
}

// Emit reports the value of one series, given the values of its labels.
type Emit func(value float64, labels ...string)

// Values is like Value for a metric with labels. read calls emit once for each series.
func (r *Registry) Values(name, help string, labels []string, read func(emit Emit)) {
	kind, valueType := "gauge", prometheus.GaugeValue
	if strings.HasSuffix(name, "_total") {
		kind, valueType = "counter", prometheus.CounterValue
	}
	r.collect(r.describe(name, kind, help, labels...), func(desc *prometheus.Desc, out chan<- prometheus.Metric) {
		read(func(value float64, labels ...string) {
			out <- prometheus.MustNewConstMetric(desc, valueType, value, validUTF8(labels)...)
		})
	})
}

// Histogram is the state of a histogram that is counted elsewhere.
type Histogram struct {
	Count   uint64
	Sum     float64
	Buckets map[float64]uint64 // cumulative counts by upper bound
}

// Histograms is like Values for histograms.
func (r *Registry) Histograms(name, help string, labels []string, read func(emit func(Histogram, ...string))) {
	f := r.describe(name, "histogram", help, labels...)
	r.collect(f, func(desc *prometheus.Desc, out chan<- prometheus.Metric) {
		read(func(h Histogram, labels ...string) {
			out <- prometheus.MustNewConstHistogram(desc, h.Count, h.Sum, h.Buckets, validUTF8(labels)...)
		})
	})
}

// validUTF8 repairs label values such as paths, because Prometheus accepts only UTF-8.
func validUTF8(labels []string) []string {
	for i, label := range labels {
		labels[i] = strings.ToValidUTF8(label, "\uFFFD")
	}
	return labels
}

func (r *Registry) collect(f Family, read func(*prometheus.Desc, chan<- prometheus.Metric)) {
	r.all.MustRegister(&collector{prometheus.NewDesc(f.Name, f.Help, f.Labels, nil), read})
}

// collector implements prometheus.Collector for one Family.
type collector struct {
	desc *prometheus.Desc
	read func(*prometheus.Desc, chan<- prometheus.Metric)
}

func (c *collector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }
func (c *collector) Collect(out chan<- prometheus.Metric) { c.read(c.desc, out) }
