//go:build e2e

package node

import (
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestPackedReadsOfAnotherUser checks that a local user other than the worker's gets no access to a
// segment, soon stops asking for it, and keeps short-circuit reads of large files.
func TestPackedReadsOfAnotherUser(t *testing.T) {
	testenv.NeedRoot(t)
	r := newPackedReads(t, 4321, 1, 2000, 3000, 4000, 5000, 6000, 7000, 8000, 9000, 32<<10)
	for range 200 {
		r.epoch()
	}
	if n := r.h.lookups.Load(); n == 0 || n > 40 {
		t.Errorf("2000 reads have made %d lookups of packed files, want 1 to 40", n)
	}

	testenv.Until(t, "the reads share calls", r.epoch)
	if tokens, local := r.h.segmentExtents.Load(), r.reader.Stats().BytesLocal; tokens != 0 || local != 0 {
		t.Errorf("the user got %d descriptor tokens for segments, and read %d bytes from them", tokens, local)
	}

	large := r.cache(2 << 20)
	r.read(large)
	if local := r.reader.Stats().BytesLocal; local != large.Length {
		t.Errorf("%d bytes of a large file were read locally, want all", local)
	}
}
