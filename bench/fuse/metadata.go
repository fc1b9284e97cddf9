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

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// Suffixes of the metadata benchmarks' names.
const (
	perThreadDirs  = " in a directory per thread"        // avoids contention on the kernel's directory lock
	withoutPause   = perThreadDirs + ", without a pause" // does not wait for persistence between the steps
	untilPersisted = " until persisted"                  // includes the cluster's background work
)

// backgroundTimeout limits waits for the cluster's background work.
const backgroundTimeout = 10 * time.Minute

// metadataOps lists the measured metadata operations, which act on empty files. They use raw system
// calls, because os.Rename would add an lstat of the new name.
var metadataOps = []struct {
	name string
	fn   func(path string) error
}{
	{"create", func(path string) error {
		fd, err := call(unix.SYS_OPENAT, path, "", unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY|unix.O_CLOEXEC, 0o644)
		if err != nil {
			return err
		}
		if _, _, errno := unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0); errno != 0 {
			return fmt.Errorf("close %s: %w", path, errno)
		}
		return nil
	}},
	{"rename", func(path string) error {
		_, err := call(unix.SYS_RENAMEAT2, path, path+".new", atFDCWD, 0)
		return err
	}},
	{"remove", func(path string) error { _, err := call(unix.SYS_UNLINKAT, path+".new", "", 0, 0); return err }},
}

// atFDCWD is AT_FDCWD as a system call argument.
const atFDCWD = ^uintptr(-unix.AT_FDCWD - 1)

// call makes a raw *at system call on path with the further arguments a and b, and retries on
// EINTR. If second is not empty, it is passed as a path in place of b. A raw call bypasses the Go
// scheduler, which would otherwise poll the blocked thread every 20 µs and add 10% to the measured
// CPU time.
func call(number uintptr, path, second string, a, b uintptr) (result uintptr, err error) {
	first, other, errno := []byte(path+"\x00"), []byte(second+"\x00"), unix.EINTR
	for errno == unix.EINTR {
		if second == "" {
			result, _, errno = unix.RawSyscall6(number, atFDCWD, uintptr(unsafe.Pointer(&first[0])), a, b, 0, 0)
		} else {
			result, _, errno = unix.RawSyscall6(number, atFDCWD, uintptr(unsafe.Pointer(&first[0])), a,
				uintptr(unsafe.Pointer(&other[0])), 0, 0)
		}
	}
	if errno != 0 {
		return 0, fmt.Errorf("%s: %w", path, errno)
	}
	return result, nil
}

// read is a raw read(2). It returns io.EOF at the end of the file.
func read(fd uintptr, p []byte) (int, error) {
	for {
		n, _, errno := unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
		switch {
		case errno == unix.EINTR:
		case errno != 0:
			return 0, errno
		case n == 0:
			return 0, io.EOF
		default:
			return int(n), nil
		}
	}
}

// metadata measures metadataOps on files that are spread over dirs directories. It creates a new
// directory tree each time, because several of the file systems under test are backed by the same
// directory.
func (b *bench) metadata(ctx context.Context, t Target, run, dirs int, layout string) error {
	top, err := os.MkdirTemp(t.Dir, "names")
	if err != nil {
		return err
	}
	for i := range dirs {
		if err := os.Mkdir(filepath.Join(top, strconv.Itoa(i)), 0o755); err != nil {
			return err
		}
	}
	n := b.cfg.MetadataFiles
	if run == 0 { // the warm-up needs only a few files, because there is no cache to fill
		n = min(n, threads)
	}
	for _, s := range metadataOps {
		err := b.measureMetadata(ctx, t, s.name+layout, run, layout != withoutPause, func() (int64, int64, error) {
			return int64(n), 0, partitioned(n, threads, func(i int) error {
				return s.fn(filepath.Join(top, strconv.Itoa(i%dirs), name(i)))
			})
		})
		if err != nil {
			return err
		}
	}
	if err := os.RemoveAll(top); err != nil || !t.isForebay {
		return err
	}
	return b.drain(ctx)
}

// measureMetadata measures do. If t is a Forebay FUSE mount and waits is set, it then waits until
// the changes have reached the under store, and records a second row that includes the wait. The
// wait also keeps this background work out of the next measurement.
func (b *bench) measureMetadata(ctx context.Context, t Target, name string, run int, waits bool, do work) error {
	if !t.isForebay || !waits {
		return b.measure(t, name, run, do)
	}
	return b.measure(t, name+untilPersisted, run, func() (int64, int64, error) {
		if err := b.measure(t, name, run, do); err != nil {
			return 0, 0, err
		}
		return int64(b.cfg.MetadataFiles), 0, b.drain(ctx)
	})
}

// drain waits until all files are persisted to the under store. It polls the leader, which adds
// slightly to the measured CPU time.
func (b *bench) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, backgroundTimeout)
	defer cancel()
	return dfs.Wrap(poll(ctx, func() (bool, error) {
		for _, err := range admin.For(b.client).PersistStatus(ctx, dfs.Root) {
			return false, err
		}
		return true, nil
	}), "wait for files to be persisted in", b.under)
}

// partitioned calls fn for 0 to n-1, assigning index i to goroutine i%threads, so that a directory
// can belong to one goroutine. Each goroutine stops at its first error.
func partitioned(n, threads int, fn func(i int) error) error {
	errs := make(chan error, threads)
	for t := range threads {
		go func() {
			var err error
			for i := t; i < n && err == nil; i += threads {
				err = fn(i)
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
