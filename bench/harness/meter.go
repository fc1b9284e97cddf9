package harness

import (
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/workloads"
)

// Processes maps names, such as "worker", to the IDs of the processes with that role.
type Processes map[string][]int

// generatorProcess is the name of the process that runs the harness and generates the load.
const generatorProcess = "generator"

// ProcessesOf returns the running processes of a cluster by role.
func ProcessesOf(c *testcluster.Cluster) Processes {
	all := Processes{}
	for _, n := range c.Nodes("") {
		if n.Running() {
			all[n.Role] = append(all[n.Role], n.PID())
		}
	}
	return all
}

// Watch starts to measure this process and the others. The function that it returns adds their CPU
// time and peak resident memory since then to m, as cpu_s.NAME and rss_mb.NAME. Both are summed
// over the processes of one name. A name is left out if one of its processes has exited.
func Watch(others Processes) (stop func(m Metrics)) {
	all, before := Processes{generatorProcess: {os.Getpid()}}, map[int]time.Duration{}
	maps.Copy(all, others)

	for _, pids := range all {
		for _, pid := range pids {
			// Reset the peak. If that is not permitted, the peak covers the process's whole life.
			_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
			before[pid] = testcluster.ProcessCPU(pid)
		}
	}

	return func(m Metrics) {
		for name, pids := range all {
			cpu, rss := 0.0, 0.0
			for _, pid := range pids {
				cpu += (testcluster.ProcessCPU(pid) - before[pid]).Seconds()
				rss += statusMB(pid, "VmHWM")
			}
			if !math.IsNaN(rss) {
				m["cpu_s."+name], m["rss_mb."+name] = cpu, rss
			}
		}
	}
}

// statusMB returns a size from /proc/PID/status in MB, or NaN if the process does not exist.
func statusMB(pid int, field string) float64 {
	var kib float64
	if _, err := fmt.Sscan(procField(fmt.Sprintf("/proc/%d/status", pid), field), &kib); err != nil {
		return math.NaN()
	}
	return kib * 1024 / 1e6
}

// ResidentMB returns the current resident memory of this process in MB.
func ResidentMB() float64 { return statusMB(os.Getpid(), "VmRSS") }

// Time runs work, which returns the number of operations that it performed and verified. It returns
// their rate as UNIT_per_s, the duration, and the resources that the processes used. Work without
// any operation is an error.
func Time(unit string, others Processes, work func() (int64, error)) (Metrics, error) {
	stop := Watch(others)
	start := time.Now()
	n, err := work()
	wall := time.Since(start).Seconds()
	if err == nil && n <= 0 {
		err = fmt.Errorf("the measurement performed %d %s", n, unit)
	}
	if err != nil {
		return nil, err
	}

	m := Metrics{unit + "_per_s": float64(n) / wall, "wall_s": wall}
	stop(m)
	return m, nil
}

// AddLatency adds the median, 99th percentile and maximum of a histogram of nanoseconds, unless the
// histogram is empty.
func (m Metrics) AddLatency(h *hdrhistogram.Histogram) {
	if h.TotalCount() > 0 {
		for name, percent := range map[string]float64{"p50_ms": 50, "p99_ms": 99, "max_ms": 100} {
			m[name] = float64(h.ValueAtPercentile(percent)) / 1e6
		}
	}
}

// Latencies is a histogram of durations, of a fixed size. It is safe for concurrent use, and its
// zero value is empty.
type Latencies struct {
	mu        sync.Mutex
	histogram *hdrhistogram.Histogram
}

// Record adds the latencies of some operations.
func (l *Latencies) Record(latencies ...time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.histogram == nil {
		l.histogram = workloads.NewHistogram()
	}
	for _, d := range latencies {
		_ = l.histogram.RecordValue(int64(d)) // The histogram covers an hour.
	}
}

// AddTo adds the metrics of [Metrics.AddLatency] to m.
func (l *Latencies) AddTo(m Metrics) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.histogram != nil {
		m.AddLatency(l.histogram)
	}
}

// Milliseconds converts a duration for a metric.
func Milliseconds(d time.Duration) float64 { return float64(d) / 1e6 }

// Quantile returns the q-quantile of values by the nearest-rank method, or 0 if there are none. It
// does not modify values.
func Quantile[T time.Duration | float64](values []T, q float64) T {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[max(0, int(math.Ceil(q*float64(len(values))))-1)]
}
