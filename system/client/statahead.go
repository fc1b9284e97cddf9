package client

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file asks for statuses before programs do, as Lustre's statahead does. Who asks for many files of one directory, one by one, mostly goes on: a
// loader with an index of its samples, `git status`, a build. A question by itself costs as much as some dozen that travel together.
//
// Each question that was answered with a promise pays for aheadShare more, of the names that follow. So what is asked in vain is bounded by what was asked
// anyway. The names begin at the last one that was wanted and go once round the directory, which serves those who ask in order and those who draw lots.
//
// They are ordinary questions, under the rules of statuses. No under store is asked for them.
const (
	aheadShare   = 16
	aheadEntries = 256               // in one call
	aheadPause   = time.Second       // without a question, after which what was paid is void
	aheadFine    = 16 * aheadEntries // for a call that brought nothing
	maxAheads    = 64                // directories that are followed
	firstName    = "\x01"            // to list from here on leaves the under store alone, unlike the very beginning
)

// aheadOf is a directory as one identity sees it.
type aheadOf struct {
	who *rpc.Caller
	dir dfs.Path
}

// statahead is how far one directory has come. The mu of statuses guards it.
type statahead struct {
	aheadOf
	paid    int // for so many statuses
	wanted  time.Time
	last    dfs.Path // to ask for it again pays nothing
	running bool
	// The running task's. began is "" before a round.
	began, after string
	wrapped      bool
}

// missed notes a question of c's that was answered with a promise.
func (s *statuses) missed(c *Client, path dfs.Path, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.aheadLocked(aheadOf{c.reads, path.Parent()}, now)
	if a == nil || path == dfs.Root || path == a.last {
		return
	}
	a.paid, a.wanted, a.last = a.paid+aheadShare, now, path
	if a.paid < aheadEntries || a.running {
		return
	}
	if a.running = true; a.began == "" {
		a.began, a.after, a.wrapped = path.Name(), path.Name(), false
	}
	s.c.h.Go("statahead", func() {
		for gained, more := true, true; s.pay(a, gained, more); {
			gained, more = s.askAhead(c, a)
		}
	})
}

// aheadLocked finds a directory, or gives it the place of the one that was left alone for longest. It is nil while all are at work.
func (s *statuses) aheadLocked(of aheadOf, now time.Time) *statahead {
	var oldest *statahead
	for _, a := range s.aheads {
		if a.aheadOf == of {
			if !a.running && now.Sub(a.wanted) > aheadPause {
				a.paid, a.began = 0, ""
			}
			return a
		}
		if !a.running && (oldest == nil || a.wanted.Before(oldest.wanted)) {
			oldest = a
		}
	}
	if len(s.aheads) < maxAheads {
		oldest = &statahead{}
		s.aheads = append(s.aheads, oldest)
	}
	if oldest != nil {
		*oldest = statahead{aheadOf: of}
	}
	return oldest
}

// pay tells whether one more call is to be made. Else the task is over; without more to ask, so is the round.
func (s *statuses) pay(a *statahead, gained, more bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !more {
		a.paid, a.began = 0, ""
	}
	if !gained {
		a.paid = -aheadFine
	}
	if a.running = a.paid >= aheadEntries; a.running {
		a.paid -= aheadEntries
	}
	return a.running
}

// askAhead asks for the next names, and tells whether any was promised and whether there are more. A failure is for those to find who want a status.
func (s *statuses) askAhead(c *Client, a *statahead) (gained, more bool) {
	ctx, cancel := s.c.bounded(s.c.life)
	defer cancel()
	list := &pb.ListStatus{Path: string(a.dir), StartAfter: a.after, Limit: aheadEntries}
	page, err := s.c.attempt(ctx, c.reads, &pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}}, alone)
	if err != nil {
		return false, false
	}
	gained = s.askTogether(ctx, c, s.unknown(c.reads, a.dir, page.Entries))
	if a.after = page.NextToken; a.after == "" && !a.wrapped {
		a.after, a.wrapped = firstName, true
		gained = gained || len(page.Entries) == 0 // it began at the last name
	}
	return gained, a.after != "" && (!a.wrapped || a.after < a.began)
}

// unknown begins a question for each entry that is not kept.
func (s *statuses) unknown(who *rpc.Caller, dir dfs.Path, entries []*pb.FileStatus) (questions []*asking) {
	now := s.c.h.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		if path := listedPath(dir, e); s.id != 0 && s.viewLocked(who, path, now) == nil {
			questions = append(questions, s.askLocked(who, path, now))
		}
	}
	return questions
}

// askTogether ends the questions, whatever becomes of the call.
func (s *statuses) askTogether(ctx context.Context, c *Client, questions []*asking) (promised bool) {
	batch := &pb.OperationBatch{Identity: c.reads.Identity, TimeoutNs: int64(s.c.cfg.Timeout)}
	for _, q := range questions {
		get := q.question()
		get.Statahead = true
		batch.Operations = append(batch.Operations, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}})
	}
	var answer *pb.ResultBatch
	m, err := s.c.leader()
	if err == nil && len(questions) > 0 {
		answer, _ = m.stream.Call(ctx, batch)
	}
	for i, q := range questions {
		if results := answer.GetResults(); len(results) == len(questions) && results[i].Error == nil && results[i].Status != nil {
			s.answered(q, rpc.StatusFromProto(results[i].Status), time.Duration(results[i].LeaseNs))
			promised = promised || results[i].LeaseNs > 0
		} else {
			s.answered(q, nil, 0)
		}
	}
	return promised
}
