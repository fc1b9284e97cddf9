package prefetch

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// A walk fetches the files of a tree in the order of its listing. It may fetch filesPerRead files
// for each file that the program reads for the first time. So a program that reads all files soon
// finds them cached, and one that reads 1% of them causes at most 9% to be fetched.
const (
	smallFileBytes = 4 << 20
	filesPerRead   = 8
	// A walk starts when treeMisses of the last recentMisses cache misses are in one tree.
	recentMisses = 16
	treeMisses   = 12
	// entriesPerFile is the number of listed entries that cost as much credit as fetching one file.
	// Charging for them limits the walk through a large tree that is already cached.
	entriesPerFile = 32

	// The number of concurrent fetches grows while their latency stays near the lowest seen. It
	// shrinks if the under store, its rate limit or the worker is saturated, so that the program's
	// own reads do not queue behind the prefetches.
	firstFetches, minFetches, maxFetches = 16, 2, 128
	latencyFactor, latencyMargin         = 2, 50 * time.Millisecond

	walkIdleTimeout = time.Minute
	maxWalks        = 8
	maxPrefetched   = 1 << 18 // at this number, reads of the files fetched so far earn no credit
)

// walk prefetches one directory tree. Prefetcher.mu guards the fields from credit on.
type walk struct {
	root    dfs.Path
	mount   dfs.MountID
	cluster Cluster
	wake    *host.Queue[struct{}]

	credit         int // in listed entries
	fetches, limit int
	fastest        time.Duration
	failed         bool // the cache is full, or the under store is failing
}

// readSmall credits the read of a small file to the walk of its tree, or starts a walk. p.mu is
// held.
func (p *Prefetcher) readSmall(c Cluster, file *dfs.FileStatus, cached bool) {
	w := p.prefetched[file.File()]
	delete(p.prefetched, file.File())
	if i := slices.IndexFunc(p.walks, func(w *walk) bool { return w.root.Contains(file.Path) }); !cached && i >= 0 {
		w = p.walks[i]
	}

	if w != nil {
		w.credit += filesPerRead * entriesPerFile
		w.wake.TrySend(struct{}{})
		return
	}

	if cached || slices.Contains(p.misses, file.Path) {
		return
	}

	p.misses = append(p.misses[max(len(p.misses)+1-recentMisses, 0):], file.Path)
	if root, found := p.missedTree(file); found && len(p.walks) < maxWalks {
		w = &walk{
			root: root, mount: file.MountID, cluster: c, wake: host.NewQueue[struct{}](p.h, 1), limit: firstFetches,
			credit: treeMisses / 2 * filesPerRead * entriesPerFile,
		}
		p.misses, p.walks = nil, append(p.walks, w)
		p.h.Go("prefetch-tree", func() { p.run(w) })
	}
}

// missedTree returns the deepest directory above file, within its under-store mount, that has had
// treeMisses recent misses.
func (p *Prefetcher) missedTree(file *dfs.FileStatus) (dfs.Path, bool) {
	dir := file.Path
	for range dfs.Path("/" + file.UfsPath).Depth() {
		dir = dir.Parent()
		misses := 0
		for _, path := range p.misses {
			if dir.Contains(path) {
				misses++
			}
		}
		if misses >= treeMisses {
			return dir, true
		}
	}
	return "", false
}

// run walks a tree. The walk then stays registered for walkIdleTimeout, so that a tree that does
// not fit into the cache is not walked again and again.
func (p *Prefetcher) run(w *walk) {
	if p.visit(w, w.root) || p.hasFailed(w) {
		_ = p.h.Sleep(p.ctx, walkIdleTimeout)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.walks = slices.DeleteFunc(p.walks, func(other *walk) bool { return other == w })
	if len(p.walks) == 0 {
		p.prefetched = nil
	}
}

func (p *Prefetcher) hasFailed(w *walk) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return w.failed
}

// visit prefetches the tree at dir, and reports whether the walk should continue. It does not
// follow symbolic links or enter other mounts.
func (p *Prefetcher) visit(w *walk, dir dfs.Path) bool {
	for s, err := range w.cluster.Children(p.ctx, dir) {
		if err != nil {
			break
		}

		wanted := s.Type == dfs.TypeFile && s.Persist == dfs.Persisted && !s.Unreadable && s.CachedBytes < s.Length &&
			s.Length <= min(smallFileBytes, s.BlockSize)
		cost := 1
		if wanted || s.IsDir() { // Listing a directory may take a request to the under store too.
			cost = entriesPerFile
		}

		switch {
		case s.MountID != w.mount:
		case !p.spend(w, cost):
			return false
		case wanted:
			p.fetch(w, s)
		case s.IsDir() && !p.visit(w, s.Path):
			return false
		}
	}
	return true
}

// spend waits until the walk has the given credit and may start another fetch. It returns false if
// the walk should end.
func (p *Prefetcher) spend(w *walk, credit int) bool {
	for {
		p.mu.Lock()
		ready, failed := w.credit >= credit && w.fetches < w.limit, w.failed
		if ready {
			w.credit -= credit
		}
		p.mu.Unlock()

		if ready || failed {
			return !failed
		}

		ctx, cancel := p.h.WithTimeout(p.ctx, walkIdleTimeout)
		_, err := w.wake.Recv(ctx)
		cancel()
		if err != nil {
			return false
		}
	}
}

// fetch prefetches a file in the background.
func (p *Prefetcher) fetch(w *walk, s *dfs.FileStatus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.prefetched == nil || len(p.prefetched) >= maxPrefetched {
		p.prefetched = map[dfs.FileVersion]*walk{}
	}
	p.prefetched[s.File()] = w
	w.fetches++
	p.h.Go("prefetch-file", func() { p.fetchNow(w, s) })
}

func (p *Prefetcher) fetchNow(w *walk, s *dfs.FileStatus) {
	began := p.h.Now()
	fetched, err := w.cluster.Prefetch(p.ctx, s, 0, s.Length, pb.PrefetchReason_PREFETCH_SPECULATIVE)
	latency := p.h.Now().Sub(began)

	p.mu.Lock()
	defer p.mu.Unlock()

	w.fetches--
	switch {
	case err != nil:
		w.failed = w.failed || (!dfs.IsKind(err, dfs.Stale) && !dfs.IsKind(err, dfs.NotFound))
	case fetched == 0: // The master had not heard yet that the file is cached.
		w.credit += entriesPerFile - 1
		delete(p.prefetched, s.File())
	case w.fastest == 0 || latency < w.fastest:
		w.fastest = latency
	case latency <= latencyFactor*w.fastest+latencyMargin:
		w.limit = min(w.limit+1, maxFetches)
	default:
		w.limit = max(w.limit-1, minFetches)
	}
	w.wake.TrySend(struct{}{})
}
