package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/content"
)

// This file has what the operations on FUSE mounts share, and the operations on files that are
// replaced as a whole.

// process is a user that makes system calls on one FUSE mount.
type process struct {
	*user.User
	*kernel.Kernel
	fuse  *state.FUSE
	mount int
	// meanwhile, if not nil, is run by another process on the same FUSE mount during one of this
	// process's pauses. Operations of different users overlap too rarely to find some bugs.
	meanwhile func(other *process)
}

// onFUSE returns an operation that runs do on a random FUSE mount with the general profile.
func onFUSE(do func(p *process, ctx context.Context) error) Operation {
	return func(ctx context.Context, u *user.User) error {
		p := &process{User: u, fuse: u.Run.MountFUSE()}
		if err := p.createSharedFiles(ctx); err != nil {
			return err
		}

		p.moveTo(u.Rand.IntN(state.GeneralMounts))
		err := do(p, ctx)
		if u.Run.Spec.FUSE.StagingSize > 0 && errors.Is(err, syscall.ENOSPC) {
			return nil
		}
		return err
	}
}

func (p *process) moveTo(mount int) {
	p.mount = mount
	p.Kernel = p.fuse.Mounts[mount].Kernel
}

// otherMount returns a random FUSE mount with the general profile, other than the process's.
func (p *process) otherMount() int {
	return (p.mount + 1 + p.Rand.IntN(state.GeneralMounts-1)) % state.GeneralMounts
}

// String names the process in violations.
func (p *process) String() string {
	return fmt.Sprintf("client %d on %s", p.ID, p.fuse.Mounts[p.mount].Daemon.Name())
}

func (p *process) now() time.Duration { return p.Run.World.Sched.Elapsed() }

// think sleeps for up to 128 ms, and usually much less, so that other operations interleave.
func (p *process) think() {
	if do := p.meanwhile; do != nil && p.Rand.IntN(2) == 0 {
		p.meanwhile = nil
		do(new(*p))
	}

	limit := int64(time.Millisecond) << p.Rand.IntN(8)
	_ = p.Node.Sleep(context.Background(), time.Duration(p.Rand.Int64N(limit)))
}

// uniqueName returns a name that was never used before.
func (p *process) uniqueName(prefix string) string {
	p.Seq++
	return fmt.Sprintf("%s-%d-%d", prefix, p.ID, p.Seq)
}

// newContent returns unique content of a random length.
func (p *process) newContent() oracle.Content {
	const minBytes = 16 // Shorter contents could be equal by chance.
	size := minBytes + p.Rand.Int64N(int64(p.Run.Spec.FileSize)+1)
	return oracle.Content{Name: dfs.Path(p.uniqueName("content")), Size: size}
}

// putOutside writes a file directly to the under store.
func (p *process) putOutside(name string, c oracle.Content) error {
	return p.Run.Cluster.Store.Put(state.StorePath(state.FUSEPath(name)), c.ID(), c.Size)
}

// discover makes the leader compare a file with the under store.
func (p *process) discover(ctx context.Context, name string) error {
	_, err := p.Client.Stat(ctx, string(state.FUSERoot.Join(name)), client.WithSyncInterval(0))
	return err
}

// createSharedFiles puts the shared files in the under store, unless another user has, and returns
// once the leader knows them.
func (p *process) createSharedFiles(ctx context.Context) error {
	f := p.fuse
	if f.Created {
		return nil
	}

	if !f.Stored {
		f.Stored = true
		if err := p.storeSharedFiles(); err != nil {
			return err
		}
	}

	names, err := listNames(ctx, p.User, state.FUSERoot, client.WithSyncInterval(0))
	if err == nil && len(names) == 0 {
		return dfs.Errorf(dfs.Unavailable, "list", string(state.FUSERoot), "the leader could not sync it")
	}
	f.Created = f.Created || err == nil
	return err
}

