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

// quorumSizes are what a cluster can have.
var quorumSizes = []int{1, 3, 5}

// Quorums measures durable creates on 1, 3 and 5 masters in this process, over loopback and one disk, and beside each the journal
// alone and a bare loop of hashicorp/raft with the same number of members. Those two get entries like the ones that the masters
// proposed, in number, size and how many are under way, so that a difference is not one of batching. A third loop leaves all batching to
// hashicorp/raft: as many operations are under way, each an entry of its own. Statuses at each consistency
// that reads can have follow, at a leader whose quorum is in place.
//
// All members share this machine's cores and disk: five masters here do five times the work of one, on the same two cores.
func Quorums(ctx context.Context, cfg Config) error {
	defer debug.SetGCPercent(debug.SetGCPercent(masterGCPercent))
	for _, n := range quorumSizes {
		if err := quorumOf(ctx, cfg, n); err != nil {
			return fmt.Errorf("%d masters: %w", n, err)
		}
	}
	return nil
}

// masterGCPercent is what the process of a master sets for itself.
const masterGCPercent = 400

// quorumOf measures one size. The three take turns, so that a drift of the disk meets all.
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
		err := one.timed(fmt.Sprintf("create durable, %d masters", n), none, func(warm int) (int64, error) {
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
			cfg.Rec.Note("%d masters: %.0f creates and %.0f KB an entry", n, like.operations, float64(like.bytes)/1000)
		}
		for _, beside := range []struct {
			name     string
			loop     *loop
			shape    shape
			inFlight int
			files    int
		}{
			{"journal alone, %d members", alone, like, raftjournal.MaxInFlight, cfg.Files},
			{"bare hashicorp/raft, %d members", bare, like, raftjournal.MaxInFlight, cfg.Files},
			{"bare, an entry for each, %d members", bare, like.single(), callers * batchSize, cfg.Files / 10}, // it is slow
		} {
			err := one.timed(fmt.Sprintf(beside.name, n), none, func(int) (int64, error) {
				return beside.loop.run(ctx, beside.shape, beside.files, beside.inFlight)
			})
			if err != nil {
				return err
			}
		}
	}
	return q.reads(ctx, cfg, n)
}

// masters are several masters in this process.
// leader is whoever served first. Another election during the measurement ends it with an error: its figures would
// have the pause in them.
type masters struct {
	all     []*master.Master
	servers []host.Server // by which followers ask the leader
	leader  *master.Master
	tally   tally
	dir     string
}

// startMasters starts n of them in a folder of their own, and waits until one serves.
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

// loopback names n members at ports of this machine.
func loopback(n int) (members []journal.Member, err error) {
	port, err := hosttest.FreePorts(n)
	for i := range n {
		members = append(members, journal.Member{ID: fmt.Sprintf("m%d", i+1), Address: fmt.Sprintf("127.0.0.1:%d", port+i), Voter: true})
	}
	return members, err
}

// start makes one master with a store and a journal of its own, as a process would have them. Its store is closed with
// it, or here when there is no master.
func (q *masters) start(h host.Host, members []journal.Member, self journal.Member) error {
	server, err := h.Listen("127.0.0.1:0")
	if err != nil {
		return err
	}
	q.servers = append(q.servers, server)
	dir := filepath.Join(q.dir, self.ID)
	store, err := inodestore.OpenPebble(h, filepath.Join(dir, "store"), inodestore.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	m, err := master.New(master.Config{Host: h, ID: self.ID, Address: server.Addr(), Store: store, Superuser: "root", Group: "root",
		OpenJournal: func(sm journal.StateMachine) (journal.Journal, error) {
			j, err := openMember(h, dir, members, self, sm)
			return counted{j, &q.tally}, err
		}})
	if err != nil {
		return errors.Join(err, store.Close())
	}
	q.all = append(q.all, m)
	m.RegisterServices(server)
	server.Serve()
	return m.Start()
}

// patience is how long members wait for their leader. All of them share this process and its cores: with a master's own quarter of a
// second a busy moment of the machine would have another elected, and the measurement end.
const patience = time.Second

// openMember opens one member's journal as a master does, but for its patience.
func openMember(h host.Host, dir string, members []journal.Member, self journal.Member, sm journal.StateMachine) (*raftjournal.Journal, error) {
	return raftjournal.Open(raftjournal.Config{Host: h, ID: self.ID, Dir: filepath.Join(dir, "journal"), BindAddr: self.Address,
		Peers: members, Logger: slog.New(slog.DiscardHandler), Timing: raftjournal.Timing{Heartbeat: patience, Lease: patience}}, sm)
}

// stop ends all of them and removes their folder. What they still had to write is of no use.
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

// tally counts what was proposed.
// All members share it: only the leader proposes.
type tally struct{ entries, bytes atomic.Int64 }

// counted is a journal that counts.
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

// proposed is how much was, up to a moment.
type proposed struct{ entries, bytes int64 }

func (q *masters) entries() proposed { return proposed{q.tally.entries.Load(), q.tally.bytes.Load()} }

// shape is what the entries of a load were like.
type shape struct {
	operations float64 // in each
	bytes      int
}

// single is an entry with one of the operations.
func (s shape) single() shape { return shape{1, int(float64(s.bytes) / s.operations)} }

// since is the shape of the entries after an earlier moment, with so many operations in all.
// It is an average. The real ones differ, as each takes what has come while the one before it was under way.
func (p proposed) since(before proposed, operations int) shape {
	entries := max(p.entries-before.entries, 1)
	return shape{float64(operations) / float64(entries), int((p.bytes - before.bytes) / entries)}
}

// statusBatch is how many statuses a caller asks for at a time. There are several times as many as files in a run: they are quick.
const (
	statusBatch  = 64
	statusRounds = 8
	// computing is how many callers ask for what nobody has to wait for. They do nothing but compute, and more of them would keep the
	// heartbeats of the masters, which live in this process, from a core for longer than a leader may be silent.
	computing = 2
)

// reads measures statuses of files that the first run made, at each consistency, and linearizable ones at a follower.
// The order is that of proto.Consistency's values. Linearizable reads wait for the quorum, and many callers share one
// round; the others are answered from memory.
// Nothing is written meanwhile, so the follower never waits for an entry: its figure is the cost of asking the leader, over loopback.
func (q *masters) reads(ctx context.Context, cfg Config, n int) error {
	var batch []*proto.Operation
	for i := range statusBatch {
		batch = append(batch, &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: fmt.Sprintf("/run0-0/sample-%08d.jpg", i%(cfg.Files/callers))}}})
	}
	measure := func(how string, at *master.Master, consistency proto.Consistency, readers int) error {
		return cfg.timed(fmt.Sprintf("status %s, %d masters", how, n), none, func(int) (int64, error) {
			return parallel(readers, statusRounds*cfg.Files/statusBatch, func() (int, error) {
				res, err := execute(at.Execute).all(ctx, &proto.OperationBatch{Operations: batch, Consistency: consistency, AnyMaster: at != q.leader})
				return len(res), err
			})
		})
	}
	for consistency, readers := range []int{callers, computing, computing} {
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

// parallel has some callers make n calls in all, and adds up what they did.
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
