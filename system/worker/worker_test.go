package worker_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
	"github.com/forebay/forebay/system/worker/workertest"
)

const mib = workertest.MiB

// master is a minimal in-memory master with leases, a block map, commands and mounts.
type master struct {
	proto.UnimplementedBlocksServer
	address string

	mu              sync.Mutex
	leader          string // address of the leader, if this is a follower
	lease           uint64
	worker          *proto.WorkerInfo
	held            map[dfs.BlockID]bool // true if the block is unpersisted
	batches         int
	early           int // number of files received in the first message of a registration
	commands        []*proto.WorkerCommand
	sent            int    // commands sent in the last response
	sequence        uint64 // responses sent under this lease
	results         []*proto.PersistResult
	mounts          []*proto.Mount
	beats           int
	refused         int  // number of added files in rejected heartbeats, with or without blocks
	failNextChange  bool // fail the next heartbeat that adds blocks, without applying it
	decommissioning bool
	writesStopped   bool // value of WritesStopped in the last heartbeat
	accessCapacity  int  // how many more file accesses are accepted
	accessed        []*proto.FileAccess
}

func startMaster(t *testing.T) *master {
	m := &master{held: map[dfs.BlockID]bool{}}
	server, err := host.NewReal().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	proto.RegisterBlocksServer(server, m)
	server.Serve()
	m.address = server.Addr()
	t.Cleanup(func() { workertest.Stop(server) })
	return m
}

func (m *master) notLeader() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.leader == "" {
		return nil
	}
	return rpc.ToStatus(&dfs.Error{Kind: dfs.NotLeader, Op: "heartbeat", Leader: m.leader})
}

func (m *master) Identify(context.Context, *proto.IdentifyRequest) (*proto.IdentifyResponse, error) {
	return &proto.IdentifyResponse{Cluster: &proto.Cluster{Id: 1, Generation: 1}}, m.notLeader()
}

func (m *master) Register(stream grpc.BidiStreamingServer[proto.RegisterRequest, proto.RegisterResponse]) error {
	if err := m.notLeader(); err != nil {
		return err
	}

	for first := true; ; first = false {
		q, err := stream.Recv()
		if err != nil {
			return err
		}

		m.mu.Lock()
		if first {
			m.lease++
			m.sequence, m.sent = 0, 0
			m.worker = q.Worker
			m.held = map[dfs.BlockID]bool{}
			m.batches = 0
			m.early += len(q.Files)
		}

		if len(q.Files) > 0 { // A slow worker also sends empty messages, to stay live.
			m.batches++
		}
		m.applyReport(q.Files, true)
		lease := m.lease
		m.mu.Unlock()

		if err := stream.Send(&proto.RegisterResponse{Lease: lease}); err != nil || q.Last {
			return err
		}
	}
}

func (m *master) applyReport(files []*proto.CachedFile, added bool) {
	for _, f := range files {
		for _, index := range f.Blocks {
			id := dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}, Index: index}
			if added {
				m.held[id] = f.Unpersisted
			} else {
				delete(m.held, id)
			}
		}
	}
}

func (m *master) Heartbeat(ctx context.Context, q *proto.HeartbeatRequest) (*proto.HeartbeatResponse, error) {
	if err := m.notLeader(); err != nil {
		m.with(func() { m.refused += len(q.Added) })
		return nil, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if q.Lease != m.lease {
		return &proto.HeartbeatResponse{Register: true}, nil
	}

	if m.failNextChange && countBlocks(q.Added) > 0 {
		m.failNextChange = false
		// The worker's master client does not retry this kind of error, so the heartbeat fails.
		return nil, rpc.ToStatus(dfs.Errorf(dfs.Unknown, "heartbeat", "", "injected failure"))
	}

	m.beats++
	m.writesStopped = q.WritesStopped
	taken := min(m.accessCapacity, len(q.Accessed))
	m.accessCapacity -= taken
	m.accessed = append(m.accessed, q.Accessed[:taken]...)
	m.applyReport(q.Removed, false)
	m.applyReport(q.Added, true)
	m.results = append(m.results, q.Persisted...)
	if q.AckedSequence == m.sequence {
		m.commands, m.sent = m.commands[m.sent:], 0
	}

	m.sequence, m.sent = m.sequence+1, len(m.commands)
	return &proto.HeartbeatResponse{
		Commands: m.commands, Sequence: m.sequence, Decommissioning: m.decommissioning, AccessesTaken: int32(taken),
	}, nil
}

func (m *master) Mounts(ctx context.Context, q *proto.MountsRequest) (*proto.MountsResponse, error) {
	if err := m.notLeader(); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return &proto.MountsResponse{Mounts: m.mounts}, nil
}

// with runs f under the master's lock.
func (m *master) with(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// forgetWorker discards the heartbeats of a stopped worker, including any that is still in flight.
func (m *master) forgetWorker() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lease++
	m.beats = 0
	m.writesStopped = false
}

func (m *master) enqueue(c *proto.WorkerCommand) {
	m.with(func() { m.commands = append(m.commands, c) })
}

func (m *master) result(i int) *proto.PersistResult {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.results[i]
}

func (m *master) info() *proto.WorkerInfo {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.worker
}

func (m *master) blocks() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.held)
}

