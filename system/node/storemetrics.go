package node

import (
	"maps"
	"strings"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/ufs"
)

// maxCountedMounts bounds the number of series. Further mounts share the label "other". Unmounting
// a store does not free its label.
const maxCountedMounts = 256

// storeCounters holds the counters of each under-store mount that a process has used. The zero
// value is ready to use. It is safe for concurrent use.
type storeCounters struct {
	mu      sync.Mutex
	byMount map[string]*ufs.Counters
}

// of returns the counters of the mount at a path. A store that is not mounted yet has the path "",
// and its requests are not exported, so that a mistyped mount command raises no alert.
func (s *storeCounters) of(mount dfs.Path) *ufs.Counters {
	if mount == "" {
		return &ufs.Counters{}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	label := strings.ToValidUTF8(string(mount), "\uFFFD")
	if s.byMount[label] == nil && len(s.byMount) >= maxCountedMounts {
		label = "other"
	}

	if s.byMount == nil {
		s.byMount = map[string]*ufs.Counters{}
	}
	if s.byMount[label] == nil {
		s.byMount[label] = &ufs.Counters{}
	}
	return s.byMount[label]
}

// each calls f for every operation on every mount.
func (s *storeCounters) each(f func(mount string, op ufs.OpSnapshot)) {
	s.mu.Lock()
	all := maps.Clone(s.byMount)
	s.mu.Unlock()
	for mount, counters := range all {
		for _, op := range counters.Snapshot() {
			f(mount, op)
		}
	}
}

func (s *storeCounters) register(reg *metrics.Registry) {
	labels := []string{"mount", "operation"}
	reg.Values("requests_total", "Under-store requests, including retries. The result is "+kindResults+".",
		append(labels, "result"), func(emit metrics.Emit) {
			s.each(func(mount string, op ufs.OpSnapshot) {
				emit(float64(op.Successes), mount, op.Op.String(), metrics.OK)
				for kind, n := range op.Errors {
					emit(float64(n), mount, op.Op.String(), metrics.KindLabel(kind))
				}
			})
		})

	reg.Values("bytes_total", "Bytes read from and written to under stores.", labels, func(emit metrics.Emit) {
		s.each(func(mount string, op ufs.OpSnapshot) {
			if op.Op == ufs.OpRead || op.Op == ufs.OpWrite {
				emit(float64(op.Bytes), mount, op.Op.String())
			}
		})
	})

	reg.Histograms("request_duration_seconds",
		"Under-store requests, by duration. A read, write or listing lasts until its last byte.", labels,
		func(emit func(metrics.Histogram, ...string)) {
			s.each(func(mount string, op ufs.OpSnapshot) {
				if op.Calls > 0 {
					emit(latencyHistogram(op), mount, op.Op.String())
				}
			})
		})
}

// latencyHistogram converts op.Latency, omitting the bounds below 128 µs.
func latencyHistogram(op ufs.OpSnapshot) metrics.Histogram {
	h := metrics.Histogram{Sum: op.Total.Seconds(), Buckets: map[float64]uint64{}}
	for i, n := range op.Latency {
		h.Count += uint64(n)
		if i >= 7 && i < len(op.Latency)-1 { // The last bucket has no upper bound.
			h.Buckets[float64(int64(1)<<i)/1e6] = h.Count
		}
	}
	return h
}
