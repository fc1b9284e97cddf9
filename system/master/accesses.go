package master

import (
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Bounds of what the leader takes in of files that are read. One that is read a thousand times a second is told of a few times a day by each who
// serves it, so that this is for the first hours of a day's work.
const (
	accessesPerSecond = 8192
	maxAccesses       = 4 * accessesPerSecond // that wait; who has more to tell keeps it
	accessStep        = 64                    // files that are looked up while no mutation is evaluated: a few milliseconds when none of them is in memory
)

// accesses are notes of files that were read, on their way into the journal. A leader that falls loses those of a few seconds; the files
// are told of again when they are read again.
type accesses struct {
	l  *leadership
	mu sync.Mutex
	// files are at most maxAccesses, lost at most as many as there are mounts.
	files []*proto.FileAccess
	lost  []uint64
	// former is when a worker of an older release was last heard, to the hour.
	former time.Time
}

// reported takes in notes, and tells how many of the files. All lost mounts are taken: nobody else may forget them.
func (a *accesses) reported(files []*proto.FileAccess, lost []uint64) (taken int) {
	if len(files)+len(lost) == 0 {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range lost {
		if !slices.Contains(a.lost, id) && (id == 0 || a.l.m.machine.Mounts().ByID(dfs.MountID(id)) != nil) {
			a.lost = append(a.lost, id)
		}
	}
	taken = min(len(files), maxAccesses-len(a.files))
	a.files = append(a.files, files[:taken]...)
	return taken
}

// log has the first of the notes logged, in steps that let mutations in between. It is called once a second and waits for nothing: the next call's
// notes are behind these.
func (a *accesses) log() {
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
		a.l.m.log.Warn("files were read of which nobody could tell, or workers are of an older release: policies that ask for unread files take all of these mounts for read", "mounts", lost)
	}
	for len(now)+len(lost) > 0 {
		n := min(len(now), accessStep)
		if _, err := a.l.e.NoteAccess(a.l.ctx, now[:n], lost); err != nil {
			return // the leadership is over, or its store fails
		}
		now, lost = now[n:], nil
	}
}
