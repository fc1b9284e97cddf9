package persister

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// A marker such as _SUCCESS, and the new name of a directory, must not reach the under store before
// the queued files that they announce; see ufs.Rank. Each waits at a barrier, which opens once the
// queue has no file that
//
//   - is below the barrier's directory, in the same mount,
//   - has a lower rank, so that barriers cannot wait for each other in a cycle, and
//   - has a lower inode ID than the first file created after the barrier, so that new files cannot
//     starve it.
//
// A barrier moves through the queue in the order of IDs, and stops at each such file until that has
// left. One goroutine moves all barriers, and they share its reads of the queue. Nothing is
// journaled: a new leader makes new barriers, which cover at least the files of the old ones.

var probeBarrier = host.NewProbe("a marker or a rename waits for a queued file")

const (
	barrierInterval = 100 * time.Millisecond // between two moves of the barriers
	// maxFailingWait is how long a client's mutation waits for a file that cannot be persisted.
	maxFailingWait = 10 * time.Second
	// maxRewrites is how often a barrier waits for new content of a file that it has stopped at. A
	// log may be rewritten faster than it can be uploaded.
	maxRewrites = 3
)

// Publication is a change that makes the files below a directory look complete.
type Publication struct {
	Path dfs.Path // of the marker, or of the directory that is to be renamed
	Rank ufs.Rank
}

// dir returns the directory whose files must precede p.
func (p Publication) dir() dfs.Path {
	if p.Rank == ufs.RankDirectory {
		return p.Path
	}
	return p.Path.Parent()
}

// barrier holds back either one client's mutation, or queued markers of one directory and rank.
type barrier struct {
	Publication            // of the first marker, if there are several
	replaces    bool       // the mutation replaces the file at Path, which is therefore not awaited
	done        host.Event // set when the barrier opens, or when err is set
	err         error

	// Only moveBarriers uses these fields.
	from, end dfs.InodeID    // the part of the queue that is left to check
	blocker   namespace.File // the file at which the barrier has stopped, if any
	rewrites  int

	// Persister.mu guards these fields. Only moveBarriers writes the last.
	awaited     bool          // a client's mutation waits
	markers     []dfs.InodeID // the queued files that wait
	firstFailed time.Time     // when blocker was first seen failing, or zero
}

// barrierKey identifies the markers that can share a barrier.
type barrierKey struct {
	dir  dfs.Path
	rank ufs.Rank
}

func (b *barrier) isFailing() bool { return !b.firstFailed.IsZero() }

// waitsFor reports whether b must not open while file, which is below its directory, is unchanged.
func (b *barrier) waitsFor(file namespace.File) bool {
	n := file.Inode
	if n == nil || n.Persist != dfs.ToBePersisted || (b.replaces && file.Path == b.Path) {
		return false
	}

	return ufs.RankOf(n.Name, n.Length) < b.Rank
}

// MayPrecedeFiles reports whether the caller must call AwaitFiles before it makes the change pub in
// the under store. It does not block.
func (p *Persister) MayPrecedeFiles(pub Publication) bool {
	return pub.Rank != ufs.RankData && !p.isAlone(&barrier{Publication: pub, replaces: true})
}

// AwaitFiles blocks until the queued files that must precede pub are persisted. If one of them
// keeps failing, it returns UnderStore, or StoreUnavailable in an outage. The caller must hold no
// path lock.
func (p *Persister) AwaitFiles(ctx context.Context, pub Publication) error {
	b := &barrier{Publication: pub, replaces: true, done: p.Host.NewEvent(), awaited: true}
	p.mu.Lock()
	p.addBarrier(b)
	p.mu.Unlock()

	err := b.done.Wait(ctx)

	p.mu.Lock()
	b.awaited = false
	p.mu.Unlock()

	if err != nil {
		return dfs.Wrap(err, "wait for the uploads below", string(pub.dir()))
	}
	return b.err
}

// holdBack reports whether file is a marker that must wait. The caller holds p.mu.
func (p *Persister) holdBack(file namespace.File, state *attempt) bool {
	pub := Publication{Path: file.Path, Rank: ufs.RankOf(file.Inode.Name, file.Inode.Length)}
	if pub.Rank == ufs.RankData {
		state.barrier = nil
		return false
	}
	if state.barrier != nil && state.markerPath == file.Path {
		return state.isHeldBack()
	}

	key := barrierKey{pub.dir(), pub.Rank}
	b := p.joinable[key]
	if b == nil {
		b = &barrier{Publication: pub, done: p.Host.NewEvent()}
		p.joinable[key] = b
		p.addBarrier(b)
	}

	b.markers = append(b.markers, file.Inode.ID)
	state.barrier = b
	state.markerPath = file.Path
	return true
}

