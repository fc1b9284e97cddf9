package executor

import (
	"context"
	"iter"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
)

// A store lists a directory at the pace of its latency. One after the other, that is slower than workers load what is found. So a walk that asks the
// store has the directories that come next compared beside it.
const (
	aheadDirectories = 8   // of one level, that were begun and not come to
	aheadEntries     = 256 // that are looked through for them
)

// ahead is the directories that were begun before their turn. The walk's own task alone calls it; a nil one begins none.
type ahead struct {
	h     host.Host
	until time.Time // none is begun later: its listing is about to end
	tasks *host.Group
	begun map[dfs.Path]*compared
}

// compared is one of them; ok is valid once done.
type compared struct {
	done host.Event
	ok   bool
}

func newAhead(h host.Host, until time.Time) *ahead {
	return &ahead{h: h, until: until, tasks: host.NewGroup(h, aheadDirectories), begun: map[dfs.Path]*compared{}}
}

// through yields the entries of a listing, each when those that follow it have been begun.
func (a *ahead) through(w *walk, entries iter.Seq2[*dfs.FileStatus, error]) iter.Seq2[*dfs.FileStatus, error] {
	if a == nil {
		return entries
	}
	return func(yield func(*dfs.FileStatus, error) bool) {
		var held []*dfs.FileStatus
		directories := 0
		pass := func(while func() bool) bool {
			for ; len(held) > 0 && while(); held = held[1:] {
				if held[0].IsDir() {
					directories--
				}
				if !yield(held[0], nil) {
					return false
				}
			}
			return true
		}
		var failed error
		for s, err := range entries {
			if failed = err; err != nil {
				break
			}
			if held = append(held, s); s.IsDir() {
				directories++
				a.begin(w, s.Path)
			}
			if !pass(func() bool { return directories == 0 || directories >= aheadDirectories || len(held) >= aheadEntries }) {
				return
			}
		}
		if pass(func() bool { return true }) && failed != nil {
			yield(nil, failed)
		}
	}
}

// begin has a directory compared with its store. A failure is for the walk to meet.
func (a *ahead) begin(w *walk, dir dfs.Path) {
	if !job.Enters(w.root, dir) || a.h.Now().After(a.until) {
		return
	}
	c := &compared{done: a.h.NewEvent()}
	if a.tasks.Go(w.ctx, "list-ahead", func() error {
		defer c.done.Set()
		c.ok = true
		for _, err := range w.c.List(w.ctx, dir, fresh) {
			c.ok = err == nil
			break // the first page does it
		}
		return nil
	}) == nil {
		a.begun[dir] = c
	}
}

// take tells whether a directory, whose turn has come, has been compared.
func (a *ahead) take(ctx context.Context, dir dfs.Path) bool {
	if a == nil || a.begun[dir] == nil {
		return false
	}
	c := a.begun[dir]
	delete(a.begun, dir)
	return c.done.Wait(ctx) == nil && c.ok
}

// busy tells whether to end now would waste something.
func (a *ahead) busy() bool { return a != nil && len(a.begun) > 0 }

// wait returns when all have ended, which they do with the walk's context.
func (a *ahead) wait() {
	if a != nil {
		_ = a.tasks.Wait(context.Background()) // they have no errors
	}
}