// fixture is one worker, its masters, and an under store.
type fixture struct {
	*testing.T
	h       workertest.Node
	under   *mem.Store
	masters []*master
	w       *worker.Worker
	server  host.Server
	client  workertest.Client
	opened  int
	closed  int
	mu      sync.Mutex
}

// closeCountingStore counts calls to Close.
type closeCountingStore struct {
	ufs.Store
	f *fixture
}

func (c closeCountingStore) Close() error {
	c.f.mu.Lock()
	defer c.f.mu.Unlock()
	c.f.closed++
	return nil
}

func setup(t *testing.T, masters int) *fixture {
	f := &fixture{T: t, h: workertest.NewNode()}
	f.under = mem.New(f.h)
	for range masters {
		m := startMaster(t)
		m.mounts = []*proto.Mount{{Id: 1, Path: "/mnt", Uri: "mem://x"}}
		f.masters = append(f.masters, m)
	}
	f.start(nil)
	t.Cleanup(f.stop)
	return f
}

func (f *fixture) start(change func(*worker.Config)) {
	server, err := f.h.Listen("127.0.0.1:0")
	if err != nil {
		f.Fatal(err)
	}

	c := worker.Config{
		Host: f.h, Dir: "/state", Address: server.Addr(), HeartbeatInterval: 10 * time.Millisecond,
		MountRefresh: 20 * time.Millisecond,
		Tiers:        []tier.Config{{Name: "MEM", Dir: "/mem", CapacityBytes: 64 * mib}}, Version: "test",
		Store: blockstore.Config{ScrubBytesPerSecond: -1, MaxChanges: 50},
	}

	for _, m := range f.masters {
		c.Masters = append(c.Masters, m.address)
	}

	c.OpenUFS = func(context.Context, *proto.Mount) (ufs.Store, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.opened++
		return closeCountingStore{f.under, f}, nil
	}

	if change != nil {
		change(&c)
	}

	f.w, err = worker.New(f.Context(), c)
	if err != nil {
		f.Fatal(err)
	}

	f.server = server
	f.w.Register(server)
	server.Serve()
	f.w.Start()
	f.client = workertest.Dial(f.T, f.h, server.Addr())
}

func (f *fixture) stop() {
	if f.w == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	f.server.Stop(ctx)
	if err := f.w.Stop(ctx); err != nil {
		f.Error(err)
	}
	f.w = nil
}

func (f *fixture) wait(what string, done func() bool) {
	f.Helper()
	workertest.WaitFor(f.T, what, done)
}

func content(inode uint64, n int64) []byte { return workertest.Content(inode, n) }

// ref returns a reference to a file in the root of the under store.
func ref(inode uint64, length int64) *proto.FileRef {
	r := workertest.Ref(inode, length)
	r.UfsPath = fmt.Sprintf("f%d", inode)
	return r
}

func (f *fixture) write(r *proto.FileRef, from, to int64) {
	f.Helper()
	header := &proto.WriteHeader{File: r, WriteType: proto.WriteType(dfs.WriteAsyncThrough)}
	if _, err := f.client.Upload(header, from, content(r.Inode, r.Length)[from:to], mib, true, nil); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) read(r *proto.FileRef) ([]byte, error) {
	got, _, err := f.client.Download(&proto.ReadRequest{File: r, Length: r.Length}, false)
	return got, err
}

// TestAccessedFiles checks that each file that was read is reported to the leader once, as soon as
// the leader has capacity.
func TestAccessedFiles(t *testing.T) { testenv.Virtual(t, testAccessedFiles) }

