package hdfs

import (
	"bytes"
	"testing"
)

func TestWritableLength(t *testing.T) {
	for n, want := range map[int][]byte{0: {0}, 127: {127}, 128: {0x8f, 128}, 255: {0x8f, 255}, 256: {0x8e, 1, 0}} {
		if got := appendWritableLength(nil, n); !bytes.Equal(got, want) {
			t.Errorf("%d is encoded as %x, want %x", n, got, want)
		}
	}
}
