//go:build e2e

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
)

// step is one command line and its expected result. In all strings, AT is replaced by the test's
// directory in Forebay, and LOCAL by a local directory.
type step struct {
	line string // split at spaces
	in   string // standard input
	code int
	out  string // the exact output, if not empty
	has  string // a substring of standard output
	errs string // a substring of standard error; "" means that standard error must be empty
}

// play runs the steps in order, and continues after a failed one.
func (s *shell) play(at, local string, steps []step) {
	s.t.Helper()
	fill := strings.NewReplacer("AT", at, "LOCAL", local)
	for _, st := range steps {
		args := strings.Fields(st.line)
		for i := range args {
			args[i] = fill.Replace(args[i])
		}

		code, out, errs := s.with(context.Background(), strings.NewReader(st.in), args...)
		if code != st.code {
			s.t.Errorf("%s: code %d, want %d\n%s%s", st.line, code, st.code, out, errs)
		}

		if want := fill.Replace(st.out); want != "" && out != want {
			s.t.Errorf("%s: %q, want %q", st.line, out, want)
		}
		if want := fill.Replace(st.has); !strings.Contains(out, want) {
			s.t.Errorf("%s: %q does not have %q", st.line, out, want)
		}
		if want := fill.Replace(st.errs); (want == "" && errs != "") || !strings.Contains(errs, want) {
			s.t.Errorf("%s: errors %q, want %q", st.line, errs, want)
		}
	}
}

// object runs a command with --json and returns the object that it prints.
func (s *shell) object(args ...string) map[string]any {
	s.t.Helper()
	var got map[string]any
	if out := s.ok(append([]string{"--json"}, args...)...); json.Unmarshal([]byte(out), &got) != nil {
		s.t.Fatalf("%q: no object: %s", args, out)
	}
	return got
}

// array runs a command with --json and returns the objects of the array that it prints.
func (s *shell) array(args ...string) []map[string]any {
	s.t.Helper()
	var got []map[string]any
	if out := s.ok(append([]string{"--json"}, args...)...); json.Unmarshal([]byte(out), &got) != nil {
		s.t.Fatalf("%q: no array: %s", args, out)
	}
	return got
}

// local creates files with the given contents below dir.
func local(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// contents maps each path below dir to its contents, to "dir" for a directory, or to "-> target"
// for a link.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, path)
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir():
			all[name] = "dir"
		case d.Type()&os.ModeSymlink != 0:
			to, err := os.Readlink(path)
			all[name] = "-> " + to
			return err
		default:
			b, err := os.ReadFile(path)
			all[name] = string(b)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// limitedWriter fails after capacity bytes, like a full disk.
type limitedWriter struct {
	bytes.Buffer
	capacity int
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	if w.Len()+len(p) > w.capacity {
		return 0, os.ErrClosed
	}
	return w.Buffer.Write(p)
}

// testConsole returns a console that discards its output and writes errors to errs.
func testConsole(errs io.Writer) *console.Console {
	return console.New(Streams{In: strings.NewReader(""), Out: io.Discard, Err: errs})
}