func testAccessedFiles(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]

	for inode := range uint64(3) {
		r := ref(inode+1, 10)
		f.write(r, 0, r.Length)
		for range 3 {
			if _, err := f.read(r); err != nil {
				t.Fatal(err)
			}
		}
	}

	for _, room := range []int{0, 2, 10} {
		had, want := 0, 0
		m.with(func() {
			m.accessCapacity = room
			had = m.beats
			want = min(len(m.accessed)+room, 3)
		})

		f.wait("the next heartbeats", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > had+3 })
		m.with(func() {
			if len(m.accessed) != want ||
				(want == 3 && (m.accessed[0].Inode != 1 || m.accessed[2].Inode != 3 || m.accessed[2].UfsPath != "f3")) {
				t.Errorf("with capacity %d the leader received %v", room, m.accessed)
			}
		})
	}
}

// TestFileLifecycle checks writing, reporting, persisting and freeing a file, across a restart.
func TestFileLifecycle(t *testing.T) { testenv.Virtual(t, testFileLifecycle) }

func testFileLifecycle(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	f.wait("the registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.worker != nil })
	id := f.w.ID()
	if info := m.info(); info.Id != string(id) || info.Version != "test" || len(info.Tiers) != 1 {
		t.Errorf("registered as %v", info)
	}

	r := ref(1, 5*mib+3)
	f.write(r, 0, r.Length)

	holds := func(n int, unpersisted bool) func() bool {
		return func() bool {
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, u := range m.held {
				if u != unpersisted {
					return false
				}
			}
			return len(m.held) == n
		}
	}

	f.wait("the blocks' report", holds(3, true))
	m.enqueue(&proto.WorkerCommand{
		Action: proto.WorkerCommand_PERSIST, Inode: 1, Version: 1, MountId: 1, UfsPath: r.UfsPath, Length: r.Length,
		BlockSize: r.BlockSize,
	})
	f.wait("the persist result", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == 1 })
	if got := f.commitResult(0); !bytes.Equal(got, content(1, r.Length)) {
		t.Error("the persisted content differs")
	}

	m.enqueue(&proto.WorkerCommand{Action: proto.WorkerCommand_SET_PERSISTED, Inode: 1, Version: 1})
	f.wait("the new report", holds(3, false))

	f.stop()
	f.start(nil)
	f.wait("the second registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.lease == 2 })
	if f.w.ID() != id {
		t.Errorf("the id changed from %s to %s", id, f.w.ID())
	}

	f.wait("a report without the persisted blocks", holds(0, false))
	m.enqueue(&proto.WorkerCommand{Action: proto.WorkerCommand_REPORT, Inode: 1})
	f.wait("the recovered blocks", holds(3, false))
	if got, err := f.read(r); err != nil || !bytes.Equal(got, content(1, r.Length)) {
		t.Errorf("after the restart: %d bytes, %v", len(got), err)
	}

	m.enqueue(&proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: 1})
	f.wait("their space to be reclaimed", func() bool { return f.w.Store().Tiers()[0].UsedBytes == 0 })
}

// TestFailover checks that the worker follows leader hints and registers with a new leader.
func TestFailover(t *testing.T) { testenv.Virtual(t, testFailover) }

func testFailover(t *testing.T) {
	f := setup(t, 3)
	for _, m := range f.masters {
		m.with(func() { m.leader = f.masters[2].address })
	}

	f.masters[2].with(func() { f.masters[2].leader = "" })
	registered := func(m *master) func() bool {
		return func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > 2 }
	}
	f.wait("the third master", registered(f.masters[2]))
	f.write(ref(1, 3*mib), 0, 3*mib)

	for _, m := range f.masters {
		m.with(func() { m.leader = f.masters[1].address })
	}

	f.masters[1].with(func() { f.masters[1].leader = "" })
	f.wait("the second master", registered(f.masters[1]))
	if n := f.masters[1].blocks(); n != 2 {
		t.Errorf("the new leader knows %d blocks, want 2", n)
	}
	if n := f.masters[1].early; n != 0 {
		t.Errorf("%d files were sent before the master's first response", n)
	}

	f.masters[1].with(func() { f.masters[1].lease = 77 }) // Invalidate the worker's lease.
	f.wait("a new registration", func() bool {
		f.masters[1].mu.Lock()
		defer f.masters[1].mu.Unlock()
		return f.masters[1].lease == 78
	})
}

// TestFailedHeartbeatIsResent checks that the block changes of a failed heartbeat reach the master
// in the next heartbeat, without a new registration.
func TestFailedHeartbeatIsResent(t *testing.T) { testenv.Virtual(t, testFailedHeartbeatIsResent) }

