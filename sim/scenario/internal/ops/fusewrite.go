package ops

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
)

// This file has the operations that modify files in place through FUSE mounts.

// appendRecords appends to a log through one of the FUSE mounts that write it.
func (p *process) appendRecords(context.Context) error {
	i := p.Rand.IntN(len(p.fuse.Logs))
	log := p.fuse.Logs[i]
	p.moveToAppender(i)
	if p.Rand.IntN(4) > 0 {
		return p.appendTo(log)
	}

	// A follower on this FUSE mount reads unflushed records, which another append may then move.
	f, err := p.Open(log.Name, syscall.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	var got []byte
	p.meanwhile = func(other *process) {
		got, _ = other.readToEnd(f.Read, nil)
		other.moveToAppender(i)
		_ = other.appendTo(log) // The oracle has recorded the outcome.
	}
	if err := p.appendTo(log); err != nil {
		return err
	}

	p.meanwhile = nil
	got, err = p.readToEnd(f.Read, got)
	log.CheckRecords(p.String(), got)
	return ignoreReplaced(err)
}

func (p *process) moveToAppender(log int) {
	p.moveTo((log + 1 + p.Rand.IntN(state.GeneralMounts-1)) % state.GeneralMounts)
}

func (p *process) appendTo(log *oracle.AppendLog) error {
	f, err := p.Open(log.Name, syscall.O_WRONLY|syscall.O_APPEND)
	if err != nil {
		return err
	}

	a := log.NewAppender()
	for left := 1 + p.Rand.IntN(3); left > 0 && err == nil; left-- {
		_, err = f.Write(0, a.Next(1+p.Rand.IntN(3)))
		p.think()
		if err == nil && p.Rand.IntN(4) == 0 {
			if err = f.Sync(); err == nil {
				a.Acknowledge()
			}
		}
	}

	if err = cmp.Or(err, f.Close()); err == nil {
		a.Acknowledge()
	}
	return err
}

const (
	// followLimit is how long a follower may take to see an acknowledged record, without faults.
	followLimit    = 5 * time.Second
	followInterval = 200 * time.Millisecond
)

// follow reads a log as tail -f does, but without fstat. On a FUSE mount that also appends, it can
// get ESTALE after it has read unflushed records, or no more data with passthrough.
func (p *process) follow(ctx context.Context) error {
	i := p.Rand.IntN(len(p.fuse.Logs))
	log := p.fuse.Logs[i]
	if p.mount != i && p.Rand.IntN(2) == 0 {
		return ignoreReplaced(p.followLog(ctx, log, func(got []byte) { log.CheckRecords(p.String(), got) }))
	}

	p.moveTo(i)
	return p.followLog(ctx, log, func(got []byte) { log.CheckPrefix(p.String(), got) })
}

func (p *process) followLog(ctx context.Context, log *oracle.AppendLog, check func(got []byte)) error {
	want := log.Acknowledged()
	f, err := p.Open(log.Name, syscall.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	got, err := p.readToEnd(p.anyRead(f), nil)
	check(got)
	if err != nil {
		return err
	}
	log.CheckComplete(p.String()+", after a fresh open,", got, want)

	if err := p.Node.Sleep(ctx, time.Duration(p.Rand.Int64N(int64(time.Second)))); err != nil {
		return err
	}

	want = log.Acknowledged()
	for deadline := p.now() + followLimit; log.Missing(got, want) > 0 && p.now() < deadline; {
		if err := p.Node.Sleep(ctx, followInterval); err != nil {
			return err
		}

		got, err = p.readToEnd(f.Read, got)
		check(got)
		if err != nil {
			return err
		}
	}

	mayStop := p.Run.Spec.FUSE.Passthrough && p.mount != slices.Index(p.fuse.Logs, log)
	if p.Run.Faults.Injected == 0 && !mayStop {
		log.CheckComplete(p.String()+", as a follower,", got, want)
	}
	return nil
}

// patch overwrites one slot of a shared file, and sometimes checks all slots first.
func (p *process) patch(context.Context) error {
	if p.Rand.IntN(3) == 0 {
		opened := p.now()
		got, err := p.readSlots()
		if err != nil {
			return ignoreReplaced(err)
		}
		p.fuse.CheckSlots(p.String(), opened, got)
	}

	i := p.Rand.IntN(len(p.fuse.Slots))
	if p.Rand.IntN(2) == 0 {
		// The neighbor is in the same page, but belongs to another FUSE mount.
		p.meanwhile = func(other *process) { _ = other.patchSlot(i ^ 1) }
	}
	return p.patchSlot(i)
}

func (p *process) patchSlot(i int) error {
	slot := p.fuse.Slots[i]
	if slot.Writing || slot.Failed {
		return nil
	}

	slot.Writing = true
	defer func() { slot.Writing = false }()

	p.moveTo(i % state.GeneralMounts)
	f, err := p.Open(state.SlotsName, syscall.O_RDWR)
	if err != nil {
		return err
	}

	data := p.randomBytes(state.SlotBytes)
	w := slot.Begin(data)
	err = p.overwrite(f, int64(i)*state.SlotBytes, data)
	p.think()
	if err = cmp.Or(err, f.Close()); err != nil {
		slot.Failed = true
		return ignoreReplaced(err)
	}

	w.Acknowledged()
	return nil
}

// readSlots reads the file of slots page by page, so that no slot is split between two reads.
func (p *process) readSlots() (got []byte, _ error) {
	f, err := p.Open(state.SlotsName, syscall.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	for {
		data, err := f.Read(int64(len(got)), kernel.PageBytes)
		if err != nil || len(data) == 0 {
			return got, err
		}
		got = append(got, data...)
	}
}

// overwrite changes existing bytes within one page, with pwrite or through a mapping.
func (p *process) overwrite(f *kernel.File, offset int64, data []byte) error {
	if p.Rand.IntN(2) == 0 {
		_, err := f.Write(offset, data)
		return err
	}

	m := f.Map()
	_, err := m.Load(offset, len(data))
	if err == nil {
		p.think()
		err = m.Store(offset, data)
		p.think()
	}

	m.Unmap()
	return cmp.Or(err, f.WriteBack())
}

// incrementLocked increments the counter under flock, usually through a descriptor that has been
// open since an earlier increment.
func (p *process) incrementLocked(context.Context) error {
	idle := &p.fuse.Counter.Idle[p.mount]
	f, err := p.openCounter(idle)
	if err != nil {
		return err
	}

	how, _ := user.Choose(p.User, []int{syscall.LOCK_EX, syscall.LOCK_EX, syscall.LOCK_EX | syscall.LOCK_NB})
	if err = f.Flock(how); err == nil {
		err = cmp.Or(p.increment(f), f.Flock(syscall.LOCK_UN))
	} else if errors.Is(err, syscall.EWOULDBLOCK) {
		err = nil
	}

	const maxIdle = 3
	if err != nil || len(*idle) >= maxIdle {
		return cmp.Or(err, f.Close())
	}
	*idle = append(*idle, f)
	return nil
}

// openCounter takes a descriptor from idle, or sometimes opens another one.
func (p *process) openCounter(idle *[]*kernel.File) (*kernel.File, error) {
	f, ok := user.Choose(p.User, *idle)
	if !ok || p.Rand.IntN(4) == 0 {
		return p.Open(state.CounterName, syscall.O_RDWR)
	}
	*idle = slices.DeleteFunc(*idle, func(other *kernel.File) bool { return other == f })
	return f, nil
}

// increment increments the counter through a descriptor that holds the lock.
func (p *process) increment(f *kernel.File) error {
	c := &p.fuse.Counter
	floor := c.Highest()
	data, err := p.anyRead(f)(0, kernel.PageBytes)
	if err != nil {
		return err
	}
	value, valid := c.Decode(data)

	truncates := p.Rand.IntN(3) == 0
	if truncates {
		c.Unfinished++
		if err := f.Truncate(0); err != nil {
			return err
		}
	}

	p.think()
	if _, err := f.Write(0, binary.BigEndian.AppendUint64(nil, value+1)); err != nil {
		return err
	}

	// If nothing can fail, the lock alone must make the next holder see the write.
	if len(p.Run.Spec.Faults) > 0 || !p.Run.MustSucceed() || p.Rand.IntN(2) == 0 {
		if err := f.Sync(); err != nil {
			return err
		}
	}

	// The read is checked only now, because it may return anything if the lock was lost.
	if truncates {
		c.Unfinished--
	}
	if !p.Run.LocksExclude() {
		return nil
	}
	if !valid {
		p.Run.Violations.Report("locked-counter", "%s read %q from the counter under its lock", p, data)
	}

	c.Incremented(p.String(), floor, value+1)
	return nil
}

// localFile is a file that only one FUSE mount uses, through two descriptors.
type localFile struct {
	*process
	name           string
	reader, writer *kernel.File
	want           []byte
	unlinked       bool
}

// modifyLocal modifies a file through one descriptor, and checks that another descriptor on the
// same FUSE mount sees each change at once. The file may be unlinked meanwhile.
func (p *process) modifyLocal(ctx context.Context) (err error) {
	c := p.newContent()
	l := &localFile{process: p, name: p.uniqueName("local"), want: c.Bytes()}
	defer func() {
		if l.unlinked && p.Run.Spec.FUSE.StagingSize > 0 { // It may not have fitted into that space.
			err = ignoreReplaced(err)
		}
	}()

	err = cmp.Or(p.putOutside(l.name, c), p.discover(ctx, l.name))
	if err != nil {
		return err
	}

	l.reader, err = p.Open(l.name, syscall.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { _ = l.reader.Close() }()

	l.writer, err = p.Open(l.name, syscall.O_RDWR)
	if err != nil {
		return err
	}

	for left := 1 + p.Rand.IntN(6); left > 0 && err == nil; left-- {
		if err = l.modify(); err == nil && p.Rand.IntN(2) == 0 {
			err = l.verify()
		}
	}

	if err = cmp.Or(err, l.writer.Close()); err != nil {
		return err
	}

	if err := l.verify(); err != nil || l.unlinked {
		return err
	}
	got, err := p.Client.ReadFile(ctx, string(state.FUSERoot.Join(l.name)))
	if err == nil {
		l.compare("a client, after the close,", got)
	}
	return err
}

// modify makes one random change.
func (l *localFile) modify() error {
	l.think()
	offset := l.Rand.IntN(len(l.want) + kernel.PageBytes)
	switch how := l.Rand.IntN(8); {
	case how == 0 && !l.unlinked:
		l.unlinked = true
		return l.Unlink(l.name)
	case how == 1:
		return l.writer.Sync()
	case how == 2:
		offset *= min(1, l.Rand.IntN(3))
		l.resize(offset)
		return l.writer.Truncate(int64(offset))
	case how <= 4 && offset < len(l.want):
		data := l.randomBytes(1 + l.Rand.IntN(min(len(l.want)-offset, kernel.PageBytes-offset%kernel.PageBytes)))
		copy(l.want[offset:], data)
		return l.overwrite(l.writer, int64(offset), data)
	}

	data := l.randomBytes(1 + l.Rand.IntN(3*kernel.PageBytes))
	write := func() error {
		_, err := l.writer.Write(int64(offset), data)
		return err
	}
	if l.Rand.IntN(4) == 0 {
		clear(data)
		write = func() error { return l.writer.Allocate(kernel.ZeroRange, int64(offset), int64(len(data))) }
	}

	l.resize(max(len(l.want), offset+len(data)))
	copy(l.want[offset:], data)
	return write()
}

func (l *localFile) resize(size int) {
	l.want = append(l.want[:min(size, len(l.want))], make([]byte, max(0, size-len(l.want)))...)
}

func (l *localFile) verify() error {
	got, err := l.readToEnd(l.reader.Read, nil)
	if err == nil {
		l.compare("another descriptor", got)
	}
	return err
}

func (l *localFile) compare(reader string, got []byte) {
	if bytes.Equal(got, l.want) {
		return
	}

	l.Run.Violations.Report("local-writes", "%s wrote %d bytes to %s, but %s read %d that differ from offset %d",
		l.process, len(l.want), l.name, reader, len(got), firstDifference(got, l.want))
}

// firstDifference returns the length of the common prefix of a and b.
func firstDifference(a, b []byte) (at int) {
	for at < min(len(a), len(b)) && a[at] == b[at] {
		at++
	}
	return at
}
