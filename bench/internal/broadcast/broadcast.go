// Package broadcast measures how many nodes load the same file at once: with real processes in
// network namespaces ([Start]), and in the simulator ([Simulate]). Every reader verifies its bytes.
package broadcast

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/content"
)

// Result describes one load by all nodes. Amounts of data are in copies of the file.
type Result struct {
	Time  time.Duration // until the last reader has finished
	Store float64       // sent by the store
	Sent  []float64     // sent on the link of each worker's machine
}

// subtract removes the traffic from before a load.
func (r *Result) subtract(before Result) {
	r.Store -= before.Store
	for i := range r.Sent {
		r.Sent[i] -= before.Sent[i]
	}
}

// directStreams is the number of parallel requests with which a node reads directly from the store.
// They are enough to fill a link of 10 Gbit/s.
const directStreams = 16

// readInParallel verifies a file, of which read must write the given range to w.
func readInParallel(ctx context.Context, h host.Host, id content.ID, size int64,
	read func(ctx context.Context, w io.Writer, offset, end int64) error,
) error {
	return workloads.Parallel(ctx, h, directStreams, directStreams, func(ctx context.Context, i int) error {
		offset, end := size*int64(i)/directStreams, size*int64(i+1)/directStreams
		return verify(id, offset, end, func(w io.Writer) error { return read(ctx, w, offset, end) })
	})
}

// verify returns an error unless read writes exactly the given range of some content.
func verify(id content.ID, offset, end int64, read func(io.Writer) error) error {
	v := &verifier{id: id, offset: offset}
	err := read(v)
	if err == nil && v.offset != end {
		err = fmt.Errorf("the data ends at byte %d, want %d", v.offset, end)
	}
	return cmp.Or(v.err, err)
}

type verifier struct {
	id     content.ID
	offset int64
	err    error
}

// Write implements io.Writer.
func (v *verifier) Write(p []byte) (int, error) {
	if i := v.id.FirstMismatch(p, v.offset); i >= 0 {
		v.err = fmt.Errorf("byte %d is wrong", v.offset+int64(i))
		return 0, v.err
	}

	v.offset += int64(len(p))
	return len(p), nil
}
