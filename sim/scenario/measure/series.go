package measure

import (
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
)

// Sample holds the measurements of one time step. Counters cover only that step. Leader, Registered
// and Blocks describe the leader at the end of the step.
type Sample struct {
	At         time.Duration `json:"atNs"` // end of the step
	Operations int           `json:"operations"`
	Failed     int           `json:"failed"`
	// Median, P99 and Max are latencies of the operations that finished in this step, including
	// failed ones.
	Median time.Duration `json:"medianNs"`
	P99    time.Duration `json:"p99Ns"`
	Max    time.Duration `json:"maxNs"`
	Hits   int64         `json:"hits"` // page cache hits on workers
	Misses int64         `json:"misses"`
	// MasterCores is the CPU usage of the busiest master, in cores. MasterQueue is the longest wait
	// for a core on any master.
	MasterCores     float64       `json:"masterCores"`
	MasterQueue     time.Duration `json:"masterQueueNs"`
	NetworkBytes    uint64        `json:"networkBytes"`
	StoreReadBytes  uint64        `json:"storeReadBytes"` // bytes read from the under store
	StoreWriteBytes uint64        `json:"storeWriteBytes"`
	StoreRequests   uint64        `json:"storeRequests"`
	StoreFailed     uint64        `json:"storeFailed"`     // throttled or failed requests
	Leader          int           `json:"leader"`          // index of the leader, or -1
	Registered      int           `json:"registered"`      // workers that have completed their block report
	Blocks          int64         `json:"blocks"`          // blocks in the block map
	BlockReplicas   int64         `json:"blockReplicas"`   // replicas of those blocks
	HotFileReplicas int           `json:"hotFileReplicas"` // replicas of the first shared file

	Moved int `json:"moved,omitempty"` // tables moved by policies so far
}

// Series holds the samples of a run. Longer runs use longer steps, to stay within spec.MaxSamples.
type Series struct {
	Step    time.Duration `json:"stepNs"`
	Samples []Sample      `json:"samples"`
}

// sampler collects a run's Series. It runs between simulated events and does not affect the run.
type sampler struct {
	r      *state.State
	series Series
	times  histogram // latencies in the current step
	ops    int
	failed int

	masters        []time.Duration // CPU time of each master at the start of the step
	hits, misses   map[*world.Node]int64
	bytes          uint64
	read, write    uint64
	requests, lost uint64
}

// newSampler returns a sampler with the shortest whole-second step that stays within
// spec.MaxSamples.
func newSampler(r *state.State) *sampler {
	step := time.Second * max(1, (r.Spec.Duration+spec.MaxSamples*time.Second-1)/(spec.MaxSamples*time.Second))
	return &sampler{r: r, series: Series{Step: step}, masters: make([]time.Duration, len(r.Cluster.Masters)),
		hits: map[*world.Node]int64{}, misses: map[*world.Node]int64{}}
}

// add counts an operation in the step in which it finished.
func (s *sampler) add(took time.Duration, err error) {
	s.times.add(took)
	s.ops++
	if err != nil {
		s.failed++
	}
}

// take records the sample of the current step and starts the next step.
func (s *sampler) take() {
	one := Sample{At: s.r.World.Sched.Elapsed(), Operations: s.ops, Failed: s.failed,
		Median: s.times.quantile(0.5), P99: s.times.quantile(0.99), Max: s.times.max, Leader: s.r.Cluster.Leader()}
	s.times = histogram{}
	s.ops = 0
	s.failed = 0
	s.takeMasters(&one)
	one.Hits, one.Misses = s.takeCaches()
	one.HotFileReplicas = s.r.HottestReplicas()
	one.Moved = s.r.MovedTables()
	s.takeStore(&one)
	s.series.Samples = append(s.series.Samples, one)
}

