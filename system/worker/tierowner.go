package worker

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver"
	"github.com/forebay/forebay/system/worker/tier"
)

// Files in a tier's directory, besides those of the block store.
const (
	tierOwnerFile = "tier.id"
	tierLockFile  = "tier.lock"
	tierProbeFile = "tier.probe"
)

// tierOwner is the content of tierOwnerFile.
type tierOwner struct {
	Worker  dfs.WorkerID
	Cluster dfs.Cluster // zero until the worker has joined a cluster
	Token   uint64      // random; detects a directory that is configured twice under different paths
}

// ownedTier is a tier directory that this process has locked.
type ownedTier struct {
	*tier.Tier
	lock  *disk.Lock // nil on a read-only disk
	token uint64     // 0 if attachTier failed
}

// attachTier locks a tier's directory and checks that its blocks belong to this worker. It
// implements blockstore.Config.AttachTier.
func (w *Worker) attachTier(t *tier.Tier) error {
	const op = "attach tier"
	dir := t.Dir()
	owned := &ownedTier{Tier: t}
	w.tiers = append(w.tiers, owned)
	lock, lockErr := t.Lock(tierLockFile)
	var errno syscall.Errno
	switch {
	case lockErr == nil:
		owned.lock = lock
	case !errors.As(lockErr, &errno) || errno == syscall.EAGAIN:
		return dfs.Errorf(dfs.Conflict, op, dir, "the directory is in use (%v): give every tier of every worker a "+
			"directory of its own", lockErr)
	case errno != syscall.EROFS:
		return tier.Convert(lockErr, op, dir)
	}

	fs := t.FS()
	var owner tierOwner
	err := readRecord(fs, dir, tierOwnerFile, &owner)
	if errors.Is(err, os.ErrNotExist) || (err == nil && owner.Worker != w.id && checkNoBlocks(t) == nil) {
		owner = tierOwner{Worker: w.id, Cluster: w.Cluster(), Token: w.h.Rand().Uint64() | 1}
		if err = checkNoBlocks(t); err == nil {
			err = writeRecord(fs, dir, tierOwnerFile, owner)
		}
	}

	if err != nil {
		return tier.Convert(err, op, dir)
	}

	ours := w.Cluster()
	switch {
	case owner.Cluster.Known() && ours.Known() && owner.Cluster.ID != ours.ID:
		return dfs.Errorf(dfs.Conflict, op, dir, "the directory holds data of cluster %v, but this worker belongs to "+
			"cluster %v: correct worker.tiers, or empty the directory", owner.Cluster.ID, ours.ID)
	case owner.Worker != w.id:
		return dfs.Errorf(dfs.Conflict, op, dir, "the directory belongs to %s of cluster %v, but this is %s: correct "+
			"worker.tiers or worker.dir, or empty the directory; if that worker's own directory was lost, write its "+
			"ID to %s", owner.Worker, owner.Cluster.ID, w.id, fs.PathJoin(w.c.Dir, idFile))
	case slices.ContainsFunc(w.tiers, func(other *ownedTier) bool { return other.token == owner.Token }):
		return dfs.Errorf(dfs.Conflict, op, dir, "the directory is another tier of this worker, or a copy of one: "+
			"correct worker.tiers, or empty the copy")
	case owner.Cluster.Generation > ours.Generation:
		// The tier has a newer generation, so the cluster file in the worker's directory is missing
		// or outdated.
		w.cluster.Store(&owner.Cluster)
	}

	if w.c.ConvertTier != nil {
		if err := w.c.ConvertTier(fs, dir); err != nil {
			return tier.Convert(err, "convert tier", dir)
		}
	}

	owned.token = owner.Token
	return tier.Convert(lockErr, op, dir)
}

// checkNoBlocks returns Conflict if the directory contains any of the block store's subdirectories.
func checkNoBlocks(t *tier.Tier) error {
	names, err := t.FS().List(t.Dir())
	for _, name := range names {
		if _, err := strconv.ParseUint(name, 16, 8); (err == nil && len(name) == 2) || name == blockstore.SegmentDir {
			return dfs.Errorf(dfs.Conflict, "attach tier", t.Dir(),
				"the directory holds blocks but no %s, so they may "+
					"be another cluster's: empty the directory", tierOwnerFile)
		}
	}
	return err
}

