//go:build e2e

package lab

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// run executes a command line in this process and returns its combined output.
func run(t *testing.T, args ...string) (out string, err error) {
	t.Helper()
	var b bytes.Buffer
	cmd := Command()
	cmd.SetArgs(args)
	cmd.SetOut(&b)
	cmd.SetErr(&b)
	err = cmd.ExecuteContext(t.Context())
	return b.String(), err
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
	if leaves == 0 || binaries == 0 {
		t.Errorf("%d commands, %d of them with a binary", leaves, binaries)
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
