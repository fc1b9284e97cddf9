package dataserver

// SetDecommissioning sets whether new writes are rejected. Writes in progress and reads are not
// affected.
func (s *Server) SetDecommissioning(decommissioning bool) { s.decommissioning.Store(decommissioning) }

// WritesStopped reports whether the worker is decommissioning and no write is in progress. If so,
// the store's changes include every block that was written.
//
// A write acquires its slot before it checks the flag, so a write that missed the flag is counted
// here.
func (s *Server) WritesStopped() bool { return s.decommissioning.Load() && s.writes.Held() == 0 }
