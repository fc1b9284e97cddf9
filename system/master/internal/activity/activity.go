// Package activity keeps the recent throughput of a cluster, for `forebay top` and the web console.
// The leader records its own operations and the traffic in workers' heartbeats. None of this is
// written to the journal, so a new leader starts with an empty history.
package activity

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// The history covers historySeconds, in steps of stepSeconds.
const (
	historySeconds = 15 * 60
	stepSeconds    = 5
	// settleSeconds is how long it takes until the heartbeats that cover a second have arrived.
	settleSeconds = 2
	maxFiles      = 20
)

// Recorder accumulates activity. It is safe for concurrent use.
type Recorder struct {
	began int64 // in Unix seconds

	mu      sync.Mutex
	seconds [historySeconds]second // indexed by Unix time, modulo the length
	workers map[string]report      // the last heartbeat of each worker that is not idle
}

// second holds the totals of one second.
type second struct {
	unix                            int64
	cache, store, write, operations float64
}

type report struct {
	at time.Time
	*proto.Traffic
}

// New returns a Recorder whose history begins now.
func New(now time.Time) *Recorder {
	return &Recorder{began: now.Unix(), workers: map[string]report{}}
}

// at returns the totals of a second, after clearing those of an earlier second in the same slot.
func (r *Recorder) at(unix int64) *second {
	s := &r.seconds[uint64(unix)%historySeconds]
	if s.unix != unix {
		*s = second{unix: unix}
	}
	return s
}

// AddOperations counts n metadata operations.
func (r *Recorder) AddOperations(now time.Time, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.at(now.Unix()).operations += float64(n)
}

// AddTraffic records a heartbeat, whose traffic is nil if the worker was idle. The bytes are spread
// over the seconds since the previous heartbeat.
func (r *Recorder) AddTraffic(now time.Time, worker string, t *proto.Traffic) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if t.GetIntervalNs() <= 0 {
		delete(r.workers, worker)
		return
	}

	r.workers[worker] = report{now, t}
	from := now.Add(-min(time.Duration(t.IntervalNs), (historySeconds-1)*time.Second))
	for from.Before(now) {
		length := min(time.Second-time.Duration(from.Nanosecond()), now.Sub(from))
		s := r.at(from.Unix())
		share := float64(length) / float64(t.IntervalNs)
		s.cache += share * float64(t.CacheBytes)
		s.store += share * float64(t.StoreBytes)
		s.write += share * float64(t.WriteBytes)
		from = from.Add(length)
	}
}

// Forget drops the last heartbeat of a lost worker.
func (r *Recorder) Forget(worker string) { r.AddTraffic(time.Time{}, worker, nil) }

// Activity returns the history, and the current rates of the given live workers and of the files
// that they serve most. pathOf returns the name to show for a file.
func (r *Recorder) Activity(
	now time.Time, workers []*proto.WorkerInfo, pathOf func(*proto.Traffic_File) string,
) *proto.Activity {
	r.mu.Lock()
	defer r.mu.Unlock()

	a := &proto.Activity{Now: &proto.Rates{Time: now.UnixNano(), Operations: r.at(now.Unix() - 1).operations}}
	last := now.Unix() - settleSeconds
	first := max(r.began, now.Unix()-historySeconds+1)
	for from := (first + stepSeconds - 1) / stepSeconds * stepSeconds; from+stepSeconds <= last; from += stepSeconds {
		a.History = append(a.History, r.step(from))
	}

	files := map[string]float64{}
	for _, w := range workers {
		rates := &proto.Rates{Time: now.UnixNano()}
		if t, busy := r.workers[w.Id]; busy {
			seconds := time.Duration(t.IntervalNs).Seconds()
			rates.Time = t.at.UnixNano()
			rates.CacheBytes = float64(t.CacheBytes) / seconds
			rates.StoreBytes, rates.WriteBytes = float64(t.StoreBytes)/seconds, float64(t.WriteBytes)/seconds
			for _, f := range t.Files {
				files[pathOf(f)] += float64(f.Bytes) / seconds
			}
		}

		a.Workers = append(a.Workers, &proto.WorkerActivity{Id: w.Id, Address: w.Address, Rates: rates})
		a.Now.CacheBytes += rates.CacheBytes
		a.Now.StoreBytes += rates.StoreBytes
		a.Now.WriteBytes += rates.WriteBytes
	}

	for path, rate := range files {
		a.Files = append(a.Files, &proto.BusyFile{Path: path, BytesPerSecond: rate})
	}

	slices.SortFunc(a.Files, func(x, y *proto.BusyFile) int {
		return cmp.Or(cmp.Compare(y.BytesPerSecond, x.BytesPerSecond), cmp.Compare(x.Path, y.Path))
	})
	a.Files = a.Files[:min(len(a.Files), maxFiles)]
	return a
}

// step returns the average rates of the step that begins at the Unix time from.
func (r *Recorder) step(from int64) *proto.Rates {
	rates := &proto.Rates{Time: time.Unix(from+stepSeconds, 0).UnixNano()}
	for unix := from; unix < from+stepSeconds; unix++ {
		s := r.at(unix)
		rates.CacheBytes += s.cache / stepSeconds
		rates.StoreBytes += s.store / stepSeconds
		rates.WriteBytes += s.write / stepSeconds
		rates.Operations += s.operations / stepSeconds
	}
	return rates
}
