package metadata

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
)

// loop is a replicated log without a real state machine, used as a baseline for the masters'
// throughput.
type loop struct {
	// propose appends an entry, and returns a function that waits for the entry to commit. Entries
	// must be appended in the order of the calls.
	propose func(context.Context, []byte) func(context.Context) error
	stop    func()
}

// run proposes as many entries as the given number of operations would fill, and keeps inFlight
// entries outstanding. s gives the size of an entry and the operations per entry. run returns the
// number of operations that the entries represent.
func (l *loop) run(ctx context.Context, s shape, operations, inFlight int) (int64, error) {
	entries := max(int(float64(operations)/s.operations), 1)
	var pending []func(context.Context) error
	for range entries {
		if len(pending) == inFlight {
			if err := pending[0](ctx); err != nil {
				return 0, err
			}
			pending = pending[1:]
		}
		pending = append(pending, l.propose(ctx, make([]byte, s.bytes)))
	}

	for _, wait := range pending {
		if err := wait(ctx); err != nil {
			return 0, err
		}
	}
	return int64(float64(entries) * s.operations), nil
}

// close stops the members of the Raft group. It does nothing if l is nil.
func (l *loop) close() {
	if l != nil {
		l.stop()
	}
}

// journalLoop starts Forebay's journal with n members on loopback and one disk, without masters. It
// returns once a leader is elected and has committed an entry, so that the election is not
// measured.
func journalLoop(ctx context.Context, n int) (*loop, error) {
	members, err := loopback(n)
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return nil, err
	}

	var all []*raftjournal.Journal
	l := &loop{stop: func() {
		for _, j := range all {
			_ = j.Close() // the directory is removed anyway
		}
		_ = os.RemoveAll(dir)
	}}

	h := host.NewReal()
	for _, m := range members {
		j, err := openMember(h, filepath.Join(dir, m.ID), members, m, &sink{})
		if err != nil {
			l.stop()
			return nil, err
		}
		all = append(all, j)
	}

	for {
		for i, j := range all {
			if j.Leader() == members[i].ID && j.Barrier(ctx) == nil {
				l.propose = func(ctx context.Context, data []byte) func(context.Context) error {
					p := j.Propose(ctx, data)
					return func(ctx context.Context) error { _, err := p.Wait(ctx); return err }
				}
				return l, nil
			}
		}

		if err := h.Sleep(ctx, time.Millisecond); err != nil {
			l.stop()
			return nil, err
		}
	}
}

// bareLoop starts stock hashicorp/raft with its TCP transport, raft-wal and a no-op state machine,
// as a baseline. Only the batching options are set to match Forebay's journal.
func bareLoop(ctx context.Context, n int) (*loop, error) {
	members, err := loopback(n)
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return nil, err
	}

	var ends []func()
	l := &loop{stop: func() {
		for i := len(ends) - 1; i >= 0; i-- {
			ends[i]()
		}
		_ = os.RemoveAll(dir)
	}}

	first := raft.Configuration{}
	for _, m := range members {
		first.Servers = append(first.Servers,
			raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.Address)})
	}

	var all []*raft.Raft
	for _, m := range members {
		r, end, err := bareMember(filepath.Join(dir, m.ID), m, first)
		ends = append(ends, end)
		if err != nil {
			l.stop()
			return nil, err
		}
		all = append(all, r)
	}

	for ctx.Err() == nil {
		for _, r := range all {
			if r.State() == raft.Leader && r.Barrier(0).Error() == nil {
				l.propose = func(_ context.Context, data []byte) func(context.Context) error {
					f := r.Apply(data, 0)
					return func(context.Context) error { return f.Error() }
				}
				return l, nil
			}
		}
		time.Sleep(time.Millisecond)
	}

	l.stop()
	return nil, ctx.Err()
}

// bareMember starts one hashicorp/raft member. The caller must call end, even after an error.
func bareMember(dir string, m journal.Member, first raft.Configuration) (r *raft.Raft, end func(), err error) {
	end = func() {}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, end, err
	}

	quiet := hclog.New(&hclog.LoggerOptions{Output: io.Discard})
	log, err := wal.Open(dir, wal.WithLogger(quiet))
	if err != nil {
		return nil, end, err
	}

	end = func() { _ = log.Close() }
	transport, err := raft.NewTCPTransport(m.Address, nil, 4, 5*time.Second, io.Discard)
	if err != nil {
		return nil, end, err
	}

	end = func() { _ = errors.Join(transport.Close(), log.Close()) }
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(m.ID)
	c.Logger = quiet
	c.BatchApplyCh = true
	c.MaxAppendEntries = 64
	c.NoLegacyTelemetry = true
	snapshots := raft.NewDiscardSnapshotStore()
	if err := raft.BootstrapCluster(c, log, log, snapshots, transport, first); err != nil {
		return nil, end, err
	}

	r, err = raft.NewRaft(c, noopFSM{}, log, log, snapshots, transport)
	if err != nil {
		return nil, end, err
	}
	return r, func() { _ = errors.Join(r.Shutdown().Error(), transport.Close(), log.Close()) }, nil
}

// noopFSM is a raft.FSM that does nothing.
type noopFSM struct{}

// Apply implements raft.FSM.
func (noopFSM) Apply(*raft.Log) any { return nil }

// ApplyBatch implements raft.BatchingFSM.
func (noopFSM) ApplyBatch(logs []*raft.Log) []any { return make([]any, len(logs)) }

// Snapshot implements raft.FSM.
func (noopFSM) Snapshot() (raft.FSMSnapshot, error) { return noopFSM{}, nil }

// Restore implements raft.FSM.
func (noopFSM) Restore(r io.ReadCloser) error { return r.Close() }

// Persist implements raft.FSMSnapshot.
func (noopFSM) Persist(s raft.SnapshotSink) error { return s.Close() }

// Release implements raft.FSMSnapshot.
func (noopFSM) Release() {}
