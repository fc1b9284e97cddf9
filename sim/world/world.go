// Package world simulates machines, their disks and the network between them. Each Node implements
// host.Host, so masters, workers and clients run on it unmodified.
//
// A World has one scheduler (package sched) and any number of nodes. A node listens on "name:port".
// Net provides partitions, message loss and slow links.
//
// # RPCs
//
// A connection is established by its first call, and consists of one ordered pipe in each
// direction. Each call sends a header, which starts a handler goroutine on the server, and ends
// with a status. Messages are serialized, so the endpoints share no memory except large, read-only
// responses. A call ends at the client when its status arrives, its context ends or the connection
// breaks; the last two also cancel the handler.
//
// # Crashes
//
// Crash kills the node's goroutines, discards part of its unsynced writes, and resets its
// connections. Restart starts a new incarnation of the process on the remaining disk. Sessions,
// servers and datagrams belong to one incarnation and never affect a later one. Call Crash and
// Restart from a timer callback or outside Run; network and clock faults may be changed from
// anywhere.
//
// # Time and determinism
//
// Disk operations are charged with sched.Spend, because they may run under a lock. The network and
// the cores make goroutines block. Each resource is modeled by the time at which it becomes free.
//
// A run depends only on its seed. Each node, each disk, each buggify point and the network has its
// own random stream (see package random), so a change in one does not disturb the others.
package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/sim/memfs"
	"github.com/forebay/forebay/sim/random"
	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/system/host"
)

// World is a set of nodes that share a virtual clock. It needs no lock, because the scheduler runs
// one goroutine at a time. Memory exhaustion is not modeled.
type World struct {
	Sched        *sched.Scheduler
	Net          *Net
	CPU          CPUModel // if nil, requests cost no CPU time
	costsRng     *rand.Rand
	Costs        Costs // if not nil, replaces CPU; set it before creating nodes
	CopyMessages bool  // serialize large responses too; for tests
	seed         uint64
	nodes        map[string]*Node
	order        []*Node // in creation order

	observer Observer // may be nil
	calls    uint64
	hooks    hookState
}

// New returns an empty world whose behavior is determined by seed.
func New(seed uint64) *World {
	w := &World{Sched: sched.New(seed), seed: seed, nodes: map[string]*Node{}}
	w.Net = newNet(w)
	w.hooks.streams.Seed = w.stream("buggify points").Uint64()
	return w
}

// stream returns the random stream with the given name, from its start.
func (w *World) stream(name string) *rand.Rand { return random.New(w.seed, name) }

// Close kills all simulated goroutines, which otherwise leak. It must be called outside Run, and
// the world must not be used afterwards.
func (w *World) Close() { w.Sched.Teardown() }

// Nodes returns the nodes in creation order.
func (w *World) Nodes() []*Node { return w.order }

// Locality implements host.Host.
func (n *Node) Locality() (machine, zone string) { return n.name, n.nic.zone }

// Zone returns the node's zone.
func (n *Node) Zone() string { return n.nic.zone }

// Node is a machine that runs one process. The disk, NIC, cores and clock survive a crash. The
// process's goroutines, random source and servers do not.
type Node struct {
	w           *World
	name        string
	nic         *nic
	disk        *disk
	on          *Machine
	used        time.Duration // total CPU time
	requests    int64         // see Requests
	queue       time.Duration // longest wait for a core since the last call of LongestQueue
	busyUntil   time.Duration // when all charged work is done
	idle        time.Duration // idle is the longest idle period since the node was last charged Costs.Idle.
	cpuFactor   float64       // multiplies all CPU time
	clock       clock
	incarnation int // incremented on each start

	group   *sched.Group
	rng     *rand.Rand
	servers map[string]*server // keyed by address
	ports   int
}

var _ host.Host = (*Node)(nil)

// Defaults of NodeConfig.
const (
	defaultCores       = 4
	defaultNICBytes    = 1.25e9 // 10 Gbit/s
	firstEphemeralPort = 40_000
)

// NodeConfig describes a machine. Zero values select the defaults. Two nodes are in the same rack
// only if both Rack and Zone are equal.
type NodeConfig struct {
	Rack  string   // see Topology
	Zone  string   // see Topology
	Cores int      // number of CPU cores
	On    *Machine // if not nil, the shared machine whose cores and disk the node uses
	NIC   float64  // bytes per second in each direction; negative means unlimited
	Disk  DiskConfig
}

// NewNode adds a running node. It panics if the name is taken.
func (w *World) NewNode(name string, cfg NodeConfig) *Node {
	if w.nodes[name] != nil {
		panic(fmt.Sprintf("world: duplicate node %q", name))
	}
	if cfg.Cores <= 0 {
		cfg.Cores = defaultCores
	}

	shared := cfg.On != nil
	if !shared {
		cfg.On = NewMachine(cfg.Cores)
	}

	if cfg.NIC == 0 {
		cfg.NIC = defaultNICBytes
	}

	n := &Node{w: w, name: name, on: cfg.On, cpuFactor: 1}
	n.nic = &nic{node: name, rack: cfg.Rack, zone: cfg.Zone, rate: cfg.NIC}
	n.disk = newDisk(n, cfg.Disk, shared)
	w.nodes[name] = n
	w.order = append(w.order, n)
	n.begin()
	return n
}

// begin starts a new process on the node. The process gets a new random source, so that it does not
// repeat the choices of its predecessor.
func (n *Node) begin() {
	n.incarnation++
	n.group = n.w.Sched.NewGroup(n.name)
	n.rng = n.w.stream(n.name + "#" + strconv.Itoa(n.incarnation))
	n.servers = map[string]*server{}
}

// Name returns the node's name, which is the host part of its addresses.
func (n *Node) Name() string { return n.name }

