package rpc

import (
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/mem"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Size classes of pooled buffers. The small class serves small files and the ends of files.
const (
	smallBufferBytes = 64 << 10
	pageBufferBytes  = dfs.PageSizeBytes
)

var (
	smallPool = sync.Pool{New: func() any { return &PageBuffer{memory: make([]byte, smallBufferBytes)} }}
	pagePool  = sync.Pool{New: func() any { return &PageBuffer{memory: make([]byte, pageBufferBytes)} }}
)

// PageBuffer is a reference-counted, pooled buffer for one page. It returns to the pool when the
// last reference is freed. Its bytes may be modified only before the first Ref.
//
// A leaked reference is harmless, since the buffer is then garbage collected. A double free panics.
type PageBuffer struct {
	refs   atomic.Int32
	memory []byte // the whole allocation
	data   []byte // the part in use
}

// NewPageBuffer returns a buffer of length bytes with undefined content and one reference. Lengths
// over a page are not pooled.
func NewPageBuffer(length int) *PageBuffer {
	var b *PageBuffer
	switch {
	case length <= smallBufferBytes:
		b = smallPool.Get().(*PageBuffer)
	case length <= pageBufferBytes:
		b = pagePool.Get().(*PageBuffer)
	default:
		b = &PageBuffer{memory: make([]byte, length)}
	}

	b.refs.Store(1)
	b.data = b.memory[:length:length]
	return b
}

// Bytes returns the content, which is valid until the caller's reference is freed.
func (b *PageBuffer) Bytes() []byte { return b.data }

// Truncate shortens the content to n bytes. It must not be called after Ref.
func (b *PageBuffer) Truncate(n int) { b.data = b.data[:n:n] }

// Ref adds a reference. The caller must already hold one.
func (b *PageBuffer) Ref() {
	if b.refs.Add(1) <= 1 {
		panic("rpc: reference to a freed page buffer")
	}
}

// Free drops a reference. It does nothing if b is nil.
func (b *PageBuffer) Free() {
	if b == nil {
		return
	}

	switch refs := b.refs.Add(-1); {
	case refs > 0:
		return
	case refs < 0:
		panic("rpc: page buffer freed twice")
	}

	b.data = nil
	switch len(b.memory) {
	case smallBufferBytes:
		smallPool.Put(b)
	case pageBufferBytes:
		pagePool.Put(b)
	}
}

// ReadPage is a proto.ReadResponse whose Data may be in a pooled buffer. It is itself a protobuf
// message, so any codec can carry it.
type ReadPage struct {
	*pb.ReadResponse
	Buffer *PageBuffer
	// InFrames leaves received data in gRPC's own buffers, which saves a copy. Use Pieces instead
	// of Data to access the data.
	InFrames bool
	frames   mem.BufferSlice // referenced until Free
	start    int             // offset of the data in frames
}

// Pieces appends the slices that hold the page's data to the argument to, in order, and returns the
// result. The slices are valid until Free or the next receive.
func (p *ReadPage) Pieces(to [][]byte) [][]byte {
	if len(p.Data) > 0 {
		return append(to, p.Data)
	}

	skip := p.start
	for _, frame := range p.frames {
		piece := frame.ReadOnlyData()
		if len(piece) > skip {
			to = append(to, piece[skip:])
		}
		skip = max(skip-len(piece), 0)
	}
	return to
}

// WritePage is a proto.WriteRequest whose Data may be in a pooled buffer. Receiving into it frees
// the previous buffer.
type WritePage struct {
	*pb.WriteRequest
	Buffer *PageBuffer
}

// StagingFileClosed is the response header that answers WriteRequest.close_staging_file.
const StagingFileClosed = "forebay-staging-file-closed"

// NewReadPage returns an empty page to receive into.
func NewReadPage() *ReadPage { return &ReadPage{ReadResponse: &pb.ReadResponse{}} }

// NewWritePage returns an empty page to receive into.
func NewWritePage() *WritePage { return &WritePage{WriteRequest: &pb.WriteRequest{}} }

// Free releases the data. The page can then be reused.
func (p *ReadPage) Free() {
	p.Buffer.Free()
	p.frames.Free()
	clear(p.frames)
	p.Buffer = nil
	p.Data = nil
	p.frames = p.frames[:0]
}

// Free releases the data. The page can then be reused.
func (p *WritePage) Free() {
	p.Buffer.Free()
	p.Buffer, p.Data = nil, nil
}

// sentView implements mem.BufferPool only to learn when gRPC has finished sending data. When gRPC
// returns the data to this pool, sentView frees its reference to the PageBuffer.
type sentView struct {
	owner *PageBuffer
	data  []byte
}

// shareWithGRPC wraps data in a mem.Buffer that holds a reference to owner, if there is one, until
// gRPC has sent the data. gRPC does not track very small buffers, but they never get here, because
// the codec copies data below copyBelowBytes.
func shareWithGRPC(data []byte, owner *PageBuffer) mem.Buffer {
	if owner == nil || mem.IsBelowBufferPoolingThreshold(cap(data)) {
		return mem.SliceBuffer(data)
	}
	owner.Ref()
	v := &sentView{owner: owner, data: data}
	return mem.NewBuffer(&v.data, v)
}

// Get implements mem.BufferPool. gRPC never calls it.
func (*sentView) Get(length int) *[]byte { b := make([]byte, length); return &b }

// Put implements mem.BufferPool.
func (v *sentView) Put(*[]byte) { v.owner.Free() }
