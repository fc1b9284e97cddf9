package blockio

import (
	"errors"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

// placeTable holds the places of one file version's cached data, by block, and the cache files that
// they are in. It is safe for concurrent use.
type placeTable struct {
	sc *shortCircuit

	mu      sync.Mutex
	extents map[uint32][]*localExtent // those of a block do not overlap
	count   int
	files   map[cachePath]*localFile // one for each tier that has a part of the version
	closed  bool
}

// cachePath names a cache file or a segment.
type cachePath struct {
	address string // of the worker
	path    string
}

// localFile is an open cache file.
type localFile struct {
	host.ReadOnlyFile
	worker   *Worker
	identity cacheFile

	// placeTable.mu guards these fields.
	users  int  // the reads in progress, and the table while it has the file
	proven bool // a read from this path has succeeded
}

// maxExtents is the number of extents at which a file forgets them. One of 64 MiB takes 4 KiB.
var maxExtents = host.NewLimit("blockio.maxExtents", 4096, 1)

// add stores an extent of a block, and takes ownership of its file. That replaces an earlier
// descriptor, because the worker may have created the file anew.
func (p *placeTable) add(block uint32, e *localExtent, file *localFile, limit int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	file.users = 1
	if p.closed {
		p.releaseLocked(file)
		return
	}

	if p.files == nil {
		p.files = map[cachePath]*localFile{}
	}
	if earlier := p.files[e.in]; earlier != nil {
		file.proven = earlier.proven
		p.releaseLocked(earlier)
	}
	p.files[e.in] = file

	if p.extents == nil || p.count >= limit {
		p.extents, p.count = map[uint32][]*localExtent{}, 0
	}
	p.count -= len(p.extents[block])
	p.extents[block] = append(slices.DeleteFunc(p.extents[block], e.overlaps), e)
	p.count += len(p.extents[block])
}

// acquire returns the extent at an offset in a block, and its file, or nil. The caller must call
// release.
func (p *placeTable) acquire(block uint32, offset int64, now time.Time) (*localExtent, *localFile) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, e := range p.extents[block] {
		if file := p.files[e.in]; file != nil && e.from <= offset && offset < e.to && now.Before(e.until) {
			file.users++
			return e, file
		}
	}
	return nil, nil
}

// release ends a read of e, and forgets e if that has failed. It reports whether an earlier read
// from the file has succeeded.
func (p *placeTable) release(block uint32, e *localExtent, file *localFile, failed bool) (proven bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if i := slices.Index(p.extents[block], e); failed && i >= 0 {
		p.extents[block] = slices.Delete(p.extents[block], i, i+1)
		p.count--
	}
	if failed && !file.proven && p.files[e.in] == file {
		delete(p.files, e.in)
		p.releaseLocked(file)
	}

	proven, file.proven = file.proven, file.proven || !failed
	p.releaseLocked(file)
	return proven
}

func (p *placeTable) releaseLocked(file *localFile) {
	file.users--
	if file.users == 0 {
		_ = file.Close() // It was only read.
		p.sc.open.Add(-1)
	}
}

// close closes each file once its last reader is done.
func (p *placeTable) close() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, file := range p.files {
		p.releaseLocked(file)
	}
	p.files, p.extents, p.closed = nil, nil, true
}

// After the places from a worker have proved useless, it is asked for data instead for this long. A
// container may have the files of a worker that seems to be on another machine.
const (
	inaccessibleRetry = 10 * time.Second
	otherMachineRetry = 10 * time.Minute
	maxUnreachable    = 1 << 14
	// For provenTime after a place has been of use, the failure of another means that it was evicted.
	provenTime = time.Minute
)

// unreachableDisks holds the workers whose files this process cannot read. It is safe for concurrent
// use.
type unreachableDisks struct {
	mu              sync.Mutex
	until, provenAt flow.RecentMap[placeSource, time.Time]
}

// placeSource is either the segments or the other files of one worker. Only the latter can be
// opened with a token.
type placeSource struct {
	address string
	packed  bool
}

func (u *unreachableDisks) has(source placeSource, now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	left := u.until.Get(source).Sub(now)
	return left > 0 && left <= otherMachineRetry // The clock may have gone back.
}

func (u *unreachableDisks) add(source placeSource, now time.Time, retry time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if now.Sub(u.provenAt.Get(source)).Abs() > provenTime {
		u.until.Limit = maxUnreachable
		u.until.Put(source, now.Add(retry))
	}
}

func (u *unreachableDisks) prove(source placeSource, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.provenAt.Limit = maxUnreachable
	u.provenAt.Put(source, now)
}

// mayReadLocally reports whether the places from a worker's segments, or its other files, may be of
// use.
func (c *engine) mayReadLocally(address string, packed bool) bool {
	sc := c.shortCircuit
	return sc.disk != nil && (packed || sc.open.Load() < sc.maxOpen) &&
		!sc.unreachable.has(placeSource{address, packed}, c.Host.Now())
}

// noteFirstUse records the outcome of the first use of a worker's file.
func (c *engine) noteFirstUse(w *Worker, packed bool, err error) {
	unreachable, now := &c.shortCircuit.unreachable, c.Host.Now()
	switch {
	case err == nil:
		unreachable.prove(placeSource{w.Address, packed}, now)
	case w.Machine != c.Config.Machine:
		unreachable.add(placeSource{w.Address, true}, now, otherMachineRetry)
		unreachable.add(placeSource{w.Address, false}, now, otherMachineRetry)
	case errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist): // as for another user, or in a container
		unreachable.add(placeSource{w.Address, packed}, now, inaccessibleRetry)
	}
}
