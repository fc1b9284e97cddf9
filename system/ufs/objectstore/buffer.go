package objectstore

import (
	"context"

	"github.com/forebay/forebay/system/ufs/transfer"
)

// unreservedBytes is what a writer may buffer without a reservation. Beyond that it reserves a whole
// part at once, so that writers never hold one reservation while they wait for another.
const unreservedBytes = 256 << 10

// partBuffer holds a part, or an object of one request, in memory.
type partBuffer struct {
	s        *Store
	data     []byte
	reserved *transfer.Reservation // nil while the buffer is small
}

// grow makes space for need bytes in all, of a part that may get up to most. It doubles the buffer,
// so small objects do not allocate a whole part.
func (b *partBuffer) grow(ctx context.Context, need, most int64) error {
	if need <= int64(cap(b.data)) {
		return nil
	}

	size := min(most, max(need, 2*int64(cap(b.data))))
	if size > unreservedBytes && b.reserved == nil {
		reserved, err := b.s.scheduler.Reserve(ctx, most)
		if err != nil {
			return err
		}
		b.reserved = reserved
	}

	b.data = append(b.s.allocate(size), b.data...)
	return nil
}

// allocate returns an empty buffer with the given capacity.
func (s *Store) allocate(size int64) []byte {
	if size == s.cfg.PartBytes {
		if spare, ok := s.spareParts.Get().(*[]byte); ok {
			return (*spare)[:0]
		}
	}
	return make([]byte, 0, size)
}

// unreserve ends the reservation. b may be nil.
func (b *partBuffer) unreserve() {
	if b != nil {
		b.reserved.Shrink(0)
	}
}

// recycle frees a buffer that nothing reads any more.
func (b *partBuffer) recycle() {
	if int64(cap(b.data)) == b.s.cfg.PartBytes {
		b.s.spareParts.Put(new(b.data))
	}
	b.unreserve()
}
