//go:build e2e

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// forebay runs a command line in this process.
func forebay(t *testing.T, environ []string, args ...string) (code int, out, errs string) {
	t.Helper()
	var o, e bytes.Buffer
	code = Main(context.Background(), args, Streams{In: strings.NewReader(""), Out: &o, Err: &e}, environ)
	return code, o.String(), e.String()
}

// TestExitCodes checks that every error kind has exactly one exit code, that unknown kinds get 1,
// and that the documented codes do not change.
func TestExitCodes(t *testing.T) {
	seen := make(map[dfs.Kind]bool)
	for _, m := range exitcode.Meanings {
		for _, k := range m.Kinds {
			if seen[k] {
				t.Errorf("%v has two codes", k)
			}
			seen[k] = true
		}
	}

	for k := dfs.Unknown; !strings.HasPrefix(k.String(), "kind "); k++ {
		if !seen[k] {
			t.Errorf("%v has no code", k)
		}
	}

	for kind, want := range map[dfs.Kind]int{
		dfs.Unknown: 1, dfs.InvalidArgument: 2, dfs.NotFound: 3, dfs.AlreadyExists: 4, dfs.PermissionDenied: 5,
		dfs.Unavailable: 6, dfs.DataLost: 7, dfs.NotEmpty: 8, dfs.NoSpace: 9, dfs.UnderStore: 10,
		dfs.UnsupportedFeature: 11,
		dfs.Canceled:           130, 999: 1,
	} {
		if got := exitcode.Of(fmt.Errorf("outer: %w",
			console.MarkPrinted(dfs.Errorf(kind, "x", "/", "")))); got != want {
			t.Errorf("%v: code %d, want %d", kind, got, want)
		}
	}

	if got := exitcode.Of(errors.New("plain")); got != 1 {
		t.Errorf("an error without a kind: code %d, want 1", got)
	}
}

// TestUsageErrors checks that an invalid command line produces exit code 2 and a one-line message.
func TestUsageErrors(t *testing.T) { testenv.Virtual(t, testUsageErrors) }

func testUsageErrors(t *testing.T) {
	for _, args := range [][]string{
		{"bogus"}, {"fs", "ls"}, {"fs", "ls", "--bogus", "/"}, {"fs", "ls", "relative"}, {"fs", "ls", "/a/../b"},
		{"-o", "xml", "fs", "ls", "/"},
		{"fs", "chmod", "9", "/a"}, {"fs", "setfattr", "/a"},
		{"fs", "head", "-c", "much", "/a"},
		{"fs", "put", "-w", "SOMETIMES", "x", "/y"}, {"-m", "nowhere", "fs", "ls", "/"},
		{"fs", "mount", "-O", "novalue", "/a", "file:///b"},
		{"fs", "checksum", "-a", "md5", "/a"}, {"fs", "chown", ":", "/a"},
	} {
		code, _, errs := forebay(t, nil, args...)
		if code != exitUsage || strings.Count(errs, "\n") != 1 || !strings.HasPrefix(errs, "forebay: ") {
			t.Errorf("%q: code %d, %q", args, code, errs)
		}
	}
}

// TestUnavailable checks that commands time out with exit code 6 and a remedy when no cluster is
// running.
func TestUnavailable(t *testing.T) { testenv.Virtual(t, testUnavailable) }

func testUnavailable(t *testing.T) {
	for _, args := range [][]string{
		{"fs", "ls", "/"}, {"fs", "stat", "/a"}, {"fs", "mkdir", "/a"}, {"fs", "test", "/a"}, {"admin", "report"},
		{"admin", "journal", "quorum"},
		{"admin", "journal", "checkpoint"},
	} {
		code, _, errs := forebay(t, nil, append([]string{"-m", "127.0.0.1:1", "--timeout", "100ms"}, args...)...)
		if code != exitUnavailable || !strings.Contains(errs, "check that the server is running") {
			t.Errorf("%q: code %d, %q", args, code, errs)
		}
	}

	code, out, _ := forebay(t, nil, "-m", "127.0.0.1:1", "--timeout", "100ms", "admin", "doctor")
	if code != exitError || !strings.Contains(out, "nothing was checked") {
		t.Errorf("doctor: code %d, %q", code, out)
	}
}

// TestHelp checks that every fs command has a summary and an example, and that the exit-codes topic
// and shell completion work.
func TestHelp(t *testing.T) { testenv.Virtual(t, testHelp) }

func testHelp(t *testing.T) {
	fs, _, _ := Commands().Find([]string{"fs"})
	for _, cmd := range fs.Commands() {
		if cmd.Short == "" || cmd.Example == "" || !cmd.Runnable() {
			t.Errorf("%s: summary %q, example %q", cmd.Name(), cmd.Short, cmd.Example)
		}
	}

	code, out, _ := forebay(t, nil, "help", "exit-codes")
	for _, m := range exitcode.Meanings {
		if !strings.Contains(out, m.Meaning) {
			t.Errorf("help exit-codes (code %d) does not say %q", code, m.Meaning)
		}
	}

	if code, out, _ := forebay(t, nil, "completion", "bash"); code != 0 || !strings.Contains(out, "forebay") {
		t.Errorf("completion: code %d", code)
	}
}

// TestConfigShow checks that the text and JSON output show the origin of each key.
func TestConfigShow(t *testing.T) { testenv.Virtual(t, testConfigShow) }

func testConfigShow(t *testing.T) {
	code, out, errs := forebay(t, []string{"FOREBAY_CLIENT_TIMEOUT=7s"}, "--user", "ann", "config", "show",
		"--origin", "--json")
	var all []config.Setting
	if err := json.Unmarshal([]byte(out), &all); err != nil || code != 0 {
		t.Fatalf("code %d, %v, %s", code, err, errs)
	}

	got := make(map[string]config.Setting)
	for _, s := range all {
		got[s.Key] = s
	}

	if s := got["client.timeout"]; s.Value != "7s" || s.Origin != "environment FOREBAY_CLIENT_TIMEOUT" {
		t.Errorf("got %+v", s)
	}
	if s := got["client.user"]; s.Value != "ann" || s.Origin != "flag --user" {
		t.Errorf("got %+v", s)
	}

	_, table, _ := forebay(t, nil, "config", "show", "--origin")
	if !strings.Contains(table, "ORIGIN") || !strings.Contains(table, "master.address") {
		t.Errorf("got %s", table)
	}

	if code, out, _ := forebay(t, nil, "version"); code != 0 || !strings.HasPrefix(out, "forebay ") {
		t.Errorf("version: code %d, %q", code, out)
	}
}

// TestEscape checks that only unprintable characters are escaped.
func TestEscape(t *testing.T) {
	for text, want := range map[string]string{
		"plain name": "plain name", "日本 é": "日本 é", "a\nb": `a\nb`, "\x1b[31mred": `\x1b[31mred`, "tab\t": `tab\t`,
		"bad\xff": `bad\ufffd`,
	} {
		if got := console.Escape(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestSizesAndModes(t *testing.T) {
	for n, want := range map[int64]string{0: "0B", 1023: "1023B", 1536: "1.5KiB", 1 << 40: "1.0TiB"} {
		if got := console.BytesText(n, true); got != want {
			t.Errorf("%d: got %s, want %s", n, got, want)
		}
	}

	if got := console.ModeText(&dfs.FileStatus{Type: dfs.TypeDirectory, Mode: 0o1755}); got != "drwxr-xr-t" {
		t.Errorf("got %s", got)
	}
	if got := console.ModeText(&dfs.FileStatus{Mode: 0o640}); got != "-rw-r-----" {
		t.Errorf("got %s", got)
	}
}
