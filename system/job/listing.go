package job

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// Size limits of one task, and of the set of tasks that one directory scan (a Listing) produces. A
// task is large enough to amortize the cost of leasing it, and small enough to repeat cheaply if
// its executor dies.
const (
	TaskBytes    = 256 << 20 // A larger file gets a task of its own.
	listingBytes = 256 << 10 // total length of the paths in a listing's tasks
)

// ListingTasks is the number of tasks at which a listing is full.
var ListingTasks = host.NewLimit("job.ListingTasks", 64, 1)

// TaskFiles is the number of entries at which a task is complete.
var TaskFiles = host.NewLimit("job.TaskFiles", 1000, 1)

// Listing groups the entries of a directory walk into tasks, each of which covers a range of paths.
// Each range starts right after the previous range, so a file that is later created between two
// listed files is still processed.
type Listing struct {
	h     host.Host
	next  *proto.JobRange // the end of the last complete task
	tasks []*proto.JobTask
	open  *proto.JobTask // the task being filled, or nil
	items int            // number of entries in the open task, including directories
	bytes int            // total length of the paths in tasks
}

// NewListing returns a listing that continues at from.
func NewListing(h host.Host, from *proto.JobRange) *Listing {
	return &Listing{h: h, next: &proto.JobRange{Root: from.GetRoot(), After: from.GetAfter()}}
}

// Add adds the next entry of the walk. It reports whether the listing is full, in which case the
// walk must stop.
func (l *Listing) Add(s *dfs.FileStatus) (enough bool) {
	if l.open == nil {
		l.open = &proto.JobTask{Range: &proto.JobRange{Root: l.next.Root, After: l.next.After}}
		l.items = 0
	}

	l.open.Range.Last = string(s.Path)
	l.items++
	if !s.IsDir() {
		l.open.Files++
		l.open.Bytes += s.Length
	}
	if l.items >= TaskFiles.On(l.h) || l.open.Bytes >= TaskBytes {
		l.Cut()
	}
	return len(l.tasks) >= ListingTasks.On(l.h) || l.bytes >= listingBytes
}

// Cut completes the current task.
func (l *Listing) Cut() {
	if l.open != nil {
		l.tasks = append(l.tasks, l.open)
		l.bytes += len(l.open.Range.After) + len(l.open.Range.Last)
		l.next.After = l.open.Range.Last
		l.open = nil
	}
}

// NextRoot moves on to the next of the job's starting paths (its roots). A task never spans two
// roots.
func (l *Listing) NextRoot() {
	l.Cut()
	l.next = &proto.JobRange{Root: l.next.Root + 1}
}

// Found ends the listing, and returns its tasks and the start of the next listing.
func (l *Listing) Found() (tasks []*proto.JobTask, next *proto.JobRange) {
	l.Cut()
	return l.tasks, l.next
}
