// Package server owns a FUSE connection to the kernel. It mounts or resumes the connection, reads
// requests, writes replies and sends notifications. go-fuse decodes the requests and dispatches
// them to a file system.
package server

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/mountpoint"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/metrics"
)

// MaxTransferBytes is the size of the largest READ or WRITE.
const MaxTransferBytes = 1 << 20

// ReadaheadBytes is the size of the kernel's readahead window. The kernel reads that much around
// each fault in a mapped file, so a larger window makes random reads expensive. The client's own
// readahead serves sequential readers.
const ReadaheadBytes = 256 << 10

// Conn is a FUSE connection. Until Mount or Resume attaches it to the kernel, invalidations do
// nothing.
type Conn struct {
	// MayHang, if set before Serve, reports whether requests are now waiting without a time limit.
	MayHang func() bool

	server       *fuse.Server // sends notifications and manages backing files, but serves no requests
	device       *os.File
	fs           fuse.RawFileSystem
	options      fuse.MountOptions
	moved        bool // the mount was moved into place from a temporary path, which is the only path that server has
	disconnected chan struct{}
}

// NewConn returns a connection that is not attached yet.
func NewConn() *Conn { return &Conn{disconnected: make(chan struct{})} }

// Mount mounts fs at point. Requests block until Serve is called.
func (c *Conn) Mount(fs fuse.RawFileSystem, point string, options fuse.MountOptions) error {
	c.fs, c.options = fs, options
	server, err := fuse.NewServer(fs, point, &options)
	if err == nil {
		c.server, c.device = server, deviceOf(server)
	}
	return err
}

// ReplaceStale is like Mount for a mount point that still holds the mount of a dead daemon.
//
// It avoids exposing the underlying directory, where applications would write files that never
// reach the cluster. To do so it mounts under tempDir, moves that mount beneath the stale one, and
// then detaches the stale one. That needs root and Linux 6.5. Otherwise ReplaceStale unmounts and
// mounts again. With root, the directory is immutable meanwhile.
func (c *Conn) ReplaceStale(fs fuse.RawFileSystem, point, tempDir string, options fuse.MountOptions) error {
	c.moved = c.mountBeneath(fs, point, tempDir, options) == nil
	if c.moved {
		return mountpoint.ClearStale(point)
	}

	if changed, _ := mountpoint.Protect(point); changed {
		defer func() { _ = mountpoint.Unprotect(point) }()
	}
	if err := mountpoint.ClearStale(point); err != nil {
		return err
	}
	return c.Mount(fs, point, options)
}

// mountBeneath mounts fs beneath the mount at point. After an error, c is not attached.
func (c *Conn) mountBeneath(fs fuse.RawFileSystem, point, tempDir string, options fuse.MountOptions) error {
	temp, err := os.MkdirTemp(tempDir, "mount-")
	if err != nil {
		return err
	}
	defer func() { _ = unix.Rmdir(temp) }()

	if err := c.Mount(fs, temp, options); err != nil {
		return err
	}
	defer func() { _ = mountpoint.Detach(temp) }() // A leftover must not keep point from being mounted.

	if err := cloneBeneath(temp, point); err != nil {
		// Closing the device ends the connection at once. An unmount would end it only when the
		// last reference is gone, and any process or mount namespace may hold one.
		_ = c.device.Close()
		c.server, c.device = nil, nil
		return err
	}
	return nil
}

// cloneBeneath attaches a clone of the mount at source beneath the mount at target.
func cloneBeneath(source, target string) error {
	const moveMountBeneath = 0x200
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree)

	return unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH|moveMountBeneath)
}

// Resume attaches to a crashed daemon's connection. The caller restores the file system, and then
// calls Resend and Serve.
//
// The kernel sends INIT only once per connection, but go-fuse waits for an INIT at startup. So
// Resume gives go-fuse a socket that holds the saved INIT request, and afterwards uses dup3(2) to
// replace that socket with the real /dev/fuse descriptor.
func (c *Conn) Resume(
	fs fuse.RawFileSystem, device *os.File, records *recovery.Records, options fuse.MountOptions,
) error {
	var init initRequest
	records.Each(recovery.KindInit, func(_ recovery.Slot, codec *recovery.Codec) { init.code(codec) })
	if err := records.Err(); err != nil {
		return err
	}

	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(pair[0])

	if _, err := unix.Write(pair[0], init.message()); err != nil {
		return errors.Join(err, unix.Close(pair[1]))
	}

	options.DirectMount = false
	if err := c.Mount(fs, fmt.Sprintf("/dev/fd/%d", pair[1]), options); err != nil {
		return err
	}
	return unix.Dup3(int(device.Fd()), pair[1], unix.O_CLOEXEC)
}

