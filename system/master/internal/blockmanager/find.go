package blockmanager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Values of Lookup.Ranks.
const (
	// ReaderRanks finds the copies that readers use, also while one worker is failing.
	ReaderRanks = 2
	// MisplacedRanks also finds the copies from before workers were added. If the cluster has
	// doubled since, it misses one in 65,536.
	MisplacedRanks = 16
)

// Limits of Find and FreeNow.
const (
	findTimeout        = 2 * time.Second
	maxConcurrentFinds = 128
	// findBackoff is how long a worker is not asked after a timeout, so that it does not delay
	// every page of a listing.
	findBackoff = 5 * time.Second
)

// Lookup is a request for the locations of a range of blocks, and its result.
type Lookup struct {
	File         dfs.FileVersion
	First, Count uint32
	// Ranks is how many of the highest-ranked workers of each block are asked, at least.
	Ranks int
	// AnyHolder ends the lookup once every block has a holder, so Holders may omit replicas.
	AnyHolder bool

	Holders map[uint32][]dfs.WorkerID // by block index; has only the blocks that were found
	// Uncertain is set if a worker that may hold some of the blocks did not answer.
	Uncertain bool
}

// WholeFile returns a Lookup for the current version of n.
func WholeFile(n *inodestore.Inode, ranks int) *Lookup {
	return &Lookup{File: namespace.CacheKey(n), Count: BlockCount(n), Ranks: ranks}
}

// CachedBytes returns the size of the blocks that were found, for a file with the given geometry.
func (l *Lookup) CachedBytes(lengthBytes, blockBytes int64) (total int64) {
	for index := range l.Holders {
		total += min(blockBytes, lengthBytes-int64(index)*blockBytes)
	}
	return total
}

func (l *Lookup) addHolder(index uint32, id dfs.WorkerID) {
	if index < l.First || index-l.First >= l.Count || slices.Contains(l.Holders[index], id) {
		return
	}
	if l.Holders == nil {
		l.Holders = map[uint32][]dfs.WorkerID{}
	}
	l.Holders[index] = append(l.Holders[index], id)
}

// satisfied reports whether l needs no further answers.
func (l *Lookup) satisfied() bool { return l.AnyHolder && len(l.Holders) == int(l.Count) }

// candidates returns the workers to ask, possibly with duplicates.
func (l *Lookup) candidates(ring *placement.Ring) (workers []*placement.Worker) {
	all := ring.Workers()
	if len(all) <= max(placement.SmallCluster, int(l.Count)*l.Ranks) {
		for i := range all {
			workers = append(workers, &all[i])
		}
		return workers
	}

	// A write-through from Java or Python leaves all blocks on the worker of the first one.
	workers = slices.Clone(ring.Rank(dfs.BlockID{File: l.File}, l.Ranks))
	for index := max(l.First, 1); index < l.First+l.Count; index++ {
		workers = append(workers, ring.Rank(dfs.BlockID{File: l.File, Index: index}, l.Ranks)...)
	}

	// Decommissioning workers rank last, whatever they hold.
	for i := 0; l.Ranks >= MisplacedRanks && i < len(all); i++ {
		if all[i].Decommissioning {
			workers = append(workers, &all[i])
		}
	}
	return workers
}

// findCall is one FindBlocks call.
type findCall struct {
	worker  *placement.Worker
	lookups []*Lookup
	blocks  uint32 // the sum of their counts
}

// Find fills in the results of lookups. If the block map lacks a block, Find asks the workers that
// are likely to have it, with one call to each for all the lookups. It blocks for up to
// findTimeout, so it must not be called inside a view of the state machine.
func (m *Manager) Find(ctx context.Context, lookups ...*Lookup) {
	var open []*Lookup
	for _, l := range lookups {
		if !m.findTracked(l) {
			open = append(open, l)
		}
	}
	if len(open) == 0 {
		return
	}

	ring, err := placement.Decode(m.Workers.Placement())
	if err != nil {
		for _, l := range open {
			l.Uncertain = true
		}
		return
	}

	m.runCalls(ctx, planCalls(ring, open), open)
}

// findTracked adds the block map's locations to l, and reports whether every block has one.
func (m *Manager) findTracked(l *Lookup) bool {
	for i := range l.Count {
		for _, id := range m.Map.Locate(dfs.BlockID{File: l.File, Index: l.First + i}) {
			l.addHolder(l.First+i, id)
		}
	}
	return len(l.Holders) == int(l.Count)
}

// planCalls groups lookups by the workers to ask.
func planCalls(ring *placement.Ring, lookups []*Lookup) (calls []*findCall) {
	latest := map[dfs.WorkerID]*findCall{}
	for _, l := range lookups {
		for _, w := range l.candidates(ring) {
			c := latest[w.ID]
			if c != nil && c.lookups[len(c.lookups)-1] == l {
				continue
			}

			if c == nil || len(c.lookups) == rpc.MaxFindFiles || c.blocks+l.Count > rpc.MaxFindBlocks {
				c = &findCall{worker: w}
				latest[w.ID] = c
				calls = append(calls, c)
			}
			c.lookups = append(c.lookups, l)
			c.blocks += l.Count
		}
	}
	return calls
}