// takeMasters samples the masters. It reports the busiest one, because the leader does nearly all
// the work and an aggregate would hide its saturation.
func (s *sampler) takeMasters(one *Sample) {
	for i, n := range s.r.Cluster.Masters {
		used := n.CPUTime()
		one.MasterCores = max(one.MasterCores, float64(used-s.masters[i])/float64(s.series.Step))
		s.masters[i] = used
		one.MasterQueue = max(one.MasterQueue, n.LongestQueue())
	}

	if one.Leader >= 0 {
		m := s.r.Cluster.Master(one.Leader)
		g := m.Gauges()
		one.Registered = m.RegisteredWorkers()
		one.Blocks = int64(g["block_replicas"]())
		one.BlockReplicas = int64(g["block_replicas"]())
	}
}

// takeCaches returns the cache hits and misses since the last sample. Counts between the last
// sample and a crash are lost.
func (s *sampler) takeCaches() (hits, misses int64) {
	for i, n := range s.r.Cluster.Workers {
		w := s.r.Cluster.Worker(i)
		if w == nil {
			continue
		}
		c := &w.Store().Counters
		hits += counterDelta(s.hits, n, c.Hits.Load())
		misses += counterDelta(s.misses, n, c.Misses.Load())
	}
	return hits, misses
}

// counterDelta returns the increase of a node's counter since the last call. A decrease means that
// the process restarted and the counter was reset.
func counterDelta(before map[*world.Node]int64, n *world.Node, now int64) int64 {
	grown := now - before[n]
	if grown < 0 {
		grown = now
	}
	before[n] = now
	return grown
}

// takeStore samples the under store and the network, whose counters are never reset.
func (s *sampler) takeStore(one *Sample) {
	c := s.r.Cluster.Store.Counts()
	net := s.r.World.Net
	one.NetworkBytes = net.Bytes - s.bytes
	one.StoreReadBytes, one.StoreWriteBytes = c.ReadBytes-s.read, c.WrittenBytes-s.write
	one.StoreRequests, one.StoreFailed = c.Requests-s.requests, c.Throttled+c.Errors-s.lost
	s.bytes = net.Bytes
	s.read = c.ReadBytes
	s.write = c.WrittenBytes
	s.requests = c.Requests
	s.lost = c.Throttled + c.Errors
}

// Totals summarizes the workload phase of a run.
type Totals struct {
	PerSecond     float64       `json:"operationsPerSecond"` // successful operations after the warm-up
	Hits          int64         `json:"hits"`                // page cache hits on workers
	Misses        int64         `json:"misses"`
	HitRatio      float64       `json:"hitRatio"`
	MasterCores   float64       `json:"masterCores"`    // mean CPU usage of the busiest master, in cores
	MasterPeak    float64       `json:"masterCoresMax"` // MasterPeak is the highest CPU usage in any sample, in cores.
	MasterQueue   time.Duration `json:"masterQueueMaxNs"`
	StoreRead     uint64        `json:"storeReadBytes"`
	StoreWritten  uint64        `json:"storeWrittenBytes"`
	StoreRequests uint64        `json:"storeRequests"`
	StoreFailed   uint64        `json:"storeFailed"`
}

// totals aggregates the samples. The operation rate excludes the warm-up, when clients are idle;
// the CPU averages include it.
func (s *Series) totals() (t Totals) {
	done := 0
	for _, one := range s.Samples {
		done += one.Operations - one.Failed
		t.Hits, t.Misses = t.Hits+one.Hits, t.Misses+one.Misses
		t.MasterCores += one.MasterCores
		t.MasterPeak, t.MasterQueue = max(t.MasterPeak, one.MasterCores), max(t.MasterQueue, one.MasterQueue)
		t.StoreRead, t.StoreWritten = t.StoreRead+one.StoreReadBytes, t.StoreWritten+one.StoreWriteBytes
		t.StoreRequests, t.StoreFailed = t.StoreRequests+one.StoreRequests, t.StoreFailed+one.StoreFailed
	}

	t.MasterCores /= float64(max(len(s.Samples), 1))
	if t.Hits+t.Misses > 0 {
		t.HitRatio = float64(t.Hits) / float64(t.Hits+t.Misses)
	}
	if n := len(s.Samples); n > 0 && s.Samples[n-1].At > spec.WarmUp {
		t.PerSecond = float64(done) / (s.Samples[n-1].At - spec.WarmUp).Seconds()
	}
	return t
}
