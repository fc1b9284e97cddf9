package world

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestKillKeepsUnsyncedWrites checks that a killed process leaves its unsynced writes and
// truncations on the disk, and that its deferred calls change nothing.
func TestKillKeepsUnsyncedWrites(t *testing.T) {
	w := New(1)
	defer w.Close()

	n := w.NewNode("n", NodeConfig{})
	n.Go("writer", func() {
		f, _ := n.FS().OpenReadWrite("file", vfs.WriteCategoryUnspecified)
		defer func() { _, _ = f.WriteAt([]byte("deferred"), 0) }()

		_, _ = f.Write([]byte("unsynced"))
		for _, length := range []int64{2, 4} {
			_ = f.(interface{ Truncate(int64) error }).Truncate(length)
		}
		_ = n.Sleep(context.Background(), time.Hour)
	})

	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}

	n.Kill()
	n.Restart()
	f, err := n.FS().Open("file")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(f); string(got) != "un\x00\x00" {
		t.Errorf("the file holds %q, %v", got, err)
	}
}
