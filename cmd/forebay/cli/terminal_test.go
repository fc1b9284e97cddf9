//go:build e2e

package cli

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/testenv"
)

// terminal is a pseudo-terminal that records what is written to Tty. Nothing reads it before Close,
// because a waiting reader would stop virtual time. So a test may write only a few kilobytes.
type terminal struct {
	Tty *os.File
	pty *os.File
}

// newTerminal opens an 80-column pseudo-terminal, or skips the test if that is not possible.
func newTerminal(t *testing.T) *terminal {
	t.Helper()
	pty, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		testenv.Missing(t, "no pseudo-terminals here: %v", err)
	}

	fd := int(pty.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		testenv.Missing(t, "no pseudo-terminals here: %v", err)
	}

	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}

	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		testenv.Missing(t, "no pseudo-terminals here: %v", err)
	}

	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 80}); err != nil {
		t.Fatal(err)
	}

	term := &terminal{Tty: tty, pty: pty}
	t.Cleanup(func() { term.Close() })
	return term
}

// Close closes the terminal and returns everything that was written to it.
func (term *terminal) Close() string {
	_ = term.Tty.Close()
	shown, _ := io.ReadAll(term.pty) // It ends with EIO.
	_ = term.pty.Close()
	return string(shown)
}

// TestProgressOnATerminal checks that a bar is drawn and then cleared on a terminal, that -q and
// --json suppress it, and that it never appears on standard output.
func TestProgressOnATerminal(t *testing.T) { testenv.Virtual(t, testProgressOnATerminal) }

func testProgressOnATerminal(t *testing.T) {
	s, at := newShellWithDir(t)
	dir := t.TempDir()
	local(t, dir, map[string]string{"a": strings.Repeat("a", 3<<20), "b": strings.Repeat("b", 1<<20)})

	for i, tt := range []struct {
		line string
		bar  string // the bar's label, or "" for no bar
	}{
		{"fs put -r LOCAL AT/0", "put"}, {"fs get -r AT/0 LOCAL/out1", "get"}, {"fs cp -r AT/0 AT/2", "copy"},
		{"fs load AT/0", "load"},
		{"-q fs put -r LOCAL/a AT/4", ""}, {"--quiet fs load AT/0", ""}, {"--json fs load AT/0", ""},
		{"fs ls AT/0", ""},
	} {
		term := newTerminal(t)
		args := strings.Fields(strings.NewReplacer("AT", at, "LOCAL", dir).Replace(tt.line))
		var out bytes.Buffer
		code := Main(t.Context(), args, Streams{In: strings.NewReader(""), Out: &out, Err: term.Tty}, s.environ)
		shown := term.Close()
		if code != exitOK || (tt.bar == "" && shown != "") || (tt.bar != "" && !strings.Contains(shown, tt.bar)) {
			t.Errorf("%d, %s: code %d, shown %q", i, tt.line, code, shown)
		}

		if strings.ContainsAny(out.String(), "\r\x1b") {
			t.Errorf("%s: the bar is in the output: %q", tt.line, out.String())
		}
		if _, last, _ := cutLast(shown, "\r"); strings.TrimSpace(last) != "" {
			t.Errorf("%s: the bar is left on the screen: %q", tt.line, last)
		}
	}
}

// cutLast is like strings.Cut, but uses the last occurrence of sep.
func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, s, false
}

// TestErrorsOnATerminal checks that an error is printed once and on its own line, even after a
// progress bar.
func TestErrorsOnATerminal(t *testing.T) { testenv.Virtual(t, testErrorsOnATerminal) }

func testErrorsOnATerminal(t *testing.T) {
	s, at := newShellWithDir(t)
	s.play(at, "", []step{{line: "fs put - AT/f", in: strings.Repeat("x", 1<<20)}})
	term := newTerminal(t)
	code := Main(t.Context(), []string{"fs", "get", at + "/f", at + "/none", t.TempDir()},
		Streams{In: strings.NewReader(""), Out: io.Discard, Err: term.Tty}, s.environ)
	shown := term.Close()
	if code != exitNotFound || strings.Count(shown, "forebay: ") != 1 {
		t.Fatalf("code %d, %q", code, shown)
	}

	before, _, _ := strings.Cut(shown, "forebay: ")
	if _, line, _ := cutLast(before, "\r"); before != "" && strings.TrimSpace(line) != "" &&
		!strings.HasSuffix(before, "\n") {
		t.Errorf("the error is on the same line as %q", line)
	}
}

func TestIsTerminal(t *testing.T) {
	term := newTerminal(t)
	if !console.IsTerminal(term.Tty) {
		t.Error("a terminal was not recognized")
	}

	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()

	file, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}

	_ = file.Close()
	for name, stream := range map[string]any{
		"a pipe": w, "a buffer": &bytes.Buffer{}, "a closed file": file, "nothing": nil,
	} {
		if console.IsTerminal(stream) {
			t.Errorf("%s is a terminal", name)
		}
	}
}

// TestProgressCounts checks that concurrent readers and writers are counted, and that their errors
// are passed on.
func TestProgressCounts(t *testing.T) {
	term := newTerminal(t)
	con := testConsole(term.Tty)
	p := con.NewProgress("test")
	if p.Bar == nil {
		t.Fatal("no bar on a terminal")
	}

	p.Expect(1000)
	p.Expect(500)
	p.Expect(-1) // an unknown length
	if got := p.Bar.GetMax64(); got != 1500 {
		t.Errorf("%d bytes are expected, want 1500", got)
	}

	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			var b bytes.Buffer
			n, err := io.Copy(p.Writer(&b), p.Reader(strings.NewReader(strings.Repeat("x", 50))))
			if err != nil || n != 50 || b.Len() != 50 {
				t.Errorf("%d bytes, %v", n, err)
			}
		})
	}

	wg.Wait()
	if got := p.Bar.State().CurrentNum; got != 1000 {
		// 500 bytes, counted once when read and once when written.
		t.Errorf("%d bytes are counted, want 1000", got)
	}
	if _, err := p.Writer(&limitedWriter{}).Write([]byte("x")); err == nil {
		t.Error("an error of a writer is swallowed")
	}
	if _, err := p.Reader(&failing{}).Read(make([]byte, 1)); err == nil {
		t.Error("an error of a reader is swallowed")
	}
	p.End()
}
