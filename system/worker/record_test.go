package worker

import (
	"bytes"
	"testing"
)

// FuzzRecord checks that a record with a changed byte never decodes to another value.
func FuzzRecord(f *testing.F) {
	want := tierOwner{Worker: "worker-1", Token: 1234}
	good, err := encodeRecord(want)
	if err != nil {
		f.Fatal(err)
	}

	f.Add([]byte("{}\n"), uint(len(good)-14), byte(1))
	f.Add(good, uint(0), byte(0))

	f.Fuzz(func(t *testing.T, data []byte, at uint, flip byte) {
		decodeRecord(data, new(tierOwner))
		changed := bytes.Clone(good)
		changed[at%uint(len(changed))] ^= flip
		var got tierOwner
		if ok := decodeRecord(changed, &got); ok != (flip == 0) || (ok && got != want) {
			t.Errorf("%q decodes to %+v, %v", changed, got, ok)
		}
	})
}
