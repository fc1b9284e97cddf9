package client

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
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file reads what a worker on this machine holds from the worker's disk, past the worker: a megabyte that is in the machine's memory
// then costs one copy and a checksum.
//
// The worker tells where bytes lie and what they sum to, and keeps nothing there for us. Each chunk is compared with its sum, so that what
// was dropped, moved or damaged since is noticed, and then comes by a stream, as what lies on other machines does. So a wrong path, or one
// that means another file here, costs time and never a wrong byte. Who cannot open the path gets a descriptor from the worker.

// Bounds of reading locally.
const (
	maxLocalParts   = 1024            // open files of workers, in a client; beyond it bytes come by streams
	maxShyness      = 10              // 1 question in 1,024 goes to a worker that is not here, or holds nothing
	localPatience   = 2 * time.Second // for an answer; the stream that follows has its own
	localBufferSize = 1 << 20         // of sequential reads without a buffer of their own
	maxLocalChunk   = 1 << 20         // bytes with one sum: a reader of one of them has to read them all
)

// neighbours is what a client knows of the workers that may be on its machine.
type neighbours struct {
	disk    host.SharedDisk           // nil: workers cannot be there at all
	open    atomic.Int64              // at most maxLocalParts
	stalled atomic.Pointer[time.Time] // when a ticket was last waited for in vain

	mu  sync.Mutex
	shy map[string]*shyness // by address, of those that had nothing for us the last time

	here sync.Map // has the addresses of those whose files were opened

	locations locationCache
}

func (n *neighbours) isHere(address string) bool {
	_, ok := n.here.Load(address)
	return ok
}

// shyness makes questions rarer as long as the answers are of no use.
type shyness struct {
	refusals int
	skip     int // questions that are not asked before the next one is
}

// newNeighbours looks at the host: simulated nodes share no disk, and ask nobody.
func newNeighbours(h host.Host, none bool) *neighbours {
	disk, _ := h.(host.SharedDisk)
	if none {
		disk = nil
	}
	return &neighbours{disk: disk, shy: make(map[string]*shyness)}
}

// worthAsking tells whether to ask a worker now.
func (n *neighbours) worthAsking(address string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.shy[address]
	if s == nil || s.skip == 0 {
		return true
	}
	s.skip--
	return false
}

// answered notes whether an answer was of use.
func (n *neighbours) answered(address string, useful bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if useful {
		delete(n.shy, address)
		return
	}
	s := n.shy[address]
	if s == nil {
		s = &shyness{}
		n.shy[address] = s
	}
	s.refusals = min(s.refusals+1, maxShyness)
	s.skip = 1<<s.refusals - 1
}

// localPart is a part of a file version on this machine. It does not change, but for what the content's mu guards.
type localPart struct {
	users int  // reads under way; guarded by content.mu
	gone  bool // not known any more: the last user closes the file; guarded by content.mu

	file       host.ReadOnlyFile
	until      time.Time // when the worker is asked again: it notes that the file is still being read
	address    string    // of the worker
	from, to   int64
	chunkBytes int64
	sums       []uint32 // of the chunks from from on
	place      place
}

// readLocal reads the beginning of p from this machine: at least one byte, or 0 when they must come by a stream. That is so, too, when ctx
// has ended: the stream's error says it.
func (t *content) readLocal(ctx context.Context, readType dfs.ReadType, p []byte, offset int64) int {
	if t.c.core.near.disk == nil || ctx.Err() != nil {
		return 0
	}
	p = p[:min(int64(len(p)), max(t.status.Length-offset, 0))]
	if len(p) == 0 {
		return 0
	}
	part := t.usePart(offset)
	if part == nil {
		if part = t.askLocal(ctx, readType, offset); part == nil {
			return 0
		}
	}
	n, err := part.read(p, offset)
	t.leavePart(part, err != nil)
	if err != nil {
		t.c.core.near.answered(part.address, false)
		return 0
	}
	t.checks.note(part, offset, int64(n))
	t.c.core.stats.bytesRead.Add(int64(n))
	t.c.core.stats.bytesFromCache.Add(int64(n))
	t.c.core.stats.bytesLocal.Add(int64(n))
	return n
}

// usePart is the part that holds the byte at offset, if it is known. Its file is open until leavePart.
func (t *content) usePart(offset int64) *localPart {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.part != nil && t.part.from <= offset && offset < t.part.to && t.c.core.h.Now().Before(t.part.until) {
		t.part.users++
		return t.part
	}
	return nil
}

// leavePart ends a use. A part that is of no use any more is forgotten, unless another has its place already.
func (t *content) leavePart(part *localPart, useless bool) {
	t.mu.Lock()
	part.users--
	if useless && t.part == part {
		t.part, part.gone = nil, true
	}
	last := part.gone && part.users == 0
	t.mu.Unlock()
	if last {
		t.closePart(part)
	}
}

// setPart makes a part known, in place of the one before. The caller uses it. Of content that nobody reads any more nothing gets known.
func (t *content) setPart(part *localPart) {
	t.mu.Lock()
	part.users = 1
	before := t.part
	if t.ended {
		part.gone = true
	} else {
		t.part = part
	}
	last := before != nil && before.users == 0
	if before != nil {
		before.gone = true
	}
	t.mu.Unlock()
	if last {
		t.closePart(before)
	}
}

// end gives back what the content has open on this machine, now or when its last reader is done.
func (t *content) end() {
	t.mu.Lock()
	part := t.part
	t.part, t.ended = nil, true
	last := part != nil && part.users == 0
	if part != nil {
		part.gone = true
	}
	t.mu.Unlock()
	if last {
		t.closePart(part)
	}
}

func (t *content) closePart(part *localPart) {
	_ = part.file.Close()
	t.c.core.near.open.Add(-1)
}

