package mountreads

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/target"
)

// TestRun checks on a local directory that atomic replacements pass, and that rewrites in place and
// lost writes do not.
func TestRun(t *testing.T) {
	type replace func(context.Context, *target.Path, string, []byte) error
	for name, c := range map[string]struct {
		replace replace
		passes  bool
	}{
		"rename": {func(ctx context.Context, p *target.Path, name string, data []byte) error {
			return p.Put(ctx, name, data, false)
		}, true},
		"in place": {func(ctx context.Context, p *target.Path, name string, data []byte) error {
			return p.Rewrite(ctx, name, data)
		}, false},
		"lost write": {func(ctx context.Context, p *target.Path, name string, data []byte) error {
			_ = p.Put(ctx, name, data, true) // Only the first write succeeds.
			return nil
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := &target.Path{Dir: t.TempDir()}
			replacer := Replacer{Name: "test", Replace: func(ctx context.Context, name string, data []byte) error {
				return c.replace(ctx, dir, name, data)
			}}

			report, err := Run(t.Context(), Config{
				Seed: 1, MinReads: 500, Mounts: []Mount{{Name: "local", Dir: dir.Dir, CloseToOpen: true}},
				Replacers: []Replacer{replacer, replacer, replacer, replacer, replacer, replacer},
			})
			if err != nil || (report.Violations() == 0) != c.passes {
				var text strings.Builder
				report.Print(&text)
				t.Errorf("error %v, want passes = %v:\n%s", err, c.passes, &text)
			}
		})
	}
}

// TestMappedFault checks that SIGBUS is a failed read and does not end the process.
func TestMappedFault(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "empty"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	debug.SetPanicOnFault(true)
	d := &descriptor{fd: int(f.Fd())}
	if _, err := d.copyMapped(nil, 8192); !errors.Is(err, errFault) {
		t.Errorf("reading beyond the end returned %v", err)
	}
}
