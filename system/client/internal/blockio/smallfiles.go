package blockio

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file batches the lookups for short-circuit reads of small files. One OpenLocal call costs
// more than reading such a file, so a client that reads many small files also looks up, in the same
// call, the files that it is likely to read next.
const (
	// MaxLocalFiles is the number of files in one batch.
	MaxLocalFiles = 64
	// maxSmallFileBytes keeps the number of checksums in a batch small.
	maxSmallFileBytes = 1 << 20
	// minReadsPerSecond is the rate of small-file reads below which nothing is batched. A lookup
	// delays the file's eviction at the worker, so files should not be looked up needlessly.
	minReadsPerSecond = 100
	// missRetryDelay is how long to wait before looking up a file again that was not cached
	// locally.
	missRetryDelay = 10 * time.Second
	// maxLocations bounds the location cache, which is cleared when it is full.
	maxLocations = 1 << 18
)

// locationCache holds the results of batched lookups until they are used. It needs no invalidation,
// because file versions are immutable and every read verifies checksums.
type locationCache struct {
	mu      sync.Mutex
	entries map[dfs.FileVersion]*location

	reads       int // reads since windowStart
	windowStart time.Time
	batching    bool // the last minReadsPerSecond reads took less than a second
}

// location is a pending or completed lookup of one file version.
type location struct {
	started time.Time
	done    host.Event      // shared by the batch; extent is valid once it is set
	extent  *pb.LocalExtent // nil if the file is not cached whole on this machine
	address string          // the worker that has extent
}

// ReadSmallFile implements fuseclient.Client.ReadSmallFile.
func (c *Client) ReadSmallFile(
	ctx context.Context, file *dfs.FileStatus, p []byte, upcoming func() []*dfs.FileStatus,
) bool {
	if !isSmallPersisted(file) || int64(len(p)) < file.Length || c.core.Counters.BytesLocal.Load() == 0 {
		return false
	}

	cache, now := &c.core.shortCircuit.locations, c.core.Host.Now()
	l, batching := cache.find(file.File(), now)
	if l == nil {
		if !batching {
			return false
		}

		var next []*dfs.FileStatus
		if upcoming != nil {
			next = upcoming()
		}
		if len(next) == 0 {
			next = c.core.following(file.Path, MaxLocalFiles)
		}

		done := c.core.Host.NewEvent()
		var batch []pendingLocation
		l, batch = cache.begin(append([]*dfs.FileStatus{file}, next...), now, done)
		c.lookUpLocations(ctx, batch)
		done.Set()
	}

	if l.done.Wait(ctx) != nil || l.extent == nil {
		return false
	}

	// Use each location only once. The worker does not see short-circuit reads, so only a new
	// lookup shows it that the file is still in use.
	cache.remove(file.File())
	if c.core.readExtent(l.extent, p[:file.Length]) != nil {
		return false
	}

	c.NoteAccess(file)
	c.noteLocalRead(l.address, file, c.core.Config.ReadType, 0, file.Length)
	return true
}

func isSmallPersisted(s *dfs.FileStatus) bool {
	return s.Length > 0 && s.Length <= maxSmallFileBytes && s.Persist == dfs.Persisted && !s.Unreadable
}

// find counts a read and returns the version's location, or nil if it must be looked up. batching
// reports whether the read rate justifies a batch.
func (c *locationCache) find(version dfs.FileVersion, now time.Time) (l *location, batching bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reads++
	if c.reads >= minReadsPerSecond {
		c.batching = now.Sub(c.windowStart) < time.Second
		c.reads = 0
		c.windowStart = now
	}
	return c.getLocked(version, now), c.batching && now.Sub(c.windowStart) <= time.Second
}

func (c *locationCache) getLocked(version dfs.FileVersion, now time.Time) *location {
	if l := c.entries[version]; l != nil && (l.extent != nil || now.Sub(l.started) < missRetryDelay) {
		return l
	}
	return nil
}

// pendingLocation is a location that the caller of begin must look up.
type pendingLocation struct {
	*location
	file *dfs.FileStatus
}

