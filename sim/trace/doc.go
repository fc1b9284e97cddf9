// Package trace records a simulation for debugging: client operations, RPCs, faults, elections,
// crashes and restarts. A Recorder collects the events that pass a Filter. Timeline formats them as
// text, and Chrome as a file for Perfetto. Recording does not change the run's history.
//
// # Spans
//
// An event with a duration is a Span, which is stored when it ends. The client and server sides of
// an RPC are separate spans linked by Event.Flow. Each batch on the metadata stream is also
// recorded as an RPC. A crash ends all spans of its node.
//
// Memory is bounded: the recorder keeps only the most recent events and counts the dropped ones.
//
// # Debugging a failure
//
// Start at the violation and work backward to the client's operation, its RPCs, the leader at that
// time, and the active faults. Filtering by node and time usually leaves about a page.
package trace
