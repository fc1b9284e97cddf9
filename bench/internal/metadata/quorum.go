package metadata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/master/inodestore"
)

// The systems that Creates compares.
const (
	Masters      = "Forebay"
	JournalAlone = "journal alone"
	BareRaft     = "stock hashicorp/raft"
)

// masterGCPercent is the GOGC that a master process sets.
const masterGCPercent = 400

// Creates measures durable creates on n masters in this process. Each run creates the given number
// of files, at least 64. It compares the masters with two baselines that have n members and no
// state machine: Forebay's journal, and stock hashicorp/raft. Both get entries of the same size and
// concurrency as the masters proposed, so batching does not explain any difference.
//
// All members share this machine's cores and disk, so five masters do five times the work of one.
func Creates(ctx context.Context, n, files, runs int, r *harness.Result) error {
	defer debug.SetGCPercent(debug.SetGCPercent(masterGCPercent))
	q, err := startMasters(ctx, n)
	if err != nil {
		return err
	}
	defer q.stop()

	alone, err := journalLoop(ctx, n)
	if err != nil {
		return err
	}
	defer alone.close()

	bare, err := bareLoop(ctx, n)
	if err != nil {
		return err
	}
	defer bare.close()

	trial := func(system string, work func(run int) (int64, error)) func(int) error {
		return func(run int) error {
			m, err := harness.Time("creates", nil, func() (int64, error) { return work(run) })
			if err != nil {
				return fmt.Errorf("%s with %d members: %w", system, n, err)
			}
			r.Add(harness.Point{Case: "members", System: system, X: float64(n)}, run, m)
			return nil
		}
	}

	var like shape // The masters run first in the warm-up, so this is set before a baseline runs.
	return harness.Repeat(ctx, runs, true,
		trial(Masters, func(run int) (int64, error) {
			before := q.entries()
			done, err := createAll(ctx, q.leader.Execute, run, files)
			like = q.entries().since(before, int(done))
			return done, err
		}),
		trial(JournalAlone, func(int) (int64, error) { return alone.run(ctx, like, files, raftjournal.MaxInFlight) }),
		trial(BareRaft, func(int) (int64, error) { return bare.run(ctx, like, files, raftjournal.MaxInFlight) }))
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
func startMasters(ctx context.Context, n int) (_ *masters, err error) {
	q := &masters{}
	q.dir, err = os.MkdirTemp("", "forebay-bench-")
	if err != nil {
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

// openMember opens one member's journal as a master does.
func openMember(
	h host.Host, dir string, members []journal.Member, self journal.Member, sm journal.StateMachine,
) (*raftjournal.Journal, error) {
	return raftjournal.Open(raftjournal.Config{
		Host: h, ID: self.ID, Dir: filepath.Join(dir, "journal"), BindAddr: self.Address,
		Peers: members, Logger: slog.New(slog.DiscardHandler),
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
		all.Go(func() { _ = m.Stop() })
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

// since returns the average size and operation count of the journal entries proposed between the
// snapshots before and p. operations is the total number of operations in those entries.
func (p proposed) since(before proposed, operations int) shape {
	entries := max(p.entries-before.entries, 1)
	return shape{float64(operations) / float64(entries), int((p.bytes - before.bytes) / entries)}
}
