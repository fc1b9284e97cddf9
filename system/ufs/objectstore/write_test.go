package objectstore

import "testing"

// TestPartBuffer checks that the buffer grows gradually up to the part size and keeps its bytes,
// and that the part size grows after half of the parts.
func TestPartBuffer(t *testing.T) {
	s := &Store{cfg: Config{PartBytes: 1000, MaxParts: 20}}
	w := &writer{s: s, buffer: &partBuffer{s: s}}
	for i := range 1000 {
		if _, err := w.Write([]byte{byte(i)}); err != nil {
			t.Fatal(err)
		}
		if cap(w.buffer.data) > 1000 || cap(w.buffer.data) > 2*len(w.buffer.data) {
			t.Fatalf("%d bytes in a buffer of %d", len(w.buffer.data), cap(w.buffer.data))
		}
	}

	for i, b := range w.buffer.data {
		if b != byte(i) {
			t.Fatalf("byte %d is %d", i, b)
		}
	}

	w.parts = make([]Part, 9)
	if n := w.partBytes(); n != 1000 {
		t.Errorf("the last small part has %d bytes", n)
	}

	w.parts = append(w.parts, Part{})
	if w.partBytes() != 10_000 {
		t.Errorf("the first large part has %d bytes", w.partBytes())
	}
}
