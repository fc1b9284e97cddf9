package client

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Bounds of what is kept. Beyond maxKnown one drawn by lot goes: of files that are read again and again in the same order, the oldest would
// be the one that is wanted next.
const (
	maxKnown = 1 << 18
	maxViews = 4 // of one path: what a user may see of it
)

// statuses are those that the leader has promised to tell changes of (Config.KeepStatuses). What is taken from here is as good as asked for now.
//
// INV-1: nothing is used without a lease, which the leader counts for longer than this client does.
// INV-2: what was promised is kept only if nothing was broken since the question: the answer and the word of a change come by two streams.
// INV-3: a change is acknowledged after everything that rests on what was there before is forgotten.
// mu is never held over a question or a wait. What is kept is a view for each identity, since a status also says what who asked may do.
type statuses struct {
	c *core

	mu       sync.Mutex
	started  bool
	id       uint64 // of the watch; 0: there is none
	every    time.Duration
	lease    lease
	round    int
	until    int        // the last round with a ping
	asked    time.Time  // for a status, last
	silences int        // watches in a row that ended for a silent leader
	wanted   host.Event // set by the next question, while no lease is kept; nil: one is
	known    map[dfs.Path]*known
	drawn    []*known // the same, to draw lots from
	asking   []*asking
	aheads   []*statahead
	absences []*absence              // the one that was wanted last at the end
	hearers  []*func(dfs.Path, bool) // see OnRecall
}

// known is what is kept of one path.
type known struct {
	path  dfs.Path
	at    int // in drawn
	views []view
}

// view is a status as one identity sees it.
type view struct {
	who    *rpc.Caller
	status *dfs.FileStatus
	span   span
}

// asking is a question under way.
// Questions are some hundreds at a time, and looked through one by one when something is broken.
type asking struct {
	who    *rpc.Caller
	path   dfs.Path
	watch  uint64
	asked  time.Time
	leased bool // then
	broken bool // the answer may be old when it comes
	again  bool // the path is kept, but not for use now: most often the lease is missing, which asking ahead would not help

	absence *absence // of its directory, if it asks for filter
	filter  *filter
}

func newStatuses(c *core) *statuses {
	return &statuses{c: c, every: firstRound, known: map[dfs.Path]*known{}}
}

// stat is Client.Stat by way of what is kept.
// Of errors NotFound alone can be kept (absent.go). Several callers that ask for one path at once each have a question of their own, which travel together.
func (s *statuses) stat(ctx context.Context, c *Client, path dfs.Path) (*dfs.FileStatus, error) {
	kept, a := s.find(c.reads, path)
	if a == nil {
		if s.c.stats.statusesKept.Add(1); kept == nil {
			return nil, dfs.Errorf(dfs.NotFound, "stat", string(path), "no such file or directory")
		}
		return kept, nil
	}
	s.c.stats.statusesAsked.Add(1)
	result, err := c.read(ctx, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: a.question()}}, shared)
	var status *dfs.FileStatus
	if err == nil {
		status, err = statusOf(result, "stat", path)
	}
	s.answered(a, status, time.Duration(result.GetLeaseNs()))
	s.notFound(a, !dfs.IsKind(err, dfs.NotFound), result)
	if status != nil && result.LeaseNs > 0 && !a.again {
		s.missed(c, path, a.asked)
	}
	return status, dfs.Wrap(err, "stat", string(path))
}

// find is the status that is kept, or the question that has to be asked; answered must follow. Both are nil where nothing is. Callers may change what they get.
// The time is taken before the lock: a lease that ends while this waits for it has not ended when the caller asked, and that is the moment which
// the answer is for.
func (s *statuses) find(who *rpc.Caller, path dfs.Path) (*dfs.FileStatus, *asking) {
	now := s.c.h.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	// A ping costs the leader about what a question does: who asks less than once in a lease has none, and each other question pays for one.
	rounds := 0
	if len(s.hearers) > 0 {
		rounds = idleRounds // a mount's kernel asks seldom just because it has a lease
	} else if now.Sub(s.asked) < roundsInLease*s.every {
		rounds = roundsInLease
	}
	s.asked = now
	s.useLocked(rounds)
	if v := s.viewLocked(who, path, now); v != nil {
		return ownCopy(v.status), nil
	}
	if s.absentLocked(who, path, now) {
		return nil, nil
	}
	a := s.askLocked(who, path, now)
	s.wantFilterLocked(a)
	return nil, a
}