// runCalls makes the calls, until all have ended or all lookups are satisfied.
func (m *Manager) runCalls(ctx context.Context, calls []*findCall, lookups []*Lookup) {
	ctx, cancel := m.Host.WithCancel(ctx)
	defer cancel()

	workers := make([]*placement.Worker, len(calls))
	for i, c := range calls {
		workers[i] = c.worker
	}

	var mu sync.Mutex // guards pending and the lookups' results
	pending := lookups
	answered := m.callWorkers(ctx, workers, func(ctx context.Context, i int, worker proto.DataClient) error {
		response, err := worker.FindBlocks(ctx, calls[i].request())
		if err != nil {
			return err
		}

		mu.Lock()
		calls[i].record(response)
		for len(pending) > 0 && pending[0].satisfied() {
			pending = pending[1:]
		}
		done := len(pending) == 0
		mu.Unlock()

		if done {
			cancel()
		}
		return nil
	})

	for i, c := range calls {
		for _, l := range c.lookups {
			l.Uncertain = l.Uncertain || (!answered[i] && !l.satisfied())
		}
	}

	for _, l := range lookups {
		for _, holders := range l.Holders {
			slices.Sort(holders) // The answers arrive in any order.
		}
	}
}

func (c *findCall) request() *proto.FindBlocksRequest {
	q := &proto.FindBlocksRequest{}
	for _, l := range c.lookups {
		q.Files = append(q.Files, &proto.FindBlocksRequest_File{
			Inode: uint64(l.File.Inode), Version: l.File.Version, First: l.First, Count: l.Count,
		})
	}
	return q
}

// record adds the worker's answer to the lookups.
func (c *findCall) record(response *proto.FindBlocksResponse) {
	for _, f := range response.Files {
		for i := 0; int(f.Position) < len(c.lookups) && i < len(f.Blocks); i++ {
			c.lookups[f.Position].addHolder(f.Blocks[i], c.worker.ID)
		}
	}
}

// callWorkers runs call concurrently for each index of workers, and reports which calls succeeded.
// It skips workers that have just timed out, and leaves the caller time to reply before ctx ends.
func (m *Manager) callWorkers(
	ctx context.Context, workers []*placement.Worker, call func(context.Context, int, proto.DataClient) error,
) (answered []bool) {
	timeout := findTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, deadline.Sub(m.Host.Now())/2)
	}
	ctx, cancel := m.Host.WithTimeout(ctx, timeout)
	defer cancel()

	answered = make([]bool, len(workers))
	g := host.NewGroup(m.Host, maxConcurrentFinds)
	for i, w := range workers {
		if m.timedOutWithin(w.Address, findBackoff) {
			continue
		}
		if g.Go(ctx, "call-worker", func() error {
			answered[i] = m.callWorker(ctx, w.Address, func(c proto.DataClient) error { return call(ctx, i, c) })
			return nil
		}) != nil {
			break // ctx has ended.
		}
	}

	_ = g.Wait(context.WithoutCancel(ctx)) // The calls observe ctx themselves.
	return answered
}

// callWorker reports whether call succeeded, and records a timeout.
func (m *Manager) callWorker(ctx context.Context, address string, call func(proto.DataClient) error) bool {
	conn, err := m.connect(m.conns.lookups, address)
	if err != nil {
		return false
	}

	began := m.Host.Now()
	err = call(proto.NewDataClient(conn))
	now := m.Host.Now()
	// A cancellation or a caller's short deadline proves nothing.
	slow := now.Sub(began) >= findTimeout/4 && !errors.Is(ctx.Err(), context.Canceled)

	m.conns.mu.Lock()
	defer m.conns.mu.Unlock()

	if err == nil {
		delete(m.conns.timedOutAt, address)
	} else if slow {
		m.conns.timedOutAt[address] = now
	}
	return err == nil
}

// timedOutWithin reports whether the last call to a worker has timed out, less than period ago.
func (m *Manager) timedOutWithin(address string, period time.Duration) bool {
	m.conns.mu.Lock()
	defer m.conns.mu.Unlock()
	at, ok := m.conns.timedOutAt[address]
	return ok && m.Host.Now().Sub(at).Abs() < period
}

// lookupProblems describes the live workers that have recently let a lookup time out.
func (m *Manager) lookupProblems(workers []*proto.WorkerInfo) (problems []string) {
	for _, w := range workers {
		if w.Live && m.timedOutWithin(w.Address, m.WorkerLostAfter) {
			problems = append(problems, fmt.Sprintf("worker %s did not tell the leader in time what it caches, so "+
				"cached sizes may be too low: check its load, and let masters connect to %s", w.Id, w.Address))
		}
	}
	return problems
}
