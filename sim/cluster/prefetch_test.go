package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/workloads"
)

const (
	trainingReaders = 8
	// directFilesPerSecond is what the readers would reach without a cache.
	directFilesPerSecond = trainingReaders * 10
)

var trainingSet = store.Dataset{Dir: "train/%02d", File: "%06d", Files: 2000, PerDir: 200, Size: 16 << 10}

// slowStore is a cluster over a store with 100 ms a read and 20 MB/s a stream.
type slowStore struct {
	*testing.T
	*Cluster
	node   *world.Node
	client *client.Client
	rng    *rand.Rand
}

func onSlowStore(t *testing.T, cacheBytes int64, test func(context.Context, *slowStore)) {
	onSlowCluster(t, 1, cacheBytes, test)
}

func onSlowCluster(t *testing.T, workers int, cacheBytes int64, test func(context.Context, *slowStore)) {
	settings := DefaultSettings()
	settings.Master.Health.Interval = 0 // The tests count the requests of reads.
	onSlowConfig(t, Config{Workers: workers, WorkerBytes: cacheBytes, Settings: settings}, test)
}

func onSlowConfig(t *testing.T, cfg Config, test func(context.Context, *slowStore)) {
	w := world.New(1)
	defer w.Close()

	cfg.Store = store.Model{StreamBytes: 20e6}
	cfg.Store.Latency[store.Open] = store.Latency{Median: 100 * time.Millisecond, P99: 100 * time.Millisecond}
	s := &slowStore{
		T: t, Cluster: New(w, cfg),
		node: w.NewNode("client", world.NodeConfig{Rack: "r0", Zone: "z0"}), rng: rand.New(rand.NewPCG(1, 2)),
	}
	s.check(s.Store.Declare(trainingSet))

	done := false
	s.node.Go("test", func() {
		defer w.Sched.Stop()
		var err error
		s.client, err = s.Client(s.node)
		s.check(err)
		s.check(s.client.WriteFile(context.Background(), "/ready", []byte("x")))
		_, err = s.client.LoadMetadata(context.Background(), "/", true)
		s.check(err)
		test(context.Background(), s)
		done = true
	})

	if err := w.Sched.Run(time.Hour); err != nil || !done {
		t.Fatalf("the test did not finish: %v", err)
	}
}

func (s *slowStore) check(err error) {
	s.Helper()
	if err != nil {
		s.Error(err)
	}
}

// measure returns how long work takes, and how many bytes are fetched until the cluster is idle.
func (s *slowStore) measure(ctx context.Context, work func()) (seconds float64, fetched int64) {
	before := s.Store.Counts().ReadBytes
	began := s.node.Now()
	work()
	seconds = s.node.Now().Sub(began).Seconds()
	s.check(s.node.Sleep(ctx, 5*time.Second))
	return seconds, int64(s.Store.Counts().ReadBytes - before)
}

func (s *slowStore) shuffle() (names []string) {
	for _, i := range s.rng.Perm(trainingSet.Files) {
		names = append(names, "/"+trainingSet.Path(i))
	}
	return names
}

// epoch reads files, and returns the rate relative to direct reads, and the number of files
// fetched.
func (s *slowStore) epoch(ctx context.Context, names []string) (speedup float64, fetched int) {
	seconds, bytes := s.measure(ctx, func() {
		s.check(workloads.Parallel(ctx, s.node, trainingReaders, len(names), func(ctx context.Context, i int) error {
			_, err := s.client.ReadFile(ctx, names[i])
			return err
		}))
	})
	speedup, fetched = float64(len(names))/seconds/directFilesPerSecond, int(bytes/trainingSet.Size)
	s.Logf("%d reads ran at %.1f times the direct rate, and fetched %d files", len(names), speedup, fetched)
	return speedup, fetched
}

// beladyHits returns the hits of a cache for the given number of files that evicts the file that is
// needed last.
func beladyHits(trace []string, capacity int) (hits int) {
	next, upcoming := make([]int, len(trace)), map[string]int{}
	for i, name := range slices.Backward(trace) {
		next[i] = upcoming[name]
		if next[i] == 0 {
			next[i] = len(trace) + i
		}
		upcoming[name] = i
	}

	var cached []int // the next use of each cached file, in ascending order
	for i := range trace {
		if len(cached) > 0 && cached[0] == i {
			hits, cached = hits+1, cached[1:]
		}
		at, _ := slices.BinarySearch(cached, next[i])
		cached = slices.Insert(cached, at, next[i])
		cached = cached[:min(len(cached), capacity)]
	}
	return hits
}
