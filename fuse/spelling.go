package fuse

import (
	"strings"
	"unicode/utf8"
)

// To the kernel a name is bytes; in the namespace it is UTF-8, since all doors and under stores show it. A byte that is no part of a letter is
// spelled there as a letter of the private use area, U+EF80 to U+EFFF, as MirBSD does. The tree has names as the kernel has them.
const rawBytes = 0xEF00

func standsForByte(r rune) bool { return r >= rawBytes+0x80 && r <= rawBytes+0xFF }

// spelled is the namespace's text for a program's bytes. Those letters themselves are spelled byte by byte, so that no two names become one.
func spelled(raw string) string {
	if utf8.ValidString(raw) && !strings.ContainsFunc(raw, standsForByte) {
		return raw
	}
	var text strings.Builder
	for raw != "" {
		r, n := utf8.DecodeRuneInString(raw)
		if r == utf8.RuneError && n == 1 || standsForByte(r) {
			r, n = rawBytes+rune(raw[0]), 1
		}
		text.WriteRune(r)
		raw = raw[n:]
	}
	return text.String()
}

// unspelled undoes spelled. Text that it cannot have made stays as it is, or it would pass for another name.
func unspelled(text string) string {
	if !strings.ContainsFunc(text, standsForByte) {
		return text
	}
	var raw []byte
	for _, r := range text {
		if standsForByte(r) {
			raw = append(raw, byte(r))
		} else {
			raw = utf8.AppendRune(raw, r)
		}
	}
	if spelled(string(raw)) != text {
		return text
	}
	return string(raw)
}
