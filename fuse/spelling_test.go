package fuse

import (
	"testing"
	"unicode/utf8"
)

// TestSpelling: what is kept in namespaces and under stores must stay as it is.
func TestSpelling(t *testing.T) {
	for raw, text := range map[string]string{
		"café":         "café",
		"caf\xe9":      "caf\uefe9",
		"\ufffd":       "\ufffd",
		"\xe2\x82":     "\uefe2\uef82",
		"\uef80":       "\uefee\uefbe\uef80",
		"\uef2f\uef00": "\uef2f\uef00", // never a slash or NUL
	} {
		if spelled(raw) != text || unspelled(text) != raw {
			t.Errorf("%+q is spelled %+q, and %+q is read %+q", raw, spelled(raw), text, unspelled(text))
		}
	}
	if text := "caf\uefc3\uefa9"; unspelled(text) != text {
		t.Errorf("%+q passes for %q", text, unspelled(text))
	}
}

// FuzzSpelling: all bytes have a text, and come back from it.
func FuzzSpelling(f *testing.F) {
	f.Add("a\xff\uefff\xed\xa0\x80")
	f.Fuzz(func(t *testing.T, raw string) {
		if text := spelled(raw); !utf8.ValidString(text) || unspelled(text) != raw {
			t.Errorf("%+q is spelled %+q, which is read %+q", raw, text, unspelled(text))
		}
	})
}
