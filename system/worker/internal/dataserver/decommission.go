package dataserver

// SetDecommissioning sets whether new writes are rejected. Writes in progress and reads are not
// affected.
func (s *Server) SetDecommissioning(decommissioning bool) { s.decommissioning.Store(decommissioning) }

// WritesStopped reports whether the worker is decommissioning and no write is in progress. If so,
// the block store's pending changes include every block that was written.
//
// A write acquires the s.writes semaphore before it checks s.decommissioning. A write that was
// admitted just before decommissioning began is therefore seen here as in progress.
func (s *Server) WritesStopped() bool {
	return s.decommissioning.Load() && s.writes.Held() == 0 && !s.Prepared.Awaited()
}