// askLocked begins a question; answered must follow.
func (s *statuses) askLocked(who *rpc.Caller, path dfs.Path, now time.Time) *asking {
	a := &asking{who: who, path: path, watch: s.id, asked: now, leased: s.leasedLocked(now), again: s.known[path] != nil}
	s.asking = append(s.asking, a)
	return a
}

// question is what the leader is sent.
func (a *asking) question() *pb.GetStatus {
	get := &pb.GetStatus{Path: string(a.path), StreamId: a.watch, Leased: a.leased}
	if a.filter != nil {
		get.Filter = a.filter.id
	}
	return get
}

// leasedLocked tells whether there is a lease. So long no other leader than the watch's answers anybody.
func (s *statuses) leasedLocked(now time.Time) bool {
	return s.round-s.lease.round < roundsInLease && s.lease.holds(now)
}

// viewLocked is what may be used now (INV-1); nil: nothing.
func (s *statuses) viewLocked(who *rpc.Caller, path dfs.Path, now time.Time) *view {
	if k := s.known[path]; k != nil && s.leasedLocked(now) {
		for i := range k.views {
			if v := &k.views[i]; v.who == who && v.span.holds(now) {
				return v
			}
		}
	}
	return nil
}

// Promised is for who keeps a status of Stat's elsewhere, as a mount's kernel does: for so long from now OnRecall tells when what stat(2) shows of it may have
// changed. 0: it may have already, or nothing was promised.
// It is never longer than pings go on without another question, since only by them is a leader missed.
func (c *Client) Promised(path dfs.Path, status *dfs.FileStatus) time.Duration {
	s, now := c.core.statuses, c.core.h.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.viewLocked(c.reads, path, now)
	if v == nil || !looksSame(v.status, status) {
		return 0
	}
	s.useLocked(idleRounds)
	return min(v.span.length-now.Sub(v.span.from), (idleRounds-1)*s.every)
}

func looksSame(a, b *dfs.FileStatus) bool {
	return a.File() == b.File() && a.Length == b.Length && a.ModTime.Equal(b.ModTime) && a.ChangeTime.Equal(b.ChangeTime) &&
		a.SamePermissions(b) && a.Links == b.Links
}

// OnRecall has hear called, until stop is, with each path whose promise is broken; with below, those of all paths under it are too. When the leader
// is lost that is the root. hear must neither wait nor call the client: whoever made the change is waiting.
func (c *Client) OnRecall(hear func(path dfs.Path, below bool)) (stop func()) {
	s := c.core.statuses
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hearers = append(s.hearers, &hear)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.hearers = slices.DeleteFunc(s.hearers, func(h *func(dfs.Path, bool)) bool { return h == &hear })
	}
}

// recallLocked tells also of paths that are not kept here any more: others may have them still.
func (s *statuses) recallLocked(path dfs.Path, below bool) {
	for _, hear := range s.hearers {
		(*hear)(path, below)
	}
}

// ownCopy is a status that can be changed without the other's noticing, but for the bytes of extended attributes.
func ownCopy(s *dfs.FileStatus) *dfs.FileStatus {
	own := *s
	own.Xattr = maps.Clone(s.Xattr)
	return &own
}

// useLocked notes that statuses are wanted, and a lease for so many more rounds. The first time it begins the watch.
// s.mu is held, as for all whose names end like this.
func (s *statuses) useLocked(rounds int) {
	s.until = min(max(s.until, s.round)+rounds, s.round+idleRounds)
	if s.wanted != nil && rounds > 0 {
		s.wanted.Set()
		s.wanted = nil
	}
	if !s.started {
		s.started = true
		s.c.h.Go("watch-statuses", s.watch)
	}
}

// needWatch has a watch begun, for who wants to hear of locks.
func (s *statuses) needWatch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.useLocked(idleRounds)
}

// answered ends a question, and keeps the answer if it was promised and nothing has broken that since.
// The promise counts from the question on and not from its answer, since the leader gave it somewhere between the two.
func (s *statuses) answered(a *asking, status *dfs.FileStatus, promised time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.asking, a)
	last := len(s.asking) - 1
	s.asking[i], s.asking[last] = s.asking[last], nil
	s.asking = s.asking[:last]
	if status == nil || promised <= 0 || a.broken || a.watch != s.id {
		return
	}
	v := view{who: a.who, status: ownCopy(status), span: span{a.asked, promised}}
	k := s.known[a.path]
	if k == nil {
		if len(s.drawn) >= maxKnown {
			s.dropLocked(s.drawn[s.c.h.Rand().IntN(len(s.drawn))])
		}
		k = &known{path: a.path, at: len(s.drawn)}
		s.known[a.path] = k
		s.drawn = append(s.drawn, k)
	}
	k.views = slices.DeleteFunc(k.views, func(o view) bool { return o.who == a.who })
	if len(k.views) >= maxViews {
		k.views = k.views[1:]
	}
	k.views = append(k.views, v)
}

