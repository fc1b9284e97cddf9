package console

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Escape replaces unprintable characters with Go escape sequences. All invalid UTF-8 bytes become
// \ufffd, so different names can look the same.
func Escape(text string) string {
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

// AsJSON reports whether the user asked for JSON output. If so, commands must not print headers or
// progress bars.
func (con *Console) AsJSON() bool { return con.Format == "json" }

// Printf writes to standard output. A write error is kept by the buffer and reported by the final
// Flush.
func (con *Console) Printf(format string, args ...any) { fmt.Fprintf(con.Buffered, format, args...) }

// PrintJSON prints one indented JSON value.
func (con *Console) PrintJSON(v any) error {
	e := json.NewEncoder(con.Buffered)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// Table prints aligned, escaped rows under a tab-separated header. It buffers all rows; use listing
// for unbounded output.
func (con *Console) Table(header string, rows func(row func(cells ...any))) error {
	t := tabwriter.NewWriter(con.Buffered, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, header)
	rows(func(cells ...any) {
		texts := make([]string, len(cells))
		for i, c := range cells {
			texts[i] = Escape(fmt.Sprint(c))
		}
		fmt.Fprintln(t, strings.Join(texts, "\t"))
	})
	return t.Flush()
}

// listing streams items as lines or as a JSON array.
type listing struct {
	con   *Console
	items int
}

// NewListing starts a listing.
func (con *Console) NewListing() *listing { return &listing{con: con} }

// Add prints one item. In JSON mode it prints the value AsJSON, and otherwise it calls line to
// print the text form. The caller must call end, even after an error.
func (l *listing) Add(asJSON any, line func(w io.Writer)) error {
	if !l.con.AsJSON() {
		line(l.con.Buffered)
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

	l.con.Printf("%s%s", before, text)
	return nil
}

// End closes the JSON array.
func (l *listing) End() {
	switch {
	case !l.con.AsJSON():
	case l.items == 0:
		l.con.Printf("[]\n")
	default:
		l.con.Printf("\n]\n")
	}
}

// BytesText formats a size as a plain number, or with a binary unit if human is set.
func BytesText(n int64, human bool) string {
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

// ModeText formats a file's type and permission bits like ls -l.
func ModeText(s *dfs.FileStatus) string {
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

// Ago formats the time elapsed since t. If t is from a master's clock, clock skew can make the
// result negative.
func Ago(h host.Host, t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return h.Now().Sub(t).Round(100*time.Millisecond).String() + " ago"
}
