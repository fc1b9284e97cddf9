package blockio

import (
	"context"
	"errors"
	"hash/crc32"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file implements short-circuit reads, which read a co-located worker's cache files directly.
//
// The worker returns a path and checksums, and does not pin the data. Every chunk is verified, so
// data that was evicted, moved or damaged causes a fallback to streaming and never a wrong result.
// A client that cannot open the path gets a descriptor from the worker. Packed files are read
// otherwise; see smallfiles.go.

// Limits for short-circuit reads.
const (
	localTimeout  = 2 * time.Second // the timeout of OpenLocal and UpdateBackingFile calls
	maxLocalChunk = 1 << 20         // the largest accepted checksum chunk
)

// maxLocalExtents limits the cache files that a client keeps open.
var maxLocalExtents = host.NewLimit("blockio.maxLocalExtents", 1024, 1)

// shortCircuit is a client's state for short-circuit reads.
type shortCircuit struct {
	disk    host.SharedDisk           // nil if short-circuit reads are disabled
	open    atomic.Int64              // the number of open cache files, at most maxLocalExtents
	stalled atomic.Pointer[time.Time] // when descriptor passing last timed out

	callBackoff[localSource] // of OpenLocal calls, which are useful if they lead to a readable file

	records recordCache
}

// localSource is either the small files or the other files of one worker. They are tracked
// separately, because small files are usually packed, and then have no cache file of their own.
type localSource struct {
	address string
	small   bool
}

// newShortCircuit enables short-circuit reads unless they are disabled or the host has no shared
// disk.
func newShortCircuit(conn *session.Conn) *shortCircuit {
	n := &shortCircuit{}
	if !conn.Config.DisableShortCircuit {
		n.disk, _ = conn.Host.(host.SharedDisk)
	}
	n.records.init(n.disk, conn.Config.MetadataCacheBytes)
	return n
}

// localExtent is a range of a file version in an open local cache file.
type localExtent struct {
	users   int  // reads in progress; guarded by content.mu
	retired bool // the last user must close the file; guarded by content.mu

	file host.ReadOnlyFile
	// until is when to repeat the OpenLocal call. The worker does not see short-circuit reads, and
	// would otherwise consider the file unused.
	until      time.Time
	address    string // the address of the worker
	from, to   int64
	chunkBytes int64
	checksums  []uint32 // one per chunk
	identity   cacheFile
}

// plausible reports whether an extent's offset, length and checksums are consistent.
func plausible(e *pb.OpenLocalResponse) bool {
	return e.ChunkBytes > 0 && e.ChunkBytes <= maxLocalChunk && e.Offset%e.ChunkBytes == 0 &&
		int64(len(e.Checksums)) == (e.Length+e.ChunkBytes-1)/e.ChunkBytes
}

// readLocal reads a prefix of p by a short-circuit read. It returns 0 if the caller must use a
// stream instead, which includes the case that ctx has ended.
func (t *content) readLocal(ctx context.Context, readType dfs.ReadType, p []byte, offset int64) int {
	if t.c.core.shortCircuit.disk == nil || ctx.Err() != nil {
		return 0
	}

	p = p[:min(int64(len(p)), max(t.status.Length-offset, 0))]
	if len(p) == 0 {
		return 0
	}

	part := t.acquireExtent(offset)
	if part == nil {
		part = t.lookUpLocal(ctx, readType, offset)
		if part == nil {
			return 0
		}
	}

	n, err := part.read(p, offset)
	t.releaseExtent(part, err != nil)
	if err != nil {
		t.localCopyMissed.Store(new(t.c.core.Host.Now()))
		t.rootMissed.Store(true)
		t.c.core.shortCircuit.record(localSource{part.address, isSmallPersisted(t.status)}, false)
		return 0
	}

	t.c.noteLocalRead(part.address, t.status, readType, offset, int64(n))
	t.verified.add(part, offset, int64(n))
	return n
}

// acquireExtent returns the current extent if it contains offset, or nil. The caller must call
// releaseExtent.
func (t *content) acquireExtent(offset int64) *localExtent {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.part != nil && t.part.from <= offset && offset < t.part.to && t.c.core.Host.Now().Before(t.part.until) {
		t.part.users++
		return t.part
	}
	return nil
}

// releaseExtent ends a use of part. If useless is set, because a read from part has failed, the
// extent is also discarded.
func (t *content) releaseExtent(part *localExtent, useless bool) {
	t.mu.Lock()
	part.users--
	if useless && t.part == part {
		t.part, part.retired = nil, true
	}
	last := part.retired && part.users == 0
	t.mu.Unlock()
	if last {
		t.closeExtent(part)
	}
}

// setExtent replaces the current extent with part. The caller holds a reference to part afterwards,
// and must call releaseExtent.
func (t *content) setExtent(part *localExtent) {
	t.mu.Lock()
	part.users = 1
	before := t.part

	if t.closed {
		part.retired = true
	} else {
		t.part = part
	}

	last := before != nil && before.users == 0
	if before != nil {
		before.retired = true
	}
	t.mu.Unlock()

	if last {
		t.closeExtent(before)
	}
}

// close releases the current extent once its last reader is done.
func (t *content) close() {
	t.mu.Lock()
	part := t.part
	t.part, t.closed = nil, true
	last := part != nil && part.users == 0
	if part != nil {
		part.retired = true
	}
	t.mu.Unlock()

	if last {
		t.closeExtent(part)
	}
}

func (t *content) closeExtent(part *localExtent) {
	_ = part.file.Close()
	t.c.core.shortCircuit.open.Add(-1)
}

// lookUpLocal opens the cache file of the block at offset. It gets the file's location from the
// block's root or from the worker on this machine. It returns nil on any failure. The caller then
// streams the data, and the stream reports any real error.
func (t *content) lookUpLocal(ctx context.Context, readType dfs.ReadType, offset int64) *localExtent {
	sc := t.c.core.shortCircuit
	index, _ := t.blockAt(offset)
	candidates, err := t.candidates(ctx, index)
	if err != nil {
		return nil
	}

	rootIsHere := candidates[0].Machine == t.c.core.Config.Machine
	if !rootIsHere {
		if part := t.openLocalCopy(ctx, readType, offset); part != nil {
			return part
		}
	}

	// A large file asks despite the misses of earlier reads, until it has missed itself.
	// Passthrough needs every byte to be read locally.
	insist := rootIsHere && t.status.Length >= minLocalCopyBytes && !t.rootMissed.Load()
	source := localSource{candidates[0].Address, isSmallPersisted(t.status)}
	if !insist && !sc.worthAsking(source) {
		return nil
	}

	part := t.openExtent(ctx, source.address, readType, offset)
	if part == nil && insist {
		t.rootMissed.Store(true)
	}
	if part != nil || sc.open.Load() < int64(maxLocalExtents.On(t.c.Conn.Host)) {
		sc.record(source, part != nil)
	}
	return part
}

// openExtent makes what one worker has cached at offset the current extent, and returns it, or nil.
func (t *content) openExtent(ctx context.Context, address string, readType dfs.ReadType, offset int64) *localExtent {
	sc := t.c.core.shortCircuit
	if sc.open.Add(1) > int64(maxLocalExtents.On(t.c.Conn.Host)) {
		sc.open.Add(-1)
		return nil
	}

	part := t.openLocal(ctx, address, readType, offset)
	if part == nil {
		sc.open.Add(-1)
		return nil
	}

	t.setExtent(part)
	return part
}

// openLocal calls OpenLocal and opens the returned file. It returns nil on failure.
func (t *content) openLocal(ctx context.Context, address string, readType dfs.ReadType, offset int64) *localExtent {
	stub, err := t.c.DataClient(address)
	if err != nil {
		return nil
	}

	inner, cancel := t.c.core.Host.WithTimeout(ctx, localTimeout)
	defer cancel()

	extent, err := stub.OpenLocal(inner, &pb.OpenLocalRequest{
		File: t.fileRef(), Offset: offset, ReadType: pb.ReadType(readType),
	})
	if err != nil {
		return nil
	}

	if extent.Path == "" || offset < extent.Offset || offset >= extent.Offset+extent.Length || !plausible(extent) {
		return nil
	}

	h := t.c.core.Host
	part := localExtent{
		from: extent.Offset, to: extent.Offset + extent.Length, chunkBytes: extent.ChunkBytes,
		checksums: extent.Checksums, until: h.Now().Add(access.Interval), address: address,
	}

	part.file, err = t.c.core.shortCircuit.disk.OpenFile(extent.Path)
	if err == nil {
		part.identity = t.verified.identify(h, address, extent.Path, part.file)
	} else {
		part.file, err = t.c.core.openWithToken(extent.Path, extent.DescriptorToken)
	}

	if err != nil {
		return nil
	}
	return &part
}

// openWithToken obtains a descriptor for a cache file over the worker's Unix socket. Any local
// process can block that socket, so after one timeout, all calls in the next minute fail
// immediately.
func (c *engine) openWithToken(path string, token []byte) (host.ReadOnlyFile, error) {
	if at := c.shortCircuit.stalled.Load(); at != nil && c.Host.Now().Sub(*at) < time.Minute {
		return nil, os.ErrDeadlineExceeded
	}
	file, err := c.shortCircuit.disk.OpenWithToken(path, token)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.shortCircuit.stalled.Store(new(c.Host.Now()))
	}
	return file, err
}

