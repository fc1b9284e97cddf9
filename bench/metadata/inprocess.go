// Package metadata benchmarks the master, both in this process and through gRPC. Each measurement
// warms up, runs several times and verifies its results. No worker or under store is involved.
//
// The measurements add one layer at a time. The rate of inode store lookups is an upper bound for
// stats, and the rate of the journal alone is an upper bound for durable creates. In-process
// creates add the namespace code, and the gRPC measurements add the network. When a result
// regresses, first check the measurement of the layer below it.
//
// Operations per second depend on the whole machine and its background load, so compare them only
// within one run. Operations per server CPU-second reflect the code's cost. In-process measurements
// use the CPU time of this process instead.
package metadata

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config configures the measurements. Only Network uses Binary. Runs must be at least 1. Files is
// rounded down to a multiple of the number of callers, and must give each at least one operation.
type Config struct {
	Binary string
	Runs   int
	Files  int // size of the lookup working set and of each run of creates
	// Match selects the measurements whose name contains it. Setup runs regardless.
	Match string
	Rec   *record.Recorder
}

// The shape of the load, which models one busy client process.
const (
	lookupDepth  = 4
	callers      = 64
	batchSize    = 64
	batchedCalls = 512
)

// timed runs work once to warm up and then cfg.Runs times, recording each. work receives the run
// number, 0 for the warm-up, and returns the number of verified operations. A run without
// operations is an error.
//
// Garbage collection caused by one run may be charged to the next, so compare medians rather than
// minimums.
func (cfg Config) timed(name string, serverCPU func() time.Duration, work func(run int) (int64, error)) error {
	if !strings.Contains(name, cfg.Match) {
		return nil
	}
	for run := range cfg.Runs + 1 {
		server, own, start := serverCPU(), testcluster.OwnCPU(), time.Now()
		ops, err := work(run)
		if err == nil && ops <= 0 {
			err = fmt.Errorf("%d operations: %d files are too few", ops, cfg.Files)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		row := record.Row{
			Name: name, Run: run, Ops: ops, Wall: time.Since(start), ServerCPU: serverCPU() - server,
			ClientCPU: testcluster.OwnCPU() - own,
		}
		if run > 0 {
			cfg.Rec.Add(row)
		}
	}
	return nil
}

// noServerCPU is the server CPU time of an in-process measurement.
func noServerCPU() time.Duration { return 0 }

// Lookups measures cached lookups of 4-component paths in two inode stores: the one backed by
// Pebble and the purely in-memory ("heap") one. The difference is the cost of supporting a
// namespace larger than memory.
func Lookups(cfg Config) error {
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	h := host.NewReal()
	heap, err := inodestore.OpenHeap(h, "")
	if err != nil {
		return err
	}
	defer heap.Close()
	pebble, err := inodestore.OpenPebble(h, filepath.Join(dir, "store"),
		inodestore.Options{InodeCacheBytes: 1 << 30, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer pebble.Close()
	for _, s := range []inodestore.Store{heap, pebble} {
		if err := fillTree(s, cfg.Files); err != nil {
			return err
		}
	}
	paths := treePaths(cfg.Files)
	for range cfg.Runs { // interleave, so that changes in machine speed affect both
		one := cfg
		one.Runs = 1
		if err := one.timed("lookup hot, heap store", noServerCPU, func(int) (int64, error) {
			return lookupAll(heap, paths)
		}); err != nil {
			return err
		}
		if err := one.timed("lookup hot, pebble + cache", noServerCPU, func(int) (int64, error) {
			return lookupAll(pebble, paths)
		}); err != nil {
			return err
		}
	}
	return nil
}

// treePath returns the path of file i, with 100 files per directory.
func treePath(i int) [lookupDepth]string {
	return [lookupDepth]string{
		"data", fmt.Sprintf("shard-%04d", i/10_000), fmt.Sprintf("part-%06d", i/100), fmt.Sprintf("sample-%09d.jpg", i),
	}
}

// treePaths returns the paths of n files in a fixed scattered order. The stride is a prime that
// does not divide n, so the order is a permutation.
func treePaths(n int) [][lookupDepth]string {
	stride := 7919
	if n%stride == 0 {
		stride = 1_000_003
	}
	out := make([][lookupDepth]string, n)
	for i := range out {
		out[(i*stride)%n] = treePath(i)
	}
	return out
}

// fillTree stores a tree of n files in s. Inode IDs follow file order, and each directory precedes
// its children.
func fillTree(s inodestore.Store, n int) error {
	ids := map[string]dfs.InodeID{"": dfs.RootID}
	next := dfs.RootID
	index := s.AppliedIndex()
	for start := 0; start < n; start += 10_000 {
		index++
		err := s.Apply(index, func(b inodestore.Batch) {
			for i := start; i < min(start+10_000, n); i++ {
				at := ""
				for depth, name := range treePath(i) {
					parent := ids[at]
					at += "/" + name
					if depth < lookupDepth-1 && ids[at] != 0 {
						continue
					}
					next++
					inode := &inodestore.Inode{
						ID: next, Parent: parent, Name: name, Owner: "root", Group: "root", Mode: 0o644,
						Version: 1, LastVersion: 1,
						Length: int64(i), BlockSize: dfs.DefaultBlockSizeBytes, Persist: dfs.Persisted,
					}
					if depth < lookupDepth-1 {
						inode.Type, inode.Mode, ids[at] = dfs.TypeDirectory, 0o755, next
					}
					b.PutInode(inode)
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// lookupAll resolves every path component by component, as the namespace does. A missing path is an
// error.
func lookupAll(s inodestore.Store, paths [][lookupDepth]string) (int64, error) {
	for _, p := range paths {
		id := dfs.RootID
		for _, name := range p {
			n, err := s.Child(id, name)
			if err != nil || n == nil {
				return 0, fmt.Errorf("%v: %v, %w", p, n, err)
			}
			id = n.ID
		}
	}
	return int64(len(paths)), nil
}

// openJournal opens a durable single-member journal in dir.
func openJournal(h host.Host, dir string, sm journal.StateMachine) (journal.Journal, error) {
	ports := []journal.Member{{ID: "m1", Address: "127.0.0.1:0", Voter: true}}
	return raftjournal.Open(raftjournal.Config{
		Host: h, ID: "m1", Dir: dir, BindAddr: "127.0.0.1:0", Peers: ports, Logger: slog.New(slog.DiscardHandler),
	}, sm)
}

// Creates measures durable creates on one in-process master, including fsync but not the network.
func Creates(ctx context.Context, cfg Config) error {
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	h := host.NewReal()
	store, err := inodestore.OpenPebble(h, filepath.Join(dir, "store"),
		inodestore.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	m, err := master.New(master.Config{
		Host: h, ID: "m1", Address: "127.0.0.1:0", Store: store, Superuser: "root", Group: "root",
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) {
			return openJournal(h, filepath.Join(dir, "journal"), sm)
		},
	})
	if err != nil {
		return err
	}
	if err := m.Start(); err != nil {
		return err
	}
	defer func() {
		stop, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		_ = m.Stop(stop) // the directory is removed anyway
	}()
	for !m.Serving() {
		if err := h.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return cfg.timed("create durable, in process", noServerCPU, func(run int) (int64, error) {
		return createAll(ctx, m.Execute, run, cfg.Files)
	})
}

// execute sends a batch to a master, either in process or through gRPC.
type execute func(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error)

// all executes a batch as root with a one-minute timeout. It fails unless every operation has a
// successful result.
func (f execute) all(ctx context.Context, b *proto.OperationBatch) ([]*proto.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	b.TimeoutNs = int64(time.Minute)
	b.Identity = &proto.Identity{User: "root"}
	res, err := f(ctx, b)
	if err != nil {
		return nil, rpc.FromStatus(err)
	}
	if res.Error != nil {
		return nil, rpc.ErrorFromProto(res.Error)
	}
	if len(res.Results) != len(b.Operations) {
		return nil, fmt.Errorf("%d results for %d operations", len(res.Results), len(b.Operations))
	}
	for _, r := range res.Results {
		if r.Error != nil {
			return nil, rpc.ErrorFromProto(r.Error)
		}
	}
	return res.Results, nil
}

// createAll creates n files with concurrent callers, each in its own directory.
func createAll(ctx context.Context, f execute, run, n int) (int64, error) {
	var wg sync.WaitGroup
	var done atomic.Int64
	errs := make([]error, callers)
	for c := range callers {
		wg.Go(func() {
			errs[c] = createSome(ctx, f, fmt.Sprintf("/run%d-%d", run, c), uint64(run)<<32|uint64(c)+1,
				n/callers, 0, &done)
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return 0, err
		}
	}
	return done.Load(), nil
}

// createSome creates n files in dir in a new session, one batch at a time, pausing after each. Like
// a real client it acknowledges results, which keeps the master's session table small.
func createSome(
	ctx context.Context, f execute, dir string, nonce uint64, n int, pause time.Duration, done *atomic.Int64,
) error {
	res, err := f.all(ctx, &proto.OperationBatch{Operations: []*proto.Operation{
		{Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: nonce, Client: "bench"}}},
		{Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{Path: dir, Mode: 0o755}}}}})
	if err != nil {
		return err
	}
	session, sequence := res[0].Session, uint64(0)
	for i := 0; i < n; i += batchSize {
		b := &proto.OperationBatch{Session: session, AckedBelow: sequence + 1}
		for j := i; j < min(i+batchSize, n); j++ {
			sequence++
			b.Operations = append(b.Operations,
				&proto.Operation{Sequence: sequence, Kind: &proto.Operation_CreateFile{CreateFile: &proto.CreateFile{
					Path: fmt.Sprintf("%s/sample-%08d.jpg", dir, j), Mode: 0o644,
					WriteType: proto.WriteType(dfs.WriteMustCache)}}})
		}
		res, err := f.all(ctx, b)
		if err != nil {
			return err
		}
		for _, r := range res {
			if r.Status.GetId() == 0 {
				return fmt.Errorf("a create returned no inode: %v", r)
			}
		}
		done.Add(int64(len(res)))
		if pause > 0 && ctx.Err() == nil {
			time.Sleep(pause)
		}
	}
	return nil
}

// Fill creates n files as fast as possible. run determines the directory names and session nonces,
// so each call on the same cluster must pass a different value.
func Fill(ctx context.Context, send ExecuteFunc, run, n int) (int64, error) {
	return createAll(ctx, execute(send), run, n)
}

// ExecuteFunc sends a batch to the leader.
type ExecuteFunc func(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error)

// Trickle creates batches of files in a new directory, pausing after each, until ctx is done.
func Trickle(ctx context.Context, send ExecuteFunc, dir string, nonce uint64, pause time.Duration) (int64, error) {
	var done atomic.Int64
	err := createSome(ctx, execute(send), dir, nonce, math.MaxInt, pause, &done)
	if ctx.Err() != nil {
		err = nil
	}
	return done.Load(), err
}

// Journal measures the durable journal without a master. It keeps three entries in flight, each the
// size of 512 operations, as a busy master's group commit does. The result is the upper bound for
// creates on this disk.
func Journal(ctx context.Context, cfg Config) error {
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	const operations, operationBytes, inFlight = 512, 100, 3
	j, err := openJournal(host.NewReal(), dir, &sink{})
	if err != nil {
		return err
	}
	defer j.Close()
	if _, err := j.Leadership(ctx); err != nil {
		return err
	}
	return cfg.timed("journal alone, durable", noServerCPU, func(int) (int64, error) {
		entries := cfg.Files / operations
		var pending []journal.Pending
		for range entries {
			if len(pending) == inFlight {
				if _, err := pending[0].Wait(ctx); err != nil {
					return 0, err
				}
				pending = pending[1:]
			}
			pending = append(pending, j.Propose(ctx, make([]byte, operations*operationBytes)))
		}
		for _, p := range pending {
			if _, err := p.Wait(ctx); err != nil {
				return 0, err
			}
		}
		return int64(entries * operations), nil
	})
}

// sink is a state machine that only tracks the applied index, which the journal needs to trim its
// log.
type sink struct{ applied atomic.Uint64 }

// Apply implements journal.StateMachine.
func (s *sink) Apply(entries []journal.Entry) []error {
	s.applied.Store(entries[len(entries)-1].Index)
	return make([]error, len(entries))
}

// AppliedIndex implements journal.StateMachine.
func (s *sink) AppliedIndex() uint64 { return s.applied.Load() }

// FlushedIndex implements journal.StateMachine. There is no state to flush.
func (s *sink) FlushedIndex() uint64 { return s.applied.Load() }

// Checkpoint implements journal.StateMachine.
func (s *sink) Checkpoint(string) (uint64, error) { return s.applied.Load(), nil }

// Restore implements journal.StateMachine.
func (s *sink) Restore(string) error { return nil }