// directoriesChanged updates the cached times of the directories whose entries this client has just
// changed. The leader sends no invalidation for the times of a busy directory, and a client must
// see its own changes at once.
func (s *statuses) directoriesChanged(mutation *pb.Operation, result *pb.Result) {
	if !s.c.cfg.KeepStatuses || len(result.GetDirectoryTimes()) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, path := range [...]string{
		mutation.GetCreateFile().GetPath(), mutation.GetMakeDirectory().GetPath(), mutation.GetRemove().GetPath(),
		mutation.GetRename().GetSource(), mutation.GetRename().GetTarget(), mutation.GetLinkFile().GetTarget(),
	} {
		if !strings.HasPrefix(path, "/") {
			continue
		}
		dir := dfs.Path(path).Parent()
		for _, a := range s.asking {
			a.broken = a.broken || a.path == dir
		}
		k := s.known[dir]
		for i := 0; k != nil && i < len(k.views); i++ {
			status := ownCopy(k.views[i].status)
			for _, d := range result.DirectoryTimes {
				if at := time.Unix(0, d.Time).UTC(); d.Inode == uint64(status.ID) && at.After(status.ChangeTime) {
					status.ModTime, status.ChangeTime = at, at
				}
			}
			k.views[i].status = status
		}
	}
}

// dropLocked forgets a path for all identities. The last one of drawn takes its place there, so that lots can be drawn without holes.
func (s *statuses) dropLocked(k *known) {
	last := s.drawn[len(s.drawn)-1]
	s.drawn[k.at], last.at = last, k.at
	s.drawn[len(s.drawn)-1] = nil
	s.drawn = s.drawn[:len(s.drawn)-1]
	delete(s.known, k.path)
}

// take does what a response says, in the order of its fields.
// That order matters: a pong that comes with something broken gives a lease only for what is left (INV-4 of package promise).
func (s *statuses) take(w *watching, r *pb.CallbackResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.StreamId != 0 {
		s.id = r.StreamId
		s.every = time.Duration(float64(r.LeaseNs) * leaseShare / roundsInLease)
	}
	for _, path := range r.Paths {
		s.recallLocked(dfs.Path(path), false)
		if k := s.known[dfs.Path(path)]; k != nil {
			s.dropLocked(k)
		}
		for _, a := range s.asking {
			a.broken = a.broken || a.path == dfs.Path(path)
		}
	}
	for _, tree := range r.Trees {
		s.forgetLocked(dfs.Path(tree))
	}
	if len(r.Filters) > 0 {
		s.dropFiltersLocked(func(a *absence) bool { return slices.Contains(r.Filters, a.filter.id) })
	}
	if r.Pong != 0 && r.Pong == w.ping {
		w.answered, s.silences = true, 0
		s.lease = lease{span{w.sent, s.every * roundsInLease}, w.inRound}
	}
}

// forgetLocked forgets a directory and all that lies below it.
// It goes through all that is kept, maxKnown paths at most: directories are renamed seldom, and an index by tree would cost each question.
func (s *statuses) forgetLocked(tree dfs.Path) {
	s.recallLocked(tree, true)
	s.dropFiltersLocked(func(a *absence) bool { return tree.Contains(a.dir) })
	for i := len(s.drawn) - 1; i >= 0; i-- { // the last one, which was looked at, takes the place of one that goes
		if k := s.drawn[i]; tree.Contains(k.path) {
			s.dropLocked(k)
		}
	}
	for _, a := range s.asking {
		a.broken = a.broken || tree.Contains(a.path)
	}
}

// forgetAll ends what rests on a watch.
// Answers that are still under way are marked as broken too, since nobody tells of changes to them any more.
func (s *statuses) forgetAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id, s.lease, s.wanted = 0, lease{}, nil
	s.forgetLocked(dfs.Root)
}

// roundLength follows the leader's word: another one may give longer leases.
func (s *statuses) roundLength() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.every
}
