package checks

import (
	"context"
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