func (a *attempt) isHeldBack() bool { return a.barrier != nil && !a.barrier.done.IsSet() }

// isBehindFailure reports whether the file is a marker that waits for a failing file.
func (a *attempt) isBehindFailure() bool { return a.isHeldBack() && a.barrier.isFailing() }

// reason returns why the file could not be persisted, or "" if nothing has gone wrong.
func (a *attempt) reason() string {
	if a.isBehindFailure() {
		return "it must follow " + describeFailure(a.barrier.dir())
	}
	return a.problem
}

// describeFailure does not name the failing file, because the reader may have no right to list it.
func describeFailure(dir dfs.Path) string {
	return "an earlier file below " + string(dir) + " that cannot be persisted: " +
		"'forebay fs persist --status' or 'forebay doctor' shows why"
}

// addBarrier adds b to the barriers that are moved. The caller holds p.mu.
func (p *Persister) addBarrier(b *barrier) {
	p.barriers = append(p.barriers, b)
	if len(p.barriers) > 1 {
		return
	}

	p.Go("move-barriers", func() {
		for p.moveBarriers() && p.Host.Sleep(p.Ctx, barrierInterval) == nil {
		}
	})
}

// moveBarriers moves each barrier to the next file that it waits for, or opens it. It reports
// whether any barriers are left.
func (p *Persister) moveBarriers() bool {
	p.mu.Lock()
	barriers := slices.Clone(p.barriers)
	clear(p.joinable) // A later marker may follow files that these barriers do not cover.
	p.mu.Unlock()

	next := p.Evaluator.NextInodeID()
	var moving []*barrier
	for page := range slices.Chunk(barriers, PageSize.On(p.Host)) {
		began := p.Host.Now()
		for _, b := range page {
			if b.end == 0 {
				b.end = next
			}
			if !p.isStillBlocked(b) && !p.isAlone(b) {
				moving = append(moving, b)
			}
		}
		p.Pause(began)
	}

	if err := p.findBlockers(moving); err != nil {
		p.Log.Warn("cannot read the persist queue", "error", err)
		return true
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, b := range barriers {
		p.settle(b)
	}
	p.barriers = slices.DeleteFunc(p.barriers, func(b *barrier) bool { return b.done.IsSet() })
	return len(p.barriers) > 0
}

// isAlone reports whether a short search of b's directory shows that b has nothing to wait for.
// So the backlog of other directories delays only the barriers of large trees.
func (p *Persister) isAlone(b *barrier) (alone bool) {
	_ = p.State.View(func(r inodestore.Reader) error { // After an error, the search of the queue decides.
		dir, _, _, err := p.State.PeekLocked(b.dir())
		budget := PageSize.On(p.Host)
		alone = err == nil && (dir == nil || !b.mayWaitFor(r, namespace.File{Path: b.dir(), Inode: dir}, &budget))
		return err
	})
	return alone
}

// mayWaitFor reports whether b waits for f or a file below it. It also returns true if it cannot
// tell by reading *budget entries, which it counts down.
func (b *barrier) mayWaitFor(r inodestore.Reader, f namespace.File, budget *int) bool {
	if !f.Inode.IsDir() {
		return b.waitsFor(f)
	}
	if usage, err := namespace.UsageOf(r, f.Inode); err != nil || usage.Unpersisted == 0 {
		return err != nil
	}

	var children []namespace.File
	err := r.List(f.Inode.ID, "", func(child *inodestore.Inode) bool {
		if child.IsDir() || child.Persist == dfs.ToBePersisted {
			children = append(children, namespace.File{Path: f.Path.Join(child.Name), Inode: child})
		}
		*budget--
		return *budget >= 0
	})
	if err != nil || *budget < 0 {
		return true
	}
	return slices.ContainsFunc(children, func(child namespace.File) bool { return b.mayWaitFor(r, child, budget) })
}

// isStillBlocked reports whether b must stay where it has stopped. If not, it clears b.blocker.
func (p *Persister) isStillBlocked(b *barrier) bool {
	before := b.blocker
	if before.Inode == nil {
		return false
	}

	n, _, _, _ := p.State.Peek(before.Path)
	switch {
	case !b.waitsFor(namespace.File{Path: before.Path, Inode: n}): // After a rename, the search meets it again.
	case n.ID == before.Inode.ID && n.Version == before.Inode.Version:
		return true
	case b.isFailing(): // A lost file was written again, and may have a new ID.
		b.end = p.Evaluator.NextInodeID()
	case b.rewrites < maxRewrites:
		b.rewrites++
		b.end = p.Evaluator.NextInodeID()
	default:
		b.from++
	}

	b.blocker = namespace.File{}
	return false
}

// findBlockers reads the queue once, and stops each barrier at the first file that it waits for.
func (p *Persister) findBlockers(barriers []*barrier) error {
	byDir := map[dfs.Path][]*barrier{}
	from, end := dfs.InodeID(math.MaxUint64), dfs.InodeID(0)
	for _, b := range barriers {
		byDir[b.dir()] = append(byDir[b.dir()], b)
		from = min(from, b.from)
		end = max(end, b.end)
	}

	for len(byDir) > 0 && from < end {
		began := p.Host.Now()
		page := PageSize.On(p.Host)
		queue, err := p.State.PersistQueue(from, page)
		if err != nil {
			return err
		}

		for _, file := range queue {
			p.stopAt(file, byDir)
		}
		if len(queue) < page {
			break
		}

		from = queue[len(queue)-1].Inode.ID + 1
		p.Pause(began)
	}
	return nil
}

// stopAt stops the barriers that wait for file, and removes them from byDir.
func (p *Persister) stopAt(file namespace.File, byDir map[dfs.Path][]*barrier) {
	mount, _ := p.State.Mounts().Resolve(file.Path)
	id := file.Inode.ID
	for dir := file.Path; mount != nil && dir != mount.Path; {
		dir = dir.Parent()
		var moving []*barrier
		for _, b := range byDir[dir] {
			if id < b.from || id >= b.end || !b.waitsFor(file) {
				moving = append(moving, b)
				continue
			}

			probeBarrier.Reached(p.Host)
			b.from = id
			b.blocker = file
		}

		if len(moving) == 0 {
			delete(byDir, dir)
		} else {
			byDir[dir] = moving
		}
	}
}

// settle ends b if it is open, has failed, or holds nothing back. The caller holds p.mu.
func (p *Persister) settle(b *barrier) {
	b.markers = slices.DeleteFunc(b.markers, func(id dfs.InodeID) bool {
		return p.attempts[id] == nil || p.attempts[id].barrier != b
	})
	if b.blocker.Inode == nil || (!b.awaited && len(b.markers) == 0) {
		p.released = append(p.released, b.markers...)
		b.done.Set()
		return
	}

	now := p.Host.Now()
	switch failed, retrying := p.hasFailed(b.blocker); {
	case !failed:
		b.firstFailed = time.Time{}
	case !b.isFailing():
		b.firstFailed = now
	case b.awaited && !retrying && now.Sub(b.firstFailed) >= maxFailingWait:
		b.err = p.errBlocked(b)
		b.done.Set()
	}
}

// errBlocked returns the error for the mutation at b, whose blocker keeps failing. After an outage
// the client tries again, as for any other call. The caller holds p.mu.
func (p *Persister) errBlocked(b *barrier) error {
	err := &dfs.Error{
		Kind: dfs.UnderStore, Op: "publish", Path: string(b.Path), Detail: "it must follow " + describeFailure(b.dir()),
	}
	if state := p.attempts[b.blocker.Inode.ID]; (state != nil && state.outage) || p.stores.Hangs(b.blocker.Path) {
		err.Kind = dfs.StoreUnavailable
		err.RetryAfter = ufs.OutagePause
	}
	return err
}

// hasFailed reports whether a queued file has met an obstacle, and whether a worker is uploading it
// nevertheless. The caller holds p.mu.
func (p *Persister) hasFailed(file namespace.File) (failed, retrying bool) {
	state := p.attempts[file.Inode.ID]
	switch {
	case p.State.CheckPersistHold(file.Inode.ID) != nil, p.stores.Hangs(file.Path):
		return true, false
	case state == nil:
		return false, false
	case state.worker != "":
		return state.failures > 0, true
	}
	return state.reason() != "" && !p.blocks.Awaiting(), false
}

// assignReleased sends the commands for a page of the markers whose barriers have opened. A pass
// over a long queue would not return to them for a long time. busy is as in Schedule.
func (p *Persister) assignReleased(busy map[dfs.MountID]int) {
	p.mu.Lock()
	page := slices.Clone(p.released[:min(len(p.released), PageSize.On(p.Host))])
	p.released = p.released[len(page):]
	p.mu.Unlock()

	for _, id := range page {
		path, n, err := p.State.PathOf(id)
		if err != nil || n.Persist != dfs.ToBePersisted {
			continue
		}

		switch mount, _ := p.State.Mounts().Resolve(path); {
		case mount == nil:
		case busy[mount.ID] >= MaxInFlight.On(p.Host):
			p.mu.Lock()
			p.released = append(p.released, id)
			p.mu.Unlock()
		case p.assign(namespace.File{Path: path, Inode: n}, mount.ID):
			busy[mount.ID]++
		}
	}
}
