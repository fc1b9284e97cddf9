//go:build e2e

package mountcheck

import (
	"context"
	"errors"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/testenv"
)

// realConfig leaves a busy machine enough time for the minimum of operations.
var realConfig = Config{Duration: 4 * time.Second, Wait: 4 * time.Second, Timeout: time.Minute}

// checkReal runs the tests in real time. It runs them for longer if the machine was too busy.
func checkReal(t *testing.T, p planted, a, b Mount) {
	t.Helper()
	for cfg := realConfig; ; cfg.Duration *= 3 {
		r, err := Run(t.Context(), a, b, cfg)
		if err != nil {
			t.Fatal(err)
		}

		if !r.has(TooFewOperations, Closed, Open, Atomic) || cfg.Duration > 30*time.Second {
			p.check(t, r)
			return
		}
	}
}

// TestLocalDirectory checks that two paths of one directory have no anomaly, with real races.
func TestLocalDirectory(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}

	checkReal(t, planted{verdict: Linearizable}, Dir(dir), Dir(link))
	wantEmpty(t, dir)
}

// TestPlantedFaultsThroughFUSE checks each anomaly on two FUSE mounts of one directory.
func TestPlantedFaultsThroughFUSE(t *testing.T) {
	testenv.NeedFUSE(t)
	for _, p := range plantedAnomalies {
		t.Run(p.name, func(t *testing.T) {
			dir := t.TempDir()
			checkReal(t, p, serve(t, dir, p.fault), serve(t, dir, p.fault))
			wantEmpty(t, dir)
		})
	}
}

// serve mounts dir with a fault. The kernel caches nothing, so it adds no anomaly of its own.
func serve(t *testing.T, dir string, f fault) Dir {
	point := t.TempDir()
	server, err := fs.Mount(point, &node{dir: dir, mount: f(Dir(dir))}, &fs.Options{
		MountOptions: fuse.MountOptions{
			DirectMount: true, EnableLocks: true, MaxWrite: maxFileBytes, DisableReadDirPlus: true,
			ExtraCapabilities: fuse.CAP_ATOMIC_O_TRUNC,
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { testenv.Eventually(t, "unmount", server.Unmount) })
	return Dir(point)
}

// node is a name of a Mount over the directory dir.
type node struct {
	fs.Inode
	dir   string
	mount Mount
}

func errno(err error) syscall.Errno {
	if number, ok := errors.AsType[syscall.Errno](err); ok {
		return number
	}
	return fs.ToErrno(err)
}

func (n *node) name(child string) string { return path.Join(n.Path(nil), child) }

func (n *node) stat(child string, out *fuse.Attr) syscall.Errno {
	var st syscall.Stat_t
	err := syscall.Stat(filepath.Join(n.dir, n.name(child)), &st)
	out.FromStat(&st)
	return errno(err)
}

func (n *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	if n.stat("", &out.Attr) != 0 { // The file has been replaced or removed since its lookup.
		out.Mode = n.Mode() | 0o777
	}
	return 0
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if err := n.stat(name, &out.Attr); err != 0 {
		return nil, err
	}
	if known := n.GetChild(name); known != nil {
		return known, 0
	}
	return n.NewInode(ctx, &node{dir: n.dir, mount: n.mount}, fs.StableAttr{Mode: out.Mode}), 0
}

func (n *node) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	names, err := n.mount.List(n.name(""))
	var entries []fuse.DirEntry
	for _, name := range names {
		entries = append(entries, fuse.DirEntry{Name: name, Ino: 1})
	}
	return fs.NewListDirStream(entries), errno(err)
}

func (n *node) Mkdir(ctx context.Context, name string, _ uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if err := n.mount.Mkdir(n.name(name)); err != nil {
		return nil, errno(err)
	}
	return n.Lookup(ctx, name, out)
}

func (n *node) Unlink(_ context.Context, name string) syscall.Errno {
	return errno(n.mount.Remove(n.name(name)))
}

func (n *node) Rmdir(ctx context.Context, name string) syscall.Errno { return n.Unlink(ctx, name) }

func (n *node) Rename(_ context.Context, from string, dir fs.InodeEmbedder, to string, _ uint32) syscall.Errno {
	return errno(n.mount.Rename(n.name(from), dir.(*node).name(to)))
}

const openFlags = syscall.O_ACCMODE | os.O_CREATE | os.O_EXCL | os.O_TRUNC | os.O_APPEND

func (n *node) Open(_ context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	f, err := n.mount.Open(n.name(""), int(flags)&openFlags)
	if errors.Is(err, os.ErrNotExist) {
		return nil, 0, syscall.ESTALE // The kernel then looks the name up again.
	}
	return &handle{f}, fuse.FOPEN_DIRECT_IO, errno(err)
}

func (n *node) Create(ctx context.Context, name string, flags, _ uint32, out *fuse.EntryOut) (
	*fs.Inode, fs.FileHandle, uint32, syscall.Errno,
) {
	f, err := n.mount.Open(n.name(name), int(flags)&openFlags)
	if err != nil {
		return nil, nil, 0, errno(err)
	}

	child, status := n.Lookup(ctx, name, out)
	return child, &handle{f}, fuse.FOPEN_DIRECT_IO, status
}

// handle is an open file, which is written sequentially.
type handle struct{ file File }

func (h *handle) Read(_ context.Context, buf []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	data, err := h.file.Read(offset, len(buf))
	return fuse.ReadResultData(data), errno(err)
}

func (h *handle) Write(_ context.Context, data []byte, _ int64) (uint32, syscall.Errno) {
	return uint32(len(data)), errno(h.file.Write(data))
}

func (h *handle) Fsync(context.Context, uint32) syscall.Errno { return 0 }

func (h *handle) Release(context.Context) syscall.Errno { return errno(h.file.Close()) }

func (h *handle) Setlk(_ context.Context, _ uint64, lock *fuse.FileLock, flags uint32) syscall.Errno {
	switch {
	case lock.Typ == syscall.F_UNLCK:
		return 0 // Release follows.
	case flags&fuse.FUSE_LK_FLOCK != 0:
		return errno(h.file.Flock())
	}
	return errno(h.file.Fcntl())
}