// askLocal asks the worker that a stream would come from where the byte at offset lies; nil when it is not on this machine. Failures are the
// stream's to find and to tell.
func (t *content) askLocal(ctx context.Context, readType dfs.ReadType, offset int64) *localPart {
	near := t.c.core.near
	index, _ := t.blockAt(offset)
	candidates, err := t.candidates(ctx, index)
	if err != nil || !near.worthAsking(candidates[0].Address) {
		return nil
	}
	address := candidates[0].Address
	if near.open.Add(1) > maxLocalParts {
		near.open.Add(-1)
		return nil
	}
	part := t.openLocal(ctx, address, readType, offset)
	near.answered(address, part != nil)
	if part == nil {
		near.open.Add(-1)
		return nil
	}
	near.here.LoadOrStore(address, true)
	t.setPart(part)
	return part
}

// openLocal opens what a worker tells of; nil when that is nothing, or not here.
func (t *content) openLocal(ctx context.Context, address string, readType dfs.ReadType, offset int64) *localPart {
	stub, err := t.c.core.data(address)
	if err != nil {
		return nil
	}
	inner, cancel := t.c.core.h.WithTimeout(ctx, localPatience)
	defer cancel()
	response, err := stub.OpenLocal(inner, &pb.OpenLocalRequest{
		Reads: []*pb.LocalRead{{File: t.fileRef(), Offset: offset}}, ReadType: pb.ReadType(readType),
	})
	if err != nil || len(response.Extents) != 1 {
		return nil
	}
	told := response.Extents[0]
	if told.Path == "" || offset < told.Offset || offset >= told.Offset+told.Length || !plausible(told) {
		return nil
	}
	h := t.c.core.h
	part := &localPart{until: h.Now().Add(access.Interval), address: address, from: told.Offset, to: told.Offset + told.Length, chunkBytes: told.ChunkBytes, sums: told.Checksums}
	if file, err := t.c.core.near.disk.OpenFile(told.Path); err == nil {
		part.file, part.place = file, t.checks.placeOf(h, address, told.Path, file)
	} else if part.file, err = t.c.core.redeem(told.Path, told.DescriptorToken); err != nil {
		return nil
	}
	return part
}

// redeem has a worker open a file. Any process of the machine can keep its socket busy: then streams serve for a minute, and nobody waits for each file.
func (c *core) redeem(path string, ticket []byte) (host.ReadOnlyFile, error) {
	if at := c.near.stalled.Load(); at != nil && c.h.Now().Sub(*at) < time.Minute {
		return nil, os.ErrDeadlineExceeded
	}
	file, err := c.near.disk.OpenWithToken(path, ticket)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.near.stalled.Store(new(c.h.Now()))
	}
	return file, err
}

// errChanged says that a chunk is not what the worker said.
var errChanged = errors.New("the bytes are not those that the worker told of")

// chunks are buffers for chunks of which a reader wants a part.
var chunks = sync.Pool{New: func() any { b := make([]byte, 64<<10); return &b }}

// read reads the beginning of p, which lies in the part with its first byte. Whole chunks go straight into p; of one that p wants a part of,
// all is read, since its sum is of all.
func (l *localPart) read(p []byte, offset int64) (int, error) {
	start := offset - offset%l.chunkBytes
	n := min(int64(len(p)), l.to-offset)
	if offset+n < l.to {
		n -= n % l.chunkBytes
	}
	if start == offset && n > 0 {
		return int(n), l.verified(p[:n], offset)
	}
	room := chunks.Get().(*[]byte)
	defer chunks.Put(room)
	if int64(len(*room)) < l.chunkBytes {
		*room = make([]byte, l.chunkBytes)
	}
	chunk := (*room)[:min(l.chunkBytes, l.to-start)]
	if err := l.verified(chunk, start); err != nil {
		return 0, err
	}
	return copy(p, chunk[offset-start:]), nil
}

// verified fills p with chunks from offset on, and checks each.
func (l *localPart) verified(p []byte, offset int64) error {
	if n, err := l.file.ReadAt(p, offset); n < len(p) {
		return errors.Join(errChanged, err)
	}
	for i := (offset - l.from) / l.chunkBytes; len(p) > 0; i++ {
		n := min(int64(len(p)), l.chunkBytes)
		if crc32.Checksum(p[:n], castagnoli) != l.sums[i] {
			return errChanged
		}
		p = p[n:]
	}
	return nil
}

// readHere is Read's way past the worker, at the position; 0 when the bytes come by a stream, or one is open. The caller holds turn.
func (f *File) readHere(p []byte) int {
	if f.ahead != nil && f.ahead.next < f.ahead.end {
		return 0
	}
	t, err := f.begin("read", f.pos)
	if err != nil {
		return 0
	}
	n := t.readLocal(f.ctx, f.o.readType, p, f.pos)
	if n == 0 || !f.deliver(t) {
		return 0
	}
	f.dropAhead()
	f.pos += int64(n)
	return n
}

// buffers are what WriteTo reads into when the bytes are on this machine.
var buffers = sync.Pool{New: func() any { b := make([]byte, localBufferSize); return &b }}

// writeHere is WriteTo's: it gives w what can be read past the worker, and returns when the next bytes cannot. The caller holds turn.
func (f *File) writeHere(w io.Writer) (written int64, err error) {
	if f.c.core.near.disk == nil {
		return 0, nil
	}
	room := buffers.Get().(*[]byte)
	defer buffers.Put(room)
	for {
		got := f.readHere(*room)
		if got == 0 {
			return written, nil
		}
		n, err := w.Write((*room)[:got])
		written += int64(n)
		f.pos -= int64(got - n)
		if err != nil {
			return written, err
		}
		if n < got {
			return written, io.ErrShortWrite
		}
	}
}
