package prefetch

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// A tree of small files is prefetched one directory at a time, each in the order of its listing. A
// directory earns credit by the files that the program reads in it for the first time, and spends
// that credit only on its own files. So a program that reads all files soon finds them cached, one
// that reads 1% of them causes at most 9% to be fetched (33% from a distant store), and a directory
// that the program does not read is not even listed.
const (
	smallFileBytes = 4 << 20
	// Reading a file earns creditFactor times the cost of fetching it. That cost is its length plus
	// requestBytes, so that credit limits the requests as well as the bytes. A file earns nothing
	// until creditPercent of it has been read, because a kernel reads far beyond a header.
	creditPercent = 90
	creditFactor  = 8
	requestBytes  = 64 << 10
	// Readers earn more slowly the longer each miss takes. Beyond nearLatency, the factor grows in
	// proportion, up to maxCreditFactor.
	nearLatency     = 75 * time.Millisecond
	maxCreditFactor = 32
	// entryBytes is the cost of a listed entry that is not fetched. It limits the listing of a
	// large directory that is already cached.
	entryBytes = requestBytes / 32
	// A listing is abandoned whenever its credit is used up, so its pages are about as long as that
	// credit goes, within these limits.
	minPageEntries, maxPageEntries = 16, 256

	// A directory is prefetched once directoryMisses of its files have missed the cache.
	directoryMisses = 2

	// Workers decide how many files they fetch at a time. These limits, for each under-store mount,
	// keep their queues filled.
	maxFetches, maxFetchBytes = 2048, 512 << 20
	maxListings               = 8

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

// storeMisses is how many files of an under-store mount must miss the cache before any of its
// directories is prefetched.
var storeMisses = host.NewLimit("prefetch.storeMisses", 12, 2)

// batchFiles is the number of files in one request to prefetch.
var batchFiles = host.NewLimit("prefetch.batchFiles", 32, 1)

// store is the state of one under-store mount. Prefetcher.mu guards it.
type store struct {
	misses   int
	latency  time.Duration // the shortest wait of the misses before prefetching began; 0 if unknown
	lastRead time.Time

	ready    []*directory // waiting for a goroutine to list them
	listings int          // goroutines

	fetches    int // the files that have been sent to workers
	fetchBytes int64
	fetchEnded host.Event // set and replaced when a fetch ends
}

// noteMiss counts a miss. Only the first few tell the latency, since later ones may join a prefetch.
func (s *store) noteMiss(waited time.Duration, first int) {
	s.misses++
	if s.misses <= first && (s.misses == 1 || waited < s.latency) {
		s.latency = waited
	}
}

func (s *store) creditFactor() int64 {
	return min(max(int64(creditFactor*s.latency/nearLatency), creditFactor), maxCreditFactor)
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
	fileCost  int64  // of the last file that was read
	nextCost  int64  // of the entry at which the listing has stopped
	position  string // the name of the last entry that has been paid for
	scheduled bool   // in store.ready, or being listed
	ended     time.Time
}

// readSmall credits a read of a small file to its directory, and prefetches what that credit pays
// for. p.mu is held.
func (p *Prefetcher) readSmall(c Cluster, file *dfs.FileStatus, length int64, cached bool, waited time.Duration) {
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
		s.misses, s.latency = 0, 0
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
		s.noteMiss(waited, storeMisses.On(p.h))
	}

	total := min(earlier+length, file.Length)
	d.readBytes[file.File()] = total
	if enough := (file.Length*creditPercent + 99) / 100; earlier < enough && enough <= total {
		d.fileCost = file.Length + requestBytes
		d.credit += s.creditFactor() * d.fileCost
	}
	if d.misses >= directoryMisses && s.misses >= storeMisses.On(p.h) {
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
		p.stores[file.MountID] = &store{fetchEnded: p.h.NewEvent()}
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
	if d.scheduled || d.credit < max(d.nextCost, 1) || !d.ended.IsZero() || !p.isActive(d) {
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
		p.awaitRoom(s) // The directories gather credit meanwhile, which makes for full batches.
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
		entries := min(max(d.credit/d.fileCost+1, minPageEntries), maxPageEntries)
		p.mu.Unlock()

		if active {
			p.list(cluster, d, position, int32(entries))
		}

		p.mu.Lock()
		d.scheduled = false
		p.schedule(d)
		p.mu.Unlock()
	}
}

// awaitRoom waits until another batch may be sent.
func (p *Prefetcher) awaitRoom(s *store) {
	for p.ctx.Err() == nil {
		p.mu.Lock()
		full, fetchEnded := s.fetches >= maxFetches || s.fetchBytes >= maxFetchBytes, s.fetchEnded
		p.mu.Unlock()

		if !full {
			return
		}
		_ = fetchEnded.Wait(p.ctx) // Fetches have deadlines.
	}
}

// list prefetches the files of a directory after a name, as far as its credit goes.
func (p *Prefetcher) list(c Cluster, d *directory, startAfter string, pageEntries int32) {
	var batch []*dfs.FileStatus
	paid := true
	for file, err := range c.Children(p.ctx, d.path, startAfter, true, pageEntries) {
		if err != nil {
			break
		}

		var wanted bool
		wanted, paid = p.pay(d, file)
		if !paid {
			break
		} else if wanted {
			batch = append(batch, file)
		}

		if len(batch) == batchFiles.On(p.h) {
			p.send(c, d, batch)
			batch = nil
			p.awaitRoom(d.store)
		}
	}

	p.send(c, d, batch)
	if paid {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.end(d)
	}
}

// pay pays for an entry of a directory, and reports whether it is to be fetched. If paid is false,
// the listing must stop before this entry.
func (p *Prefetcher) pay(d *directory, file *dfs.FileStatus) (wanted, paid bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	wanted = d.wants(file)
	d.nextCost = entryBytes
	if wanted {
		d.nextCost = file.Length + requestBytes
	}
	if d.credit < d.nextCost || !d.ended.IsZero() || !p.isActive(d) {
		return false, false
	}

	d.credit -= d.nextCost
	d.position = file.Name
	return wanted, true
}

// wants reports whether an entry is a small file that is neither cached nor has been read. A file
// that was read and then evicted is not needed before the next epoch.
func (d *directory) wants(file *dfs.FileStatus) bool {
	_, read := d.readBytes[file.File()]
	return !read && isFetchable(file) && file.Length <= min(smallFileBytes, file.BlockSize)
}

// isFetchable reports whether an entry is a readable file of an under store that is not all cached.
func isFetchable(file *dfs.FileStatus) bool {
	return file.Type == dfs.TypeFile && file.Persist == dfs.Persisted && !file.Unreadable &&
		file.CachedBytes < file.Length && file.BlockSize > 0
}

// send starts to prefetch files. While they wait for a worker to have space, they count toward
// maxFetches, so a full cache stops the listings.
func (p *Prefetcher) send(c Cluster, d *directory, files []*dfs.FileStatus) {
	if len(files) == 0 {
		return
	}

	var bytes int64
	for _, file := range files {
		bytes += file.Length
	}

	s := d.store
	p.mu.Lock()
	s.fetches += len(files)
	s.fetchBytes += bytes
	p.mu.Unlock()

	p.h.Go("prefetch-files", func() {
		for rest, delay := files, firstRetryDelay; len(rest) > 0; delay *= 2 {
			rest = p.record(d, rest, c.PrefetchFiles(p.ctx, rest))
			if len(rest) == 0 || delay > maxRetryDelay || p.h.Sleep(p.ctx, delay) != nil {
				break
			}
			rest = p.stillWanted(d, rest)
		}

		p.mu.Lock()
		defer p.mu.Unlock()

		s.fetches -= len(files)
		s.fetchBytes -= bytes
		s.fetchEnded.Set()
		s.fetchEnded = p.h.NewEvent()
	})
}

func (p *Prefetcher) stillWanted(d *directory, files []*dfs.FileStatus) []*dfs.FileStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(files, func(file *dfs.FileStatus) bool {
		return !d.ended.IsZero() || !p.isActive(d) || !d.wants(file)
	})
}

// record applies the results of a batch, and returns the files for which there was no space.
func (p *Prefetcher) record(d *directory, files []*dfs.FileStatus, results []Result) (refused []*dfs.FileStatus) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for i, r := range results {
		switch {
		case dfs.IsKind(r.Err, dfs.Stale) || dfs.IsKind(r.Err, dfs.NotFound):
		case dfs.IsKind(r.Err, dfs.ResourceExhausted):
			refused = append(refused, files[i])
		case r.Err != nil:
			p.end(d)
		case r.WasCached: // The master had not heard that yet.
			d.credit += files[i].Length + requestBytes - entryBytes
			p.schedule(d)
		}
	}
	return refused
}
