// Package accesstime collects reports of file reads from workers and clients, and logs them in the
// journal at a limited rate. Policies use the resulting access times to find unused files.
package accesstime

import (
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/proto"
)

// Limits on access reports. Each worker reports a given file only a few times a day, so the limits
// matter mainly when a large data set is first read.
const (
	accessesPerSecond = 8192
	maxAccesses       = 4 * accessesPerSecond // pending reports; workers resend those that do not fit
)

// accessStep is the number of files that one call to the evaluator looks up. Each call blocks
// mutations for a few milliseconds.
var accessStep = host.NewLimit("accesstime.accessStep", 64, 1)

// Recorder buffers access reports and logs them. A failover loses the last few seconds of reports.
type Recorder struct {
	*leadership.Epoch
	mu sync.Mutex
	// files holds the pending reports, at most maxAccesses. lost holds the IDs of the under-store
	// mounts for which a sender has dropped reports, without duplicates.
	files []*proto.FileAccess
	lost  []uint64
}

// New returns an empty Recorder.
func New(epoch *leadership.Epoch) *Recorder { return &Recorder{Epoch: epoch} }

// Report queues accesses and returns the length of the prefix of files that it accepted. lost lists
// the under-store mounts for which the sender dropped reports, and is always accepted.
func (a *Recorder) Report(files []*proto.FileAccess, lost []uint64) (taken int) {
	if len(files)+len(lost) == 0 {
		return 0
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	for _, id := range lost {
		if !slices.Contains(a.lost, id) && (id == 0 || a.State.Mounts().ByID(dfs.MountID(id)) != nil) {
			a.lost = append(a.lost, id)
		}
	}

	taken = min(len(files), maxAccesses-len(a.files))
	a.files = append(a.files, files[:taken]...)
	return taken
}

// Flush proposes up to accessesPerSecond reports, in small steps so that mutations can interleave.
// It does not wait for them to commit. The leader calls it once a second.
func (a *Recorder) Flush() {
	a.mu.Lock()
	now := a.files[:min(len(a.files), accessesPerSecond)]
	a.files = a.files[len(now):]
	if len(a.files) == 0 {
		a.files = nil
	}

	lost := a.lost
	a.lost = nil
	a.mu.Unlock()

	if len(lost) > 0 {
		a.Log.Warn(
			"access reports were dropped: policies will treat all files of these under-store mounts as recently read",
			"mounts", lost)
	}

	for len(now)+len(lost) > 0 {
		n := min(len(now), accessStep.On(a.Host))
		if _, err := a.Evaluator.NoteAccess(a.Ctx, now[:n], lost); err != nil {
			return // The epoch has ended, or the inode store is failing.
		}
		now, lost = now[n:], nil
	}
}
