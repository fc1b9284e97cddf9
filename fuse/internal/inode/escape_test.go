package inode

import (
	"testing"
	"unicode/utf8"
)

// TestEscape pins the encoding, which is stored in namespaces and under stores.
func TestEscape(t *testing.T) {
	for raw, text := range map[string]string{
		"café":         "café",
		"caf\xe9":      "caf\uefe9",
		"\ufffd":       "\ufffd",
		"\xe2\x82":     "\uefe2\uef82",
		"\uef80":       "\uefee\uefbe\uef80",
		"\uef2f\uef00": "\uef2f\uef00", // These are not escapes, so they must not decode to a slash or NUL.
	} {
		if Escape(raw) != text || Unescape(text) != raw {
			t.Errorf("%+q escapes to %+q, and %+q unescapes to %+q", raw, Escape(raw), text, Unescape(text))
		}
	}

	if text := "caf\uefc3\uefa9"; Unescape(text) != text {
		t.Errorf("%+q unescapes to %q", text, Unescape(text))
	}
}

// FuzzEscape checks that any bytes escape to valid UTF-8 and back.
func FuzzEscape(f *testing.F) {
	f.Add("a\xff\uefff\xed\xa0\x80")
	f.Fuzz(func(t *testing.T, raw string) {
		if text := Escape(raw); !utf8.ValidString(text) || Unescape(text) != raw {
			t.Errorf("%+q escapes to %+q, which unescapes to %+q", raw, text, Unescape(text))
		}
	})
}
