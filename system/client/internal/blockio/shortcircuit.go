package blockio

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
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
// A read whose place is unknown goes to the worker like any other. The worker fetches and sends what
// it lacks, but for cached data it answers with the place: a path and checksums (places.go), or a
// record in a segment (records.go). It does not pin the data. Every chunk is verified, so data that
// was evicted, moved or damaged causes a fallback to streaming and never a wrong result. A client
// that cannot open the path gets a descriptor from the worker.

// Limits for short-circuit reads.
const (
	localTimeout  = 2 * time.Second // the timeout of OpenLocal and UpdateBackingFile calls
	maxLocalChunk = 1 << 20         // the largest accepted checksum chunk
	// localDescriptorShare is the part of the process's descriptors for cache files.
	localDescriptorShare = 8
)

// errPlaced ends a stream whose worker has named a place instead of sending data.
var errPlaced = errors.New("the worker has named a place")

// shortCircuit is a client's state for short-circuit reads.
type shortCircuit struct {
	disk    host.SharedDisk           // nil if short-circuit reads are disabled
	open    atomic.Int64              // the number of open cache files
	maxOpen int64                     // from which no more places in cache files are asked for
	stalled atomic.Pointer[time.Time] // when descriptor passing last timed out

	unreachable unreachableDisks
	records     recordCache
}

// newShortCircuit enables short-circuit reads unless they are disabled or the host has no shared
// disk.
func newShortCircuit(conn *session.Conn) *shortCircuit {
	n := &shortCircuit{maxOpen: host.Descriptors(conn.Host) / localDescriptorShare}
	if !conn.Config.DisableShortCircuit {
		n.disk, _ = conn.Host.(host.SharedDisk)
	}

	n.records.init(n.disk, conn.Config.MetadataCacheBytes)
	return n
}

// localExtent is a range of a file version in a local cache file. It is immutable.
type localExtent struct {
	in         cachePath
	from, to   int64
	chunkBytes int64
	checksums  []uint32 // one per chunk
	// until is when to ask for the place again, which shows the worker that the block is in use.
	until time.Time
}

func (l *localExtent) overlaps(other *localExtent) bool {
	return l.from < other.to && other.from < l.to
}

// plausible reports whether an extent's offset, length and checksums are consistent.
func plausible(e *pb.OpenLocalResponse) bool {
	return e.ChunkBytes > 0 && e.ChunkBytes <= maxLocalChunk && e.Offset%e.ChunkBytes == 0 &&
		int64(len(e.Checksums)) == (e.Length+e.ChunkBytes-1)/e.ChunkBytes
}

// readLocal reads a prefix of p from a place that is known, or from an extra copy on this machine. It
// returns 0 if the caller must ask a worker instead, which includes the case that ctx has ended.
func (t *content) readLocal(ctx context.Context, readType dfs.ReadType, p []byte, offset int64) int {
	p = p[:min(int64(len(p)), max(t.status.Length-offset, 0))]
	if t.c.core.shortCircuit.disk == nil || ctx.Err() != nil || len(p) == 0 {
		return 0
	}

	if t.c.readRecord(smallRead{t.status, readType, p, offset}) {
		return len(p)
	}

	n := t.readExtent(readType, p, offset)
	if n == 0 && t.findLocalCopy(ctx, readType, offset) {
		n = t.readExtent(readType, p, offset)
	}
	return n
}

// readExtent reads a prefix of p from a known extent, or returns 0.
func (t *content) readExtent(readType dfs.ReadType, p []byte, offset int64) int {
	core := t.c.core
	block, _ := t.blockAt(offset)
	extent, file := t.places.acquire(block, offset, core.Host.Now())
	if extent == nil {
		return 0
	}

	n, err := extent.read(file, p, offset)
	if proven := t.places.release(block, extent, file, err != nil); !proven {
		core.noteFirstUse(file.worker, false, err)
	}
	if err != nil {
		t.localCopyMissed.Store(new(core.Host.Now()))
		return 0
	}

	t.c.noteLocalRead(extent.in.address, t.status, readType, offset, int64(n))
	t.verified.add(file.identity, extent.chunkBytes, offset, int64(n))
	return n
}

// askForPlace asks a worker where it has cached the data at offset, without a fetch. It reports
// whether the place is now known.
func (t *content) askForPlace(ctx context.Context, w *Worker, readType dfs.ReadType, offset int64) bool {
	if !t.c.core.mayReadLocally(w.Address, false) {
		return false
	}

	stub, err := t.c.DataClient(w.Address)
	if err != nil {
		return false
	}

	ctx, cancel := t.c.core.Host.WithTimeout(ctx, localTimeout)
	defer cancel()
	place, err := stub.OpenLocal(ctx, &pb.OpenLocalRequest{
		File: t.fileRef(), Offset: offset, ReadType: pb.ReadType(readType),
	})
	return err == nil && place.Path != "" && t.acceptExtent(w, place, offset)
}

// acceptPlace stores the place that a worker has named for the data at offset.
func (t *content) acceptPlace(ctx context.Context, w *Worker, readType dfs.ReadType, r *pb.ReadResponse) {
	if r.Place.Packed {
		t.c.acceptRecord(ctx, w, t.status, readType, r.Place)
	} else {
		t.acceptExtent(w, r.Place, r.Offset)
	}
}

// acceptExtent opens and stores a place in a cache file, and reports whether it did.
func (t *content) acceptExtent(w *Worker, place *pb.OpenLocalResponse, offset int64) bool {
	if offset < place.Offset || offset >= place.Offset+place.Length || !plausible(place) {
		return false
	}

	core := t.c.core
	file := &localFile{worker: w}
	var err error
	file.ReadOnlyFile, err = core.shortCircuit.disk.OpenFile(place.Path)
	if err == nil {
		file.identity = t.verified.identify(core.Host, w.Address, place.Path, file.ReadOnlyFile)
	} else if passed, tokenErr := core.openWithToken(place.Path, place.DescriptorToken); tokenErr == nil {
		file.ReadOnlyFile = passed
	} else {
		core.noteFirstUse(w, false, err)
		return false
	}

	core.shortCircuit.open.Add(1)
	block, _ := t.blockAt(offset)
	t.places.add(block, &localExtent{
		in: cachePath{w.Address, place.Path}, from: place.Offset, to: place.Offset + place.Length,
		chunkBytes: place.ChunkBytes, checksums: place.Checksums, until: core.Host.Now().Add(access.Interval),
	}, file, maxExtents.On(core.Host))
	return true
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
func (l *localExtent) read(file io.ReaderAt, p []byte, offset int64) (int, error) {
	n := min(int64(len(p)), l.to-offset)
	start := offset - offset%l.chunkBytes
	if offset+n < l.to {
		n -= n % l.chunkBytes
	}
	if start == offset && n > 0 {
		return int(n), l.readVerified(file, p[:n], offset)
	}

	buf := chunks.Get().(*[]byte)
	defer chunks.Put(buf)

	if int64(len(*buf)) < l.chunkBytes {
		*buf = make([]byte, l.chunkBytes)
	}

	chunk := (*buf)[:min(l.chunkBytes, l.to-start)]
	if err := l.readVerified(file, chunk, start); err != nil {
		return 0, err
	}
	return copy(p, chunk[offset-start:]), nil
}

// readVerified fills p with whole chunks starting at offset, and verifies each.
func (l *localExtent) readVerified(file io.ReaderAt, p []byte, offset int64) error {
	if n, err := file.ReadAt(p, offset); n < len(p) {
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
