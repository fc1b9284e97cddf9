package ops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
)

// This file has the operations on byte-range locks, and on locks that expire.

// lockedBytes is the length of the range in which fuse-ranges takes locks.
const lockedBytes = 12

// rangeLocker is a process with a descriptor, and the model of its fcntl locks.
type rangeLocker struct {
	file  *kernel.File
	mount int
	held  map[uint64]uint32 // F_RDLCK or F_WRLCK, by offset
}

func (r *rangeLocker) conflictsWith(l fuse.FileLock) bool {
	for at := l.Start; at <= l.End; at++ {
		held, ok := r.held[at]
		if ok && l.Typ != syscall.F_UNLCK && (held == syscall.F_WRLCK || l.Typ == syscall.F_WRLCK) {
			return true
		}
	}
	return false
}

func (r *rangeLocker) apply(l fuse.FileLock) {
	for at := l.Start; at <= l.End; at++ {
		if l.Typ == syscall.F_UNLCK {
			delete(r.held, at)
		} else {
			r.held[at] = l.Typ
		}
	}
}

// rangeTest is a file on which several processes take fcntl locks.
type rangeTest struct {
	*process
	name    string
	lockers []*rangeLocker
	shared  bool // the lockers use two FUSE mounts
	daemons int  // the number of daemons when the test began
}

// lockRanges takes, tests and releases random fcntl locks, and compares the results with a model.
func (p *process) lockRanges(ctx context.Context) error {
	t := &rangeTest{process: p, name: p.uniqueName("ranges"), shared: p.Rand.IntN(2) == 0, daemons: p.fuse.Daemons()}
	if err := cmp.Or(p.putOutside(t.name, oracle.Content{}), p.discover(ctx, t.name)); err != nil {
		return err
	}

	defer func() {
		for _, r := range t.lockers {
			_ = r.file.Close() // It has written nothing.
		}
	}()

	mounts := []int{p.mount, p.mount, p.mount}
	if t.shared {
		mounts[2] = p.otherMount()
	}

	for _, mount := range mounts {
		f, err := p.fuse.Mounts[mount].Kernel.Open(t.name, syscall.O_RDWR)
		if err != nil {
			return err
		}
		t.lockers = append(t.lockers, &rangeLocker{file: f, mount: mount, held: map[uint64]uint32{}})
	}

	for range 1 + p.Rand.IntN(20) {
		if err := t.step(); err != nil {
			return err
		}
	}

	if t.shared {
		return nil
	}
	return t.deadlock(ctx)
}

// report reports a violation, unless a fault may have taken a lock away.
func (t *rangeTest) report(format string, args ...any) {
	undisturbed := t.Run.Faults.Injected == 0 || (!t.shared && t.fuse.Daemons() == t.daemons)
	if undisturbed {
		t.Run.Violations.Report("range-locks", "%s, on %s: "+format, append([]any{t.process, t.name}, args...)...)
	}
}

func (t *rangeTest) step() error {
	r, _ := user.Choose(t.User, t.lockers)
	l := fuse.FileLock{Start: t.Rand.Uint64N(lockedBytes)}
	l.End = l.Start + t.Rand.Uint64N(lockedBytes-l.Start)
	l.Typ, _ = user.Choose(t.User, []uint32{syscall.F_RDLCK, syscall.F_WRLCK, syscall.F_UNLCK})

	conflict := slices.ContainsFunc(t.lockers, func(other *rangeLocker) bool {
		return other != r && other.conflictsWith(l)
	})
	// Only one FUSE mount at a time can hold exclusive locks, even on different ranges.
	mayRefuse := conflict || slices.ContainsFunc(t.lockers, func(other *rangeLocker) bool {
		return other.mount != r.mount && len(other.held) > 0
	})

	var refused bool
	if l.Typ != syscall.F_UNLCK && t.Rand.IntN(3) == 0 {
		holder, err := r.file.GetLock(l)
		if err != nil {
			return err
		}
		refused = holder.Typ != syscall.F_UNLCK
	} else {
		err := r.file.SetLock(l, false)
		refused = errors.Is(err, syscall.EAGAIN)
		if err != nil && !refused {
			return err
		}
		if err == nil {
			r.apply(l)
		}
	}

	if conflict && !refused {
		t.report("the lock %+v counts as free, but another process holds it", l)
	} else if refused && !mayRefuse && t.Run.Faults.Injected == 0 {
		t.report("the lock %+v counts as taken, but no other process holds it", l)
	}
	return nil
}

