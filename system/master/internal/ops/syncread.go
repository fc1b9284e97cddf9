package ops

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// This file has the rule of freshness, which all operations on existing entries follow:
//
//   - An entry or a listing is synced before it is used, if its last sync is older than the
//     interval.
//   - A name that the namespace lacks is looked up in the under store, unless the mount never syncs
//     or the caller trusts listings within the interval.
//   - During an outage, what the namespace knows is used as it is.

// freshness is what a request demands of the metadata that it uses. The zero value is the default.
type freshness struct {
	children bool // the request is a listing
	// With override, interval replaces the sync interval of the mount, also for missing names.
	override     bool
	interval     time.Duration
	trustListing bool
	walk         time.Duration // see ListStatus.walk_ns
	maxAge       time.Duration // see GetStatus.max_age_ns
}

func statusFreshness(op *proto.GetStatus) freshness {
	return freshness{
		override: op.SyncOverride, interval: time.Duration(op.SyncInterval), trustListing: op.TrustListing,
		maxAge: time.Duration(op.MaxAgeNs),
	}
}

func listFreshness(op *proto.ListStatus) freshness {
	return freshness{
		children: true, override: op.SyncOverride, interval: time.Duration(op.SyncInterval),
		walk: max(time.Duration(op.WalkNs), 0), maxAge: time.Duration(op.MaxAgeNs),
	}
}

func isFirstPage(op *proto.ListStatus) bool { return op.StartAfter == "" || op.FirstPage }

// requested returns the sync interval that the request or else its mount specifies.
func (f freshness) requested(mount *mounttable.Mount) time.Duration {
	if f.override {
		return f.interval
	}
	return mount.SyncInterval
}

// query returns the query for the path p in mount.
func (f freshness) query(p dfs.Path, mount *mounttable.Mount) metasync.Query {
	return metasync.Query{Path: p, Children: f.children, Interval: cmp.Or(f.requested(mount), f.walk)}
}

// syncRequest describes the sync with the under store that an operation needs.
type syncRequest struct {
	understore.Revalidation
	mount *mounttable.Mount
	// optional means that the operation can use the namespace as it is if the store fails or hangs.
	optional bool
	limit    time.Duration // if positive, how long the operation waits for an optional sync
	// directory is set for the sync of one known entry. It is that entry, or else its parent.
	directory dfs.Path
	// repeats means that the operation must be run again even if the sync fails, and may then need
	// further syncs. That is so if it has met a symbolic link, or looks for a dataset snapshot.
	repeats bool
}

// checkFreshness applies the rule of freshness to the result of looking up p, which is n or err. It
// sets v.sync or v.expiring if necessary.
//
// Unpersisted files, the root of an object store and paths outside mounts are never synced. A
// permission error causes a sync only in a POSIX store, where a directory's mode may have changed.
func (v *view) checkFreshness(p dfs.Path, n *inodestore.Inode, err error, f freshness) {
	mount, rel := v.state.Mounts().Resolve(p)
	if mount == nil {
		return
	}

	recent := metasync.Query{Path: p, Children: f.children, Interval: f.maxAge}
	if f.maxAge > 0 && f.requested(mount) != 0 && v.validity(recent, f.maxAge).Due() {
		f.override, f.interval = true, f.maxAge
	}

	q := f.query(p, mount)
	if v.linked && slices.Contains(v.synced, q) {
		return
	}

	interval := mount.IntervalFor(f.requested(mount))
	want := understore.Revalidation{Query: q, FollowsSymlinks: v.linked}
	known := true // the namespace has an answer, although perhaps a stale one

	switch {
	case understore.IsAbsent(err) && rel != "":
		trusted := f.override || f.trustListing || dfs.NeverSyncs(q.Interval)
		want.RecheckAbsence = !trusted || (mount.POSIX && v.mayBeUnlisted(p))
		known = dfs.IsKind(err, dfs.NotDirectory) || v.absenceKnown(p)
	case dfs.IsKind(err, dfs.PermissionDenied) && mount.POSIX:
		// The mode of a directory may have changed in the store.
	case err != nil:
		return
	case f.children && n.IsDir():
		// Even an unpersisted directory is listed, because another program may have created the
		// same directory in the store.
		known = n.Loaded
		v.listing = new(q)
	case interval == 0 && n.Writing && n.Version == 0: // Another program may be faster than the first write.
	case n.Persist != dfs.Persisted || (rel == "" && !mount.POSIX):
		return
	case n.IsDir() && !mount.POSIX && !f.override && v.state.DatasetSnapshots().Keeps(p):
		return
	}

	validity := v.validity(q, interval)
	stale := !known || want.RecheckAbsence || validity.Due()
	if v.leader != nil && !v.uncounted && !v.linked && !f.override && interval >= 0 {
		v.leader.Stores.CountRead(mount.ID, err == nil && known && stale)
	}

	if !stale {
		if err == nil && interval > 0 && validity.Expiring() {
			v.expiring = new(q)
		}
		return
	}

	// A request for an interval of 0 fails during an outage, because its caller is about to act on
	// what the store has now. So does a miss in a mount with that interval.
	strict := interval == 0 && (f.override || understore.IsAbsent(err))
	v.sync = &syncRequest{Revalidation: want, mount: mount, optional: known && !strict, repeats: v.linked}

	// A store that is only slow or busy is no reason to serve stale metadata. The exception is a
	// directory with the default interval that is too large to list while its reader waits.
	if f.children && err == nil && q.Interval == dfs.SyncAuto {
		v.sync.limit = understore.StaleReadLimit
	}

	switch {
	case err != nil || f.children: // An error is better than a false absence, or a long-stale listing.
	case n.IsDir():
		v.sync.directory = p
	default:
		v.sync.directory = p.Parent()
	}
}