func (p *process) storeSharedFiles() error {
	f := p.fuse
	slots := oracle.Content{Name: state.SlotsName, Size: int64(len(f.Slots)) * state.SlotBytes}
	data := slots.Bytes()
	for i, slot := range f.Slots {
		slot.Begin(data[i*state.SlotBytes:][:state.SlotBytes]).Applied()
	}

	err := errors.Join(p.putOutside(state.SlotsName, slots), p.putOutside(state.CounterName, oracle.Content{}))
	for _, log := range f.Logs {
		err = errors.Join(err, p.putOutside(log.Name, oracle.Content{}))
	}
	for _, file := range f.Replaced {
		c := p.newContent()
		file.Begin(c.Bytes()).Applied()
		err = errors.Join(err, p.putOutside(file.Name, c))
	}
	return err
}

// randomBytes returns unique data.
func (p *process) randomBytes(count int) []byte { return content.ID(p.Rand.Uint64()).Bytes(count) }

// readFunc is File.Read or File.Splice.
type readFunc func(offset int64, count int) ([]byte, error)

// anyRead returns a way to read a file that has just been opened or locked.
func (p *process) anyRead(f *kernel.File) readFunc {
	if p.Rand.IntN(3) == 0 {
		return f.Splice
	}
	return f.Read
}

// readToEnd appends the rest of a file to got, with reads of random sizes.
func (p *process) readToEnd(read readFunc, got []byte) ([]byte, error) {
	for {
		data, err := read(int64(len(got)), 1+p.Rand.IntN(8*kernel.PageBytes))
		if err != nil || len(data) == 0 {
			return got, err
		}

		got = append(got, data...)
		if p.Rand.IntN(4) == 0 {
			p.think()
		}
	}
}

// readMapped reads a file with fstat and mmap.
func (p *process) readMapped(f *kernel.File) ([]byte, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}

	m := f.Map()
	defer m.Unmap()
	first := p.Rand.Int64N(size + 1)
	head, err := m.Load(0, int(first))
	if err != nil {
		return nil, err
	}

	p.think()
	tail, err := m.Load(first, int(size-first))
	return append(head, tail...), err
}

// readFile opens a file and reads all of it, with read or through a mapping.
func (p *process) readFile(name string) ([]byte, error) {
	f, err := p.Open(name, syscall.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	if p.Rand.IntN(4) == 0 {
		p.think()
	}
	if p.Rand.IntN(3) == 0 {
		return p.readMapped(f)
	}
	return p.readToEnd(p.anyRead(f), nil)
}

// writeAll writes data from the start of a file, in pieces of random sizes.
func (p *process) writeAll(f *kernel.File, data []byte) error {
	for at := 0; at < len(data); {
		end := min(len(data), at+1+p.Rand.IntN(8*kernel.PageBytes))
		if _, err := f.Write(int64(at), data[at:end]); err != nil {
			return err
		}
		at = end
	}
	return nil
}

// withFile opens a file, calls use and closes the file.
func (p *process) withFile(name string, flags int, use func(*kernel.File) error) error {
	f, err := p.Open(name, flags)
	if err != nil {
		return err
	}
	return cmp.Or(use(f), f.Close())
}

// writeFile creates or rewrites a file.
func (p *process) writeFile(name string, data []byte) error {
	const flags = syscall.O_WRONLY | syscall.O_CREAT | syscall.O_TRUNC
	return p.withFile(name, flags, func(f *kernel.File) error { return p.writeAll(f, data) })
}

// ignoreReplaced returns nil for the errors that a concurrent replacement of a file may cause.
func ignoreReplaced(err error) error {
	if errors.Is(err, syscall.ESTALE) || errors.Is(err, syscall.EFAULT) {
		return nil
	}
	return err
}

// readReplaced reads a file that others replace. It must get one whole version or an error.
func (p *process) readReplaced(ctx context.Context) error {
	i := p.Rand.IntN(len(p.fuse.Replaced))
	file := p.fuse.Replaced[i]
	opened := p.now()
	if p.mount == i { // Processes on this FUSE mount see a rewrite in progress, so use the dataset profile.
		p.moveTo(state.GeneralMounts)
		opened = 0
	}

	if p.mount < state.GeneralMounts && p.Rand.IntN(4) == 0 { // An idle writer lets the node change.
		if idle, err := p.Open(file.Name, syscall.O_WRONLY); err == nil {
			defer func() { _ = idle.Close() }()
			p.think()
		}
	}

	if p.Rand.IntN(4) == 0 { // This leaves the attributes cached before the open.
		_, _ = p.Stat(file.Name)
		p.think()
	}

	if p.Rand.IntN(2) == 0 {
		p.meanwhile = func(other *process) {
			writer := *other
			writer.moveTo(p.Rand.IntN(state.GeneralMounts))
			_ = writer.replaceFile(ctx, i) // The oracle has recorded the outcome.
			if got, err := other.readFile(file.Name); err == nil {
				file.Check(other.String(), opened, got)
			}
		}
	}

	got, err := p.readFile(file.Name)
	if err == nil {
		file.Check(p.String(), opened, got)
	}
	return ignoreReplaced(err)
}

func (p *process) replaceAny(ctx context.Context) error {
	return p.replaceFile(ctx, p.Rand.IntN(len(p.fuse.Replaced)))
}

// replaceFile replaces the i-th file: from outside, with a client, by a rename or in place.
func (p *process) replaceFile(ctx context.Context, i int) error {
	file := p.fuse.Replaced[i]
	c := p.newContent()

	// With little staging space, a FUSE mount publishes the parts of a rewrite one by one.
	mayRewrite := !file.Rewriting && p.Run.Spec.FUSE.StagingSize == 0
	w := file.Begin(c.Bytes())
	var err error
	switch how := p.Rand.IntN(4); {
	case how == 0 && p.fuse.WriteType == dfs.WriteCacheThrough:
		w.Applied()
		return p.putOutside(file.Name, c)
	case how == 1:
		err = p.Client.WriteFile(ctx, string(state.FUSERoot.Join(file.Name)), c.Bytes(), client.WithOverwrite())
		if dfs.IsKind(err, dfs.Conflict) || dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.Incomplete) {
			return nil // Another writer has won.
		}
	case how == 2 && mayRewrite:
		p.moveTo(i)
		err = p.rewrite(file, w, c.Bytes())
	default:
		err = p.renameOver(file.Name, c.Bytes())
	}

	if err == nil {
		w.Acknowledged()
	}
	return ignoreReplaced(err)
}

