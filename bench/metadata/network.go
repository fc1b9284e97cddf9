package metadata

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Network measures stats and creates on a master in a separate process, using unary calls, a
// coalescing stream and explicit batches.
func Network(ctx context.Context, cfg Config) error {
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	c, err := testcluster.Start(testcluster.Config{Binary: cfg.Binary, Dir: dir, Masters: 1})
	if err != nil {
		return err
	}
	defer c.Close()
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := c.Ready(ready); err != nil {
		return err
	}
	h := host.NewReal()
	conn, err := h.Dial(c.Masters()[0])
	if err != nil {
		return err
	}
	defer conn.Close()
	n := &network{cfg: cfg, h: h, master: proto.NewMetadataClient(conn), cpu: func() time.Duration {
		return c.CPU("master")
	}}
	n.call = func(ctx context.Context, b *proto.OperationBatch) (*proto.ResultBatch, error) {
		return n.master.Execute(ctx, b)
	}
	return n.run(ctx)
}

// network holds the connection to the master and the paths to stat.
type network struct {
	cfg    Config
	h      host.Host
	master proto.MetadataClient
	call   execute
	cpu    func() time.Duration
	paths  []string
}

// statusFiles is the number of files that the stat measurements use. It is large enough to span
// many directories and small enough to stay in the master's cache.
const statusFiles = 10_000

// run measures stats and creates with each style of RPC: unary, coalesced and batched. The slower
// styles get fewer operations, so that all runs take similar times. Directory names and session
// nonces are derived from the run number, so some create measurements add an offset to keep theirs
// unique.
func (n *network) run(ctx context.Context) error {
	if err := n.prepare(ctx); err != nil {
		return err
	}
	ops := n.cfg.Files
	steps := []struct {
		name string
		work func(run int) (int64, error)
	}{
		{"status unary, 64 callers", func(int) (int64, error) { return n.each(callers, ops/10, n.statusUnary(ctx)) }},
		{"status coalesced, 64 callers", func(int) (int64, error) {
			return n.coalesced(ctx, callers, ops, n.statusCoalesced)
		}},
		{"status batched, 512 a call", func(int) (int64, error) { return n.statusBatched(ctx, ops) }},
		{"create unary, 64 callers", func(run int) (int64, error) { return n.creates(ctx, run, ops/20) }},
		{"create coalesced, 64 callers", func(run int) (int64, error) {
			return n.createsCoalesced(ctx, run, callers, ops/2)
		}},
		{"create coalesced, 256 callers", func(run int) (int64, error) {
			return n.createsCoalesced(ctx, 100+run, 4*callers, ops/2)
		}},
		{"create batched, 64 a call", func(run int) (int64, error) { return createAll(ctx, n.call, 1000+run, ops/2) }},
	}
	for _, s := range steps {
		if err := n.cfg.timed(s.name, n.cpu, s.work); err != nil {
			return err
		}
	}
	return nil
}

// prepare creates the files to stat.
func (n *network) prepare(ctx context.Context) error {
	if _, err := createAll(ctx, n.call, 900, statusFiles); err != nil {
		return err
	}
	for c := range callers {
		for i := range statusFiles / callers {
			n.paths = append(n.paths, fmt.Sprintf("/run900-%d/sample-%08d.jpg", c, i))
		}
	}
	return nil
}

// opStatus returns a GetStatus operation without block locations.
func opStatus(p string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: p}}}
}

