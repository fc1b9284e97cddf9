package worker

import (
	"context"
	"errors"
	"os"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// Names of the checksummed state files ("records") in a worker's directory.
const (
	clusterFile  = "cluster.id"   // holds a dfs.Cluster
	positionFile = "cluster.seen" // holds a historyPosition
)

// historyPosition is the latest position in the journal that a leader has reported to the worker.
type historyPosition struct {
	Cluster                 dfs.Cluster
	Number, Epoch, Sequence uint64
}

// Cluster returns the cluster that the worker's blocks belong to. It is the zero value until the
// worker has reached a leader for the first time.
func (w *Worker) Cluster() dfs.Cluster { return *w.cluster.Load() }

// Rejection returns the reason why the leader rejected this worker, or nil if it did not.
func (w *Worker) Rejection() error {
	if err := w.rejection.Load(); err != nil {
		return *err
	}
	return nil
}

// openStore opens the block store, and makes sure that the worker's directory and all tier
// directories store the same cluster ID and generation.
func (w *Worker) openStore(ctx context.Context, config blockstore.Config) (err error) {
	if err := w.loadCluster(); err != nil {
		return err
	}

	recorded := w.Cluster()
	w.store, err = blockstore.Open(ctx, w.h, config)
	if err != nil {
		return err
	}

	err = w.c.Pin.Observe(w.Cluster())
	if err == nil && w.Cluster() != recorded { // A tier recorded a newer generation.
		err = tier.Convert(writeRecord(w.lock.FS(), w.c.Dir, clusterFile, w.Cluster()),
			"record the cluster ID", w.c.Dir)
	}
	if err != nil {
		w.store.Close()
		return err
	}

	w.recordClusterInTiers()
	return nil
}

// loadCluster reads the cluster identity and the last known journal position from the worker's
// directory.
func (w *Worker) loadCluster() error {
	var cluster dfs.Cluster
	err := readRecord(w.lock.FS(), w.c.Dir, clusterFile, &cluster)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return tier.Convert(err, "start worker", w.c.Dir)
	}

	w.cluster.Store(&cluster)

	var position historyPosition
	if readRecord(w.lock.FS(), w.c.Dir, positionFile, &position) != nil {
		// The position only helps the leader detect a diverged journal, so the worker can start
		// without it.
		position = historyPosition{}
	}

	w.lastPosition.Store(&position)
	return nil
}

// checkCaller rejects data requests from a client of another cluster, or of another generation of
// this cluster (restoring a backup starts a new generation). Another cluster uses the same cache
// keys for other content, and a leader of an earlier generation must commit nothing. Requests that
// name no cluster are accepted; they come from tools that call the worker directly.
func (w *Worker) checkCaller(caller dfs.Cluster) error {
	const op = "check cluster ID"
	ours := w.Cluster()
	switch {
	case !caller.Known() || caller == ours:
		return nil
	case !ours.Known():
		return dfs.Errorf(dfs.Unavailable, op, w.c.Address, "the worker has not joined a cluster yet: retry")
	case caller.ID != ours.ID:
		return dfs.Errorf(dfs.Unavailable, op, w.c.Address, "the client uses cluster %v, but the worker belongs to "+
			"cluster %v: restart the client if its cluster was replaced, or run 'forebay admin doctor'",
			caller.ID, ours.ID)
	}

	return dfs.Errorf(dfs.Unavailable, op, w.c.Address, "the client uses cluster %v, but the worker belongs to %v: "+
		"retry when both have reached the restored masters", caller, ours)
}

// identify calls the Identify RPC to check that this worker may register, and joins the leader's
// cluster or generation if it is new.
func (w *Worker) identify(ctx context.Context, stub proto.BlocksClient) error {
	ctx, cancel := w.h.WithTimeout(ctx, callTimeout)
	defer cancel()

	request := &proto.IdentifyRequest{Worker: w.info(), Cluster: rpc.ClusterToProto(w.Cluster())}
	if s := w.lastPosition.Load(); s.Number > 0 && s.Cluster == w.Cluster() {
		request.Seen = &proto.HistoryPosition{Number: s.Number, Epoch: s.Epoch, Sequence: s.Sequence}
	}

	response, err := stub.Identify(ctx, request)
	if err != nil {
		return err
	}

	if err := rpc.ErrorFromProto(response.Refusal); err != nil {
		if old := w.rejection.Swap(&err); old == nil || (*old).Error() != err.Error() {
			w.log.Error("the leader rejected this worker", "error", err)
		}
		return err
	}

	if err := w.join(rpc.ClusterFromProto(response.Cluster)); err != nil {
		return err
	}

	w.rejection.Store(nil)
	w.recordPosition(response.Position)
	return nil
}

// join records on disk that the worker belongs to the leader's cluster. It must finish before the
// worker serves any request from that cluster.
func (w *Worker) join(cluster dfs.Cluster) error {
	if cluster == w.Cluster() {
		return nil
	}

	if err := w.c.Pin.Observe(cluster); err != nil {
		return err
	}

	if err := writeRecord(w.lock.FS(), w.c.Dir, clusterFile, cluster); err != nil {
		return tier.Convert(err, "record the cluster ID", w.c.Dir)
	}

	w.cluster.Store(&cluster)
	w.recordClusterInTiers()
	w.log.Info("joined the cluster", "cluster", cluster.String())
	return nil
}

// recordPosition stores a journal position reported by a leader, and writes the first one of each
// term to disk. Only the report loop may call it.
func (w *Worker) recordPosition(p *proto.HistoryPosition) {
	old := w.lastPosition.Load()
	if p == nil || (old.Cluster == w.Cluster() && p.Number < old.Number) {
		return
	}

	w.lastPosition.Store(&historyPosition{w.Cluster(), p.Number, p.Epoch, p.Sequence})
	if old.Cluster != w.Cluster() || old.Number != p.Number {
		w.savePosition()
	}
}

// positionLoop writes the position to disk when it has changed. After a crash, the worker then
// still detects masters that were rolled back within their last term.
func (w *Worker) positionLoop() {
	var previous historyPosition
	for w.h.Sleep(w.ctx, w.c.PositionInterval) == nil {
		if current := *w.lastPosition.Load(); current != previous && w.lock.Check() == nil {
			w.savePosition()
			previous = current
		}
	}
}

func (w *Worker) savePosition() {
	w.savingPosition.Lock()
	defer w.savingPosition.Unlock()

	err := writeRecord(w.lock.FS(), w.c.Dir, positionFile, w.lastPosition.Load())
	if err != nil && !w.positionUnsaved {
		w.log.Warn("cannot record the masters' position", "directory", w.c.Dir, "error", err)
	}
	w.positionUnsaved = err != nil
}
