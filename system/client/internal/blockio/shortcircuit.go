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
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file implements short-circuit reads, which read a co-located worker's cache files directly.
//
// The worker returns a path and checksums, and does not pin the data. Every chunk is verified, so
// data that was evicted, moved or damaged causes a fallback to streaming and never a wrong result.
// A client that cannot open the path gets a descriptor from the worker.

// Limits for short-circuit reads.
const (
	maxLocalExtents = 1024            // open cache files per client
	maxSkipExponent = 10              // at most 2^10-1 lookups in a row are skipped at a worker
	localTimeout    = 2 * time.Second // the timeout of OpenLocal and UpdateBackingFile calls
	maxLocalChunk   = 1 << 20         // the largest accepted checksum chunk
)

// shortCircuit is a client's state for short-circuit reads.
type shortCircuit struct {
	disk    host.SharedDisk           // nil if short-circuit reads are disabled
	open    atomic.Int64              // the number of open cache files, at most maxLocalExtents
	stalled atomic.Pointer[time.Time] // when descriptor passing last timed out

	mu sync.Mutex
	// skips holds, by address, the workers whose last OpenLocal response gave no readable local
	// file.
	skips map[string]*skipState

	local sync.Map // addresses of workers known to be on this machine

	locations locationCache
}

func (n *shortCircuit) isLocal(address string) bool {
	_, ok := n.local.Load(address)
	return ok
}

// skipState is the backoff for OpenLocal calls to one worker. Each call that yields no local file
// doubles the number of calls that are skipped afterwards.
type skipState struct {
	refusals int
	skip     int // lookups to skip before the next one
}

// newShortCircuit enables short-circuit reads unless disabled is set or h has no shared disk.
func newShortCircuit(h host.Host, disabled bool) *shortCircuit {
	disk, _ := h.(host.SharedDisk)
	if disabled {
		disk = nil
	}
	return &shortCircuit{disk: disk, skips: make(map[string]*skipState)}
}

// worthAsking reports whether to call OpenLocal at the worker now, or to skip the call because
// recent ones yielded no local file.
func (n *shortCircuit) worthAsking(address string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.skips[address]
	if s == nil || s.skip == 0 {
		return true
	}
	s.skip--
	return false
}

// record updates the backoff for a worker. useful reports whether its OpenLocal response led to a
// readable local file.
func (n *shortCircuit) record(address string, useful bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if useful {
		delete(n.skips, address)
		return
	}

	s := n.skips[address]
	if s == nil {
		s = &skipState{}
		n.skips[address] = s
	}

	s.refusals = min(s.refusals+1, maxSkipExponent)
	s.skip = 1<<s.refusals - 1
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
		t.c.core.shortCircuit.record(part.address, false)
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
// block's preferred worker. It returns nil on any failure. The caller then streams the data, and
// the stream reports any real error.
func (t *content) lookUpLocal(ctx context.Context, readType dfs.ReadType, offset int64) *localExtent {
	sc := t.c.core.shortCircuit
	index, _ := t.blockAt(offset)
	candidates, err := t.candidates(ctx, index)
	if err != nil || !sc.worthAsking(candidates[0].Address) {
		return nil
	}

	address := candidates[0].Address
	if sc.open.Add(1) > maxLocalExtents {
		sc.open.Add(-1)
		return nil
	}

	part := t.openLocal(ctx, address, readType, offset)
	sc.record(address, part != nil)
	if part == nil {
		sc.open.Add(-1)
		return nil
	}

	sc.local.LoadOrStore(address, true)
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

	response, err := stub.OpenLocal(inner, &pb.OpenLocalRequest{
		Reads: []*pb.LocalRead{{File: t.fileRef(), Offset: offset}}, ReadType: pb.ReadType(readType),
	})
	if err != nil || len(response.Extents) != 1 {
		return nil
	}

	extent := response.Extents[0]
	if extent.Path == "" || offset < extent.Offset || offset >= extent.Offset+extent.Length || !plausible(extent) {
		return nil
	}

	h := t.c.core.Host
	part := &localExtent{
		until: h.Now().Add(access.Interval), address: address, from: extent.Offset, to: extent.Offset + extent.Length,
		chunkBytes: extent.ChunkBytes, checksums: extent.Checksums,
	}
	if file, err := t.c.core.shortCircuit.disk.OpenFile(extent.Path); err == nil {
		part.file, part.identity = file, t.verified.identify(h, address, extent.Path, file)
	} else {
		part.file, err = t.c.core.openWithToken(extent.Path, extent.DescriptorToken)
		if err != nil {
			return nil
		}
	}
	return part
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
	start := offset - offset%l.chunkBytes
	n := min(int64(len(p)), l.to-offset)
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
