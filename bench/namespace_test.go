//go:build e2e

package bench

import (
	"io"
	"testing"

	"github.com/forebay/forebay/bench/namespace"
	"github.com/forebay/forebay/system/testenv"
)

// TestImportSurvivesFailover kills the leader of three real masters once an import has logged its
// first table, and checks that the next leader ends with the whole tree.
func TestImportSurvivesFailover(t *testing.T) {
	ctx := t.Context()
	c, err := namespace.Start(ctx,
		namespace.Config{Binary: testenv.Forebay(t), Dir: t.TempDir(), Masters: 3, Progress: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	tree, err := namespace.NewTree(300_000, false)
	if err != nil {
		t.Fatal(err)
	}

	killed := false
	_, err = c.Import(ctx, tree, func(files int64) error {
		if leader := c.Leader(ctx); leader != nil && files > 0 && !killed {
			t.Logf("killing %s after %d files", leader.Name, files)
			leader.Kill()
			killed = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := c.Verify(ctx, tree, 2000); err != nil {
		t.Error(err)
	}
}
