package dataserver

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/host"
)

// SetDecommissioning sets whether new writes are rejected. Writes in progress and reads are not
// affected.
func (s *Server) SetDecommissioning(decommissioning bool) { s.decommissioning.Store(decommissioning) }

// WritesStopped reports whether the worker is decommissioning and no write is in progress. If so,
// the block store's pending changes include every block that was written.
func (s *Server) WritesStopped() bool { return s.decommissioning.Load() && !s.writing() }

// writing reports whether a client's write is in progress. A write is admitted before it checks
// whether writes are rejected, so one that began just before the rejections is seen here.
func (s *Server) writing() bool { return s.writes.Held() > 0 || s.Prepared.Awaited() }

// drainPoll is how often Drain checks for writes in progress.
const drainPoll = 20 * time.Millisecond

// Drain rejects all further writes, and waits until those in progress have been committed or
// abandoned, or are stuck on a stalled tier. It returns ctx.Err() if ctx ends first. Reads are not
// affected.
func (s *Server) Drain(ctx context.Context) error {
	s.draining.Store(true)
	for s.writes.Held() > s.stuckWrites.Load() || s.Prepared.Awaited() {
		probeDrainWaits.Reached(s.h)
		if err := s.h.Sleep(ctx, drainPoll); err != nil {
			return err
		}
	}
	return nil
}

var probeDrainWaits = host.NewProbe("a stopping worker waits for a write")
