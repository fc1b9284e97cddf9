package host

import (
	"sync"

	"google.golang.org/grpc/mem"
)

// framePool is a gRPC buffer pool that does not clear the buffers for 16 KiB data frames. Clearing
// costs a sixth of the receive path and is unnecessary, because gRPC overwrites the whole buffer.
// Other sizes come from gRPC's default pool.
type framePool struct {
	frames sync.Pool
	others mem.BufferPool
}

// frameBytes is the largest frame that gRPC sends.
const frameBytes = 16 << 10

var frames = &framePool{frames: sync.Pool{New: func() any {
	b := make([]byte, frameBytes)
	return &b
}}, others: mem.DefaultBufferPool()}

// Get implements mem.BufferPool.
func (p *framePool) Get(length int) *[]byte {
	if length <= frameBytes/4 || length > frameBytes {
		return p.others.Get(length)
	}
	b := p.frames.Get().(*[]byte)
	*b = (*b)[:length]
	return b
}

// Put implements mem.BufferPool.
func (p *framePool) Put(b *[]byte) {
	if cap(*b) != frameBytes {
		p.others.Put(b)
		return
	}
	p.frames.Put(b)
}
