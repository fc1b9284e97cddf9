package jobs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// content generates file contents as slices of one random pool, at offsets that depend on the file.
// This makes files distinct and very cheap to generate and verify.
type content struct{ pool []byte }

const (
	// Files consist of pieces of pieceBytes, each starting at one of numOffsets offsets in the
	// pool.
	pieceBytes = 1 << 20
	numOffsets = 1 << 24
)

// newContent returns a deterministic, incompressible pool.
func newContent() *content {
	c := &content{pool: make([]byte, numOffsets+pieceBytes)}
	_, _ = rand.NewChaCha8([32]byte{7}).Read(c.pool) // cannot fail
	return c
}

// piece returns the k-th MiB of file i of s. The caller must not modify the result. The offset into
// the pool is a hash of i and k. Its multipliers are odd, so neighboring files and pieces get
// different offsets.
func (c *content) piece(s Set, i, k int) []byte {
	at := (i*2654435761 + k*40503 + len(s.Name)) % numOffsets
	return c.pool[at : at+int(min(pieceBytes, s.Bytes-int64(k)*pieceBytes))]
}

// reader returns a reader for a whole file.
func (c *content) reader(s Set, i int) io.Reader {
	var parts []io.Reader
	for k := 0; int64(k)*pieceBytes < s.Bytes; k++ {
		parts = append(parts, bytes.NewReader(c.piece(s, i, k)))
	}
	return io.MultiReader(parts...)
}

// buffers holds read buffers.
var buffers = sync.Pool{New: func() any { buf := make([]byte, pieceBytes); return &buf }}

// verify checks that r has exactly the contents of file i. It does not close r.
func (c *content) verify(s Set, i int, r io.Reader) error {
	buf := buffers.Get().(*[]byte)
	defer buffers.Put(buf)
	for k := 0; int64(k)*pieceBytes < s.Bytes; k++ {
		want := c.piece(s, i, k)
		got := (*buf)[:len(want)]
		if n, err := io.ReadFull(r, got); err != nil {
			return fmt.Errorf("%s ends after byte %d of %d: %w", s.name(i), int64(k)*pieceBytes+int64(n), s.Bytes, err)
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%s differs from the original after byte %d", s.name(i), int64(k)*pieceBytes)
		}
	}
	if n, err := io.ReadFull(r, (*buf)[:1]); n != 0 || !errors.Is(err, io.EOF) {
		return fmt.Errorf("%s has more than %d bytes, or cannot be read to its end: %w", s.name(i), s.Bytes, err)
	}
	return nil
}

// each calls fn for 0 to n-1 on several goroutines. After an error it starts no more calls, and
// returns the errors of all calls in flight.
func each(n int, fn func(i int) error) error {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, threads)
	for t := range threads {
		wg.Go(func() {
			for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
				if errs[t] = fn(i); errs[t] != nil {
					next.Store(int64(n))
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
