package executor

import (
	"context"
	"iter"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
)

// Listing directories one at a time is bound by the under store's latency, and is slower than
// loading their files. A walk therefore syncs the upcoming directories concurrently.
const prefetchDirectories = 8 // directories in flight per level

// prefetchEntries limits the entries that are scanned to find those directories.
var prefetchEntries = host.NewLimit("executor.prefetchEntries", 256, 1)

// prefetcher syncs directories before the walk reaches them. Only the walk's goroutine may call it.
// A nil prefetcher does nothing.
type prefetcher struct {
	h     host.Host
	until time.Time // no prefetch starts after this time
	tasks *host.Group
	begun map[dfs.Path]*prefetch
}

// prefetch is the metadata sync of one directory, running in the background. ok reports whether it
// succeeded, and is valid once done is set.
type prefetch struct {
	done host.Event
	ok   bool
}

func newPrefetcher(h host.Host, until time.Time) *prefetcher {
	return &prefetcher{
		h: h, until: until, tasks: host.NewGroup(h, prefetchDirectories), begun: map[dfs.Path]*prefetch{},
	}
}

// through yields the entries of a directory listing unchanged. It reads ahead in the listing, and
// starts to sync upcoming subdirectories before the walk reaches them.
func (a *prefetcher) through(w *walk, entries iter.Seq2[*dfs.FileStatus, error]) iter.Seq2[*dfs.FileStatus, error] {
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
			failed = err
			if err != nil {
				break
			}

			held = append(held, s)
			if s.IsDir() {
				directories++
				a.begin(w, s.Path)
			}

			if !pass(func() bool {
				return directories == 0 || directories >= prefetchDirectories || len(held) >= prefetchEntries.On(a.h)
			}) {
				return
			}
		}

		if pass(func() bool { return true }) && failed != nil {
			yield(nil, failed)
		}
	}
}

// begin starts to sync a directory in the background. If that fails, the walk syncs the directory
// itself and reports the error.
func (a *prefetcher) begin(w *walk, dir dfs.Path) {
	if !job.MayContain(w.root, dir) || a.h.Now().After(a.until) {
		return
	}

	c := &prefetch{done: a.h.NewEvent()}
	if a.tasks.Go(w.ctx, "list-ahead", func() error {
		defer c.done.Set()
		c.ok = true
		for _, err := range w.c.List(w.ctx, string(dir), fresh) {
			c.ok = err == nil
			break // Fetching the first page syncs the directory.
		}
		return nil
	}) == nil {
		a.begun[dir] = c
	}
}

// take waits for the prefetch of dir, if any, and reports whether it succeeded.
func (a *prefetcher) take(ctx context.Context, dir dfs.Path) bool {
	if a == nil || a.begun[dir] == nil {
		return false
	}
	c := a.begun[dir]
	delete(a.begun, dir)
	return c.done.Wait(ctx) == nil && c.ok
}

// busy reports whether there are prefetches that the walk has not used yet.
func (a *prefetcher) busy() bool { return a != nil && len(a.begun) > 0 }

// wait waits for all prefetches, which end with the walk's context.
func (a *prefetcher) wait() {
	if a != nil {
		_ = a.tasks.Wait(context.Background()) // The prefetch goroutines never return errors.
	}
}
