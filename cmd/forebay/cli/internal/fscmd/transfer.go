package fscmd

import (
	"context"
	"io/fs"
	"sync"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/host"
)

// transfer runs a bounded number of file copies concurrently. One goroutine starts the copies and
// finally waits for them. A failed copy does not stop the others; only an interrupt does.
type transfer struct {
	con      *console.Console
	h        host.Host
	ctx      context.Context
	group    *host.Group
	progress *console.Progress

	mu     sync.Mutex
	failed console.Failures
}

// NewTransfer returns a transfer that runs up to parallel copies at a time. The caller must call
// wait.
func NewTransfer(ctx context.Context, con *console.Console, h host.Host, what string, parallel int) *transfer {
	return &transfer{con: con, h: h, ctx: ctx, group: host.NewGroup(h, max(parallel, 1)),
		progress: con.NewProgress(what)}
}

// Start runs copyOne in the background, after waiting until fewer than the maximum number of copies
// are running. It returns an error only if the command was interrupted, in which case the caller
// must stop starting copies.
func (t *transfer) Start(copyOne func() error) error {
	if err := t.ctx.Err(); err != nil {
		// Check for an interrupt here, because Group.Go does so only if it has to wait. Otherwise
		// the copy of each remaining file would start, fail and print its own error.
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
	t.failed.Add(t.con, err)
}

// Directory takes the result of creating a destination directory, and returns what the WalkDir
// callback should return. After an error it records the error and skips that directory, or stops
// the walk if the command was interrupted.
func (t *transfer) Directory(err error) error {
	if err == nil || t.ctx.Err() != nil {
		return err
	}
	t.fail(err)
	return fs.SkipDir
}

// Wait waits for all copies, clears the progress bar and returns the first error, marked as
// printed. It also waits after an interrupt, so that the copies can clean up.
func (t *transfer) Wait() error {
	err := t.group.Wait(context.WithoutCancel(t.ctx)) // After an interrupt, each copy stops by itself.
	t.progress.End()
	if err != nil {
		return err
	}
	return t.failed.Result()
}
