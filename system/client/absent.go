package client

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file keeps which names a directory does not have. When several were looked for there in vain, the next question asks for a filter of those that it has, which the
// leader promises as it does statuses, and under their rules. Package promise has its side.
//
// INV-4: a name is in this client's filter before the leader is told that it is.

const (
	maxAbsences = 64   // directories that are followed; the leader promises no more
	fewMisses   = 2    // before a filter is asked for. It is doubled for each one that was of no use
	manyMisses  = 4096 // and at most
	usefulHits  = 4    // pay for a filter and its recall
)

var stateKeptAbsence = host.NewProbe("a client knows that a name is not there")

// absence is a directory as one identity sees it. The mu of statuses guards it.
type absence struct {
	aheadOf
	misses, patience int
	filter           *filter // nil: there is none
}

// filter is there from before the question for it, so that it has the names that are made meanwhile, and so that a recall finds it (INV-2).
type filter struct {
	id    uint64
	names dfs.NameFilter
	span  span // zero until it is promised
	hits  int
}

// absenceLocked finds the directory of a path, and makes it the last one to be forgotten; nil: it is not followed.
func (s *statuses) absenceLocked(who *rpc.Caller, path dfs.Path) *absence {
	if len(s.absences) == 0 {
		return nil
	}
	of := aheadOf{who, path.Parent()}
	for i, a := range slices.Backward(s.absences) {
		if a.aheadOf == of {
			s.absences = append(slices.Delete(s.absences, i, i+1), a)
			return a
		}
	}
	return nil
}

// absentLocked tells whether there is surely nothing at a path.
func (s *statuses) absentLocked(who *rpc.Caller, path dfs.Path, now time.Time) bool {
	a := s.absenceLocked(who, path)
	if a == nil || a.filter == nil || !a.filter.span.holds(now) || !s.leasedLocked(now) || a.filter.names.MayHave(dfs.HashName(path.Name())) {
		return false
	}
	if clean, err := dfs.ParsePath(string(path)); err != nil || clean != path || path == dfs.Root { // the master says what it means, or what is wrong with it
		return false
	}
	a.filter.hits++
	stateKeptAbsence.Reached(s.c.h)
	return true
}

// wantFilterLocked has a question ask for a filter, if it is time to.
func (s *statuses) wantFilterLocked(q *asking) {
	a := s.absenceLocked(q.who, q.path)
	if a == nil || s.id == 0 || a.misses < a.patience || a.filter != nil && (a.filter.span.length == 0 || a.filter.span.holds(q.asked)) {
		return
	}
	a.filter, a.misses = &filter{id: s.c.h.Rand().Uint64() | 1}, 0
	q.absence, q.filter = a, a.filter
}

// notFound ends the part of a question that is about absence. found: the answer was any but NotFound. result may be nil.
func (s *statuses) notFound(q *asking, found bool, result *pb.Result) {
	if found && q.filter == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	names := result.GetNames()
	switch {
	case q.filter == nil:
		s.missedLocked(q)
	case q.absence.filter != q.filter: // it is broken already
	case found:
		q.absence.filter, q.absence.misses = nil, q.absence.patience
	case len(names) != dfs.NameFilterBytes || result.LeaseNs <= 0 || q.watch != s.id:
		q.absence.drop()
	default:
		for i, bits := range names {
			q.filter.names[i] |= bits
		}
		q.filter.span = span{q.asked, time.Duration(result.LeaseNs)}
	}
}

// missedLocked counts a name that was not there.
func (s *statuses) missedLocked(q *asking) {
	a := s.absenceLocked(q.who, q.path)
	if a == nil {
		if len(s.absences) >= maxAbsences {
			s.absences = slices.Delete(s.absences, 0, 1)
		}
		a = &absence{aheadOf: aheadOf{q.who, q.path.Parent()}, patience: fewMisses}
		s.absences = append(s.absences, a)
	}
	a.misses = min(a.misses+1, manyMisses)
}

// drop ends the filter, if there is one. Where others make names all the time, or the leader gives none, the next one is asked for later and later.
func (a *absence) drop() {
	if a.filter == nil {
		return
	}
	if a.patience = min(2*a.patience, manyMisses); a.filter.hits >= usefulHits {
		a.patience = fewMisses
	}
	a.filter, a.misses = nil, 0
}

// dropFiltersLocked ends those that are broken.
func (s *statuses) dropFiltersLocked(broken func(*absence) bool) {
	for _, a := range s.absences {
		if a.filter != nil && broken(a) {
			a.drop()
		}
	}
}

// foretell adds the name that a mutation makes to its directory's filter, and returns what the leader is to hear of that; nil: nothing. Without it the mutation
// would break the promise, which costs time and no truth.
func (s *statuses) foretell(who *rpc.Caller, mutation *pb.Operation) *pb.NameHint {
	var path dfs.Path
	switch k := mutation.Kind.(type) {
	case *pb.Operation_CreateFile:
		path = dfs.Path(k.CreateFile.Path)
	case *pb.Operation_MakeDirectory:
		path = dfs.Path(k.MakeDirectory.Path)
	case *pb.Operation_Rename:
		path = dfs.Path(k.Rename.Target)
	case *pb.Operation_LinkFile:
		path = dfs.Path(k.LinkFile.Target)
	}
	if path == "" || !s.c.cfg.KeepStatuses {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.absenceLocked(who, path)
	if a == nil || a.filter == nil {
		return nil
	}
	name := dfs.HashName(path.Name())
	a.filter.names.Add(name)
	return &pb.NameHint{Filter: a.filter.id, Name: uint64(name)}
}
