package cli

import (
	"context"
	"io/fs"
	"sync"

	"github.com/forebay/forebay/system/host"
)

// transfer runs a bounded number of file copies concurrently. One goroutine starts the copies and
// finally waits for them. A failed copy does not stop the others; only an interrupt does.
type transfer struct {
	a        *app
	ctx      context.Context
	group    *host.Group
	progress *progress

	mu     sync.Mutex
	failed failures
}

// newTransfer returns a transfer that runs up to parallel copies at a time. The caller must call
// wait.
func (a *app) newTransfer(ctx context.Context, what string, parallel int) *transfer {
	return &transfer{a: a, ctx: ctx, group: host.NewGroup(a.h, max(parallel, 1)), progress: a.newProgress(what)}
}

// start blocks until a slot is free, and runs copyOne in the background. It returns an error only
// if the command was interrupted, in which case the caller must stop its walk.
func (t *transfer) start(copyOne func() error) error {
	if err := t.ctx.Err(); err != nil {
		// Check this even if a slot is free, or every remaining file would report an error.
		return err
	}
	return t.group.Go(t.ctx, "transfer", func() error {
		t.fail(copyOne())
		return nil
	})
}

// fail records and prints err, unless it is nil.
func (t *transfer) fail(err error) {
	if err == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failed.add(t.a, err)
}

// directory converts the result of creating a directory into the result of a walk function. After
// an error it skips the directory, or stops the walk if the command was interrupted.
func (t *transfer) directory(err error) error {
	if err == nil || t.ctx.Err() != nil {
		return err
	}
	t.fail(err)
	return fs.SkipDir
}

// wait waits for all copies, clears the progress bar and returns the first error, marked as
// printed. It also waits after an interrupt, so that the copies can clean up.
func (t *transfer) wait() error {
	err := t.group.Wait(context.WithoutCancel(t.ctx)) // The copies observe t.ctx themselves.
	t.progress.end()
	if err != nil {
		return err
	}
	return t.failed.result()
}
