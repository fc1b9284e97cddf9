package metadata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// quorumSizes lists the cluster sizes to measure.
var quorumSizes = []int{1, 3, 5}

// Quorums measures durable creates on 1, 3 and 5 in-process masters. It compares them with three
// baselines that have the same number of members:
//
//   - Forebay's journal without masters;
//   - stock hashicorp/raft;
//   - stock hashicorp/raft with one entry per operation.
//
// The first two baselines get entries of the same size and concurrency as the masters proposed, so
// batching does not explain any difference. Finally Quorums measures stats at each consistency
// level.
//
// All members share this machine's cores and disk, so five masters do five times the work of one.
func Quorums(ctx context.Context, cfg Config) error {
	defer debug.SetGCPercent(debug.SetGCPercent(masterGCPercent))
	for _, n := range quorumSizes {
		if err := quorumOf(ctx, cfg, n); err != nil {
			return fmt.Errorf("%d masters: %w", n, err)
		}
	}
	return nil
}

// masterGCPercent is the GOGC that a master process sets.
const masterGCPercent = 400

// quorumOf measures a cluster of n masters and its baselines. It alternates between them, so that
// changes in disk speed affect all of them.
func quorumOf(ctx context.Context, cfg Config, n int) error {
	q, err := startMasters(ctx, n)
	if err != nil {
		return err
	}
	defer q.stop()
	var alone, bare *loop
	defer func() {
		alone.close()
		bare.close()
	}()
	for run := range cfg.Runs {
		one := cfg
		one.Runs = 1
		before := q.entries()
		err := one.timed(fmt.Sprintf("create durable, %d masters", n), noServerCPU, func(warm int) (int64, error) {
			return createAll(ctx, q.leader.Execute, 2*run+warm, cfg.Files)
		})
		if err != nil {
			return err
		}
		if alone == nil {
			if alone, err = journalLoop(ctx, n); err != nil {
				return err
			}
			if bare, err = bareLoop(ctx, n); err != nil {
				return err
			}
		}
		like := q.entries().since(before, 2*cfg.Files)
		if run == 0 {
			cfg.Rec.Note("%d masters: %.0f creates and %.0f KB per entry", n, like.operations, float64(like.bytes)/1000)
		}
		for _, baseline := range []struct {
			name     string
			loop     *loop
			shape    shape
			inFlight int
			files    int
		}{
			{"journal alone, %d members", alone, like, raftjournal.MaxInFlight, cfg.Files},
			{"bare hashicorp/raft, %d members", bare, like, raftjournal.MaxInFlight, cfg.Files},
			// This baseline is much slower, so it gets a tenth of the operations.
			{"bare, one entry per operation, %d members", bare, like.single(), callers * batchSize, cfg.Files / 10},
		} {
			err := one.timed(fmt.Sprintf(baseline.name, n), noServerCPU, func(int) (int64, error) {
				return baseline.loop.run(ctx, baseline.shape, baseline.files, baseline.inFlight)
			})
			if err != nil {
				return err
			}
		}
	}
	return q.reads(ctx, cfg, n)
}

// masters is an in-process cluster. leader is the first master that served; a later election fails
// the measurement.
type masters struct {
	all     []*master.Master
	servers []host.Server // for followers' RPCs to the leader
	leader  *master.Master
	tally   tally
	dir     string
}

// startMasters starts n masters in a temporary directory and waits for a leader.
func startMasters(ctx context.Context, n int) (q *masters, err error) {
	q = &masters{}
	if q.dir, err = os.MkdirTemp("", "forebay-bench-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			q.stop()
		}
	}()
	h := host.NewReal()
	members, err := loopback(n)
	if err != nil {
		return q, err
	}
	for _, m := range members {
		if err := q.start(h, members, m); err != nil {
			return q, err
		}
	}
	for q.leader == nil {
		if err := h.Sleep(ctx, time.Millisecond); err != nil {
			return q, err
		}
		for _, m := range q.all {
			if m.Serving() {
				q.leader = m
			}
		}
	}
	return q, nil
}

// loopback returns n voting members on free loopback ports.
func loopback(n int) (members []journal.Member, err error) {
	port, err := hosttest.FreePorts(n)
	for i := range n {
		members = append(members,
			journal.Member{ID: fmt.Sprintf("m%d", i+1), Address: fmt.Sprintf("127.0.0.1:%d", port+i), Voter: true})
	}
	return members, err
}

// start starts one master with its own store and journal.
func (q *masters) start(h host.Host, members []journal.Member, self journal.Member) error {
	server, err := h.Listen("127.0.0.1:0")
	if err != nil {
		return err
	}
	q.servers = append(q.servers, server)
	dir := filepath.Join(q.dir, self.ID)
	store, err := inodestore.OpenPebble(h, filepath.Join(dir, "store"),
		inodestore.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	m, err := master.New(master.Config{
		Host: h, ID: self.ID, Address: server.Addr(), Store: store, Superuser: "root", Group: "root",
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) {
			j, err := openMember(h, dir, members, self, sm)
			return counted{j, &q.tally}, err
		},
	})
	if err != nil {
		return errors.Join(err, store.Close())
	}
	q.all = append(q.all, m)
	m.RegisterServices(server)
	server.Serve()
	return m.Start()
}

