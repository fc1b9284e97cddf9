package namespace

import (
	"bytes"
	"testing"
)

func FuzzDecodeIdentity(f *testing.F) {
	f.Add(ClusterIdentity{FirstInode: 5, BaseVersion: 6}.encode())
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := decodeIdentity(b); err == nil && b != nil && !bytes.Equal(c.encode(), b) {
			t.Errorf("%x decodes to %+v", b, c)
		}
	})
}
