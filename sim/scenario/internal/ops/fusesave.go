package ops

import (
	"cmp"
	"context"
	"syscall"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/system/dfs"
)

// save writes a new file as a checkpoint is written: from start to end, perhaps with headers that
// are patched later, and with a rename before the close. Some files stay empty.
func (p *process) save(ctx context.Context) (err error) {
	l := &localFile{process: p, name: p.uniqueName("saved")}
	l.writer, err = p.Open(l.name, syscall.O_RDWR|syscall.O_CREAT|syscall.O_EXCL)
	if err != nil {
		return err
	}
	l.reader = l.writer

	size := p.Rand.IntN(4) * int(p.Run.Spec.FileSize)
	if p.Run.Spec.FUSE.StagingSize == 0 && p.Rand.IntN(8) == 0 {
		size = 2 * dfs.PageSizeBytes // Only whole pages reach a worker before the close.
	}

	sequential := p.Rand.IntN(2) == 0
	for len(l.want) < size && err == nil {
		err = l.writeAt(len(l.want), 1+p.Rand.IntN(size/4))
		if err == nil && !sequential {
			err = l.lookBack()
		}
	}

	// O_EXCL may have claimed the name with an empty object.
	if sequential && p.Run.Faults.Injected == 0 && l.storedLength() > 0 {
		p.Run.Violations.Report("whole-files", "%s has not closed %s, but the under store has its bytes", p, l.name)
	}

	if err == nil && p.Rand.IntN(4) == 0 {
		final := p.uniqueName("saved")
		err = p.Rename(l.name, final)
		l.name = final
	}

	if err = cmp.Or(err, l.writer.Close()); err != nil {
		return err
	}

	if p.fuse.WriteType == dfs.WriteCacheThrough && l.storedLength() != int64(len(l.want)) {
		p.Run.Violations.Report("whole-files", "%s has closed %s, but the under store lacks it", p, l.name)
	}
	got, err := p.Client.ReadFile(ctx, string(state.FUSERoot.Join(l.name)))
	if err == nil {
		l.compare("a client, after the close,", got)
	}
	return err
}

// lookBack may patch or read what was written before.
func (l *localFile) lookBack() error {
	l.think()
	switch l.Rand.IntN(4) {
	case 0:
		return l.writeAt(l.Rand.IntN(len(l.want)), 1+l.Rand.IntN(64))
	case 1:
		return l.verify()
	}
	return nil
}

// writeAt writes count random bytes.
func (l *localFile) writeAt(offset, count int) error {
	data := l.randomBytes(count)
	l.resize(max(len(l.want), offset+count))
	copy(l.want[offset:], data)

	for len(data) > 0 {
		n, err := l.writer.Write(int64(offset), data)
		if err != nil {
			return err
		}
		offset, data = offset+n, data[n:]
	}
	return nil
}

// storedLength returns the length of the file in the under store, or oracle.Missing.
func (l *localFile) storedLength() int64 {
	e, err := l.Run.Cluster.Store.Peek(state.StorePath(state.FUSERoot.Join(l.name)))
	if err != nil {
		return oracle.Missing
	}
	return e.Size
}