// recordClusterInTiers writes the worker's cluster identity to the tier.id files that lack it. A
// failure is only logged: tier.id still names this worker, and the worker's own directory names the
// cluster.
func (w *Worker) recordClusterInTiers() {
	for _, t := range w.tiers {
		want := tierOwner{Worker: w.id, Cluster: w.Cluster(), Token: t.token}
		var have tierOwner
		if t.Writable() != nil || readRecord(t.FS(), t.Dir(), tierOwnerFile, &have) != nil || have == want ||
			have.Token != t.token {
			continue
		}
		if err := writeRecord(t.FS(), t.Dir(), tierOwnerFile, want); err != nil {
			w.log.Warn("cannot record the cluster ID in a tier", "directory", t.Dir(), "error", err)
		}
	}
}

// checkTierOf returns an error if path is in a tier that has lost its lock. The file there may be
// another worker's.
func (w *Worker) checkTierOf(path string) (err error) {
	for _, t := range w.tiers {
		if t.lock != nil && strings.HasPrefix(path, t.Dir()+"/") {
			err = errors.Join(err, t.lock.Check())
		}
	}
	return err
}

// releaseDirectories unlocks the tiers and the worker's directory.
func (w *Worker) releaseDirectories() error {
	var err error
	for _, t := range w.tiers {
		if t.lock != nil {
			err = errors.Join(err, t.lock.Close())
		}
	}
	return errors.Join(err, w.lock.Close())
}

// dataService adds the RPCs about the worker as a whole to the data server.
type dataService struct {
	*dataserver.Server
	w *Worker
}

// Check implements proto.DataServer. A repair drops extra copies without comparing them, because
// each of the workers in a broadcast would read the file from the under store.
func (s dataService) Check(ctx context.Context, q *proto.CheckRequest) (*proto.CheckResponse, error) {
	if q.Drop && q.File != nil {
		s.w.store.DropExtra(dfs.FileVersion{Inode: dfs.InodeID(q.File.Inode), Version: q.File.Version})
	}
	return s.Server.Check(ctx, q)
}

// GetMissRatioCurve implements proto.DataServer.
func (s dataService) GetMissRatioCurve(
	context.Context, *proto.GetMissRatioCurveRequest,
) (*proto.MissRatioCurve, error) {
	curve := s.w.missRatio.Curve()
	curve.Started = s.w.started.UnixNano()
	return curve, nil
}

// Probe implements proto.DataServer.
func (s dataService) Probe(ctx context.Context, _ *proto.ProbeRequest) (*proto.ProbeResponse, error) {
	w := s.w
	if err := w.probeHealth(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	return &proto.ProbeResponse{
		Worker: string(w.id), Cluster: rpc.ClusterToProto(w.Cluster()), Problems: w.Problems(),
	}, nil
}

// probe checks that the directory is still the one that was attached, and that it accepts writes.
func (t *ownedTier) probe() error {
	const op = "probe tier"
	if err := t.Writable(); err != nil {
		return err
	}

	fs := t.FS()
	var owner tierOwner
	err := readRecord(fs, t.Dir(), tierOwnerFile, &owner)
	if errors.Is(err, os.ErrNotExist) || (err == nil && owner.Token != t.token) {
		return dfs.Errorf(dfs.Conflict, op, t.Dir(),
			"its file %s was deleted or replaced: put it back, or empty the directory and restart the worker",
			tierOwnerFile)
	}

	if err == nil {
		path := fs.PathJoin(t.Dir(), tierProbeFile)
		err = writeVerified(fs, path, make([]byte, maxRecordBytes))
		if removeErr := fs.Remove(path); err == nil {
			err = removeErr
		}
	}

	if errors.Is(err, syscall.ENOSPC) && t.DiskProblem() != "" {
		return nil // The store reports that, and only for as long as it lasts.
	}
	return tier.Convert(err, op, t.Dir())
}