// begin adds pending cache entries for up to MaxLocalFiles of the files that have no entry. It
// returns the entry of files[0], which another goroutine may already be looking up, and the new
// entries, which the caller must look up.
func (c *locationCache) begin(
	files []*dfs.FileStatus, now time.Time, done host.Event,
) (first *location, batch []pendingLocation) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.entries == nil || len(c.entries) >= maxLocations {
		c.entries = make(map[dfs.FileVersion]*location)
	}

	for _, s := range files {
		if len(batch) < MaxLocalFiles && isSmallPersisted(s) && c.getLocked(s.File(), now) == nil {
			l := &location{started: now, done: done}
			c.entries[s.File()] = l
			batch = append(batch, pendingLocation{l, s})
		}
	}
	return c.entries[files[0].File()], batch
}

func (c *locationCache) complete(l *location, address string, extent *pb.LocalExtent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l.address, l.extent = address, extent
}

func (c *locationCache) remove(version dfs.FileVersion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.entries, version)
}

// lookUpLocations groups the files of batch by their preferred worker, and sends one OpenLocal call
// to each of those workers that is known to be on this machine. After an error, the files count as
// not cached locally.
func (c *Client) lookUpLocations(ctx context.Context, batch []pendingLocation) {
	byWorker := make(map[string][]pendingLocation)
	var addresses []string
	for _, p := range batch {
		workers, err := newContent(c, p.file).candidates(ctx, 0)
		if err != nil {
			return
		}
		address := workers[0].Address
		if byWorker[address] == nil {
			addresses = append(addresses, address)
		}
		byWorker[address] = append(byWorker[address], p)
	}

	for _, address := range addresses {
		if near := c.core.shortCircuit; near.isLocal(address) && near.worthAsking(address) {
			near.record(address, c.lookUpAt(ctx, address, byWorker[address]))
		}
	}
}

// lookUpAt looks files up at one worker, and reports whether it found any.
func (c *Client) lookUpAt(ctx context.Context, address string, batch []pendingLocation) (found bool) {
	stub, err := c.DataClient(address)
	if err != nil {
		return false
	}

	request := &pb.OpenLocalRequest{ReadType: pb.ReadType(c.core.Config.ReadType), Speculative: true}
	for _, p := range batch {
		request.Reads = append(request.Reads, &pb.LocalRead{File: refOf(p.file)})
	}

	ctx, cancel := c.core.Host.WithTimeout(ctx, localTimeout)
	defer cancel()

	response, err := stub.OpenLocal(ctx, request)
	if err != nil || len(response.Extents) > len(batch) {
		return false
	}

	for i, e := range response.Extents {
		if e.Path != "" && e.Offset == 0 && e.Length == batch[i].file.Length && plausible(e) {
			c.core.shortCircuit.locations.complete(batch[i].location, address, e)
			found = true
		}
	}
	return found
}

// plausible reports whether an extent's offset, length and checksums are consistent.
func plausible(e *pb.LocalExtent) bool {
	return e.ChunkBytes > 0 && e.ChunkBytes <= maxLocalChunk && e.Offset%e.ChunkBytes == 0 &&
		int64(len(e.Checksums)) == (e.Length+e.ChunkBytes-1)/e.ChunkBytes
}

// readExtent fills p with a whole file and verifies it.
func (c *engine) readExtent(e *pb.LocalExtent, p []byte) error {
	part := localExtent{file: extentFile{c, e}, to: e.Length, chunkBytes: e.ChunkBytes, checksums: e.Checksums}
	return part.readVerified(p, 0)
}

// extentFile is a worker's cache file that is opened for each read.
type extentFile struct {
	c      *engine
	extent *pb.LocalExtent
}

func (f extentFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.c.shortCircuit.disk.ReadFileAt(f.extent.Path, p, offset)
	if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist) {
		return n, err
	}
	file, err := f.c.openWithToken(f.extent.Path, f.extent.DescriptorToken)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return file.ReadAt(p, offset)
}

func (extentFile) Close() error { return nil }
