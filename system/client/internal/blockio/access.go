package blockio

import (
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits on reporting to the master the reads that bypass the workers.
const (
	accessPause       = 10 * time.Second // the interval between reports
	accessesPerReport = 1000             // files per report
)

// accessReporter collects the files that were read without a worker, for reporting to the master. A
// goroutine sends the reports, and runs only while files are waiting.
type accessReporter struct {
	notes   access.Tracker
	running atomic.Bool
}

// NoteAccess records, without blocking, that a file was read without a worker's involvement, so
// that policies see it as in use. Unsent records are lost when the client closes.
func (c *Client) NoteAccess(s *dfs.FileStatus) {
	var ref pb.FileRef
	fillRef(&ref, s)
	c.core.noteAccess(&ref)
}

func (c *engine) noteAccess(file *pb.FileRef) {
	a := &c.accessed
	if !a.notes.Add(c.Host.Now(), file) {
		return
	}
	c.Counters.AccessesNoted.Add(1)
	if a.running.CompareAndSwap(false, true) {
		c.Host.Go("report-accesses", (&Client{c.As(c.Config.Identity), c}).reportAccesses)
	}
}

// reportAccesses sends the recorded accesses to the master until none are left. An access that is
// recorded just as it exits is sent when a later access starts the goroutine again.
func (c *Client) reportAccesses() {
	a := &c.core.accessed
	defer a.running.Store(false)

	for more := true; more; {
		if c.core.Host.Sleep(c.core.Context, accessPause) != nil {
			return
		}
		files, lost := a.notes.Next(accessesPerReport)
		note := &pb.Operation{Kind: &pb.Operation_NoteAccess{NoteAccess: &pb.NoteAccess{Files: files, Lost: lost}}}
		if result, err := c.Read(c.core.Context, note, session.Unary); err == nil {
			more = a.notes.Ack(int(result.AccessesAccepted), lost)
		}
	}
}