// Alive reports whether the node's process is running or paused.
func (n *Node) Alive() bool { return !n.group.Dead() }

// Now implements host.Host.
func (n *Node) Now() time.Time {
	return time.Unix(sched.Epoch, 0).Add(n.w.Sched.Elapsed() + n.Skew())
}

// Sleep implements host.Host.
func (n *Node) Sleep(ctx context.Context, d time.Duration) error {
	return n.w.Sched.Sleep(ctx, n.clock.span(d))
}

// Go implements host.Host.
func (n *Node) Go(name string, task func()) { n.group.Go(name, n.delayed(task)) }

// NewEvent implements host.Host.
func (n *Node) NewEvent() host.Event {
	if n.w.Costs != nil {
		return &queuedEvent{n.w.Sched.NewEvent(), n}
	}
	return n.w.Sched.NewEvent()
}

// WithCancel implements host.Host.
func (n *Node) WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	return n.w.Sched.WithCancel(ctx)
}

// WithTimeout implements host.Host.
func (n *Node) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	span := n.clock.span(d)
	return n.w.Sched.WithTimeout(ctx, n.Now().Add(d-span), span)
}

// Rand implements host.Host.
func (n *Node) Rand() *rand.Rand { return n.rng }

// FS returns the node's disk.
func (n *Node) FS() vfs.FS { return n.disk }

// FileSystem implements host.Host.
func (n *Node) FileSystem() host.FileSystem { return n.disk }

// Compute queues for a core and uses it for d. If ctx ends first, Compute returns early but the
// core stays reserved.
func (n *Node) Compute(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	n.catchUp()
	return n.Sleep(ctx, n.core(n.w.Sched.Elapsed(), d))
}

// core reserves d of CPU time for work that arrives at time at, and returns how long it takes to
// finish.
func (n *Node) core(at, d time.Duration) time.Duration {
	d = n.scaled(d)
	took := d + n.w.vary(n.on.core(at, d)-d, n.on.QueueSpread)
	n.idle = max(n.idle, at-n.busyUntil)
	n.busyUntil = max(n.busyUntil, at+took)
	n.queue = max(n.queue, took-d)
	n.used += d
	return took
}

// ScaleCPU multiplies the CPU time of all the node's later work by factor. Calls accumulate, so
// ScaleCPU(1/factor) undoes the change.
func (n *Node) ScaleCPU(factor float64) { n.cpuFactor *= factor }

func (n *Node) scaled(d time.Duration) time.Duration { return time.Duration(float64(d) * n.cpuFactor) }

// Queue returns how long new work would wait for a core.
func (n *Node) Queue() time.Duration {
	return time.Duration(max(0, slices.Min(n.on.cores)-int64(n.w.Sched.Elapsed())))
}

// LongestQueue returns the longest wait for a core since the previous call.
func (n *Node) LongestQueue() time.Duration {
	longest := n.queue
	n.queue = 0
	return longest
}

// Cores returns the number of cores of the node's machine.
func (n *Node) Cores() int { return len(n.on.cores) }

// Crash kills the node's process, resets its connections, and may lose its unsynced writes. It must
// not be called from a simulated goroutine; use a timer.
//
// Goroutines are killed first, so that none observes the broken connections or writes to the
// crashed disk.
func (n *Node) Crash() {
	if !n.Alive() {
		return
	}
	n.endProcess()
	n.disk.crash()
}

// Kill is like Crash, but the machine keeps running, as after SIGKILL. The disk keeps all writes,
// and the deferred calls of the killed goroutines do not change it.
func (n *Node) Kill() {
	if !n.Alive() {
		return
	}

	contents := n.disk.mem.Clone()
	n.endProcess()
	n.disk.mem = contents
	n.disk.FS = contents
}

func (n *Node) endProcess() {
	n.w.Note(n.name, "process", "crashes")
	n.group.Kill()
	n.group.Retire()

	for _, s := range n.servers {
		// Peers may still refer to s, so drop its services to let them be garbage collected.
		s.dead, s.methods = true, nil
	}

	n.w.Net.reset(n)
	n.servers = map[string]*server{}
}

// Wipe gives a crashed node an empty disk. Injected disk faults remain.
func (n *Node) Wipe() { n.SwapDisk(memfs.New()) }

// SwapDisk replaces the disk contents of a crashed node and returns the previous contents.
func (n *Node) SwapDisk(contents *memfs.FS) *memfs.FS {
	if n.Alive() {
		panic(fmt.Sprintf("world: node %q is alive, and its disk is in use", n.name))
	}

	previous := n.disk.mem
	n.disk.mem = contents
	n.disk.FS = contents
	n.disk.renames = nil

	if names, _ := contents.List(""); len(names) == 0 {
		n.w.Note(n.name, "disk", "disk is empty")
	} else {
		n.w.Note(n.name, "disk", "disk is replaced")
	}
	return previous
}

// CopyDisk returns a snapshot of what is synced on the node's disk.
func (n *Node) CopyDisk() *memfs.FS { return n.disk.mem.Synced() }

// CloneDisk is like CopyDisk, but includes what is not synced.
func (n *Node) CloneDisk() *memfs.FS { return n.disk.mem.Clone() }

// Restart starts a new incarnation of a crashed node on its existing disk. The caller must start
// the node's services again.
func (n *Node) Restart() {
	if n.Alive() {
		panic(fmt.Sprintf("world: node %q is alive", n.name))
	}
	n.begin()
	n.w.Note(n.name, "process", "restarts, incarnation "+strconv.Itoa(n.incarnation))
}

// Stream returns a random source for a model outside this package. It depends only on the world's
// seed and on purpose, which must be unique.
func (w *World) Stream(purpose string) *rand.Rand { return w.stream("model: " + purpose) }