// SaveInit saves the kernel's INIT request for Resume.
func (c *Conn) SaveInit(state *recovery.State) {
	state.Save(new(recovery.Slot), recovery.KindInit, (*initRequest)(c.server.KernelSettings()).code)
}

// Resend asks the kernel to resend all unanswered requests. It must be called before Serve, or
// requests that this daemon is handling would be resent too.
func (c *Conn) Resend() error { return c.notify(fuse.NOTIFY_RESEND, nil) }

// Serve starts serving requests in the background. It calls done after the connection has ended and
// all handlers have returned.
func (c *Conn) Serve(log *slog.Logger, requests *metrics.Requests, done func()) error {
	raw, err := c.device.SyscallConn()
	if err != nil {
		return fmt.Errorf("find go-fuse's descriptor for /dev/fuse: %w", err)
	}

	// c.server has answered INIT, but requests are dispatched by a separate ProtocolServer. Replay
	// INIT to it, so that it has the negotiated settings.
	protocol := fuse.NewProtocolServer(c.fs, new(c.options))
	init := initRequest(*c.server.KernelSettings())
	protocol.HandleRequest([][]byte{init.message()}, [][]byte{make([]byte, shortBytes)})

	go func() {
		l := newLoop(raw, protocol.HandleRequest, log, func() { close(c.disconnected) })
		l.requests = requests
		l.fs = c.fs
		l.mayHang = c.MayHang
		l.serve()
		_ = c.device.Close()
		done()
	}()
	return nil
}

// WaitMounted blocks until a new mount is usable. Serve must have been called.
func (c *Conn) WaitMounted() error {
	if c.moved {
		return nil
	}
	return c.server.WaitMount()
}

// Disconnected returns a channel that is closed when the kernel ends the connection.
func (c *Conn) Disconnected() <-chan struct{} { return c.disconnected }

// Attached reports whether Mount or Resume has succeeded.
func (c *Conn) Attached() bool { return c.server != nil }

// Device returns the open /dev/fuse.
func (c *Conn) Device() *os.File { return c.device }

// Supports reports whether the kernel offered a capability, one of fuse.CAP_*.
func (c *Conn) Supports(capability uint64) bool {
	return c.server.KernelSettings().Flags64()&capability != 0
}

// InvalidateAttributes makes the kernel refetch a node's attributes, including its length. It never
// blocks on other requests, and ignores unknown nodes.
func (c *Conn) InvalidateAttributes(node uint64) {
	if c.Attached() {
		_ = c.server.InodeNotify(node, -1, 0)
	}
}

// InvalidatePages makes the kernel write back and drop a node's pages from offset on, and its
// attributes. It waits for reads and writes of the node, so the caller must not hold a lock that
// those need.
func (c *Conn) InvalidatePages(node uint64, offset int64) {
	if c.Attached() {
		_ = c.server.InodeNotify(node, offset, 0)
	}
}

// ExtendLength raises a node's cached length to length bytes, and leaves its pages unchanged. It
// waits like InvalidatePages.
//
// FUSE has no notification for this. FUSE_NOTIFY_STORE extends the length before it copies its data
// (fuse_notify_store in fs/fuse/dev.c), so ExtendLength stores a last byte that cannot be read. A
// real byte could overwrite one that an application has just written. The Debug option of go-fuse
// must stay off, because it would print that byte.
func (c *Conn) ExtendLength(node uint64, length int64) {
	if c.Attached() && length > 0 {
		_ = c.server.InodeNotifyStoreCache(node, length-1, unreadableByte()) // It fails with EFAULT.
	}
}

// unreadableByte returns a byte whose access faults. If the process cannot map a page, it returns
// nil, for which go-fuse sends nothing.
var unreadableByte = sync.OnceValue(func() []byte {
	page, _ := unix.Mmap(-1, 0, 1, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON)
	return page
})