// validity returns the validity of q, whose effective sync interval is given.
func (v *view) validity(q metasync.Query, interval time.Duration) metasync.Validity {
	switch {
	case v.leader != nil:
		return v.leader.Stores.Syncer.Validity(q)
	case interval < 0 || v.fresh[q]:
		return metasync.Forever
	}
	return metasync.Validity{}
}

// mayBeUnlisted reports whether the first missing name in p is .snapshot, which some NFS servers
// omit from their listings.
func (v *view) mayBeUnlisted(p dfs.Path) bool {
	if !strings.Contains(string(p), snapshot.DirName) {
		return false
	}

	_, _, missing, err := v.state.PeekLocked(p)
	names := p.Components()
	return err == nil && missing > 0 && names[len(names)-missing] == snapshot.DirName
}

// absenceKnown reports whether p's deepest existing ancestor has been listed completely.
func (v *view) absenceKnown(p dfs.Path) bool {
	_, known, _, err := v.state.PeekLocked(p)
	return err == nil && known != nil && known.Loaded
}

// neededSync returns the sync that a read of p, or of its children, by r would need, or nil.
func (x *Executor) neededSync(r namespace.Request, p dfs.Path, children bool) (want *syncRequest) {
	if x.Stores.OutsideMounts(p) {
		return nil
	}

	_ = x.State.View(func(reader inodestore.Reader) error {
		v := x.newView(reader, &r)
		v.uncounted = true
		n, err := x.State.Status(reader, &r, p)
		v.checkFreshness(p, n, err, freshness{children: children})
		want = v.sync
		return nil
	})
	return want
}

// entrySyncs returns the syncs that the entries of the mutation op need.
func (x *Executor) entrySyncs(r namespace.Request, s *spec, op *proto.Operation) (wants []*syncRequest) {
	add := func(path string, onlyIfPresent bool) {
		p, err := dfs.ParsePath(path)
		if err != nil || x.Stores.OutsideMounts(p) {
			return // The handler reports an invalid path.
		}

		if onlyIfPresent {
			if n, _, _, _ := x.State.Peek(p); n == nil {
				return
			}
		}
		if want := x.neededSync(r, p, false); want != nil {
			want.FollowsSymlinks = !op.NoFollow
			wants = append(wants, want)
		}
	}

	if s.needsEntry {
		add(s.entry(op), false)
	}
	if s.exclusive != nil && s.exclusive(op) {
		add(s.path(op), true) // The handler looks for a name that the namespace lacks.
	}
	return wants
}

