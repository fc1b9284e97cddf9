package executor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

const (
	listingTime      = 2 * time.Second        // after which a listing reports what it has, so that work on it begins
	firstListingTime = 250 * time.Millisecond // likewise for a job's first one, during which nobody has anything to do
)

// list finds the job's next tasks.
// It asks the under stores what is new, so that a job finds what the cluster has not seen yet. The tasks that work on
// the ranges trust the namespace then: it was compared a moment ago.
//
// Time is looked at where something is found. So each listing comes at least one entry further, and a job of any size
// comes to its end.
func (t *try) list(ctx context.Context, r *proto.ReportTaskRequest) error {
	kind, err := job.KindOf(t.job.Spec.Kind)
	if err != nil {
		return err
	}
	r.Began = t.task.Range
	l := job.NewListing(t.task.Range)
	after, until := dfs.Path(t.task.Range.After), t.h.Now().Add(listingTime)
	if t.task.Range.Root == 0 && after == "" {
		until = t.h.Now().Add(firstListingTime)
	}
	var next *ahead
	if kind.Name != job.Consistency && t.budget == nil { // limits are kept by asking for one thing after the other
		next = newAhead(t.h, until)
	}
	defer next.wait()
	ctx, cancel := t.h.WithCancel(ctx)
	defer cancel()
	add := func(s *dfs.FileStatus) bool {
		late := t.h.Now().Sub(until)
		return l.Add(s) || late > 0 && !next.busy() || late > 2*listingTime
	}
	for _, root := range t.job.Roots[t.task.Range.Root:] {
		err = t.listRoot(&walk{ctx: ctx, c: t.c, root: root, ahead: next}, kind, after, add)
		if errors.Is(err, errEnough) {
			break
		}
		if err != nil {
			return err
		}
		l.NextRoot()
		after = ""
	}
	r.Found, r.Next = l.Found()
	r.End = err == nil
	t.tellOfRoom(ctx, r.Found)
	return nil
}

// listRoot gives add what comes behind after, until that has enough (errEnough). What would pass for done with nothing done is told.
func (t *try) listRoot(w *walk, kind job.Kind, after dfs.Path, add func(*dfs.FileStatus) (enough bool)) error {
	ctx, root, met := w.ctx, w.root, after != ""
	if w.opts = []client.Option{fresh}; kind.Name == job.Consistency {
		w.opts = asKnown // else there would be nothing left to find
	}
	w.asks = func() error { return t.budget.take(ctx, 0, 1) }
	w.closed = func(dir dfs.Path, err error) { t.note(&dfs.FileStatus{Path: dir}, outcome{}, err) }
	if kind.Moves || kind.Name == job.Load || kind.Name == job.Consistency {
		w.unmappable = func(u dfs.Unmappable) {
			if job.Takes(root, u.Dir) {
				t.noteUnmappable(u)
			}
		}
	}
	w.visit = func(s *dfs.FileStatus) error {
		named := string(s.Path) == root.Path
		switch met = true; {
		case kind.Moves && (s.IsDir() || named):
			if err := t.seeTarget(ctx, s); err != nil {
				return err
			}
		case named && !kind.Own && s.Symlink() != "" && !s.Moved():
			t.warn(fmt.Sprintf("%s is a symbolic link, which jobs do not follow: name %s", s.Path, s.Symlink()))
		}
		if (!s.IsDir() || kind.Directories) && add(s) {
			return errEnough
		}
		return nil
	}
	err := w.run(after)
	if kind.Own && dfs.IsKind(err, dfs.NotFound) { // a policy may be about what is not there yet
		return nil
	}
	if err == nil && !met && !kind.Own && len(t.job.Roots) > 1 { // a job that finds nothing at all fails
		t.warn("nothing matches " + root.Pattern)
	}
	return err
}

// noteUnmappable reports entries that the job cannot reach. They count as failed unless the job's
// owner has chosen to skip them.
func (t *try) noteUnmappable(u dfs.Unmappable) {
	for _, err := range u.Errors() {
		t.warn(err.Error())
	}
	if !t.job.Spec.SkipUnmappable {
		t.mu.Lock()
		t.counts.Failed += u.Count
		t.mu.Unlock()
	}
}

// seeTarget has the target of s compared with its store, a directory with all its entries: a copy that the store has lost must not pass for done.
// What lasts is for the files to meet, and to tell.
func (t *try) seeTarget(ctx context.Context, s *dfs.FileStatus) error {
	if err := t.budget.take(ctx, 0, 1); err != nil {
		return err
	}
	for _, err := range t.c.List(ctx, job.TargetOf(t.job.Spec, s.Path), fresh) {
		if !lasting(err) {
			return err // the first page does it
		}
	}
	return nil
}

// tellOfRoom warns once a load has found more than all caches hold: it would end as done, with its first files evicted by its last ones.
// Without an answer nothing is said.
func (t *try) tellOfRoom(ctx context.Context, found []*proto.JobTask) {
	spec := t.job.Spec
	if spec.Kind != job.Load && spec.Kind != job.Replicate || spec.MetadataOnly {
		return
	}
	copies := int64(max(spec.Replicas, 1))
	before := copies * t.job.Counts.GetFoundBytes()
	after, room := before, int64(0)
	for _, task := range found {
		after += copies * task.Bytes
	}
	if after == before {
		return
	}
	workers, err := t.c.Workers(ctx)
	for _, w := range workers {
		for _, tier := range w.Tiers {
			if w.Live && !w.Leaving && !tier.Failed {
				room += tier.CapacityBytes
			}
		}
	}
	if err == nil && room > 0 && before <= room && room < after {
		t.warn(fmt.Sprintf("the files take more than the %d MiB that all workers have, so that not all of them stay cached: load a part, or add workers", room>>20))
	}
}
