// Package understore is the leader's access to under stores. It opens them, decides when the
// namespace must be synced with them, detects hung stores, and implements the steps that
// write-through operations and asynchronous persistence have in common.
package understore

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// OperationTimeout limits an under-store operation that has no caller waiting, so that a hung store
// cannot hold a path lock forever. Removing a large tree can take minutes.
const OperationTimeout = 10 * time.Minute

// maxTries limits the concurrent calls of Try for one mount.
const maxTries = 256

// Manager accesses under stores during one leadership epoch. It is safe for concurrent use.
type Manager struct {
	*leadership.Epoch
	Syncer  *metasync.Syncer
	Bulk    *bulk.Detector
	Walkers Walkers
	Ranges  RangedReads

	linkUses  atomic.Uint64
	demand    *demand
	walks     walks
	activity  mountActivities
	onRemoved namespace.Removed
	handles   *Handles
	mkdirs    *flow.Singleflight[dfs.InodeID, struct{}]
	slots     *overload.Bulkhead[dfs.MountID] // limits the goroutines of Try, which can outlive their callers

	mu      sync.Mutex
	probes  map[dfs.MountID]*probe // the running checks for hung stores, by mount
	stalls  map[dfs.Path]time.Time // the stalled directories, and when each is tried again
	lastLog time.Time
}

// New returns a Manager for a leadership epoch. onRemoved is called for each file that a sync
// removes.
func New(epoch *leadership.Epoch, handles *Handles, onRemoved namespace.Removed) *Manager {
	m := &Manager{
		Epoch:     epoch,
		demand:    newDemand(epoch.Host, epoch.State),
		activity:  mountActivities{h: epoch.Host, mounts: epoch.State.Mounts, byID: map[dfs.MountID]*mountActivity{}},
		Syncer:    metasync.New(epoch.Host, epoch.State, epoch.Evaluator, handles.Get, onRemoved),
		Bulk:      bulk.New(epoch.Host),
		onRemoved: onRemoved,
		handles:   handles,
		mkdirs:    flow.NewSingleflight[dfs.InodeID, struct{}](epoch.Host),
		slots:     overload.NewBulkhead[dfs.MountID](epoch.Host, maxTries),
		probes:    map[dfs.MountID]*probe{},
		stalls:    map[dfs.Path]time.Time{},
	}

	m.walks.children.Limit, m.walks.marks.Limit = maxWalkedPaths, maxWalkedPaths
	m.Walkers.walks.Limit = maxWalkedPaths
	m.Ranges.opens.Limit = maxRangedFiles
	m.Syncer.OnChange = m.noteChange
	return m
}

// Open opens a store outside any mount. The caller must close it.
func (m *Manager) Open(ctx context.Context, uri string, options map[string]string) (ufs.Store, error) {
	return m.handles.open(ctx, "", uri, options)
}

// ListMounts returns the under-store mounts that req's user may see, ordered by path: all of them
// for the superuser or a nil req, and the shared ones for other users. Secret options are redacted
// unless secrets is set.
func ListMounts(table *mounttable.Table, req *namespace.Request, secrets bool) []*proto.Mount {
	var out []*proto.Mount
	for _, mount := range table.All() {
		if !secrets && !mount.Shared && req != nil && !req.Identity.Superuser(req.Superuser) {
			continue
		}

		options := mount.Redacted()
		if secrets {
			options = mount.Options
		}

		out = append(out,
			&proto.Mount{Id: uint64(mount.ID), Path: string(mount.Path), Uri: mount.URI, ReadOnly: mount.ReadOnly,
				Shared: mount.Shared, Options: options, SyncInterval: int64(mount.SyncInterval),
				FrozenBy: mount.Frozen.Job})
	}
	return out
}

// IsAbsent reports whether err means that a store has nothing at a path.
func IsAbsent(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

// RemoveIfExists removes a path from a store, and succeeds if it does not exist.
func RemoveIfExists(ctx context.Context, store ufs.Store, rel string) error {
	err := store.Remove(ctx, rel)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil
	}
	return err
}

// Location is a path in an under store. It is the zero value outside all mounts.
type Location struct {
	Mount *mounttable.Mount
	Store ufs.Store
	Rel   string // relative to the store's root
}

// Locate returns the location of p, opening its under store if necessary. It does not check that p
// exists. Rel is "" for a mount point.
func (m *Manager) Locate(ctx context.Context, p dfs.Path) (Location, error) {
	mount, rel := m.State.Mounts().Resolve(p)
	if mount == nil {
		return Location{}, nil
	}
	store, err := m.handles.Get(ctx, mount)
	return Location{mount, store, rel}, err
}
