package dfs

import (
	"bytes"
	"testing"
)

// TestInvalidProperties checks that no properties are accepted that would add headers to a request.
func TestInvalidProperties(t *testing.T) {
	for _, text := range []string{
		`[`, `{"headers":{"X-Amz-Acl":"public-read"}}`, `{"headers":{"Expires":"0\r\nX: y"}}`, `{"metadata":{"":"x"}}`,
		`{"metadata":{"a\n":"x"}}`, `{"tags":{"a":"` + string(bytes.Repeat([]byte("x"), MaxPropertiesBytes)) + `"}}`,
	} {
		if _, err := DecodeProperties([]byte(text)); !IsKind(err, InvalidArgument) {
			t.Errorf("%.50s: %v", text, err)
		}
	}
}

func FuzzDecodeProperties(f *testing.F) {
	f.Add(Properties{Headers: map[string]string{HeaderExpires: "0"}, Storage: Storage{Key: "k"}}.Encode())
	f.Fuzz(func(t *testing.T, value []byte) {
		p, err := DecodeProperties(value)
		if err != nil || len(p.Encode()) > MaxPropertiesBytes {
			return
		}
		if again, err := DecodeProperties(p.Encode()); err != nil || !bytes.Equal(again.Encode(), p.Encode()) {
			t.Errorf("%s became %s: %v", p.Encode(), again.Encode(), err)
		}
	})
}