func (p *process) rewrite(file *state.ReplacedFile, w *oracle.ValueWrite, data []byte) error {
	file.Rewriting = true
	defer func() { file.Rewriting = false }()

	f, err := p.Open(file.Name, syscall.O_WRONLY|syscall.O_TRUNC)
	if err != nil {
		w.Torn(data[:0])
		return err
	}

	p.think()
	if err = p.writeAll(f, data); err != nil {
		w.Torn(data)
	}
	return cmp.Or(err, f.Close())
}

func (p *process) renameOver(name string, data []byte) error {
	temporary := p.uniqueName("temporary")
	f, err := p.Open(temporary, syscall.O_WRONLY|syscall.O_CREAT|syscall.O_EXCL)
	if err != nil {
		return err
	}
	if err := cmp.Or(p.writeAll(f, data), f.Close()); err != nil {
		return err
	}
	return p.Rename(temporary, name)
}

// readStale reads a file that another program has replaced since the leader last saw it. Nothing
// changes during the read, so stale metadata must not make it fail, unless the mount never syncs.
// Then it may fail once.
func (p *process) readStale(ctx context.Context) error {
	file := oracle.WholeValues{Log: p.Run.Violations, Name: p.uniqueName("stale")}
	put := func() error {
		c := p.newContent()
		file.Begin(c.Bytes()).Applied()
		return p.putOutside(file.Name, c)
	}

	if err := cmp.Or(put(), p.discover(ctx, file.Name)); err != nil {
		return err
	}

	if p.Rand.IntN(2) == 0 {
		if _, err := p.Stat(file.Name); err != nil {
			return err
		}
	}

	if err := put(); err != nil {
		return err
	}

	got, err := p.readFile(file.Name)
	if err != nil && ignoreReplaced(err) == nil && p.Run.Settings.Master.Root.Sync == "never" {
		got, err = p.readFile(file.Name)
	}
	if err == nil {
		file.Check(p.String(), 0, got)
	}
	return err
}
