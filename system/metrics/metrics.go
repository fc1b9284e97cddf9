// Package metrics provides a process's Prometheus registry, its /metrics, /healthz and /readyz
// endpoints, and its logger. Each package registers its own metrics on a Registry that it is given.
// There is no global registry, so several nodes can run in one process.
package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// namespace is the prefix of every metric name.
const namespace = "forebay"

// Registry creates and holds metrics named "forebay_<part>_<name>". Names should end in their unit
// (_bytes, _seconds), and counters in _total. Registering a name twice panics.
type Registry struct {
	all  *prometheus.Registry
	part string
}

// New returns a registry that holds the Go runtime and process metrics.
func New() *Registry {
	all := prometheus.NewRegistry()
	all.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return &Registry{all: all}
}

// Part returns a view of the registry whose metric names use the given part, such as "master" or
// "worker".
func (r *Registry) Part(name string) *Registry { return &Registry{all: r.all, part: name} }

// CounterFunc registers a counter that calls read on each scrape.
func (r *Registry) CounterFunc(name, help string, read func() float64) {
	r.all.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: namespace, Subsystem: r.part, Name: name, Help: help,
	}, read))
}

// GaugeFunc registers a gauge that calls read on each scrape.
func (r *Registry) GaugeFunc(name, help string, read func() float64) {
	r.all.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Namespace: namespace, Subsystem: r.part, Name: name, Help: help,
	}, read))
}
