package fuse

import (
	"bytes"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// removals tells when workers remove the files of bare loans (inotify(7)). The zero one takes none.
type removals struct {
	log *slog.Logger

	mu      sync.Mutex
	events  *os.File         // nil: there are none, or no more
	fd      int              // of events
	files   map[string]*node // by path; at most maxSmallLoans
	dirs    map[int32]string // by their watches: 256 for each tier of this machine
	watched map[string]bool  // the same; false: nothing is lent from there
	warned  bool
}

func (r *removals) open(log *slog.Logger) error {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return os.NewSyscallError("inotify_init1", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.log, r.fd, r.events = log, fd, os.NewFile(uintptr(fd), "inotify")
	r.files, r.dirs, r.watched = make(map[string]*node), make(map[int32]string), make(map[string]bool)
	return nil
}

// close ends hear.
func (r *removals) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.events.Close()
	r.events = nil
}

// add begins to follow a file for a node. It is false if that cannot be done, or is for another node.
func (r *removals) add(path string, n *node) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.events == nil || len(r.files) >= maxSmallLoans || r.files[path] != nil || !r.watchLocked(filepath.Dir(path)) {
		return false
	}
	r.files[path] = n
	return true
}

func (r *removals) watchLocked(dir string) bool {
	if watched, known := r.watched[dir]; known {
		return watched
	}
	watch, err := 0, findable(dir)
	if err == nil {
		watch, err = unix.InotifyAddWatch(r.fd, dir, unix.IN_DELETE|unix.IN_MOVED_FROM|unix.IN_MOVED_TO)
	}
	if err == nil {
		r.dirs[int32(watch)], r.watched[dir] = dir, true
		return true
	}
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EOPNOTSUPP) { // all else may pass
		r.watched[dir] = false
	}
	if !r.warned && !errors.Is(err, unix.ENOENT) {
		r.warned = true
		r.log.Warn("small files whose pages the kernel drops are read by way of this process, and not by the kernel itself: that takes CAP_DAC_READ_SEARCH, "+
			"a tier on a file system with file handles, and inotify watches", "folder", dir, "error", err)
	}
	return false
}

func (r *removals) remove(path string, n *node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.files[path] == n {
		delete(r.files, path)
	}
}

// follows tells whether a file is followed for a node: it still has its name.
func (r *removals) follows(path string, n *node) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.files[path] == n
}

// nodes are those whose files are followed.
func (r *removals) nodes() []*node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.files))
}

// hear calls gone, without a lock, for each node whose file may have lost its name. That file is followed no more. gone must not wait: the kernel keeps few events.
func (r *removals) hear(gone func(*node)) {
	r.mu.Lock()
	events := r.events
	r.mu.Unlock()
	for buffer := make([]byte, 64<<10); ; {
		n, err := events.Read(buffer)
		if err != nil {
			return
		}
		for _, n := range r.take(buffer[:n]) {
			gone(n)
		}
	}
}

// take finds the nodes that some events are about.
func (r *removals) take(events []byte) (gone []*node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(events) > 0 {
		e := (*unix.InotifyEvent)(unsafe.Pointer(&events[0]))
		name := bytes.TrimRight(events[unix.SizeofInotifyEvent:][:e.Len], "\x00")
		events = events[unix.SizeofInotifyEvent+e.Len:]
		switch path := filepath.Join(r.dirs[e.Wd], string(name)); {
		case e.Mask&unix.IN_Q_OVERFLOW != 0: // it may be any
			gone = slices.AppendSeq(gone, maps.Values(r.files))
			clear(r.files)
		case e.Mask&unix.IN_IGNORED != 0: // the directory is gone
			delete(r.watched, r.dirs[e.Wd])
			delete(r.dirs, e.Wd)
		case r.files[path] != nil:
			gone = append(gone, r.files[path])
			delete(r.files, path)
		}
	}
	return gone
}
