package webhdfs

import (
	"bytes"
	"testing"
)

// FuzzXattrValue checks that a decoded value survives each encoding.
func FuzzXattrValue(f *testing.F) {
	for _, text := range []string{"", `"`, `"a"`, "0x6162", "0Xf", "0sYWI=", "plain"} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		value, err := decodeValue(text)
		if err != nil {
			return
		}
		for _, encoding := range []string{"text", "hex", "base64"} {
			if back, err := decodeValue(encodeValue(value, encoding)); err != nil || !bytes.Equal(back, value) {
				t.Errorf("%q becomes %q in %s: %v", value, back, encoding, err)
			}
		}
	})
}