// syncEntries syncs the entries of the mutation op if necessary. It does not if an earlier attempt
// has begun to change the store, because a sync would take that change for another program's.
func (x *Executor) syncEntries(ctx context.Context, r namespace.Request, s *spec, op *proto.Operation) error {
	if r.Lock != nil {
		return nil
	}
	if err := x.awaitChanges(ctx, s, op); err != nil {
		return err
	}

	wants := x.entrySyncs(r, s, op)
	if contested, _ := x.contestedName(&r, s, op); len(wants) == 0 && contested == "" {
		return nil
	}
	if err := x.Evaluator.FindIntent(&r); err != nil || r.HasIntent {
		return err
	}

	for _, want := range wants {
		if _, err := x.sync(ctx, want); err != nil {
			return err
		}
	}
	return x.loadContested(ctx, &r, s, op)
}

// awaitChanges waits for the under-store changes in progress at the name that op needs to be free,
// if its mount has an interval of 0. Such a change may be in the store already, and another program
// may have removed its file since. If it were logged after op's sync, op would be refused for that
// file.
func (x *Executor) awaitChanges(ctx context.Context, s *spec, op *proto.Operation) error {
	if s.exclusive == nil || !s.exclusive(op) {
		return nil
	}

	p, err := dfs.ParsePath(s.path(op))
	if mount, _ := x.State.Mounts().Resolve(p); err != nil || mount == nil || mount.Interval() != 0 {
		return nil // The handler reports an invalid path.
	}

	lock, err := x.Evaluator.LockForSync(ctx, p)
	if err == nil {
		lock.Unlock()
	}
	return err
}

// sync runs the sync that want describes. It returns false and no error if the sync is optional and
// the under store has failed or hangs, so that a mount stays usable during an outage.
func (x *Executor) sync(ctx context.Context, want *syncRequest) (synced bool, err error) {
	revalidate := func(ctx context.Context) error { return x.Stores.Revalidate(ctx, want.Revalidation) }
	if !want.optional {
		err := revalidate(ctx)
		return err == nil, err
	}

	var storeErr error
	if want.directory != "" {
		storeErr = x.Stores.TryIn(ctx, want.mount, want.directory, revalidate)
	} else {
		storeErr = x.Stores.Try(ctx, want.mount, want.limit, revalidate)
	}
	if storeErr == nil || ctx.Err() != nil {
		return storeErr == nil, storeErr
	}

	// The sync also fails if this master is no longer the leader. Check that before treating the
	// failure as an under-store outage.
	if err := x.ReadIndex.Wait(ctx); err != nil {
		return false, err
	}
	x.Stores.LogStale(want.mount, storeErr)
	return false, nil
}

// readSynced syncs a read's path with the under store and then repeats the read. During an outage
// it returns known, the result from before the sync. With symbolic links, each sync can reveal the
// need for another.
func (x *Executor) readSynced(
	ctx context.Context, req namespace.Request, op *proto.Operation, want *syncRequest, known *proto.Result,
) *proto.Result {
	for done := []metasync.Query(nil); len(done) < maxSyncs; {
		synced, err := x.syncInSlot(ctx, want)
		if err != nil {
			return errorResult(err)
		}
		if !synced && !want.repeats {
			return known
		}

		// Confirm leadership again, because the batch's leadership check came before the changes
		// that the sync has logged.
		if err := x.ReadIndex.Wait(ctx); err != nil {
			return errorResult(err)
		}

		done = append(done, want.Query)
		var pending cachelease.Invalidations
		_ = x.State.View(func(r inodestore.Reader) error {
			v := x.newView(r, &req)
			v.uncounted = true
			v.synced = done
			known = v.read(op)
			pending = x.Coherence.Pending(r, v.reveals)
			if !v.linked && !want.repeats {
				v.sync = nil
			}
			want = v.sync
			return nil
		})

		if err := pending.Wait(ctx); err != nil {
			return errorResult(err)
		}
		if want == nil {
			return known
		}
	}
	return errorResult(errTooManySyncs(specOf(op).path(op)))
}

// syncInSlot is like sync for a caller that holds no slot of the under store.
func (x *Executor) syncInSlot(ctx context.Context, want *syncRequest) (synced bool, err error) {
	if !want.optional { // Stores.Try limits the optional syncs.
		if err := x.slots.Acquire(ctx, want.mount.ID, 1); err != nil {
			return false, dfs.Wrap(err, "wait for the under store", string(want.Path))
		}
		defer x.slots.Release(want.mount.ID, 1)
	}
	return x.sync(ctx, want)
}
