package memfs

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/workloads/content"
)

// TestGeneratedPages checks that pages of one content stay compact in any order, and that a page of
// another content loses nothing.
func TestGeneratedPages(t *testing.T) {
	const pages, pageBytes = 12, 4096
	rng := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		n, want := &node{}, make([]byte, pages*pageBytes)
		for step := range pages + 1 {
			offset := rng.IntN(pages) * pageBytes
			page := want[offset : offset+pageBytes]
			content.ID(1+step/pages).Fill(page, int64(offset))
			n.write(page, offset)

			from := rng.IntN(n.size())
			got := make([]byte, 1+rng.IntN(n.size()-from))
			n.read(got, from)
			if !bytes.HasPrefix(want[from:], got) || (n.body == nil) != (step < pages) {
				t.Fatalf("step %d: wrong bytes at %d, or compact = %v", step, from, n.body == nil)
			}
		}
	}
}
