package host

import "testing"

// TestFramePool checks that buffers have the requested length and never overlap, and that Put
// accepts a buffer that did not come from the pool.
func TestFramePool(t *testing.T) {
	for range 3 {
		for _, length := range []int{
			0, 1, 1000, frameBytes / 4, frameBytes/4 + 1, frameBytes - 1, frameBytes, frameBytes + 1, 1 << 20,
		} {
			b, other := frames.Get(length), frames.Get(length)
			if len(*b) != length || len(*other) != length {
				t.Fatalf("asked for %d bytes, got %d and %d", length, len(*b), len(*other))
			}

			for i := range *b {
				(*b)[i], (*other)[i] = 1, 2
			}

			if length > 0 && ((*b)[0] != 1 || (*b)[length-1] != 1) {
				t.Fatalf("two buffers of %d bytes share memory", length)
			}

			frames.Put(b)
			frames.Put(other)
		}
	}

	foreign := make([]byte, 10, frameBytes)
	frames.Put(&foreign)
	if b := frames.Get(frameBytes); len(*b) != frameBytes {
		t.Errorf("%d bytes", len(*b))
	}
}
