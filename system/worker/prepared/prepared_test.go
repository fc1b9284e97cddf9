package prepared

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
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
		for range maxHeldBytes.Default / maxCostBytes {
			add(2)
		}
		if !own.aborted || other.aborted {
			t.Errorf("discarded the mount's own write: %v, and the other mount's: %v", own.aborted, other.aborted)
		}
	})
}

// succeeding is a write whose commit succeeds.
type succeeding struct{ uncommitted }

func (*succeeding) Commit(context.Context, ufs.CommitOptions) (ufs.Entry, error) {
	return ufs.Entry{Fingerprint: "new"}, nil
}

// TestCommitLeavesOnlyResult checks that a repeated request is answered without the write's state.
func TestCommitLeavesOnlyResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable(&host.Real{})
		defer table.Close()

		id, err := table.Add(t.Context(), Write{Writer: new(succeeding), Length: 1})
		if err != nil {
			t.Fatal(err)
		}
		state := weak.Make(table.held[id])

		request := &proto.CommitRequest{Prepared: id, File: &proto.FileRef{Length: 1}}
		for i, want := range []string{"", "new", "new"} { // The first call only gets a permit.
			response, err := table.Commit(t.Context(), request)
			if err != nil || response.Committed.GetFingerprint() != want {
				t.Fatalf("call %d: got %v, %v, want the fingerprint %q", i, response, err, want)
			}
			request.Permit = response.Permit
		}

		synctest.Wait()
		runtime.GC()
		if state.Value() != nil {
			t.Error("the table keeps the entry of a committed write")
		}

		request.File.Length = 2
		if _, err := table.Commit(t.Context(), request); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("a request for another file: got %v, want NotFound", err)
		}
	})
}
