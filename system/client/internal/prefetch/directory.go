package prefetch

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// A tree of small files is prefetched one directory at a time, each in the order of its listing. A
// directory earns credit by the files that the program reads in it for the first time, and spends
// that credit only on its own files. So a program that reads all files soon finds them cached, one
// that reads 1% of them causes at most 9% to be fetched, and a directory that the program does not
// read is not even listed.
const (
	smallFileBytes = 4 << 20
	// Reading a file earns creditFactor times the cost of fetching it. That cost is its length plus
	// requestBytes, so that credit limits the requests as well as the bytes. A file earns nothing
	// until creditPercent of it has been read, because a kernel reads far beyond a header.
	creditPercent = 90
	creditFactor  = 8
	requestBytes  = 64 << 10
	// entryBytes is the cost of a listed entry that is not fetched. It limits the listing of a
	// large directory that is already cached.
	entryBytes = requestBytes / 32
	// pageEntries is small, because a listing is abandoned whenever its credit is used up.
	pageEntries = 64

	// A directory is prefetched once directoryMisses of its files, and storeMisses of the files of
	// its under-store mount, have missed the cache.
	directoryMisses = 2
	storeMisses     = 12

	// The number of concurrent fetches grows while their latency stays near the lowest seen. It
	// shrinks if the under store, its rate limit or the worker is saturated, so that the program's
	// own reads do not queue behind the prefetches.
	firstFetches, minFetches, maxFetches = 16, 2, 128
	latencyFactor, latencyMargin         = 2, 50 * time.Millisecond
	maxListings                          = 16 // for each under-store mount

	// A worker that has no space is asked again after firstRetryDelay, and then after twice the
	// previous delay.
	firstRetryDelay, maxRetryDelay = time.Second, 8 * time.Second

	// A directory is not prefetched while it has had no read for pauseAfter. That is less than the
	// time after which workers consider data idle, so a job that has ended does not displace its
	// own files.
	pauseAfter = 30 * time.Second
	// An under-store mount's state is reset after restartAfter without a read. A directory is
	// forgotten restartAfter after its listing has ended or, if it has not ended, after forgetAfter
	// without a read.
	restartAfter = time.Minute
	forgetAfter  = 10 * time.Minute

	// At either limit, all directories are forgotten.
	maxDirectories = 1 << 16
	maxReadFiles   = 1 << 20 // at about 40 bytes each, until the listing of their directory ends
)

// store is the state of one under-store mount. Prefetcher.mu guards it.
type store struct {
	misses   int
	lastRead time.Time

	ready    []*directory // waiting for a goroutine to list them
	listings int          // goroutines

	fetches, limit int
	fastest        time.Duration
	fetchEnded     host.Event // set and replaced when a fetch ends
}

// directory is the state of one directory in which a small file has missed the cache. Prefetcher.mu
// guards it.
type directory struct {
	path    dfs.Path
	store   *store
	cluster Cluster // that of the last reader

	misses    int
	lastRead  time.Time
	readBytes map[dfs.FileVersion]int64 // of each file, up to its length

	credit    int64  // in bytes
	nextCost  int64  // of the entry at which the listing has stopped
	position  string // the name of the last entry that has been paid for
	scheduled bool   // in store.ready, or being listed
	ended     time.Time
}

// readSmall credits a read of a small file to its directory, and prefetches what that credit pays
// for. p.mu is held.
func (p *Prefetcher) readSmall(c Cluster, file *dfs.FileStatus, length int64, cached bool) {
	if cached && len(p.directories) == 0 {
		return
	}

	now := p.h.Now()
	d := p.directoryOf(file, cached, now)
	if d == nil || !d.ended.IsZero() {
		return
	}

	s := d.store
	if now.Sub(s.lastRead) > restartAfter {
		s.misses = 0
		s.limit = firstFetches
		s.fastest = 0
	}

	s.lastRead = now
	d.lastRead = now
	d.cluster = c

	earlier, known := d.readBytes[file.File()]
	if !known {
		p.readFiles++
	}
	if !known && !cached {
		d.misses++
		s.misses++
	}

	total := min(earlier+length, file.Length)
	d.readBytes[file.File()] = total
	if enough := (file.Length*creditPercent + 99) / 100; earlier < enough && enough <= total {
		d.credit += creditFactor * (file.Length + requestBytes)
	}
	if d.misses >= directoryMisses && s.misses >= storeMisses {
		p.schedule(d)
	}
}

// directoryOf returns the directory of a file. Only a miss creates one, so it may return nil. p.mu
// is held.
func (p *Prefetcher) directoryOf(file *dfs.FileStatus, cached bool, now time.Time) *directory {
	if len(p.directories) >= maxDirectories || p.readFiles >= maxReadFiles {
		p.directories = nil
		p.stores = nil
		p.readFiles = 0
	}

	path := file.Path.Parent()
	d := p.directories[path]
	if d != nil && d.isExpired(now) {
		p.end(d)
		delete(p.directories, path)
		d = nil
	}
	if d != nil || cached {
		return d
	}

	if p.stores == nil {
		p.stores = map[dfs.MountID]*store{}
		p.directories = map[dfs.Path]*directory{}
	}
	if p.stores[file.MountID] == nil {
		p.stores[file.MountID] = &store{limit: firstFetches, fetchEnded: p.h.NewEvent()}
	}

	d = &directory{path: path, store: p.stores[file.MountID], readBytes: map[dfs.FileVersion]int64{}}
	p.directories[path] = d
	return d
}

