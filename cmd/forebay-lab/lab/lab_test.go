package lab

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// run executes a command line in this process and returns its combined output.
func run(t *testing.T, args ...string) (out string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var b bytes.Buffer
	cmd := Command()
	cmd.SetArgs(args)
	cmd.SetOut(&b)
	cmd.SetErr(&b)
	err = cmd.ExecuteContext(ctx)
	return b.String(), err
}

// TestInvalidCommandLines checks that invalid commands and flags return an error.
func TestInvalidCommandLines(t *testing.T) {
	none := filepath.Join(t.TempDir(), "forebay")
	for _, args := range [][]string{
		{"demo", "--forebay", none}, {"demo", "extra"}, {"demo", "--files", "many"},
		{"demo", "--forebay", none, "--source", none},
		{"crash", "--forebay", none, "--kills", "1"}, {"crash", "--kills", "x"}, {"bench", "--only", "lokups"},
		{"bench", "extra"}, {"bogus"},
		{"clients", "--clients", "0"}, {"clients", "--think-time", "1m"}, {"clients", "--connections", "-1"},
		{"clients", "--forebay", none},
		{"failover", "--forebay", none}, {"failover", "--kills", "0"}, {"failover", "--writers", "0"},
		{"failover", "--method", "ask"},
	} {
		if out, err := run(t, args...); err == nil || err.Error() == "" {
			t.Errorf("%q: no error\n%s", args, out)
		}
	}
	if _, err := run(t, "bench", "--only", "lokups"); err == nil || !strings.Contains(err.Error(), "lookups") {
		t.Errorf("unknown group: %v", err)
	}
}

// TestCatchUpInvalidFlags checks that catch-up rejects flags that would measure nothing.
func TestCatchUpInvalidFlags(t *testing.T) {
	for _, args := range [][]string{{"--operations", "10"}, {"--callers", "0"}, {"--window", "0s"}} {
		if _, err := run(t, append([]string{"catch-up"}, args...)...); err == nil ||
			!strings.Contains(err.Error(), "want at least") {
			t.Errorf("%v: %v", args, err)
		}
	}
}

// TestHelp checks that every command has a summary, every leaf command has an example, every flag
// has a description, and --forebay defaults to an absolute path.
func TestHelp(t *testing.T) {
	leaves, binaries := 0, 0
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		if cmd.Short == "" {
			t.Errorf("%s has no summary", cmd.CommandPath())
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Usage == "" {
				t.Errorf("%s --%s has no description", cmd.CommandPath(), f.Name)
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
		if cmd.HasSubCommands() {
			return
		}
		leaves++
		if cmd.Example == "" {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
		if f := cmd.Flags().Lookup("forebay"); f != nil {
			binaries++
			if path := f.Value.String(); filepath.Base(path) != "forebay" || !filepath.IsAbs(path) {
				t.Errorf("%s: the binary is %v", cmd.CommandPath(), path)
			}
		}
	}
	visit(Command())
	if leaves != 26 || binaries != 13 {
		t.Errorf("%d commands, %d of them with a binary; want 26 and 13", leaves, binaries)
	}
}

// TestWriteJSON checks the output format and that marshaling errors are returned.
func TestWriteJSON(t *testing.T) {
	var b bytes.Buffer
	if err := writeJSON(&b, map[string]int{"a": 1}); err != nil || b.String() != "{\n  \"a\": 1\n}\n" {
		t.Errorf("%q, %v", b.String(), err)
	}
	if err := writeJSON(&b, func() {}); err == nil {
		t.Error("marshaling a function succeeded")
	}
}
