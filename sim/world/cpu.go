package world

import (
	"strings"
	"time"
)

// Rough CPU costs for uncalibrated runs. They are based on the server CPU time of batched status
// requests, measured on 2026-11-25.
const (
	callCost       = 40 * time.Microsecond // per gRPC message
	perKiloByte    = 1200 * time.Nanosecond
	heartbeatCost  = 60 * time.Microsecond
	blockStreams   = "/forebay.v1.Blocks/"
	dataStreams    = "/forebay.v1.Data/"
	registerStream = blockStreams + "Register"
	bytesPerCharge = 1024

	// registerPerKiloByte is the CPU time that the master needs per KiB of a worker's block report.
	// It assumes files of one block (14 bytes each in the report) and a block map of 20 million
	// blocks. Files with 16 blocks cost five times as much per byte. The value is based on 0.70 µs
	// per block in BenchmarkTakeBatch of system/master (2026-11-25, on a loaded machine).
	registerPerKiloByte = 50 * time.Microsecond
)

// DefaultCPU is a rough CPUModel. It omits responses, client work, garbage collection and lock
// contention, so it shows where queues form but does not predict throughput.
func DefaultCPU(method string, bytes int) time.Duration {
	d := callCost
	if method == registerStream {
		return heartbeatCost + time.Duration(bytes)*registerPerKiloByte/bytesPerCharge
	}
	if strings.HasPrefix(method, blockStreams) {
		d = heartbeatCost
	}
	return d + time.Duration(bytes/bytesPerCharge)*perKiloByte
}

// chargeMessage charges the server the CPU time that World.CPU assigns to a stream message, before
// the handler sees the message. Messages on data streams are free. If World.Costs is set, only
// worker registrations are charged here, because the calibrated model does not cover them.
func (k *call) chargeMessage() error {
	n := k.x.server.node
	if n.w.CPU == nil || (n.w.Costs != nil && k.method != registerStream) || strings.HasPrefix(k.method, dataStreams) {
		return nil
	}
	return n.Compute(k.server, n.w.CPU(k.method, k.fromClient.last))
}