// each divides total operations evenly among concurrent callers, and returns how many were done.
// Each caller stops at its first error.
func (n *network) each(callers, total int, one func(caller, i int) error) (int64, error) {
	var wg sync.WaitGroup
	errs := make([]error, callers)
	for c := range callers {
		wg.Go(func() {
			for i := range total / callers {
				if errs[c] = one(c, i); errs[c] != nil {
					return
				}
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return 0, err
		}
	}
	return int64(total / callers * callers), nil
}

// path returns the path for a caller's i-th stat, scattered over the files.
func (n *network) path(caller, i int) string { return n.paths[(caller*7919+i*31)%len(n.paths)] }

// check verifies that a result is for the requested path, which detects mixed-up responses.
func check(res *proto.Result, want string) error {
	if res.Status.GetPath() != want {
		return fmt.Errorf("stat of %q returned %v", want, res)
	}
	return nil
}

// statusUnary stats with one RPC per operation, as a command-line tool does.
func (n *network) statusUnary(ctx context.Context) func(int, int) error {
	return func(c, i int) error {
		p := n.path(c, i)
		res, err := n.call.all(ctx, &proto.OperationBatch{Operations: []*proto.Operation{opStatus(p)}})
		if err != nil {
			return err
		}
		return check(res[0], p)
	}
}

// coalesced runs all callers over one stream, like the goroutines of one client. Batch sizes depend
// only on how many callers are ready.
func (n *network) coalesced(
	ctx context.Context, callers, total int,
	one func(context.Context, *rpc.Coalescer, *rpc.Caller) func(int, int) error,
) (int64, error) {
	co := rpc.NewCoalescer(n.h, n.master, rpc.CoalescerConfig{})
	defer co.Close()
	inner, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return n.each(callers, total, one(inner, co, &rpc.Caller{Identity: &proto.Identity{User: "root"}}))
}

// statusCoalesced stats one path at a time per caller, leaving batching to the coalescer.
func (n *network) statusCoalesced(ctx context.Context, co *rpc.Coalescer, caller *rpc.Caller) func(int, int) error {
	return func(c, i int) error {
		p := n.path(c, i)
		res, err := co.Do(ctx, caller, opStatus(p))
		if err != nil {
			return err
		}
		return check(res, p)
	}
}

// statusBatched stats many paths per message with a few messages in flight, as a data loader can.
// It rounds total up to whole batches.
func (n *network) statusBatched(ctx context.Context, total int) (int64, error) {
	const inFlight = 4
	done := int64(0)
	var mu sync.Mutex
	var wg sync.WaitGroup
	errs := make([]error, inFlight)
	for c := range inFlight {
		wg.Go(func() {
			for i := 0; i < total/inFlight; i += batchedCalls {
				b := &proto.OperationBatch{}
				for j := range batchedCalls {
					b.Operations = append(b.Operations, opStatus(n.path(c, i+j)))
				}
				res, err := n.call.all(ctx, b)
				for j := 0; j < len(res) && err == nil; j++ {
					err = check(res[j], n.path(c, i+j))
				}
				if errs[c] = err; err != nil {
					return
				}
				mu.Lock()
				done += batchedCalls
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return 0, err
		}
	}
	return done, nil
}

// session opens a session and creates a directory. nonce must be unique in the cluster, or the
// master treats the request as a retry.
func (n *network) session(ctx context.Context, nonce uint64, dir string) (uint64, error) {
	res, err := n.call.all(ctx, &proto.OperationBatch{Operations: []*proto.Operation{
		{Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: nonce}}},
		{Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{Path: dir, Mode: 0o755}}}}})
	if err != nil {
		return 0, err
	}
	return res[0].Session, nil
}

// opCreate returns an operation that creates a MUST_CACHE file, which does not touch the under
// store.
func opCreate(p string, sequence uint64) *proto.Operation {
	return &proto.Operation{
		Sequence: sequence, Kind: &proto.Operation_CreateFile{
			CreateFile: &proto.CreateFile{Path: p, Mode: 0o644, WriteType: proto.WriteType(dfs.WriteMustCache)},
		},
	}
}

// creates creates files with unary calls and one session per caller. Opening the sessions is timed
// too, but is negligible with many files.
func (n *network) creates(ctx context.Context, run, total int) (int64, error) {
	var sessions [callers]uint64
	for c := range callers {
		var err error
		if sessions[c], err = n.session(ctx, uint64(7000+run*callers+c),
			fmt.Sprintf("/unary%d-%d", run, c)); err != nil {
			return 0, err
		}
	}
	return n.each(callers, total, func(c, i int) error {
		_, err := n.call.all(ctx, &proto.OperationBatch{Session: sessions[c], AckedBelow: uint64(i + 1),
			Operations: []*proto.Operation{
				opCreate(fmt.Sprintf("/unary%d-%d/sample-%08d.jpg", run, c, i), uint64(i+1)),
			}})
		return err
	})
}

// createsCoalesced creates files with many callers in one session, like the threads of one client,
// so that their operations can share batches.
func (n *network) createsCoalesced(ctx context.Context, run, callers, total int) (int64, error) {
	dir := fmt.Sprintf("/coalesced%d", run)
	session, err := n.session(ctx, uint64(9000+run), dir)
	if err != nil {
		return 0, err
	}
	return n.coalesced(ctx, callers, total, func(
		ctx context.Context, co *rpc.Coalescer, caller *rpc.Caller,
	) func(int, int) error {
		seq := &sequences{open: map[uint64]bool{}}
		caller.Session, caller.AckedBelow = session, seq.ackedBelow
		return func(c, i int) error {
			s := seq.acquire()
			_, err := co.Do(ctx, caller, opCreate(fmt.Sprintf("%s/sample-%02d-%08d.jpg", dir, c, i), s))
			seq.release(s)
			return err
		}
	})
}

// sequences allocates a session's sequence numbers, starting at 1, and tracks which operations have
// completed. It is safe for concurrent use.
//
// The client sends the result of ackedBelow to the master, which then discards its saved results
// for all lower numbers. ackedBelow must therefore never pass an operation that could still be
// retried.
type sequences struct {
	mu   sync.Mutex
	last uint64
	low  uint64
	open map[uint64]bool
}

// acquire returns the next sequence number.
func (s *sequences) acquire() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.open[s.last] = true
	return s.last
}

// release marks a sequence number as completed.
func (s *sequences) release(n uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, n)
}

// ackedBelow returns the lowest sequence number that has not completed.
func (s *sequences) ackedBelow() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.low <= s.last && !s.open[s.low] {
		s.low++
	}
	return s.low
}
