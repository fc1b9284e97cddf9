package inode

import (
	"strings"
	"unicode/utf8"
)

// escapeBase is added to a byte to get its escape rune.
const escapeBase = 0xEF00

func isEscapeRune(r rune) bool { return r >= escapeBase+0x80 && r <= escapeBase+0xFF }

// Escape converts a name from the kernel, which is arbitrary bytes, to the valid UTF-8 that the
// namespace requires. As in MirBSD, each invalid byte becomes a private-use rune from U+EF80 to
// U+EFFF. Those runes are themselves escaped byte by byte, so distinct names stay distinct.
func Escape(raw string) string {
	if utf8.ValidString(raw) && !strings.ContainsFunc(raw, isEscapeRune) {
		return raw
	}

	var text strings.Builder
	for raw != "" {
		r, n := utf8.DecodeRuneInString(raw)
		if (r == utf8.RuneError && n == 1) || isEscapeRune(r) {
			r, n = escapeBase+rune(raw[0]), 1
		}
		text.WriteRune(r)
		raw = raw[n:]
	}
	return text.String()
}

// Unescape reverses Escape. Text that Escape cannot have produced is returned unchanged, because
// decoding it would collide with another name.
func Unescape(text string) string {
	if !strings.ContainsFunc(text, isEscapeRune) {
		return text
	}

	var raw []byte
	for _, r := range text {
		if isEscapeRune(r) {
			raw = append(raw, byte(r))
		} else {
			raw = utf8.AppendRune(raw, r)
		}
	}

	if Escape(string(raw)) != text {
		return text
	}
	return string(raw)
}
