package prepared

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// uncommitted is a write that the leader never asks about.
type uncommitted struct {
	ufs.Writer
	aborted bool
}

func (w *uncommitted) Prepare(context.Context) (string, error) { return "", nil }
func (w *uncommitted) Abort()                                  { w.aborted = true }

// TestFullShareSparesOtherMounts checks that a mount makes room by discarding only its own writes.
func TestFullShareSparesOtherMounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable(&host.Real{})
		defer table.Close()

		add := func(mount dfs.MountID) *uncommitted {
			w := new(uncommitted)
			if _, err := table.Add(t.Context(), Write{Writer: w, Mount: mount, Length: maxCostBytes}); err != nil {
				t.Fatal(err)
			}
			return w
		}

		other, own := add(1), add(2)
		for range maxHeldBytes / maxCostBytes {
			add(2)
		}
		if !own.aborted || other.aborted {
			t.Errorf("discarded the mount's own write: %v, and the other mount's: %v", own.aborted, other.aborted)
		}
	})
}
