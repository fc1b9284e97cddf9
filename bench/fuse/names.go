package fuse

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// Endings of the storms' rows.
const (
	apart   = " in a directory per thread" // the kernel locks a directory for each change, so that in one the threads take turns
	atOnce  = apart + ", without a pause"  // each storm follows the one before: the under store has none of the files yet
	drained = " until persisted"           // the storm, and what it has left for the cluster to do
)

// patience bounds waits for what the cluster does in the background.
const patience = 10 * time.Minute

// storms make, rename and remove files without content. They are the system calls themselves: os.Rename looks its target up first.
var storms = []struct {
	name string
	one  func(path string) error
}{
	{"create", func(path string) error {
		fd, err := call(unix.SYS_OPENAT, path, "", unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY|unix.O_CLOEXEC, 0o644)
		if err != nil {
			return err
		}
		if _, _, no := unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0); no != 0 {
			return fmt.Errorf("close %s: %w", path, no)
		}
		return nil
	}},
	{"rename", func(path string) error { _, err := call(unix.SYS_RENAMEAT2, path, path+".new", here, 0); return err }},
	{"remove", func(path string) error { _, err := call(unix.SYS_UNLINKAT, path+".new", "", 0, 0); return err }},
}

// here is AT_FDCWD as a system call takes it.
const here = ^uintptr(-unix.AT_FDCWD - 1)

// call makes a system call about a path, as a C program would: Go's runtime looks after threads that it knows to wait, every 20 µs, which would be a tenth of
// the figure. A second path takes the place of b. What a signal of Go's scheduler has interrupted is repeated, as package os does.
func call(number uintptr, path, second string, a, b uintptr) (result uintptr, err error) {
	first, other, no := []byte(path+"\x00"), []byte(second+"\x00"), unix.EINTR
	for no == unix.EINTR {
		if second == "" {
			result, _, no = unix.RawSyscall6(number, here, uintptr(unsafe.Pointer(&first[0])), a, b, 0, 0)
		} else {
			result, _, no = unix.RawSyscall6(number, here, uintptr(unsafe.Pointer(&first[0])), a, uintptr(unsafe.Pointer(&other[0])), 0, 0)
		}
	}
	if no != 0 {
		return 0, fmt.Errorf("%s: %w", path, no)
	}
	return result, nil
}

// read is a call of the same kind. At the end of the file its error is io.EOF.
func read(fd uintptr, p []byte) (int, error) {
	for {
		n, _, no := unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
		switch {
		case no == unix.EINTR:
		case no != 0:
			return 0, no
		case n == 0:
			return 0, io.EOF
		default:
			return int(n), nil
		}
	}
}

// names runs the storms in so many directories. Targets share the folder below them, so each has a tree of its own.
func (b *bench) names(ctx context.Context, t Target, run, dirs int, layout string) error {
	top, err := os.MkdirTemp(t.Dir, "names")
	if err != nil {
		return err
	}
	for i := range dirs {
		if err := os.Mkdir(filepath.Join(top, strconv.Itoa(i)), 0o755); err != nil {
			return err
		}
	}
	n := b.cfg.Names
	if run == 0 { // there is no cache to fill
		n = min(n, threads)
	}
	for _, s := range storms {
		err := b.storm(ctx, t, s.name+layout, run, layout != atOnce, func() (int64, int64, error) {
			return int64(n), 0, shared(n, threads, func(i int) error { return s.one(filepath.Join(top, strconv.Itoa(i%dirs), name(i))) })
		})
		if err != nil {
			return err
		}
	}
	if err := os.RemoveAll(top); err != nil || !t.ours {
		return err
	}
	return b.drain(ctx)
}

// storm has two rows for our mounts, if it waits: what programs wait for, and all that it costs. Without the wait the next storm would pay for this one.
func (b *bench) storm(ctx context.Context, t Target, name string, run int, waits bool, do work) error {
	if !t.ours || !waits {
		return b.measure(t, name, run, do)
	}
	return b.measure(t, name+drained, run, func() (int64, int64, error) {
		if err := b.measure(t, name, run, do); err != nil {
			return 0, 0, err
		}
		return int64(b.cfg.Names), 0, b.drain(ctx)
	})
}

// drain waits until the under store has all that it is to get.
// The question costs the leader a page of its queue, which is counted with the rest.
func (b *bench) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return dfs.Wrap(until(ctx, func() (bool, error) {
		for _, err := range b.client.PersistStatus(ctx, dfs.Root) {
			return false, err
		}
		return true, nil
	}), "wait for files to be persisted in", b.under)
}

// shared does n things by so many threads, of which thread t has those whose number leaves the remainder t.
// Unlike each it fixes who does what, so that a directory can belong to one thread. A thread stops at its first error, and the others go on.
func shared(n, threads int, one func(i int) error) error {
	errs := make(chan error, threads)
	for t := range threads {
		go func() {
			var err error
			for i := t; i < n && err == nil; i += threads {
				err = one(i)
			}
			errs <- err
		}()
	}
	var first error
	for range threads {
		if err := <-errs; first == nil {
			first = err
		}
	}
	return first
}
