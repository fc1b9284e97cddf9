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

// content is what the files hold: pieces of the same random bytes, from a place that is each piece's own. So no two files are alike, and a
// gigabyte of them costs next to nothing to make or to compare.
type content struct{ pool []byte }

const (
	// Files are made and compared by pieces, each of which begins at one of so many places of the pool.
	pieceBytes = 1 << 20
	places     = 1 << 24
)

// newContent has the same bytes in every run, which no layer can compress.
func newContent() *content {
	c := &content{pool: make([]byte, places+pieceBytes)}
	_, _ = rand.NewChaCha8([32]byte{7}).Read(c.pool) // it cannot fail
	return c
}

// piece is part k of a set's file i. Both factors are odd, so that neighbours never begin at the same place.
// The last piece of a file is as short as the file needs. Callers only read it: all files share the pool.
func (c *content) piece(s Set, i, k int) []byte {
	at := (i*2654435761 + k*40503 + len(s.Name)) % places
	return c.pool[at : at+int(min(pieceBytes, s.Bytes-int64(k)*pieceBytes))]
}

// reader reads a whole file.
func (c *content) reader(s Set, i int) io.Reader {
	var parts []io.Reader
	for k := 0; int64(k)*pieceBytes < s.Bytes; k++ {
		parts = append(parts, bytes.NewReader(c.piece(s, i, k)))
	}
	return io.MultiReader(parts...)
}

// rooms are buffers to read into.
var rooms = sync.Pool{New: func() any { room := make([]byte, pieceBytes); return &room }}

// same compares what r has with what a file must hold, up to its end.
// r must end where the file does: one byte too many is as wrong as one too few. r is not closed here.
func (c *content) same(s Set, i int, r io.Reader) error {
	room := rooms.Get().(*[]byte)
	defer rooms.Put(room)
	for k := 0; int64(k)*pieceBytes < s.Bytes; k++ {
		want := c.piece(s, i, k)
		got := (*room)[:len(want)]
		if n, err := io.ReadFull(r, got); err != nil {
			return fmt.Errorf("%s ends behind byte %d of %d: %w", s.name(i), int64(k)*pieceBytes+int64(n), s.Bytes, err)
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%s differs from the original behind byte %d", s.name(i), int64(k)*pieceBytes)
		}
	}
	if n, err := io.ReadFull(r, (*room)[:1]); n != 0 || !errors.Is(err, io.EOF) {
		return fmt.Errorf("%s has more than %d bytes, or cannot be read to its end: %w", s.name(i), s.Bytes, err)
	}
	return nil
}

// each calls one for 0 to n-1, threads at a time, until one fails.
// What is under way when one fails is finished, and its errors are told as well.
func each(n int, one func(i int) error) error {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, threads)
	for t := range threads {
		wg.Go(func() {
			for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
				if errs[t] = one(i); errs[t] != nil {
					next.Store(int64(n))
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