func testFailedHeartbeatIsResent(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	f.wait("the registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > 0 })
	m.with(func() { m.failNextChange = true })
	f.write(ref(1, 1000), 0, 1000)

	var beats int
	f.wait("a failed heartbeat", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		beats = m.beats
		return !m.failNextChange
	})

	f.wait("the next heartbeat", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > beats })
	m.with(func() {
		if len(m.held) != 1 || m.lease != 1 {
			t.Errorf("the master knows %d blocks after %d registrations, want 1 and 1", len(m.held), m.lease)
		}
	})
}

// TestOverflow checks that the worker registers again when its change set overflows.
func TestOverflow(t *testing.T) { testenv.Virtual(t, testOverflow) }

func testOverflow(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	f.wait("the registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > 0 })
	m.with(func() { m.leader = "127.0.0.1:1" }) // Make all heartbeats fail.
	f.write(ref(1000, 1000), 0, 1000)

	// Once a heartbeat with any change has failed, the worker stops taking changes from the store,
	// so the following writes accumulate there and exceed MaxChanges.
	f.wait("a refused heartbeat", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.refused > 0 })
	for inode := uint64(1); inode <= 60; inode++ {
		f.write(ref(inode, 1000), 0, 1000)
	}

	m.with(func() { m.leader = "" })
	f.wait("everything to be known", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.held) == 61 && m.lease >= 2
	})
}

// TestPersistRemoteBlocks checks persisting a file of which this worker has one of three blocks.
func TestPersistRemoteBlocks(t *testing.T) { testenv.Virtual(t, testPersistRemoteBlocks) }

func testPersistRemoteBlocks(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	r := ref(4, 6*mib)
	command := &proto.WorkerCommand{
		Action: proto.WorkerCommand_PERSIST, Inode: 4, Version: 1, MountId: 1, UfsPath: r.UfsPath, Length: r.Length,
		BlockSize: r.BlockSize,
	}
	f.write(r, 2*mib, 4*mib)
	m.enqueue(command)
	f.wait("the failure", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == 1 })
	if e := m.result(0).Error; e == nil || dfs.Kind(e.Kind) != dfs.DataLost {
		t.Errorf("without other workers: %v", m.result(0))
	}
	if _, err := f.under.Stat(t.Context(), r.UfsPath); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a failed persist left something: %v", err)
	}

	f.stop()
	var remote []string
	f.start(func(c *worker.Config) {
		c.ReadRemote = func(_ context.Context, q *proto.FileRef, offset, length int64) (io.ReadCloser, error) {
			remote = append(remote, fmt.Sprintf("%d+%d", offset/mib, length/mib))
			return io.NopCloser(bytes.NewReader(content(4, 6*mib)[offset : offset+length])), nil
		}
	})

	// Wait for the restarted worker to register before queuing the command. Until then, a heartbeat
	// of the stopped worker may still be in flight and could receive the command.
	f.wait("the second registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.lease == 2 })
	m.enqueue(command)
	f.wait("the result", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == 2 })
	if got := f.commitResult(1); m.result(1).Error != nil ||
		!bytes.Equal(got, content(4, r.Length)) {
		t.Errorf("%v, %d bytes", m.result(1), len(got))
	}
	if strings.Join(remote, " ") != "0+2 4+2" {
		t.Errorf("remote reads: %v", remote)
	}
}

// TestMounts checks that an under store is opened once and closed after its mount is removed.
func TestMounts(t *testing.T) { testenv.Virtual(t, testMounts) }

func testMounts(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	e := ufstest.Put(t.Context(), t, f.under, "f9", content(9, 3*mib))
	r := ref(9, 3*mib)
	r.Persisted, r.Fingerprint = true, e.Fingerprint
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if got, err := f.read(r); err != nil || !bytes.Equal(got, content(9, r.Length)) {
				t.Errorf("%d bytes, %v", len(got), err)
			}
		})
	}

	wg.Wait()
	f.mu.Lock()
	if f.opened != 1 {
		t.Errorf("the store was opened %d times", f.opened)
	}
	f.mu.Unlock()

	m.with(func() { m.mounts = nil })
	other := ref(10, mib)
	other.Persisted = true
	f.wait("the mount to be gone", func() bool {
		_, err := f.read(other)
		return err != nil && strings.Contains(err.Error(), "unmounted")
	})
	f.stop()

	f.mu.Lock()
	defer f.mu.Unlock()

	if f.closed != 1 {
		t.Errorf("%d stores closed", f.closed)
	}
}

// countBlocks returns the number of blocks in a report. A new file can be reported before its first
// block is complete, so that the master can check its pin.
func countBlocks(files []*proto.CachedFile) (n int) {
	for _, f := range files {
		n += len(f.Blocks)
	}
	return n
}
