package main

import (
	"go/scanner"
	"go/token"
	"slices"
	"strings"
)

// A lexeme is a Go token with its byte range in the source.
type lexeme struct {
	text       string
	start, end int
}

// scan splits Go source into lexemes. It drops comments, commas and semicolons and joins
// concatenated string literals, so that rewrapping a line does not change the result.
func scan(source string) []lexeme {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(source))
	s.Init(file, []byte(source), nil, 0)

	var out []lexeme
	for {
		pos, kind, text := s.Scan()
		if text == "" {
			text = kind.String()
		}

		start := file.Offset(pos)
		n := len(out)
		switch {
		case kind == token.EOF:
			return out
		case kind == token.SEMICOLON || kind == token.COMMA:
		case text[0] == '"' && n >= 2 && out[n-1].text == "+" && out[n-2].text[0] == '"':
			out[n-2].text = strings.TrimSuffix(out[n-2].text, `"`) + text[1:]
			out[n-2].end = start + len(text)
			out = out[:n-1]
		default:
			out = append(out, lexeme{text, start, start + len(text)})
		}
	}
}

// findCode returns the last occurrence of code in source, and the number of occurrences.
func findCode(source, code string) (found []lexeme, matches int) {
	all, want := scan(source), scan(code)
	for i := 0; len(want) > 0 && i+len(want) <= len(all); i++ {
		if slices.EqualFunc(all[i:i+len(want)], want, func(a, b lexeme) bool { return a.text == b.text }) {
			matches++
			found = all[i : i+len(want)]
		}
	}
	return found, matches
}

// firstDifference returns the offset of the first token in source that replaceCode would change, or
// of the token after which it would only add code.
func firstDifference(source, find, replacement string) (offset int, ok bool) {
	found, matches := findCode(source, find)
	if matches != 1 {
		return 0, false
	}

	other := scan(replacement)
	i := 0
	for i < len(found)-1 && i < len(other) && found[i].text == other[i].text {
		i++
	}
	return found[i].start, true
}

// replaceCode replaces the code find in source, ignoring layout and comments. It returns the number
// of matches, and changes source only if there is exactly one.
func replaceCode(source, find, replacement string) (changed string, matches int) {
	found, matches := findCode(source, find)
	if matches != 1 {
		return source, matches
	}
	start, end := found[0].start, found[len(found)-1].end

	// The match ends at its last token, so a following comma or newline stays in the source. Trim
	// the replacement to its tokens too, or that separator would appear twice.
	if kept := scan(replacement); len(kept) > 0 {
		return source[:start] + replacement[kept[0].start:kept[len(kept)-1].end] + source[end:], 1
	}
	return source[:start] + strings.TrimPrefix(source[end:], ","), 1
}
