// Package model defines the cost model of a calibrated machine: the costs of messages, operations,
// journal entries, disks and under stores, as measured by forebay-lab calibrate. It reads and
// writes model files and implements world.Costs. Package bench/fidelity produces models, and
// package cluster applies them.
//
// # Costs
//
// CPU time is charged to the node that does the work: per message at each end, per operation in a
// batch, per listing entry, per journal entry, and per request to a local under store. Network
// latency, syncs and disk writes are modeled as waits that use no CPU.
//
// # Limitations
//
// The model omits garbage collection, lock and memory contention, and kernel caches. Message costs,
// run-queue waits and syncs vary randomly, but there are no occasional stalls, so high percentiles
// are underestimated.
//
// # Changing the format
//
// Increment Version when the meaning of a parameter changes. A new parameter must be charged here,
// validated in file.go, and fitted by a calibration stage; otherwise it keeps its initial guess.
package model

import (
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// Version is the format version of model files. Other versions are rejected.
const Version = 3

// Model is the content of a model file. Times are in nanoseconds. They are CPU time unless the JSON
// key contains "Wait".
type Model struct {
	Version int       `json:"version"`
	Commit  string    `json:"commit"` // the commit that was measured
	Time    time.Time `json:"time"`
	Machine Machine   `json:"machine"`

	Cores int `json:"cores"` // per machine
	// Slack is the overhead of context switches and the kernel, as a fraction of the CPU work; see
	// world.Machine.
	Slack float64 `json:"slack"`
	// QueueSpread is the random variation of the wait for a core; see world.Machine.
	QueueSpread float64 `json:"queueSpread"`
	// SpinShare is the fraction of a message's cost that threads spend spinning; see world.Costs.
	SpinShare float64 `json:"spinShare"`
	LatencyNs float64 `json:"latencyWaitNs"`
	WakeupNs  float64 `json:"wakeupNs"`    // cost of waking a goroutine
	StartNs   float64 `json:"startWaitNs"` // delay before a new goroutine runs
	// StartShare is the fraction of the current run-queue wait that a new goroutine waits in
	// addition to StartNs.
	StartShare float64 `json:"startQueueShare"`
	IdleNs     float64 `json:"idleNs"`  // cost of receiving a message while idle
	SleepNs    float64 `json:"sleepNs"` // added to IdleNs after a long idle period
	// Standard deviation of the logarithm of message costs.
	MessageSpread float64              `json:"messageSpread"`
	Methods       map[string]Method    `json:"methods"` // keyed by full method name; "other" is the default
	Operations    map[string]Operation `json:"operations"`
	Journal       Journal              `json:"journal"`
	Disk          Disk                 `json:"disk"`
	Store         Store                `json:"store"`
}

// Machine describes the machine that was measured.
type Machine struct {
	CPU    string `json:"cpu"`
	Memory string `json:"memory"`
	Kernel string `json:"kernel"`
	Go     string `json:"go"`
}

// Method is the cost of an RPC method at the client and at the server.
type Method struct {
	Client End `json:"client"`
	Server End `json:"server"`
}

// End is the cost of an RPC at one endpoint.
type End struct {
	CallNs    float64 `json:"callNs"`    // per stream opened
	MessageNs float64 `json:"messageNs"` // per message sent or received
	KiBNs     float64 `json:"kibNs"`     // per KiB of message
}

// Operation is the cost of one namespace operation, in addition to the cost of its message. The
// entry costs apply to each listing entry in the response.
type Operation struct {
	ClientNs      float64 `json:"clientNs"`
	ServerNs      float64 `json:"serverNs"`
	ClientEntryNs float64 `json:"clientEntryNs"`
	ServerEntryNs float64 `json:"serverEntryNs"`
}

// Journal holds the costs of the masters' journal.
type Journal struct {
	EntryNs float64 `json:"entryNs"`
	SyncNs  float64 `json:"syncWaitNs"`
}

// Disk holds the costs of a disk. Reads are assumed to hit the page cache and are included in the
// method costs.
type Disk struct {
	CreateNs   float64 `json:"createNs"`
	WriteKiBNs float64 `json:"writeKiBNs"`
	SyncCPUNs  float64 `json:"syncNs"`
	SyncNs     float64 `json:"syncWaitNs"` // SyncNs is the median duration of a sync.
	// SyncSpread is the standard deviation of the logarithm of sync durations. It also applies to
	// syncs of the journal and the under store.
	SyncSpread     float64 `json:"syncSpread"`
	BytesPerSecond float64 `json:"writeBytesPerSecond"`
}

// Store holds the costs of an under store on the machine's local file system.
type Store struct {
	OpenNs     float64 `json:"openNs"`
	ReadKiBNs  float64 `json:"readKiBNs"`
	WriteNs    float64 `json:"writeNs"` // per file created and committed
	WriteKiBNs float64 `json:"writeKiBNs"`
	CommitNs   float64 `json:"commitWaitNs"`   // fixed time per commit
	FlushKiBNs float64 `json:"flushKiBWaitNs"` // disk time per KiB committed
}

// Other is the key of the default entry in Methods and Operations.
const Other = "other"

// end returns the cost of a method at the server or at the client.
func (m *Model) end(name string, server bool) End {
	x, ok := m.Methods[name]
	if !ok {
		x = m.Methods[Other]
	}
	if server {
		return x.Server
	}
	return x.Client
}

// operation returns the cost of an operation kind, falling back to Other.
func (m *Model) operation(kind string) Operation {
	if x, ok := m.Operations[kind]; ok {
		return x
	}
	return m.Operations[Other]
}

// Wakeup implements world.Costs.
func (m *Model) Wakeup() time.Duration { return time.Duration(m.WakeupNs) }

// Start implements world.Costs.
func (m *Model) Start(queue time.Duration) time.Duration {
	return time.Duration(m.StartNs + m.StartShare*float64(queue))
}

// Idle implements world.Costs.
func (m *Model) Idle(idle time.Duration) time.Duration {
	if idle < sleepAfter {
		return time.Duration(m.IdleNs)
	}
	return time.Duration(m.IdleNs + m.SleepNs)
}

// sleepAfter is the idle time after which a process is expensive to wake. By then the process's
// threads have stopped spinning, and the hypervisor has descheduled the virtual CPU (KVM polls for
// 200 µs first; see halt_poll_ns).
const sleepAfter = 350 * time.Microsecond

// Spread implements world.Costs.
func (m *Model) Spread() float64 { return m.MessageSpread }

// Spin implements world.Costs.
func (m *Model) Spin() float64 { return m.SpinShare }

// Message implements world.Costs.
func (m *Model) Message(x world.Message) time.Duration {
	e := m.end(x.Method, x.Server)
	if x.Body == nil {
		return time.Duration(e.CallNs)
	}

	ns := e.MessageNs + e.KiBNs*float64(x.Bytes)/1024
	switch body := x.Body.(type) {
	case *proto.OperationBatch:
		for _, op := range body.Operations {
			if c := m.operation(Kind(op)); x.Server {
				ns += c.ServerNs
			} else {
				ns += c.ClientNs
			}
		}
	case *proto.ResultBatch:
		for _, r := range body.Results {
			if c := m.operation(List); x.Server {
				ns += c.ServerEntryNs * float64(entriesOf(r))
			} else {
				ns += c.ClientEntryNs * float64(entriesOf(r))
			}
		}
	case *proto.ReadManifestResponse:
		ns += m.manifestNs(body, x.Server)
	case *proto.ResolveRequest:
		ns += m.operation(Other).ServerNs * float64(len(body.Operations))
	}
	return time.Duration(ns)
}

// entriesOf returns the number of entries in a page of a listing. Those of a shared page are
// already encoded, as unknown fields. Calibration measures such pages.
func entriesOf(r *proto.Result) int {
	entries := len(r.Entries)
	for encoded := r.ProtoReflect().GetUnknown(); len(encoded) > 0; entries++ {
		_, _, n := protowire.ConsumeField(encoded)
		encoded = encoded[n:]
	}
	return entries
}

// Estimated costs of a dataset snapshot's manifest chunks, which calibration does not measure.
const (
	verifyKiBNs = 5000 // to hash and validate a chunk
	proofNs     = 1000 // to compute the membership proof of one entry
)

// manifestNs returns the cost of reading a chunk like a small file, verifying it and, at the
// server, proving its entries.
func (m *Model) manifestNs(r *proto.ReadManifestResponse, server bool) float64 {
	read := m.end(proto.Data_Read_FullMethodName, server)
	ns := read.CallNs + (read.KiBNs+verifyKiBNs)*float64(len(r.Data))/1024
	if server {
		ns += proofNs * float64(len(r.Proofs)/security.ProofBytes)
	}
	return ns
}

// Operation kinds that are calibrated separately.
const (
	Status   = "status"
	List     = "list"
	Create   = "create"
	Complete = "complete"
	Mkdir    = "mkdir"
)

// Kind returns the key of op in Model.Operations.
func Kind(op *proto.Operation) string {
	switch op.Kind.(type) {
	case *proto.Operation_GetStatus:
		return Status
	case *proto.Operation_ListStatus:
		return List
	case *proto.Operation_CreateFile:
		return Create
	case *proto.Operation_CompleteFile:
		return Complete
	case *proto.Operation_MakeDirectory:
		return Mkdir
	}
	return Other
}

// NewMachine returns a simulated machine with the given number of the model's cores.
func (m *Model) NewMachine(cores int) *world.Machine {
	on := world.NewMachine(cores)
	on.Slack, on.QueueSpread = m.Slack, m.QueueSpread
	return on
}

// DiskConfig returns the model's disk configuration. Operations that should cost nothing get a cost
// of one nanosecond, because zero would select the default cost.
func (m *Model) DiskConfig() world.DiskConfig {
	return world.DiskConfig{
		Rate: m.Disk.BytesPerSecond, ReadRate: 1e15, Op: 1, Sync: max(time.Duration(m.Disk.SyncNs), 1),
		Spread: m.Disk.SyncSpread, GroupCommit: true,
		CPU: world.DiskCPU{
			Create: time.Duration(m.Disk.CreateNs), KiB: time.Duration(m.Disk.WriteKiBNs),
			Sync: time.Duration(m.Disk.SyncCPUNs),
		},
	}
}

// Topology returns a topology with the measured latency between all nodes.
func (m *Model) Topology() world.Topology {
	d := time.Duration(m.LatencyNs)
	return world.Topology{Rack: d, Zone: d, Far: d}
}
