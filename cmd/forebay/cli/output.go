package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// escape replaces unprintable characters with Go escape sequences. All invalid UTF-8 bytes become
// \ufffd, so different names can look the same.
func escape(text string) string {
	clean := func(r rune) bool { return unicode.IsPrint(r) && r != unicode.ReplacementChar }
	if strings.IndexFunc(text, func(r rune) bool { return !clean(r) }) < 0 {
		return text
	}
	var out strings.Builder
	for _, r := range text {
		if clean(r) {
			out.WriteRune(r)
			continue
		}
		quoted := strconv.QuoteRuneToASCII(r)
		out.WriteString(quoted[1 : len(quoted)-1])
	}
	return out.String()
}

// asJSON reports whether the user asked for JSON output. If so, commands must not print headers or
// progress bars.
func (a *app) asJSON() bool { return a.flags.output == "json" }

// printf writes to standard output. A write error is kept by the buffer and reported by the final
// Flush.
func (a *app) printf(format string, args ...any) { fmt.Fprintf(a.out, format, args...) }

// printJSON prints one indented JSON value.
func (a *app) printJSON(v any) error {
	e := json.NewEncoder(a.out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// table prints aligned, escaped rows under a tab-separated header. It buffers all rows; use listing
// for unbounded output.
func (a *app) table(header string, rows func(row func(cells ...any))) error {
	t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, header)
	rows(func(cells ...any) {
		texts := make([]string, len(cells))
		for i, c := range cells {
			texts[i] = escape(fmt.Sprint(c))
		}
		fmt.Fprintln(t, strings.Join(texts, "\t"))
	})
	return t.Flush()
}

// listing streams items as lines or as a JSON array.
type listing struct {
	a     *app
	items int
}

// add prints one item. In JSON mode it prints the value asJSON, and otherwise it calls line to
// print the text form. The caller must call end, even after an error.
func (l *listing) add(asJSON any, line func(w io.Writer)) error {
	if !l.a.asJSON() {
		line(l.a.out)
		return nil
	}
	before := "[\n  "
	if l.items > 0 {
		before = ",\n  "
	}
	l.items++
	text, err := json.Marshal(asJSON)
	if err != nil {
		return err
	}
	l.a.printf("%s%s", before, text)
	return nil
}

// end closes the JSON array.
func (l *listing) end() {
	switch {
	case !l.a.asJSON():
	case l.items == 0:
		l.a.printf("[]\n")
	default:
		l.a.printf("\n]\n")
	}
}

// bytesText formats a size as a plain number, or with a binary unit if human is set.
func bytesText(n int64, human bool) string {
	if !human {
		return strconv.FormatInt(n, 10)
	}
	names := "BKMGTPE"
	f, i := float64(n), 0
	for f >= 1024 && i < len(names)-1 {
		f /= 1024
		i++
	}
	if i == 0 {
		return fmt.Sprintf("%dB", n)
	}
	return fmt.Sprintf("%.1f%ciB", f, names[i])
}

// sizeFlag parses a size such as "4MiB" into bytes. The empty string is 0.
func sizeFlag(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	size, err := config.ParseSize(text)
	return int64(size), err
}

// modeText formats a file's type and permission bits like ls -l.
func modeText(s *dfs.FileStatus) string {
	text := []byte("-rwxrwxrwx")
	if s.IsDir() {
		text[0] = 'd'
	} else if s.Symlink() != "" {
		text[0] = 'l'
	} else if special := s.Special(); special == "fifo" {
		text[0] = 'p'
	} else if special != "" {
		text[0] = special[0] // socket, char or block
	}
	for i := range 9 {
		if s.Mode&(1<<(8-i)) == 0 {
			text[i+1] = '-'
		}
	}
	for _, special := range []struct {
		bit    uint32
		at     int
		letter byte
	}{{0o4000, 3, 's'}, {0o2000, 6, 's'}, {0o1000, 9, 't'}} {
		switch {
		case s.Mode&special.bit == 0:
		case text[special.at] == 'x':
			text[special.at] = special.letter
		default: // ls uses a capital letter if the execute bit is clear.
			text[special.at] = special.letter - 'a' + 'A'
		}
	}
	return string(text)
}