// DropEntry removes a name from the kernel's dentry cache. It waits for the directory's lock, so it
// must not be called while handling a request that holds it, such as LOOKUP.
func (c *Conn) DropEntry(parent uint64, name string) {
	if c.Attached() {
		_ = c.server.EntryNotify(parent, name)
	}
}

// Prune asks the kernel to forget the nodes that are not in use, and reports whether it can. That
// needs Linux 6.18.
func (c *Conn) Prune(nodes []uint64) bool {
	const atOnce = 512
	for some := range slices.Chunk(nodes, atOnce) {
		if c.server.PruneNotify(some) == fuse.ENOSYS {
			return false
		}
	}
	return true
}

// ExpireEntry makes the kernel revalidate a name before its next use. Unlike DropEntry it leaves
// the dentry in place, so getcwd(3) keeps working below it and mounts on it survive. It waits for
// the directory's lock.
func (c *Conn) ExpireEntry(parent uint64, name string) {
	const expireOnly = 1 // FUSE_EXPIRE_ONLY
	body := binary.NativeEndian.AppendUint64(nil, parent)
	body = binary.NativeEndian.AppendUint32(body, uint32(len(name)))
	body = binary.NativeEndian.AppendUint32(body, expireOnly)
	// The error is ignored, because it usually means that the name is not cached.
	_ = c.notify(fuse.NOTIFY_INVAL_ENTRY, append(body, name+"\x00"...))
}

// RegisterBacking registers a passthrough backing file and returns its ID.
func (c *Conn) RegisterBacking(file *os.File) (int32, error) {
	id, errno := c.server.RegisterBackingFd(&fuse.BackingMap{Fd: int32(file.Fd())})
	if errno != 0 {
		return 0, errno
	}
	return id, nil
}

// UnregisterBacking releases the ID of a backing file.
func (c *Conn) UnregisterBacking(id int32) { _ = c.server.UnregisterBackingFd(id) }

// notify sends a notification that go-fuse has no method for.
func (c *Conn) notify(code int32, body []byte) error {
	message := append(make([]byte, headerBytes, headerBytes+len(body)), body...)
	putHeader(message, len(message), -code)
	raw, err := c.device.SyscallConn()
	if err != nil {
		return err
	}
	return newDeviceIO(raw).send(message)
}

// RaiseReadahead sets the kernel's readahead window for the mount at point to ReadaheadBytes. The
// default of 128 KiB needs twice as many requests. Without root it has no effect.
func RaiseReadahead(point string) {
	var s syscall.Stat_t
	if syscall.Stat(point, &s) == nil {
		path := fmt.Sprintf("/sys/class/bdi/%d:%d/read_ahead_kb", unix.Major(s.Dev), unix.Minor(s.Dev))
		_ = os.WriteFile(path, fmt.Append(nil, ReadaheadBytes>>10), 0)
	}
}

// initRequest is the kernel's INIT request.
type initRequest fuse.InitIn

func (r *initRequest) code(c *recovery.Codec) {
	for _, v := range []*uint32{&r.Opcode, &r.Major, &r.Minor, &r.MaxReadAhead, &r.Flags, &r.Flags2} {
		recovery.Int(c, v)
	}
}

// message returns the request in the kernel's wire format.
func (r initRequest) message() []byte {
	r.Length = uint32(binary.Size(r))
	message, _ := binary.Append(nil, binary.NativeEndian, r) // cannot fail for fixed-size fields
	return message
}

// deviceOf returns the server's open /dev/fuse file, or nil. It uses reflection, because go-fuse
// does not expose the file. Opening /dev/fuse in this package instead would require its own code to
// mount, both with and without fusermount3.
func deviceOf(s *fuse.Server) *os.File {
	v := reflect.ValueOf(s)
	for _, name := range []string{"fuseFD", "file"} {
		if v.Elem().Kind() != reflect.Struct {
			return nil
		}
		v = v.Elem().FieldByName(name)
		if v.Kind() != reflect.Pointer {
			return nil
		}
	}

	if v.Type() != reflect.TypeFor[*os.File]() {
		return nil
	}
	return (*os.File)(v.UnsafePointer())
}
