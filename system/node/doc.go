// Package node builds processes from a configuration: a master, a worker, a job-worker, or a whole
// cluster in one process (Up). It owns the order of startup and shutdown, health probes and
// metrics.
//
// A process listens first, so that it fails early if its port is taken. It then opens its state and
// its HTTP server, and starts serving. If a step fails, Stop releases whatever was opened. Stop is
// idempotent and safe for concurrent use; its context bounds each wait, and everything is closed
// even after a timeout.
//
// No data depends on a clean shutdown. A killed process loses only unacknowledged work.
//
// The simulator does not use this package, which may therefore use the operating system directly.
package node