// heartbeatTimeout is longer than a master's default of 250 ms, because all members share this
// process and a busy moment would trigger an election.
const heartbeatTimeout = time.Second

// openMember opens one member's journal as a master does, but with heartbeatTimeout.
func openMember(
	h host.Host, dir string, members []journal.Member, self journal.Member, sm journal.StateMachine,
) (*raftjournal.Journal, error) {
	return raftjournal.Open(raftjournal.Config{
		Host: h, ID: self.ID, Dir: filepath.Join(dir, "journal"), BindAddr: self.Address,
		Peers: members, Logger: slog.New(slog.DiscardHandler),
		Timing: raftjournal.Timing{Heartbeat: heartbeatTimeout, Lease: heartbeatTimeout},
	}, sm)
}

// stop stops all masters and removes their directory.
func (q *masters) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for _, s := range q.servers {
		s.Stop(ctx)
	}
	var all sync.WaitGroup
	for _, m := range q.all {
		all.Go(func() { _ = m.Stop(ctx) })
	}
	all.Wait()
	_ = os.RemoveAll(q.dir)
}

// tally counts the proposed entries and bytes across all members.
type tally struct{ entries, bytes atomic.Int64 }

// counted is a journal that adds its proposals to a tally.
type counted struct {
	journal.Journal
	tally *tally
}

// Propose implements journal.Journal.
func (c counted) Propose(ctx context.Context, data []byte) journal.Pending {
	c.tally.entries.Add(1)
	c.tally.bytes.Add(int64(len(data)))
	return c.Journal.Propose(ctx, data)
}

// proposed holds the number of journal entries and bytes proposed up to some moment.
type proposed struct{ entries, bytes int64 }

func (q *masters) entries() proposed { return proposed{q.tally.entries.Load(), q.tally.bytes.Load()} }

// shape describes the average journal entry of a load.
type shape struct {
	operations float64 // operations per entry
	bytes      int
}

// single returns the size that an entry would have without batching, that is, with one operation.
func (s shape) single() shape { return shape{1, int(float64(s.bytes) / s.operations)} }

// since returns the average size and operation count of the journal entries proposed between the
// snapshots before and p. operations is the total number of operations in those entries.
func (p proposed) since(before proposed, operations int) shape {
	entries := max(p.entries-before.entries, 1)
	return shape{float64(operations) / float64(entries), int((p.bytes - before.bytes) / entries)}
}

// statusBatch is the number of stats per call. A run performs statusRounds stats for each created
// file, because stats are much faster than creates.
const (
	statusBatch  = 64
	statusRounds = 8
	// cpuBoundCallers is the number of callers for reads that never block. More would starve the
	// in-process masters' heartbeats.
	cpuBoundCallers = 2
)

// reads measures stats at each consistency level on the leader, and linearizable stats on a
// follower. Linearizable reads wait for a leadership check, which many callers share. Nothing is
// written meanwhile, so the follower's cost is that of fetching the read index.
func (q *masters) reads(ctx context.Context, cfg Config, n int) error {
	var batch []*proto.Operation
	for i := range statusBatch {
		batch = append(batch,
			&proto.Operation{
				Kind: &proto.Operation_GetStatus{
					GetStatus: &proto.GetStatus{Path: fmt.Sprintf("/run0-0/sample-%08d.jpg", i%(cfg.Files/callers))},
				},
			})
	}
	measure := func(how string, at *master.Master, consistency proto.Consistency, readers int) error {
		return cfg.timed(fmt.Sprintf("status %s, %d masters", how, n), noServerCPU, func(int) (int64, error) {
			return parallel(readers, statusRounds*cfg.Files/statusBatch, func() (int, error) {
				res, err := execute(at.Execute).all(ctx,
					&proto.OperationBatch{Operations: batch, Consistency: consistency, AnyMaster: at != q.leader})
				return len(res), err
			})
		})
	}
	for consistency, readers := range []int{callers, cpuBoundCallers, cpuBoundCallers} {
		consistency := proto.Consistency(consistency)
		if err := measure(strings.ToLower(consistency.String()), q.leader, consistency, readers); err != nil {
			return err
		}
	}
	if n == 1 {
		return nil
	}
	return measure("at a follower", q.all[(slices.Index(q.all, q.leader)+1)%n], proto.Consistency_LINEARIZABLE, callers)
}

// parallel makes n calls on the given number of goroutines and sums their results.
func parallel(callers, n int, call func() (int, error)) (int64, error) {
	var all sync.WaitGroup
	var next, done atomic.Int64
	errs := make([]error, callers)
	for c := range callers {
		all.Go(func() {
			for next.Add(1) <= int64(n) && errs[c] == nil {
				var did int
				did, errs[c] = call()
				done.Add(int64(did))
			}
		})
	}
	all.Wait()
	return done.Load(), errors.Join(errs...)
}