func (d *directory) isExpired(now time.Time) bool {
	if d.ended.IsZero() {
		return now.Sub(d.lastRead) > forgetAfter
	}
	return now.Sub(d.ended) > restartAfter
}

// end stops prefetching a directory until it expires. p.mu is held.
func (p *Prefetcher) end(d *directory) {
	if p.directories[d.path] == d {
		p.readFiles -= len(d.readBytes)
	}
	d.readBytes = nil
	d.ended = p.h.Now()
}

// isActive reports whether the program is still reading a directory. p.mu is held.
func (p *Prefetcher) isActive(d *directory) bool {
	return p.ctx.Err() == nil && p.directories[d.path] == d && p.h.Now().Sub(d.lastRead) < pauseAfter
}

// schedule has a directory listed, if it can pay for its next entry. p.mu is held.
func (p *Prefetcher) schedule(d *directory) {
	if d.scheduled || d.credit < d.nextCost || !d.ended.IsZero() || !p.isActive(d) {
		return
	}

	s := d.store
	d.scheduled = true
	s.ready = append(s.ready, d)
	if s.listings < maxListings {
		s.listings++
		p.h.Go("prefetch-directories", func() { p.listReady(s) })
	}
}

// listReady continues the listings of the directories that are ready, until there are none.
func (p *Prefetcher) listReady(s *store) {
	for {
		p.mu.Lock()
		if len(s.ready) == 0 {
			s.listings--
			p.mu.Unlock()
			return
		}

		d := s.ready[0]
		s.ready = s.ready[1:]
		active := p.isActive(d)
		cluster, position := d.cluster, d.position
		p.mu.Unlock()

		if active {
			p.list(cluster, d, position)
		}

		p.mu.Lock()
		d.scheduled = false
		p.schedule(d)
		p.mu.Unlock()
	}
}

// list prefetches the files of a directory after a name, as far as its credit goes.
func (p *Prefetcher) list(c Cluster, d *directory, startAfter string) {
	for file, err := range c.Children(p.ctx, d.path, startAfter, pageEntries) {
		if err != nil {
			break
		}
		if !p.visit(c, d, file) {
			return
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.end(d)
}

// visit pays for an entry of a directory, and starts to fetch it if it is wanted. It waits until
// another fetch is allowed. It returns false if the listing must stop before this entry.
func (p *Prefetcher) visit(c Cluster, d *directory, file *dfs.FileStatus) bool {
	s := d.store
	p.mu.Lock()
	for s.fetches >= s.limit && p.isActive(d) {
		fetchEnded := s.fetchEnded
		p.mu.Unlock()
		_ = fetchEnded.Wait(p.ctx) // Fetches have deadlines, and isActive checks the context.
		p.mu.Lock()
	}
	defer p.mu.Unlock() // Not earlier, because the simulator can end a goroutine while it waits.

	wanted := d.wants(file)
	d.nextCost = entryBytes
	if wanted {
		d.nextCost = file.Length + requestBytes
	}
	if d.credit < d.nextCost || !d.ended.IsZero() || !p.isActive(d) {
		return false
	}

	d.credit -= d.nextCost
	d.position = file.Name
	if wanted {
		s.fetches++
		p.h.Go("prefetch-file", func() { p.fetch(c, d, file) })
	}
	return true
}

// wants reports whether an entry is a small file that is neither cached nor has been read. A file
// that was read and then evicted is not needed before the next epoch.
func (d *directory) wants(file *dfs.FileStatus) bool {
	_, read := d.readBytes[file.File()]
	return !read && file.Type == dfs.TypeFile && file.Persist == dfs.Persisted && !file.Unreadable &&
		file.CachedBytes < file.Length && file.Length <= min(smallFileBytes, file.BlockSize)
}

// fetch prefetches a file. While it waits for the worker to have space, it counts as a concurrent
// fetch, so a full cache stops the listings.
func (p *Prefetcher) fetch(c Cluster, d *directory, file *dfs.FileStatus) {
	for delay := firstRetryDelay; ; delay *= 2 {
		began := p.h.Now()
		fetched, err := c.Prefetch(p.ctx, file, 0, file.Length, pb.PrefetchReason_PREFETCH_SPECULATIVE)
		p.record(d, file, fetched, p.h.Now().Sub(began), err)

		if !dfs.IsKind(err, dfs.ResourceExhausted) || delay > maxRetryDelay {
			break
		}
		if p.h.Sleep(p.ctx, delay) != nil || !p.stillWants(d, file) {
			break
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	s := d.store
	s.fetches--
	s.fetchEnded.Set()
	s.fetchEnded = p.h.NewEvent()
}

func (p *Prefetcher) stillWants(d *directory, file *dfs.FileStatus) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return d.ended.IsZero() && p.isActive(d) && d.wants(file)
}

// record adjusts the number of concurrent fetches to the result of one.
func (p *Prefetcher) record(d *directory, file *dfs.FileStatus, fetched int64, latency time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	switch s := d.store; {
	case dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound):
	case dfs.IsKind(err, dfs.ResourceExhausted):
		s.limit = max(s.limit-1, minFetches)
	case err != nil:
		s.limit = minFetches
		p.end(d)
	case fetched == 0: // The master had not heard yet that the file is cached.
		d.credit += file.Length + requestBytes - entryBytes
		p.schedule(d)
	case s.fastest == 0 || latency < s.fastest:
		s.fastest = latency
	case latency <= latencyFactor*s.fastest+latencyMargin:
		s.limit = min(s.limit+1, maxFetches)
	default:
		s.limit = max(s.limit-1, minFetches)
	}
}