var errChanged = errors.New("the cache file does not match its checksums")

// chunks holds buffers for partial reads of a chunk.
var chunks = sync.Pool{New: func() any { b := make([]byte, 64<<10); return &b }}

// read reads a prefix of p at offset, which must be in the extent. Whole chunks are read directly
// into p, and a partial chunk through a buffer.
func (l *localExtent) read(p []byte, offset int64) (int, error) {
	n := min(int64(len(p)), l.to-offset)
	start := offset - offset%l.chunkBytes
	if offset+n < l.to {
		n -= n % l.chunkBytes
	}
	if start == offset && n > 0 {
		return int(n), l.readVerified(p[:n], offset)
	}

	buf := chunks.Get().(*[]byte)
	defer chunks.Put(buf)

	if int64(len(*buf)) < l.chunkBytes {
		*buf = make([]byte, l.chunkBytes)
	}

	chunk := (*buf)[:min(l.chunkBytes, l.to-start)]
	if err := l.readVerified(chunk, start); err != nil {
		return 0, err
	}
	return copy(p, chunk[offset-start:]), nil
}

// readVerified fills p with whole chunks starting at offset, and verifies each.
func (l *localExtent) readVerified(p []byte, offset int64) error {
	if n, err := l.file.ReadAt(p, offset); n < len(p) {
		return errors.Join(errChanged, err)
	}

	for i := (offset - l.from) / l.chunkBytes; len(p) > 0; i++ {
		n := min(int64(len(p)), l.chunkBytes)
		if crc32.Checksum(p[:n], castagnoli) != l.checksums[i] {
			return errChanged
		}
		p = p[n:]
	}
	return nil
}
