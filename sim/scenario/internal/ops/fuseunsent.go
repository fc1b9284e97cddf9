package ops

import (
	"cmp"
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operations whose flushes fail.

// leaveUnsent writes a file whose upload the under store refuses for a while. The FUSE mount must
// upload it later, unless a process has written or removed that file since.
func (p *process) leaveUnsent(ctx context.Context) error {
	if p.fuse.WriteType != dfs.WriteCacheThrough {
		return nil
	}

	// The removal of any neighbor would withdraw a new file.
	dir := p.uniqueName("refusals")
	if err := p.Mkdir(dir, 0o755); err != nil {
		return err
	}

	name := dir + "/" + p.uniqueName("refused")
	before := [][]byte{nil, {}}
	exists := p.Rand.IntN(2) == 0
	if exists {
		c := p.newContent()
		before = [][]byte{c.Bytes()}
		if err := cmp.Or(p.putOutside(name, c), p.discover(ctx, name)); err != nil {
			return err
		}
	}

	data := p.randomBytes(patchBytes + p.Rand.IntN(2000))
	if err := p.writeRefused(name, data); err != nil {
		return err
	}

	o := &state.Outcome{Name: name}
	var err error
	switch how := p.Rand.IntN(7); {
	case how == 0: // Only this FUSE mount can tell that from a file that was never written.
		o.Allowed = [][]byte{nil}
		err = p.writeFile(name, nil)
		if err == nil {
			err = p.Unlink(name)
		}
	case how == 1 && exists:
		o.Allowed = [][]byte{nil}
		p.moveTo(p.Rand.IntN(state.GeneralMounts))
		err = p.Unlink(name)
	case how == 2:
		o.Allowed = [][]byte{p.randomBytes(patchBytes)}
		p.moveTo(p.Rand.IntN(state.GeneralMounts))
		err = p.writeFile(name, o.Allowed[0])
	case how == 3 && !exists:
		c := oracle.Content{Name: dfs.Path(name), Size: patchBytes}
		o.Allowed = [][]byte{c.Bytes()}
		err = p.putOutside(name, c)
	case how == 4 && !exists: // As rm -f does, this ignores that the file is missing.
		o.Allowed = [][]byte{nil}
		if err = p.Unlink(name); errors.Is(err, syscall.ENOENT) {
			err = nil
		}
	default:
		o.Allowed = append(before, data)
		o.Unsent = data
		o.Mount = p.mount
	}

	if err == nil {
		p.fuse.Outcomes = append(p.fuse.Outcomes, o)
	}
	return ignoreReplaced(err) // The upload of the unsent file may have come between.
}

// writeRefused writes a file, and closes it while the under store refuses requests for it.
func (p *process) writeRefused(name string, data []byte) error {
	f, err := p.Open(name, syscall.O_WRONLY|syscall.O_CREAT|syscall.O_TRUNC)
	if err != nil {
		return err
	}
	if err := p.writeAll(f, data); err != nil {
		return cmp.Or(err, f.Close())
	}

	repair := p.Run.Cluster.Store.Break(state.StorePath(state.FUSEPath(name)), dfs.PermissionDenied)
	defer repair()
	if err := f.Close(); err == nil && !p.Run.Cluster.Store.Holds(state.StorePath(state.FUSEPath(name)), data) {
		p.Run.Violations.Report("acknowledged", "%s has closed %s, although the under store refuses it", p, name)
	}

	// The RELEASE flushes once more. A longer refusal also meets the first attempt to resend.
	f.AwaitRelease()
	if p.Rand.IntN(8) == 0 {
		_ = p.Node.Sleep(context.Background(), 2*time.Second)
	}
	return nil
}

// breakStaging makes the staging disk of a FUSE mount fill up or return errors for a moment, while
// a process writes files there. Like a small staging space, that forces early flushes, so it
// happens only in runs that have one, and only after another fault.
func (p *process) breakStaging(ctx context.Context) error {
	if p.Run.Spec.FUSE.StagingSize > 0 && p.Run.Faults.Injected > 0 {
		daemon := p.fuse.Mounts[p.mount].Daemon
		faults, _ := user.Choose(p.User, []world.DiskFaults{{Full: true}, {ReadErrors: 0.2, WriteErrors: 0.2}})
		start := time.Duration(p.Rand.Int64N(int64(20 * time.Millisecond)))
		end := start + time.Duration(p.Rand.Int64N(int64(200*time.Millisecond)))

		// SetDiskFaults fails only for invalid probabilities.
		p.Run.World.Sched.After(start, func() { _ = daemon.SetDiskFaults(faults) })
		p.Run.World.Sched.After(end, func() { _ = daemon.SetDiskFaults(world.DiskFaults{}) })
	}

	if p.Rand.IntN(2) == 0 {
		return p.save(ctx)
	}
	return p.modifyLocal(ctx)
}
