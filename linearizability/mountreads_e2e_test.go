//go:build e2e

package linearizability

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/mountreads"
	"github.com/forebay/forebay/linearizability/target"
)

// TestRun runs package mountreads on a local directory. Atomic replacements must pass, and rewrites
// in place and lost writes must not.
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
		"lost write after a failed one": {func(ctx context.Context, p *target.Path, name string, data []byte) error {
			if p.Put(ctx, name, data, true) == nil {
				return nil
			}
			if p.Mkdir(ctx, name+".failed") == nil {
				return errors.New("the second write fails")
			}
			return nil
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := &target.Path{Dir: t.TempDir()}
			replacer := mountreads.Replacer{
				Name: "test",
				Replace: func(ctx context.Context, name string, data []byte) error {
					return c.replace(ctx, dir, name, data)
				},
			}

			report, err := mountreads.Run(t.Context(), mountreads.Config{
				Seed: 1, MinReads: 500, Mounts: []mountreads.Mount{{Name: "local", Dir: dir.Dir, CloseToOpen: true}},
				Replacers: []mountreads.Replacer{replacer, replacer, replacer, replacer, replacer, replacer},
			})
			if err != nil || (report.Violations() == 0) != c.passes {
				var text strings.Builder
				report.Print(&text)
				t.Errorf("error %v, want passes = %v:\n%s", err, c.passes, &text)
			}
		})
	}
}
