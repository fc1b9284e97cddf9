package server

import (
	"encoding/binary"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/signals"
)

// This file lets a signal end a request that hangs. Once the daemon has read a request, not even
// SIGKILL frees its caller before there is a reply. So the loop replies with EINTR itself, and lets
// the handler finish in the background. As on NFS, a change may therefore still take effect.

const (
	// abandonAfter is how long after an interrupt a request has to finish by itself.
	abandonAfter = time.Second
	// signalPoll is how often the caller's signals are then checked. The kernel reports only the
	// first one.
	signalPoll = 100 * time.Millisecond
)

var (
	// repeatable lists the requests that an application can safely make again after EINTR.
	repeatable = []uint32{
		opLookup, opGetattr, opReadlink, opOpen, opRead, opStatfs, opGetxattr, opListxattr, opOpendir, opReaddir,
		opReaddirplus,
	}
	// selfInterrupting lists the requests whose handlers react to signals.
	selfInterrupting = []uint32{opFlush, opFsync, opSetlkw}
)

// running describes the request that a goroutine is handling. loop.mu guards it.
type running struct {
	header fuse.InHeader // zero between requests
	// finished is closed when the handler has returned. It is nil unless the request was abandoned.
	finished chan struct{}
}

// watchInterrupted abandons the request with the given ID once its caller is terminating, unless
// the request finishes first.
func (l *loop) watchInterrupted(id uint64) {
	time.Sleep(abandonAfter)
	r, header := l.find(id)
	if r == nil || slices.Contains(selfInterrupting, header.Opcode) {
		return
	}

	for ; ; time.Sleep(signalPoll) {
		abandon := l.shouldAbandon(header)
		l.mu.Lock()
		current := r.header.Unique == id
		if current && abandon {
			r.finished = make(chan struct{})
			l.abandoned = append(l.abandoned, r)
		}
		l.mu.Unlock()

		if current && abandon {
			reply := make([]byte, headerBytes)
			binary.NativeEndian.PutUint64(reply[8:], id)
			putHeader(reply, headerBytes, -int32(syscall.EINTR))
			_ = newDeviceIO(l.device).send(reply) // It fails if the handler has just replied.
		}
		if !current || abandon {
			return
		}
	}
}

// find returns the request with the given ID, or nil if it has finished.
func (l *loop) find(id uint64) (*running, fuse.InHeader) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r := range l.handlers {
		if r.header.Unique == id {
			return r, r.header
		}
	}
	return nil, fuse.InHeader{}
}

// shouldAbandon reports whether the caller of an interrupted request should get EINTR now. A change
// is abandoned only for a caller that cannot repeat it.
func (l *loop) shouldAbandon(h fuse.InHeader) bool {
	switch {
	case !slices.Contains(repeatable, h.Opcode):
		return signals.Dying(h.Pid)
	case h.Pid == 0: // The signal is unknown.
		return l.mayHang != nil && l.mayHang()
	}
	return signals.Terminating(h.Pid)
}

// awaitAbandoned blocks until the abandoned requests for a node have finished. A RELEASE must wait
// for them, because handlers rely on their file staying open.
func (l *loop) awaitAbandoned(node uint64) {
	var finished []chan struct{}
	l.mu.Lock()
	for _, r := range l.abandoned {
		if r.header.NodeId == node {
			finished = append(finished, r.finished)
		}
	}
	l.mu.Unlock()

	for _, c := range finished {
		<-c
	}
}

func (l *loop) wasAbandoned(r *running) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return r.finished != nil
}

// endLocked records that the handler of r has returned.
func (l *loop) endLocked(r *running) {
	if r.finished != nil {
		close(r.finished)
		l.abandoned = slices.DeleteFunc(l.abandoned, func(other *running) bool { return other == r })
	}
	*r = running{}
}

// undo releases the nodes and handles in the body of a successful reply that the kernel has not
// accepted. The kernel would never send FORGET or RELEASE for them.
func undo(fs fuse.RawFileSystem, request *fuse.InHeader, body []byte) {
	const entryBytes = int(unsafe.Sizeof(fuse.EntryOut{}))
	release := func(open []byte, node uint64) *fuse.ReleaseIn {
		in := &fuse.ReleaseIn{Fh: binary.NativeEndian.Uint64(open)}
		in.NodeId = node
		return in
	}

	forget := func(entry []byte) {
		if node := binary.NativeEndian.Uint64(entry); node != 0 {
			fs.Forget(node, 1)
		}
	}

	switch request.Opcode {
	case opLookup, opSymlink, opMknod, opMkdir, opLink:
		forget(body)
	case opCreate, opTmpfile:
		fs.Release(nil, release(body[entryBytes:], binary.NativeEndian.Uint64(body)))
		forget(body)
	case opOpen:
		fs.Release(nil, release(body, request.NodeId))
	case opOpendir:
		fs.ReleaseDir(release(body, request.NodeId))
	case opReaddirplus:
		const direntBytes, nameLengthOffset = 24, 16 // of struct fuse_dirent
		for len(body) >= entryBytes+direntBytes {
			forget(body)
			name := int(binary.NativeEndian.Uint32(body[entryBytes+nameLengthOffset:]))
			body = body[min(entryBytes+direntBytes+(name+7)&^7, len(body)):]
		}
	}
}
