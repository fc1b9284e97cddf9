package ops

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/bulk"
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
//     interval. With dfs.SyncAuto a read also needs a sync from after its call began, unless it is
//     bulk work (current.go).
//   - A name that the namespace lacks is looked up in the under store, unless the mount never syncs
//     or the caller trusts listings within the interval.
//   - During an outage, what the namespace knows is used as it is, except for a listing with
//     dfs.SyncAuto. Any other failure of the store fails the operation.

// freshness is what a request demands of the metadata that it uses. The zero value is the default.
type freshness struct {
	children bool // the request is a listing
	// With override, interval replaces the sync interval of the mount, also for missing names.
	override     bool
	interval     time.Duration
	trustListing bool
	bulk         bool           // see GetStatus.bulk
	rangeID      uint64         // see GetStatus.range
	walk         time.Duration  // see ListStatus.walk_ns
	walker       uint64         // see ListStatus.walker
	part         *metasync.Part // see ListStatus.partial_sync
	maxAge       time.Duration  // see GetStatus.max_age_ns
}

// statusFreshness returns the freshness of op, whose entry is n or nil. A follower cannot wait for a
// sync, so it answers a stat that is no open as it would for bulk work. Opens are of files, and
// follow links or come from a cache.
func statusFreshness(op *proto.GetStatus, n *inodestore.Inode, atFollower bool) freshness {
	plain := (n != nil && n.IsDir()) || (!op.Follow && !op.TrustListing && op.Range == 0)
	return freshness{
		override: op.SyncOverride, interval: time.Duration(op.SyncInterval), trustListing: op.TrustListing,
		bulk: op.Bulk || (atFollower && plain), rangeID: op.Range, maxAge: time.Duration(op.MaxAgeNs),
	}
}

func listFreshness(op *proto.ListStatus) freshness {
	f := freshness{
		children: true, override: op.SyncOverride, interval: time.Duration(op.SyncInterval), bulk: op.Bulk,
		walk: max(time.Duration(op.WalkNs), 0), walker: op.Walker, maxAge: time.Duration(op.MaxAgeNs),
	}
	if op.PartialSync && !strings.ContainsAny(op.StartAfter+op.SyncPrefix, "/\x00") {
		f.part = &metasync.Part{After: op.StartAfter, Prefix: op.SyncPrefix}
	}
	return f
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
	q := metasync.Query{Path: p, Children: f.children, Interval: f.requested(mount)}
	if q.Interval >= 0 { // A walk does not repeat its syncs, however long it takes.
		q.Interval = max(q.Interval, f.walk)
	}
	return q
}

// syncRequest describes the sync with the under store that an operation needs.
type syncRequest struct {
	understore.Revalidation
	mount *mounttable.Mount
	// optional means that the operation can use the namespace as it is if the store is away or
	// hangs.
	optional bool
	limit    time.Duration // if positive, how long the operation waits for an optional sync
	// awaitsStore means that an outage fails the optional sync with StoreUnavailable after all, so
	// that the client waits.
	awaitsStore bool
	kind        bulk.Kind // of the work that waits for the sync
	began       time.Time // when the call of a ListStatus began; zero for other operations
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

	current := f.needsCurrent(mount)
	recent := metasync.Query{Path: p, Children: f.children, Interval: f.maxAge}
	if f.maxAge > 0 && !current && f.requested(mount) != 0 && v.validity(recent, f.maxAge, false).Due() {
		f.override, f.interval = true, f.maxAge
	}

	q := f.query(p, mount)
	if slices.Contains(v.synced, q.Target()) {
		return
	}

	interval := mount.IntervalFor(f.requested(mount))
	if interval == 0 && f.walk > 0 {
		q.Since = v.host.Now().Add(-f.walk)
	}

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

	if f.part != nil && (current || interval == 0 || f.part.After != "") {
		want.Part = f.part
	}

	kind := bulk.Reads
	if current {
		if known && understore.IsAbsent(err) {
			kind = bulk.NewNames
		}
		want.Query = v.currentQuery(q, n, kind, f)
		q = want.Query
	}

	if v.listing != nil {
		v.listing = new(q)
	}

	validity := v.validity(q, interval, current)
	awaited := v.leader == nil && kind == bulk.NewNames // Only the leader knows if a program waits for it.
	stale := !known || want.RecheckAbsence || awaited || validity.Due()
	if v.leader != nil && !v.uncounted && !v.linked && !f.override && !current && interval >= 0 {
		v.leader.Stores.CountRead(mount.ID, err == nil && known && stale)
	}

	if !stale {
		if err == nil && interval > 0 && validity.Expiring() {
			q.Since = time.Time{}
			v.expiring = new(q)
		}
		return
	}

	// A request for an interval of 0 fails during an outage, because its caller is about to act on
	// what the store has now. So does a miss in a mount with that interval.
	strict := interval == 0 && (f.override || understore.IsAbsent(err))
	v.sync = &syncRequest{
		Revalidation: want, mount: mount, optional: known && !strict, repeats: v.linked,
		awaitsStore: current && f.children, kind: kind,
	}

	switch {
	case err != nil || f.children: // An error is better than a false absence, or a long-stale listing.
	case n.IsDir():
		v.sync.directory = p
	default:
		v.sync.directory = p.Parent()
	}
}