// deadlock has two processes wait for each other's locks. One must get EDEADLK, and the other its
// lock once that one has released its own.
func (t *rangeTest) deadlock(ctx context.Context) error {
	lock := func(i int, lockType uint32) fuse.FileLock {
		return fuse.FileLock{Start: uint64(lockedBytes + i), End: uint64(lockedBytes + i), Typ: lockType}
	}

	pair := t.lockers[:2]
	for i, r := range pair {
		if err := r.file.SetLock(lock(i, syscall.F_WRLCK), false); err != nil {
			return err
		}
	}

	var results []error
	ended := t.Node.NewEvent()
	for i, r := range pair {
		t.Node.Go("wait for a lock", func() {
			err := r.file.SetLock(lock(1-i, syscall.F_WRLCK), true)
			_ = r.file.SetLock(lock(i, syscall.F_UNLCK), false) // Otherwise the other process never ends.
			results = append(results, err)
			if len(results) == len(pair) {
				ended.Set()
			}
		})
	}

	err := ended.Wait(ctx)
	resolved := slices.Contains(results, error(syscall.EDEADLK)) && slices.Contains(results, nil)
	if !resolved && t.Run.Faults.Injected == 0 {
		t.report("two processes waited for each other's locks, with the results %v", results)
	}
	return err
}

// maxExpiredLease is the longest lock lease that fuse-expire waits for.
const maxExpiredLease = 10 * time.Second

// expireLock partitions a FUSE mount from the masters while a process has written a file under its
// lock. If another FUSE mount takes the lock meanwhile, that write must never be flushed. Otherwise
// the process must keep its lock.
//
// The partition disturbs other operations, so a run has it only once, and only after another fault.
func (p *process) expireLock(ctx context.Context) error {
	faults := &p.Run.Faults
	if p.fuse.Partitioned || faults.Injected == 0 || p.Run.Spec.SessionTimeout > maxExpiredLease {
		return nil
	}

	name := p.uniqueName("expired")
	first := p.newContent()
	if err := cmp.Or(p.putOutside(name, first), p.discover(ctx, name)); err != nil {
		return err
	}

	daemon := p.fuse.Mounts[p.mount]
	starts := daemon.Starts
	f, err := p.Open(name, syscall.O_RDWR)
	if err != nil {
		return err
	}

	err = f.Flock(syscall.LOCK_EX)
	if err == nil {
		_, err = f.Write(0, p.randomBytes(patchBytes))
	}
	if err != nil {
		return cmp.Or(err, f.Close())
	}

	contested := p.Rand.IntN(2) == 0
	var theirs []byte
	p.whilePartitioned(func(until time.Duration) {
		if contested {
			theirs = p.takeLock(name, until)
		}
	})

	mine := p.randomBytes(patchBytes)
	_, err = f.Write(0, mine)
	mustKeep := !contested && daemon.Starts == starts && daemon.Daemon.Alive() && faults.WipedUntil == 0
	if mustKeep && errors.Is(err, syscall.EIO) && p.Run.Spec.FUSE.StagingSize == 0 {
		p.Run.Violations.Report("expired-lock", "%s has lost its lock on %s, which no other process wanted", p, name)
	}

	want := first.Bytes()
	switch err = cmp.Or(err, f.Close()); {
	case theirs != nil && p.Run.LocksExclude():
		copy(want, theirs)
	case err == nil && !contested:
		copy(want, mine)
	default:
		return err
	}

	p.fuse.Outcomes = append(p.fuse.Outcomes, &state.Outcome{Name: name, Allowed: [][]byte{want}})
	return nil
}

// patchBytes is the length of the writes of fuse-expire. No content is shorter.
const patchBytes = 16

// whilePartitioned cuts the process's FUSE mount off from the masters for longer than its lock
// lease, and calls do meanwhile.
func (p *process) whilePartitioned(do func(until time.Duration)) {
	daemon := []string{p.fuse.Mounts[p.mount].Daemon.Name()}
	var masters []string
	for _, m := range p.Run.Cluster.Masters {
		masters = append(masters, m.Name())
	}

	until := p.now() + p.Run.Spec.SessionTimeout*3/2
	p.fuse.Partitioned = true
	p.Run.Faults.Until = max(p.Run.Faults.Until, until)
	p.Run.World.Net.Partition(daemon, masters)
	defer p.Run.World.Net.Join(daemon, masters)

	do(until)
	_ = p.Node.Sleep(context.Background(), until-p.now())
}

// takeLock tries to lock a file on another FUSE mount, and to overwrite its first bytes. It returns
// those if that was acknowledged.
func (p *process) takeLock(name string, until time.Duration) []byte {
	f, err := p.fuse.Mounts[p.otherMount()].Kernel.Open(name, syscall.O_RDWR)
	if err != nil {
		return nil
	}

	err = syscall.EWOULDBLOCK
	for errors.Is(err, syscall.EWOULDBLOCK) && p.now() < until {
		_ = p.Node.Sleep(context.Background(), 500*time.Millisecond)
		err = f.Flock(syscall.LOCK_EX | syscall.LOCK_NB)
	}

	data := p.randomBytes(patchBytes)
	if err == nil {
		_, err = f.Write(0, data)
	}
	if cmp.Or(err, f.Close()) != nil {
		return nil
	}
	return data
}
