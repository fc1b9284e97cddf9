package cluster

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/simjournal"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/ufs"
)

// This file applies a calibrated cost model to a cluster. It has no effect if Config.Model is nil.

// installModel makes the world charge the model's costs. It must run before the first node is
// created.
func (c *Cluster) installModel() {
	m := c.cfg.Model
	if m == nil {
		return
	}
	c.World.Costs = m
	if c.cfg.OneMachine {
		c.machine = m.NewMachine(m.Cores)
		c.World.Net.Topology = m.Topology()
	}
}

// withModel returns cfg with the model's cores and disk. Nodes that share a machine communicate
// without a NIC.
func (c *Cluster) withModel(cfg world.NodeConfig) world.NodeConfig {
	m := c.cfg.Model
	if m == nil {
		return cfg
	}

	cfg.Cores = cmp.Or(cfg.Cores, m.Cores)
	cfg.Disk = m.DiskConfig()
	cfg.On = c.machine
	if c.machine != nil {
		cfg.NIC = -1
	} else {
		cfg.On = m.NewMachine(cfg.Cores)
	}
	return cfg
}

// timing returns the journal's timing parameters.
func (c *Cluster) timing() simjournal.Timing {
	settings := c.cfg.Settings.Master.Journal
	t := simjournal.Timing{
		Heartbeat: settings.Election.Timeout, Lease: settings.Election.Timeout, Stall: settings.Stall.Timeout,
		Sync: simjournal.DefaultSync, Snapshot: c.cfg.SnapshotEntries,
	}
	if m := c.cfg.Model; m != nil {
		t.Sync = time.Duration(m.Journal.SyncNs)
		t.Entry = time.Duration(m.Journal.EntryNs)
		t.Spread = m.Disk.SyncSpread
		t.ElectionOverhead = electionOverhead
	}
	return t
}

// electionOverhead stands for the work of a real election that the simulated journal omits, such as
// opening connections and syncing the term and the vote separately. In the logs of nine failovers
// on two cores, the median time from the leader's exit until its successor served was 11 ms.
const electionOverhead = 10 * time.Millisecond

// Committed returns the number of committed journal entries, including the journal's internal ones.
func (c *Cluster) Committed() uint64 { return c.quorum.Committed() }

// withLocalCosts wraps s so that it consumes the CPU and disk time of n, like a local file system.
func (c *Cluster) withLocalCosts(n *world.Node, s ufs.Store) ufs.Store {
	if c.cfg.Model == nil || c.cfg.Store != (store.Model{}) {
		return s
	}
	return &localStore{s, n, &c.cfg.Model.Store, &c.cfg.Model.Disk}
}

// localStore wraps an under store and charges a node CPU and disk time for reading and writing
// objects. Metadata requests are not charged here, because the model includes them in the cost of
// the namespace operation that issues them.
type localStore struct {
	ufs.Store
	n    *world.Node
	m    *model.Store
	disk *model.Disk
}

// Unwrap lets ufs.As find the optional interfaces of the wrapped store.
func (s *localStore) Unwrap() ufs.Store { return s.Store }

// Open implements ufs.Store.
func (s *localStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if err := s.n.Compute(ctx, time.Duration(s.m.OpenNs)); err != nil {
		return nil, err
	}
	r, err := s.Store.Open(ctx, path, offset, length)
	if err != nil {
		return nil, err
	}
	return &localReader{r, s, ctx}, nil
}

// Create implements ufs.Store.
func (s *localStore) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	if err := s.n.Compute(ctx, time.Duration(s.m.WriteNs)); err != nil {
		return nil, err
	}
	w, err := s.Store.Create(ctx, path, o)
	if err != nil {
		return nil, err
	}
	return &localWriter{Writer: w, s: s, ctx: ctx}, nil
}

func perKiB(ns float64, bytes int) time.Duration { return time.Duration(ns * float64(bytes) / 1024) }

// localReader charges CPU time for the bytes read.
type localReader struct {
	io.ReadCloser
	s   *localStore
	ctx context.Context
}

// Read implements io.Reader.
func (r *localReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if e := r.s.n.Compute(r.ctx, perKiB(r.s.m.ReadKiBNs, n)); e != nil && err == nil {
		err = e
	}
	return n, err
}

// Fingerprint implements ufs.Fingerprinted.
func (r *localReader) Fingerprint() string { return ufs.FingerprintOf(r.ReadCloser) }

// localWriter charges CPU time for the bytes written, and disk time at Commit.
type localWriter struct {
	ufs.Writer
	s       *localStore
	ctx     context.Context
	written int
}

// Write implements io.Writer.
func (w *localWriter) Write(p []byte) (int, error) {
	if err := w.s.n.Compute(w.ctx, perKiB(w.s.m.WriteKiBNs, len(p))); err != nil {
		return 0, err
	}
	n, err := w.Writer.Write(p)
	w.written += n
	return n, err
}

// Commit implements ufs.Writer. It waits for the simulated disk to write the bytes, and then for a
// sync, which concurrent commits can share (see world.DiskConfig.GroupCommit).
func (w *localWriter) Commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	if err := w.s.n.Flush(ctx, perKiB(w.s.m.FlushKiBNs, w.written)); err != nil {
		return ufs.Entry{}, err
	}
	w.written = 0
	if err := w.s.n.Commit(ctx,
		world.LogNormal(w.s.n.Rand(), time.Duration(w.s.m.CommitNs), w.s.disk.SyncSpread)); err != nil {
		return ufs.Entry{}, err
	}
	return w.Writer.Commit(ctx, o)
}
