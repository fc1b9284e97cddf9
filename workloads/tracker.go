package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/host"
)

// Tracker is a Target that records the files and directories created through it, so that Clean can
// remove exactly those. Anything that another program put next to them is left alone.
type Tracker struct {
	Target

	mu          sync.Mutex
	files, dirs map[string]bool
}

// Track returns a Tracker for t.
func Track(t Target) *Tracker {
	return &Tracker{Target: t, files: map[string]bool{}, dirs: map[string]bool{}}
}

// Write implements Target. It records the file first, because a failed write may still create it.
func (t *Tracker) Write(ctx context.Context, name string, data *io.SectionReader) error {
	t.mu.Lock()
	t.files[name] = true
	t.mu.Unlock()
	return t.Target.Write(ctx, name, data)
}

// Mkdir implements Target.
func (t *Tracker) Mkdir(ctx context.Context, dir string) error {
	t.mu.Lock()
	t.dirs[dir] = true
	t.mu.Unlock()
	return t.Target.Mkdir(ctx, dir)
}

// Remove implements Target.
func (t *Tracker) Remove(ctx context.Context, name string) error {
	err := t.Target.Remove(ctx, name)
	if err == nil {
		t.mu.Lock()
		delete(t.files, name)
		delete(t.dirs, name)
		t.mu.Unlock()
	}
	return err
}

// Clean removes the recorded files and directories, and stops at the first error. It must not run
// concurrently with other methods.
func (t *Tracker) Clean(ctx context.Context, h host.Host) error {
	remove := func(ctx context.Context, name string) error {
		if err := t.Remove(ctx, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove %s: %w", name, err)
		}
		return nil
	}

	files := slices.Sorted(maps.Keys(t.files))
	err := Parallel(ctx, h, populateThreads, len(files), func(ctx context.Context, i int) error {
		return remove(ctx, files[i])
	})

	// Remove children before their parents. A child has the longer absolute path.
	dirs := slices.SortedFunc(maps.Keys(t.dirs), func(a, b string) int {
		return cmp.Or(len(path.Join("/", b))-len(path.Join("/", a)), cmp.Compare(a, b))
	})
	for _, dir := range dirs {
		if err == nil {
			err = remove(ctx, dir)
		}
	}
	return err
}

// appenderOf returns the Appender behind t, if there is one.
func appenderOf(t Target) (Appender, bool) {
	if tracker, ok := t.(*Tracker); ok {
		return appenderOf(tracker.Target)
	}
	a, ok := t.(Appender)
	return a, ok
}
