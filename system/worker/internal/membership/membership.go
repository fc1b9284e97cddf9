// Package membership keeps a worker's copy of the placement, and tells which peers may have a block
// that the worker lacks. It never contacts a peer. Package worker passes it the summary in each
// response of the leader.
//
// The list grows with the cluster, so the cost of sending it to all workers grows with the square.
// Only a small cluster downloads it at each change. In a large one, the downloads are spread over
// time, unless a worker needs the list. They cannot all wait for that, because a broadcast needs
// the list on every worker at once.
package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

const (
	// MaxHolders limits the peers that are asked for a block.
	MaxHolders = 3
	// eagerWorkers is the size of the largest cluster whose workers download every change.
	eagerWorkers = 64
	// refreshWait is how long after the start of a download callers wait for it. It is also the
	// pause after a failure.
	refreshWait = time.Second
	// firstRingWait is how much longer Ring waits if there is no old list. A root without a list
	// must serve all readers of a hot block by itself.
	firstRingWait = 5 * time.Second
	// spreadPerEntry paces the downloads that are not urgent. They take 45 s with 3,000 workers.
	spreadPerEntry = 5 * time.Microsecond
)

// Members is a worker's view of the cluster. It is safe for concurrent use.
type Members struct {
	h        host.Host
	self     dfs.WorkerID
	download func(context.Context) (*proto.Members, error)
	ctx      context.Context
	cancel   context.CancelFunc
	group    *host.Group

	mu       sync.Mutex
	summary  *proto.MembersSummary // nil until a leader has responded
	standing placement.Standing
	history  *placement.History // nil until the first download
	version  uint64             // of history
	partial  bool               // history lacks some standings
	stale    bool               // a summary differs from history
	due      time.Time          // when a stale history is replaced even if that is not urgent
	loading  host.Event         // nil unless a download is running
	began    time.Time          // of the last download
	failed   bool               // the last download failed
}

// New returns the view of the worker self, which the caller must close. standing is from the
// worker's last run, or zero.
func New(
	h host.Host, self dfs.WorkerID, standing placement.Standing, download func(context.Context) (*proto.Members, error),
) *Members {
	m := &Members{h: h, self: self, standing: standing, download: download, group: host.NewGroup(h, 0), stale: true}
	m.ctx, m.cancel = h.WithCancel(context.Background())
	return m
}

// Close cancels a running download and waits for it.
func (m *Members) Close() {
	m.cancel()
	_ = m.group.Wait(context.WithoutCancel(m.ctx)) // Downloads return no errors.
}

// Observe records a summary from the leader, unless it is nil. It does not block.
func (m *Members) Observe(s *proto.MembersSummary) {
	if s != nil && m.record(s) {
		m.startDownload()
	}
}

// record implements Observe, and reports whether a download should start.
func (m *Members) record(s *proto.MembersSummary) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	own := placement.StandingFromProto(s.Standing)
	m.standing.Joined = own.Joined
	if own.Settled >= m.standing.Settled {
		m.standing = own
	}

	// A new leader knows less than this worker does, until the others have registered.
	if s.Partial && m.summary != nil && s.Version == m.summary.Version {
		return false
	}

	changed := s.Version != m.summary.GetVersion() || s.Changed != m.summary.GetChanged()
	if changed && !m.h.Now().Before(m.due) {
		m.due = m.h.Now().Add(m.jitter(s.Workers))
	}

	m.summary = s
	m.stale = m.differs()
	return m.stale && (s.Workers <= eagerWorkers || !m.h.Now().Before(m.due))
}

// differs reports whether the history does not match the summary. The caller must hold mu.
func (m *Members) differs() bool {
	s := m.summary
	return m.history == nil || s.Version != m.version || s.Changed != m.history.Changed || s.Partial != m.partial
}

// startDownload starts a download if one is needed and none is running. It returns the event that
// ends the download, and how long a caller may wait for it, which may be zero or less.
func (m *Members) startDownload() (done host.Event, wait time.Duration) {
	m.mu.Lock()
	now := m.h.Now()
	paused := m.failed && now.Sub(m.began).Abs() < refreshWait
	start := m.stale && m.loading == nil && !paused
	if start {
		m.loading = m.h.NewEvent()
		m.began = now
	}

	done = m.loading
	if done != nil && !m.failed {
		wait = refreshWait - now.Sub(m.began).Abs()
	}
	summary := m.summary
	m.mu.Unlock()

	if start {
		// A group without a limit never rejects a goroutine.
		_ = m.group.Go(m.ctx, "list-members", func() error {
			m.load(summary)
			done.Set()
			return nil
		})
	}
	return done, wait
}

