package ops

import (
	"bytes"
	"errors"
	"slices"
	"syscall"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle/filetree"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the calls of fuse-tree on the contents of files.

const (
	maxOpenFiles = 4 // of one tree
	newFileMode  = syscall.S_IFREG | 0o644

	seekData = 3 // Linux's SEEK_DATA
	seekHole = 4
)

func (t *treeUser) openAny() error {
	if len(t.tree.Open) >= maxOpenFiles {
		return t.closeAny()
	}

	p, ok := t.pick((*filetree.Node).IsFile)
	if !ok || t.Rand.IntN(2) == 0 {
		p = t.pickName(syscall.S_IFREG)
	}

	flags, _ := user.Choose(t.User, []int{
		syscall.O_RDONLY,
		syscall.O_RDWR,
		syscall.O_RDWR | syscall.O_CREAT,
		syscall.O_RDWR | syscall.O_CREAT | syscall.O_EXCL,
		syscall.O_WRONLY | syscall.O_CREAT | syscall.O_TRUNC,
		syscall.O_WRONLY | syscall.O_CREAT | syscall.O_APPEND,
		syscall.O_RDWR | syscall.O_CREAT | syscall.O_APPEND | syscall.O_DSYNC,
	})
	return t.open(p, flags)
}

func (t *treeUser) open(p string, flags int) error {
	n := t.tree.Get(p)
	var want error
	switch {
	case n == nil && flags&syscall.O_CREAT == 0:
		want = syscall.ENOENT
	case n == nil || flags&syscall.O_EXCL != 0:
		n = filetree.NewNode(newFileMode)
		want = t.tree.Add(p, n)
	case !n.IsFile():
		return nil // The kernel alone handles that.
	case len(n.Data) == 0:
		flags &^= syscall.O_TRUNC // Whether that changes the mtime is not specified.
	case flags&syscall.O_TRUNC != 0:
		n.Resize(0)
	}

	f, err := t.Open(p, flags)
	if err == nil {
		t.tree.Open = append(t.tree.Open, &state.Descriptor{File: f, Node: n, Flags: flags})
	}
	return t.expect("open", err, want, p)
}

// openTemporary opens a file with O_TMPFILE, or links one that is open.
func (t *treeUser) openTemporary() error {
	if i := slices.IndexFunc(t.tree.Open, func(d *state.Descriptor) bool { return d.Temporary }); i >= 0 {
		return t.link(t.tree.Open[i])
	}

	f, err := t.OpenTemporary(t.pickDir())
	if err == nil {
		d := &state.Descriptor{File: f, Node: filetree.NewNode(newFileMode), Flags: syscall.O_RDWR, Temporary: true}
		t.tree.Open = append(t.tree.Open, d)
	}
	return t.expect("open with O_TMPFILE", err, nil)
}

func (t *treeUser) link(d *state.Descriptor) error {
	p := t.pickName(syscall.S_IFREG)
	want := t.tree.Add(p, d.Node)
	if err := t.expect("link", d.Link(p), want, p); err != nil || want != nil {
		return err
	}

	d.Temporary = false
	d.Node.Inode = 0
	return t.flushed(d.Node)
}

func isWritable(d *state.Descriptor) bool { return d.Flags&syscall.O_ACCMODE != syscall.O_RDONLY }

func isReadable(d *state.Descriptor) bool { return d.Flags&syscall.O_ACCMODE != syscall.O_WRONLY }

// pickOpen returns a random descriptor that is accepted, or false.
func (t *treeUser) pickOpen(accept func(*state.Descriptor) bool) (*state.Descriptor, bool) {
	accepted := slices.DeleteFunc(slices.Clone(t.tree.Open), func(d *state.Descriptor) bool { return !accept(d) })
	return user.Choose(t.User, accepted)
}

// expectOn is like expect for a call on an open file that must succeed.
func (t *treeUser) expectOn(d *state.Descriptor, call string, got error) error {
	return t.expect(call, got, nil, t.tree.PathOf(d.Node))
}

// pickOffset returns an offset in a file or somewhat beyond it, and often its end or a page's.
func (t *treeUser) pickOffset(n *filetree.Node) int {
	offset := t.Rand.IntN(len(n.Data) + 2*kernel.PageBytes)
	switch t.Rand.IntN(4) {
	case 0:
		return len(n.Data)
	case 1:
		return offset - offset%kernel.PageBytes
	}
	return offset
}

// pickNewLength returns a length that a file does not have.
func (t *treeUser) pickNewLength(n *filetree.Node) int {
	length := t.pickOffset(n)
	if length == len(n.Data) {
		return length + 1
	}
	return length
}

// changeOpen changes a file through a descriptor.
func (t *treeUser) changeOpen() error {
	d, ok := t.pickOpen(isWritable)
	if !ok {
		return t.openAny()
	}

	const mappedBytes = 16
	n := d.Node
	offset := t.pickOffset(n)
	count := 1 + t.Rand.IntN(3*kernel.PageBytes)
	mappable := isReadable(d) && d.Flags&syscall.O_APPEND == 0 && offset+mappedBytes <= len(n.Data)

	switch how := t.Rand.IntN(8); {
	case how == 0:
		n.Resize(t.pickNewLength(n))
		return t.expectOn(d, "ftruncate", d.Truncate(int64(len(n.Data))))
	case how <= 2:
		return t.allocate(d, offset, count)
	case how == 3 && mappable:
		offset -= offset % mappedBytes
		data := t.randomBytes(mappedBytes)
		n.Write(offset, data)
		return t.expectOn(d, "overwrite", t.overwrite(d.File, int64(offset), data))
	case d.Flags&syscall.O_APPEND != 0:
		offset = len(n.Data)
	}

	data := t.randomBytes(count)
	n.Write(offset, data)
	_, err := d.Write(int64(offset), data)
	if err != nil || d.Flags&syscall.O_DSYNC == 0 {
		return t.expectOn(d, "write", err)
	}
	return t.flushed(n)
}

func (t *treeUser) allocate(d *state.Descriptor, offset, count int) error {
	mode, _ := user.Choose(t.User, []uint32{
		0, kernel.KeepSize, kernel.PunchHole | kernel.KeepSize, kernel.ZeroRange, kernel.ZeroRange | kernel.KeepSize,
	})

	n := d.Node
	length := len(n.Data)
	if mode&kernel.KeepSize == 0 {
		length = max(length, offset+count)
	}

	n.Resize(length)
	if mode&(kernel.PunchHole|kernel.ZeroRange) != 0 {
		clear(n.Data[min(offset, length):min(offset+count, length)])
	}
	return t.expectOn(d, "fallocate", d.Allocate(mode, int64(offset), int64(count)))
}

// truncatePath calls truncate(2), which flushes a file unless it is open for writing.
func (t *treeUser) truncatePath() error {
	p, ok := t.pick((*filetree.Node).IsFile)
	if !ok {
		return nil
	}

	// Until its RELEASE, a closed file counts as open.
	for _, f := range t.tree.Closed {
		f.AwaitRelease()
	}
	t.tree.Closed = nil

	n := t.tree.Get(p)
	n.Resize(t.pickNewLength(n))
	if err := t.expect("truncate", t.Truncate(p, int64(len(n.Data))), nil, p); err != nil {
		return err
	}

	if slices.ContainsFunc(t.tree.Open, func(d *state.Descriptor) bool { return d.Node == n && isWritable(d) }) {
		return nil
	}
	return t.flushed(n)
}

// readOpen checks an open file's attributes, its content or its holes.
func (t *treeUser) readOpen() error {
	d, ok := user.Choose(t.User, t.tree.Open)
	if !ok {
		return nil
	}

	switch how := t.Rand.IntN(4); {
	case how == 0 || !isReadable(d):
		attr, err := d.Stat()
		if err != nil {
			return t.expectOn(d, "fstat", err)
		}
		return t.checkAttributes(d.Node, &attr)
	case how == 1 && len(d.Node.Data) > 0:
		return t.checkHole(d)
	}

	got, err := t.readToEnd(d.Read, nil)
	if err != nil {
		return t.expectOn(d, "read", err)
	}
	return t.checkData(d.Node, got)
}

func (t *treeUser) checkData(n *filetree.Node, got []byte) error {
	if bytes.Equal(got, n.Data) {
		return nil
	}
	return t.mismatch("%q has %d bytes, but a read returned %d that differ from offset %d",
		t.tree.PathOf(n), len(n.Data), len(got), firstDifference(got, n.Data))
}

// checkHole checks that the next hole after a random offset has only zeros.
func (t *treeUser) checkHole(d *state.Descriptor) error {
	data := d.Node.Data
	length := int64(len(data))
	offset := t.Rand.Int64N(length)
	start, err := d.SeekExtent(offset, seekHole)
	if err != nil {
		return t.expectOn(d, "lseek", err)
	}

	end, err := d.SeekExtent(start, seekData)
	if errors.Is(err, syscall.ENXIO) {
		end = length
	} else if err != nil {
		return t.expectOn(d, "lseek", err)
	}

	inOrder := offset <= start && start <= end && end <= length
	if !inOrder || len(bytes.Trim(data[start:end], "\x00")) > 0 {
		return t.mismatch("%q has no hole from %d to %d after offset %d", t.tree.PathOf(d.Node), start, end, offset)
	}
	return nil
}

func (t *treeUser) syncOpen() error {
	d, ok := t.pickOpen(isWritable)
	if !ok {
		return nil
	}

	if err := t.expectOn(d, "fsync", d.Sync()); err != nil {
		return err
	}
	return t.flushed(d.Node)
}

func (t *treeUser) closeAny() error {
	d, ok := user.Choose(t.User, t.tree.Open)
	if !ok {
		return nil
	}
	if d.Temporary && t.Rand.IntN(2) == 0 {
		return t.link(d)
	}

	t.tree.Open = slices.DeleteFunc(t.tree.Open, func(other *state.Descriptor) bool { return other == d })
	t.tree.Closed = append(t.tree.Closed, d.File)
	if err := t.expectOn(d, "close", d.Close()); err != nil || !isWritable(d) {
		return err
	}
	return t.flushed(d.Node)
}

// flushed records that a file's changes have been acknowledged, and checks the under store.
func (t *treeUser) flushed(n *filetree.Node) error {
	p := t.tree.PathOf(n)
	if p == "" {
		return nil
	}

	n.Flushed()
	mustBeStored := n.Stored && t.fuse.WriteType == dfs.WriteCacheThrough
	if mustBeStored && !t.Run.Cluster.Store.Holds(state.StorePath(state.FUSEPath(p)), n.Data) {
		return t.mismatch("%q has been flushed, but the under store does not have its %d bytes", p, len(n.Data))
	}
	return nil
}
