//go:build e2e

package linearizability

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/target"
)

// limited is a directory that ends the run after a number of reads.
type limited struct {
	*target.Path
	reads atomic.Int64
	stop  context.CancelFunc
	// ignoreExclusive makes exclusive creates replace, like a server that ignores If-None-Match.
	ignoreExclusive bool
}

func (l *limited) Read(ctx context.Context, name string) ([]byte, target.Version, error) {
	if l.reads.Add(1) == 300 {
		l.stop()
	}
	return l.Path.Read(ctx, name)
}

func (l *limited) Put(ctx context.Context, name string, data []byte, exclusive bool) error {
	return l.Path.Put(ctx, name, data, exclusive && !l.ignoreExclusive)
}

// TestRunTargets checks that a local directory passes, that a planted bug fails only the workload
// that tests for it, and that an interrupted run leaves the directory as it was.
func TestRunTargets(t *testing.T) {
	for broken, want := range map[bool]string{false: checker.Linearizable, true: checker.Violation} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "mine"), nil, 0o600); err != nil {
			t.Fatal(err)
		}

		ctx, stop := context.WithCancel(t.Context())
		defer stop()

		files := &limited{Path: &target.Path{Dir: dir}, stop: stop, ignoreExclusive: broken}
		cfg := Config{Groups: 1, Clients: 3, Duration: time.Hour, Workloads: []string{"overwrite", "create", "rename"}}
		var text bytes.Buffer
		if err := RunTargets(ctx, cfg, []*target.Target{{Name: "t", Files: files}}, &text); !errors.Is(err,
			context.Canceled) {
			t.Fatal(err)
		}

		h, err := history.Read(&text)
		if err != nil {
			t.Fatal(err)
		}

		verdicts := map[string]string{}
		for _, w := range checker.Check(h, checker.Config{}).Workloads {
			verdicts[w.Name] = w.Verdict
		}

		if verdicts["create"] != want || verdicts["overwrite"] != checker.Linearizable ||
			verdicts["rename"] != checker.Linearizable {
			t.Errorf("with the bug %v: %v", broken, verdicts)
		}
		if left, _ := os.ReadDir(dir); len(left) != 1 || left[0].Name() != "mine" {
			t.Errorf("the directory has %v", left)
		}
	}
}