// load downloads the list, which will be at least as new as the summary known.
func (m *Members) load(known *proto.MembersSummary) {
	var history *placement.History
	list, err := m.download(m.ctx)
	if err == nil {
		history, err = placement.NewHistory(list)
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	m.loading = nil
	m.failed = err != nil
	if err == nil {
		m.history = history
		m.version = list.Version
		m.partial = list.Partial
		m.stale = m.summary != known && m.differs()
	}
}

// refresh replaces a stale history, and waits for that for at most refreshWait.
func (m *Members) refresh(ctx context.Context) {
	if done, wait := m.startDownload(); wait > 0 {
		ctx, cancel := m.h.WithTimeout(ctx, wait)
		defer cancel()
		_ = done.Wait(ctx) // The caller makes do with the old history.
	}
}

// History is like Ring, with the standings. current is false if the result is nil, is known to be
// outdated, or lacks some standings.
func (m *Members) History(ctx context.Context) (history *placement.History, current bool) {
	m.refresh(ctx)

	m.mu.Lock()
	defer m.mu.Unlock()
	return m.history, !m.stale && !m.partial
}

// Ring returns the placement, or nil if the worker has none. If the leader has announced another,
// Ring waits for it for up to a second. It returns the old one at once while downloads fail.
func (m *Members) Ring(ctx context.Context) *placement.Ring {
	if history, _ := m.History(ctx); history != nil {
		return history.Ring
	}

	m.mu.Lock()
	loading, failed := m.loading, m.failed
	m.mu.Unlock()

	if loading != nil && !failed {
		ctx, cancel := m.h.WithTimeout(ctx, firstRingWait)
		defer cancel()
		_ = loading.Wait(ctx) // The history shows the outcome.
	}

	if history, _ := m.History(ctx); history != nil {
		return history.Ring
	}
	return nil
}

// Holders returns the addresses of the peers that may have a block, the likeliest first. It returns
// none on the block's root once the other workers have settled. misplaced is true if another worker
// is the root.
func (m *Members) Holders(ctx context.Context, b dfs.BlockID) (addresses []string, misplaced bool) {
	history, settled := m.historyForMiss(ctx)
	if history == nil {
		return nil, false
	}

	// A worker is asked for a block of another root if it is to hold a replica, if the root has
	// failed, or if the client's list differs from its own.
	isSelf := func(w *placement.Worker) bool { return w.ID == m.self }
	better := history.Rank(b, MaxHolders-1)
	if i := slices.IndexFunc(better, isSelf); i >= 0 {
		better = better[:i]
	}

	roots := min(len(better), 1)
	former := history.FormerRoots(b, settled, MaxHolders-roots)
	for _, w := range slices.Concat(better[:roots], former, better[roots:]) {
		if !isSelf(w) && len(addresses) < MaxHolders && !slices.Contains(addresses, w.Address) {
			addresses = append(addresses, w.Address)
		}
	}
	return addresses, roots > 0
}

// historyForMiss returns the history, and the stamp up to which all workers have settled. An
// outdated history will do unless this worker has joined since: in it, the former root of a block
// still ranks first.
func (m *Members) historyForMiss(ctx context.Context) (history *placement.History, settled int64) {
	m.mu.Lock()
	urgent := m.history == nil || m.history.Changed < m.standing.Joined
	due := m.stale && !m.h.Now().Before(m.due)
	m.mu.Unlock()

	if urgent {
		m.refresh(ctx)
	} else if due {
		m.startDownload()
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	return m.history, m.summary.GetSettled()
}

// Standing returns this worker's standing.
func (m *Members) Standing() placement.Standing {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.standing
}

// Unsettled reports whether this worker may have blocks to hand over.
func (m *Members) Unsettled() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.standing.Settled < m.summary.GetChanged()
}

// Settle records that this worker has handed over its blocks for the history with the given stamp,
// in which it has the given capacity.
func (m *Members) Settle(stamp, capacityBytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if stamp > m.standing.Settled {
		m.standing.Settled = stamp
		m.standing.CapacityBytes = capacityBytes
	}
}

// Jitter returns how long to delay a call of History that all workers are about to make.
func (m *Members) Jitter() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.jitter(m.summary.GetWorkers())
}

func (m *Members) jitter(workers int32) time.Duration {
	return time.Duration(m.h.Rand().Int64N(int64(workers)*int64(workers)+1)) * spreadPerEntry
}

// PeerAddress returns the address of another live worker, and otherwise "".
func (m *Members) PeerAddress(ctx context.Context, id dfs.WorkerID) string {
	history, _ := m.historyForMiss(ctx)
	if history == nil || id == m.self || history.Member(id) == nil {
		return ""
	}
	return history.Member(id).Address
}
