package checks

import (
	"bytes"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// checkFUSEFiles checks that the cluster has all acknowledged writes to the files that the FUSE
// mounts share.
func (j *Final) checkFUSEFiles() {
	f := j.Run.FUSE
	if f == nil || !f.Created {
		return
	}

	for _, tree := range f.Trees {
		j.checkTree(tree.Tree)
	}

	for _, o := range f.Outcomes {
		j.request(func(ctx context.Context) error { return j.checkOutcome(ctx, o) })
	}

	const reader = "the final check"
	now := j.Run.World.Sched.Elapsed()
	j.readFUSEFile(state.SlotsName, func(got []byte) { f.CheckSlots(reader, now, got) })
	for _, file := range f.Replaced {
		j.readFUSEFile(file.Name, func(got []byte) { file.Check(reader, now, got) })
	}

	for _, log := range f.Logs {
		j.readFUSEFile(log.Name, func(got []byte) {
			log.CheckPrefix(reader, got)
			log.CheckComplete(reader, got, log.Acknowledged())
		})
	}

	if j.Run.LocksExclude() {
		// Without faults, the last holder of the lock may not have flushed yet.
		if j.Run.MustSucceed() && j.Run.Spec.Settle < flushedWithin {
			return
		}
		j.readFUSEFile(state.CounterName, func(got []byte) {
			value, valid := f.Counter.Decode(got)
			if !valid {
				j.Run.Violations.Report("locked-counter", "the counter holds %q in the end", got)
			}
			f.Counter.CheckFinal(value)
		})
	}
}

// flushedWithin bounds the time after which a FUSE mount flushes a change on its own.
const flushedWithin = 35 * time.Second

func (j *Final) readFUSEFile(name string, check func(got []byte)) {
	j.request(func(ctx context.Context) error {
		got, err := j.Client.ReadFile(ctx, string(state.FUSERoot.Join(name)), client.WithSyncInterval(0))
		if err == nil {
			check(got)
		} else if dfs.IsKind(err, dfs.NotFound) {
			j.Run.Violations.Report("acknowledged", "%s, which the FUSE mounts share, is lost: %v", name, err)
		}
		return err
	})
}

// checkOutcome checks a file whose flush has failed, or whose lock has expired.
func (j *Final) checkOutcome(ctx context.Context, o *state.Outcome) error {
	got, err := j.Client.ReadFile(ctx, string(state.FUSEPath(o.Name)), client.WithSyncInterval(0))
	exists := err == nil
	if !exists && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	matches := func(want []byte) bool { return exists == (want != nil) && bytes.Equal(got, want) }
	if !slices.ContainsFunc(o.Allowed, matches) {
		j.Run.Violations.Report("failed-flush", "%s has a wrong content in the end: %d bytes, %v",
			o.Name, len(got), err)
	}
	if o.Unsent != nil {
		j.checkUnsent(o, matches(o.Unsent))
	}
	return nil
}

// checkUnsent checks that a FUSE mount has uploaded or kept the content of a failed flush.
func (j *Final) checkUnsent(o *state.Outcome, uploaded bool) {
	var kept, queued bool
	for name, data := range j.Run.FUSE.Mounts[o.Mount].StagedFiles() {
		kept = kept || bytes.Equal(data, o.Unsent)
		queued = queued || (strings.HasPrefix(name, "destination-") && strings.Contains(name, path.Base(o.Name)+"."))
	}

	// The pause between two attempts is shorter than the time since the first.
	due := j.Run.Spec.Settle >= j.Run.Spec.Duration
	if !uploaded && !kept {
		j.Run.Violations.Report("failed-flush", "%s is neither in the cluster nor in the staging directory", o.Name)
	} else if due && (queued || (!uploaded && j.Run.MustSucceed())) {
		j.Run.Violations.Report("failed-flush", "the unsent file of %s is still in the staging directory", o.Name)
	}
}