// validity returns the validity of q, whose effective sync interval is given. For current, see
// freshness.needsCurrent.
func (v *view) validity(q metasync.Query, interval time.Duration, current bool) metasync.Validity {
	switch {
	case v.leader != nil:
		return v.leader.Stores.Syncer.Validity(q)
	case interval < 0 || v.fresh[followerQuery{q, current}]:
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

// neededSync returns the sync that a read of p by r would need, or nil.
func (x *Executor) neededSync(r namespace.Request, p dfs.Path, f freshness) (want *syncRequest) {
	if x.Stores.OutsideMounts(p) {
		return nil
	}

	_ = x.State.View(func(reader inodestore.Reader) error {
		v := x.newView(reader, &r)
		v.uncounted = true
		n, err := x.State.Status(reader, &r, p)
		v.checkFreshness(p, n, err, f)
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

		// The store itself checks an entry that is changed, but a name that is taken may be free.
		if want := x.neededSync(r, p, freshness{bulk: !onlyIfPresent}); want != nil {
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

// syncResult is the outcome of a sync that has not failed.
type syncResult struct {
	// skipped means that the sync was optional and the under store is away or hangs. A mount thus
	// stays usable during an outage.
	skipped bool
	until   string // see metasync.Syncer.SyncPart
}

// sync runs the sync that want describes.
func (x *Executor) sync(ctx context.Context, want *syncRequest) (syncResult, error) {
	defer x.Stores.Bulk.Continue(want.kind, want.Path)
	var until string // An optional sync can outlive this call, so read it only after a success.
	revalidate := func(ctx context.Context) (err error) {
		until, err = x.Stores.Revalidate(ctx, want.Revalidation)
		return err
	}

	var storeErr error
	switch {
	case want.Children && !want.began.IsZero():
		storeErr = x.syncListing(ctx, want, revalidate)
	case !want.optional:
		storeErr = revalidate(ctx)
	case want.directory != "":
		storeErr = x.Stores.TryIn(ctx, want.mount, want.directory, revalidate)
	default:
		storeErr = x.Stores.Try(ctx, want.mount, want.limit, revalidate)
	}

	if storeErr == nil {
		return syncResult{until: until}, nil
	}
	if !want.optional || ctx.Err() != nil || errors.Is(storeErr, errStillListing) {
		return syncResult{}, storeErr
	}

	// The sync also fails if this master is no longer the leader. Check that before treating the
	// failure as the under store's.
	if err := x.ReadIndex.Wait(ctx); err != nil {
		return syncResult{}, err
	}

	outage := understore.AsOutage(storeErr, want.Path)
	switch {
	case outage == nil && !want.Snapshots: // A dataset snapshot is the same whatever the store says.
		return syncResult{}, storeErr
	case want.awaitsStore:
		return syncResult{}, outage
	}

	x.Stores.LogStale(want.mount, storeErr)
	return syncResult{skipped: true}, nil
}

// readSynced syncs a read's path with the under store and then repeats the read. During an outage
// it returns known, the result from before the sync. With symbolic links, each sync can reveal the
// need for another.
func (x *Executor) readSynced(
	ctx context.Context, req namespace.Request, op *proto.Operation, want *syncRequest, known *proto.Result,
) *proto.Result {
	for done := []metasync.Target(nil); len(done) < maxSyncs; {
		synced, err := x.syncInSlot(ctx, want)
		if errors.Is(err, errStillListing) {
			return emptyPage(op.GetListStatus(), want.began, x.Host.Now())
		}
		if err != nil {
			return errorResult(err)
		}
		if synced.skipped && !want.repeats {
			return known
		}

		// Confirm leadership again, because the batch's leadership check came before the changes
		// that the sync has logged.
		if err := x.ReadIndex.Wait(ctx); err != nil {
			return errorResult(err)
		}

		done = append(done, want.Target())
		var pending cachelease.Invalidations
		_ = x.State.View(func(r inodestore.Reader) error {
			v := x.newView(r, &req)
			v.uncounted = true
			v.synced = done
			known = v.read(op)
			known.SyncedUntil = []byte(synced.until)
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
func (x *Executor) syncInSlot(ctx context.Context, want *syncRequest) (syncResult, error) {
	if !want.optional { // Stores.Try limits the optional syncs.
		if err := x.slots.Acquire(ctx, want.mount.ID, 1); err != nil {
			return syncResult{}, dfs.Wrap(err, "wait for the under store", string(want.Path))
		}
		defer x.slots.Release(want.mount.ID, 1)
	}
	return x.sync(ctx, want)
}
