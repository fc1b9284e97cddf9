package server

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"math/bits"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/metrics"
)

// Tuning of the request loop. These values affect only performance.
const (
	// A handler that takes longer than this has probably waited for a server or a disk.
	fastReply     = 60 * time.Microsecond
	fastRunLength = 4  // consecutive fast replies after which an opcode counts as fast
	busyStreak    = 16 // back-to-back fast replies after which the loop reduces its readers to busyReaders
	// How often the watchdog checks for blocked readers; a longer pause also ends a streak of fast
	// replies.
	watchdogInterval = 2 * time.Millisecond
	maxParked        = 64 // the most idle goroutines kept for reuse, which saves regrowing their stacks
)

// Opcodes from the kernel's fuse.h.
const (
	opLookup      = 1
	opForget      = 2
	opGetattr     = 3
	opReadlink    = 5
	opSymlink     = 6
	opMknod       = 8
	opMkdir       = 9
	opLink        = 13
	opOpen        = 14
	opRead        = 15
	opStatfs      = 17
	opRelease     = 18
	opFsync       = 20
	opGetxattr    = 22
	opListxattr   = 23
	opFlush       = 25
	opOpendir     = 27
	opReaddir     = 28
	opReleasedir  = 29
	opSetlkw      = 33
	opCreate      = 35
	opInterrupt   = 36
	opIoctl       = 39
	opBatchForget = 42
	opReaddirplus = 44
	opTmpfile     = 51
	opcodes       = 64 // the size of the per-opcode counters; higher opcodes share the last one
)

// Message sizes.
const (
	headerBytes = int(unsafe.Sizeof(fuse.OutHeader{}))
	// shortBytes fits most requests except writes, and all replies without a payload.
	shortBytes      = 1 << 10
	maxRequestBytes = MaxTransferBytes + 4<<10
	// maxValueBytes fits a symlink target, an extended attribute or an ioctl result.
	maxValueBytes = 64<<10 + shortBytes/2
)

// handler handles one request like fuse.ProtocolServer. It returns the length of the reply, which
// is 0 if there is none.
type handler func(request, reply [][]byte) (int, fuse.Status)

// loop reads and answers the requests of one connection.
//
// Waking a thread is the largest cost of a fast request. So the goroutine that reads a request also
// handles it. It starts another reading goroutine first only if recent requests with that opcode
// were slow. Otherwise new requests queue in the kernel until the handler returns. A watchdog
// starts another reader if all are blocked in handlers, which limits head-of-line blocking to two
// watchdog intervals.
type loop struct {
	device       syscall.RawConn
	handle       handler
	log          *slog.Logger
	onDisconnect func()
	requests     *metrics.Requests  // may be nil
	fs           fuse.RawFileSystem // for undo
	mayHang      func() bool        // see Conn.MayHang
	busyReaders  int                // how many goroutines wait for requests during a streak of fast replies
	maxReaders   int                // the most goroutines that wait for requests at other times

	goroutines sync.WaitGroup
	wake       chan struct{} // turns a parked goroutine into a reader
	stop       chan struct{}

	mu       sync.Mutex
	readers  int      // goroutines that are waiting for a request, or about to
	parked   int      // goroutines that are waiting on wake
	buffers  [][]byte // unused request buffers, at most maxReaders
	received uint64
	fastRuns [opcodes]uint8 // consecutive fast replies by opcode, up to fastRunLength
	watching bool           // the watchdog is running
	stopped  bool

	handlers  map[*running]bool // one for each goroutine
	abandoned []*running        // see abandon.go
}

func newLoop(device syscall.RawConn, handle handler, log *slog.Logger, onDisconnect func()) *loop {
	cores := min(runtime.GOMAXPROCS(0), 16)
	return &loop{
		device: device, handle: handle, log: log, onDisconnect: onDisconnect,
		busyReaders: max(cores/2, 1), maxReaders: cores + 1,
		wake: make(chan struct{}, maxParked), stop: make(chan struct{}), handlers: map[*running]bool{},
	}
}

// serve blocks until the connection has ended and all handlers have returned.
func (l *loop) serve() {
	l.mu.Lock()
	l.addReaderLocked()
	l.mu.Unlock()
	l.goroutines.Wait()
}

func (l *loop) addReaderLocked() {
	l.readers++
	if l.parked == 0 {
		l.goroutines.Go(l.work)
		return
	}
	l.parked--
	l.wake <- struct{}{}
}

// work is the body of a request-serving goroutine. It serves requests until it is not needed, and
// then sleeps until it is woken again.
func (l *loop) work() {
	r := &reader{device: newDeviceIO(l.device)}
	l.mu.Lock()
	l.handlers[&r.running] = true
	l.mu.Unlock()

	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.handlers, &r.running)
	}()

	for l.read(r) {
		select {
		case <-l.wake:
		case <-l.stop:
			return
		}
	}
}

// reader is the state of one goroutine. Except for running, it is private.
type reader struct {
	running        running
	device         *deviceIO
	streak         int // back-to-back fast replies
	request, reply [shortBytes]byte
	in, out        [1][]byte
}

// read serves requests until enough other goroutines are reading them. It reports whether this
// goroutine should then sleep for later reuse instead of exiting.
func (l *loop) read(r *reader) bool {
	r.streak = 0
	for done := time.Now(); ; {
		request, buffer, err := l.receive(r)
		if err != nil {
			l.disconnect(err)
			return false
		}

		start := time.Now()
		header := *(*fuse.InHeader)(unsafe.Pointer(&request[0]))
		opcode := header.Opcode
		if start.Sub(done) > watchdogInterval {
			r.streak = 0
		}

		l.begin(r, &header)
		switch {
		case opcode == opInterrupt && len(request) >= int(unsafe.Sizeof(fuse.InterruptIn{})):
			go l.watchInterrupted((*fuse.InterruptIn)(unsafe.Pointer(&request[0])).Unique)
		case opcode == opRelease || opcode == opReleasedir:
			l.awaitAbandoned(header.NodeId)
		}

		done = l.reply(r, &header, request, start)
		if keepReading, park := l.finish(r, opcode, done.Sub(start) < fastReply, buffer); !keepReading {
			return park
		}
	}
}

// receive blocks for the next request. A long request stays in the large read buffer, which is
// returned as well. A short request is copied out so that the buffer can be reused, because
// thousands of handlers may block at once and must not each hold a large buffer.
func (l *loop) receive(r *reader) (request, large []byte, err error) {
	buffer := l.getBuffer()
	n, err := r.device.receive(buffer)
	switch {
	case err != nil:
		return nil, nil, err
	case n < int(unsafe.Sizeof(fuse.InHeader{})):
		return nil, nil, syscall.EPROTO
	case n > shortBytes:
		return buffer[:n], buffer, nil
	}

	copy(r.request[:], buffer[:n])
	l.mu.Lock()
	defer l.mu.Unlock()

	l.putBufferLocked(buffer)
	return r.request[:n], nil, nil
}

// requestBuffers holds read buffers whose pages have all been faulted in. If the daemon were killed
// while the kernel copies a WRITE request into an untouched page, the page fault would fail. The
// application would then get EIO, and the request would not be resent to the next daemon.
var requestBuffers = sync.Pool{New: func() any {
	buffer := new([maxRequestBytes]byte)
	for i := 0; i < len(buffer); i += os.Getpagesize() {
		buffer[i], buffer[len(buffer)-1-i] = 0, 0
	}
	return buffer
}}

func (l *loop) getBuffer() []byte {
	l.mu.Lock()
	if last := len(l.buffers) - 1; last >= 0 {
		defer l.mu.Unlock()
		buffer := l.buffers[last]
		l.buffers = l.buffers[:last]
		return buffer
	}
	l.mu.Unlock()
	return requestBuffers.Get().(*[maxRequestBytes]byte)[:]
}

// putBufferLocked recycles a read buffer. It keeps up to one buffer per reader in l.buffers,
// because the garbage collector empties the sync.Pool.
func (l *loop) putBufferLocked(buffer []byte) {
	if len(l.buffers) < l.maxReaders {
		l.buffers = append(l.buffers, buffer)
	} else {
		requestBuffers.Put((*[maxRequestBytes]byte)(buffer))
	}
}

// begin is called before a request is handled. It ensures that the next request will be read,
// either by another goroutine or by one that the watchdog starts. FORGET never starts a goroutine:
// the kernel sends FORGETs without waiting for replies, so their number would be unbounded.
func (l *loop) begin(r *reader, header *fuse.InHeader) {
	l.mu.Lock()
	defer l.mu.Unlock()

	opcode := header.Opcode
	r.running.header = *header
	l.received++

	l.readers--
	switch {
	case l.readers > 0:
	case opcode == opForget || opcode == opBatchForget:
		l.startWatchdogLocked()
	case !l.watching || *l.fastRun(opcode) < fastRunLength:
		l.addReaderLocked()
	}
}

func (l *loop) fastRun(opcode uint32) *uint8 { return &l.fastRuns[min(opcode, opcodes-1)] }

// finish records whether a reply was fast, and decides whether the calling goroutine keeps reading
// requests, sleeps for later reuse, or exits.
func (l *loop) finish(r *reader, opcode uint32, fast bool, buffer []byte) (keepReading, park bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.endLocked(&r.running)
	if buffer != nil {
		l.putBufferLocked(buffer)
	}

	if run := l.fastRun(opcode); fast {
		*run, r.streak = min(*run+1, fastRunLength), r.streak+1
	} else {
		*run, r.streak = 0, 0
	}

	target := l.maxReaders
	if r.streak >= busyStreak {
		target = l.busyReaders
		l.startWatchdogLocked()
	}

	switch {
	case l.stopped:
	case l.readers < target:
		l.readers++
		return true, false
	case l.parked+len(l.wake) < maxParked:
		l.parked++
		return false, true
	}
	return false, false
}

// startWatchdogLocked starts the watchdog, a goroutine that adds a reader if all readers are
// blocked in handlers. The watchdog exits after an interval in which no request was read.
func (l *loop) startWatchdogLocked() {
	if l.watching {
		return
	}

	l.watching = true
	received := l.received
	l.goroutines.Go(func() {
		for progress := true; progress; {
			time.Sleep(watchdogInterval)
			received, progress = l.checkProgress(received)
		}
	})
}

// checkProgress reports whether any request was read since the last check. The argument before is
// the value that l.received had then. If no request was read and all readers are blocked in
// handlers, checkProgress starts another reader. It then also treats every opcode as slow, because
// more blocking requests may be queued.
func (l *loop) checkProgress(before uint64) (received uint64, progress bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.received != before {
		return l.received, true
	}

	l.watching = false
	if l.readers == 0 && !l.stopped {
		clear(l.fastRuns[:])
		l.addReaderLocked()
	}
	return 0, false
}

// disconnect stops the loop after a read error.
func (l *loop) disconnect(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.readers--
	if l.stopped {
		return
	}

	l.stopped = true
	if !errors.Is(err, syscall.ENODEV) { // ENODEV is a normal unmount
		l.log.Error("cannot read FUSE requests; stopping the FUSE mount", "error", err)
	}

	close(l.stop)
	l.onDisconnect()
}

// reply handles a request and sends the reply. It returns the time at which the handler finished.
// That excludes the send, which may wake an application that preempts this thread and would make a
// fast handler appear slow.
func (l *loop) reply(r *reader, header *fuse.InHeader, request []byte, start time.Time) (finished time.Time) {
	opcode := header.Opcode
	reply := r.reply[:]
	if size := payloadBytes(opcode, request); size > 0 {
		buffer, pool := payloadBuffer(size)
		defer pool.Put(buffer)
		reply = (*buffer)[shortBytes-headerBytes:] // aligns the payload to a cache line
	}

	r.in[0], r.out[0] = request, reply
	n, status := l.handle(r.in[:], r.out[:])
	if !status.Ok() { // go-fuse has logged the reason
		copy(reply[8:headerBytes], request[8:]) // Copy the request ID into the reply's header.
		n = putHeader(reply, headerBytes, -int32(status))
	}

	finished = time.Now()
	if n > 0 {
		// ENOENT means that the request was interrupted or has been answered.
		err := r.device.send(reply[:n])
		if err != nil && !errors.Is(err, syscall.ENOENT) && !errors.Is(err, syscall.ENODEV) {
			l.log.Warn("the kernel rejected a FUSE reply", "opcode", opcode, "error", err)
		}
		if err != nil && n > headerBytes && l.wasAbandoned(&r.running) {
			undo(l.fs, header, reply[headerBytes:n])
		}
	}

	l.observe(opcode, reply[:n], finished.Sub(start))
	r.in[0], r.out[0] = nil, nil
	return finished
}

// putHeader sets a message's length and its error or notification code, and returns the length.
func putHeader(message []byte, length int, code int32) int {
	binary.NativeEndian.PutUint32(message, uint32(length))
	binary.NativeEndian.PutUint32(message[4:], uint32(code))
	return length
}

// payloadBytes returns the maximum size of the variable part of a request's reply.
func payloadBytes(opcode uint32, request []byte) int {
	switch opcode {
	case opRead, opReaddir, opReaddirplus:
		if len(request) >= int(unsafe.Sizeof(fuse.ReadIn{})) {
			return min(int((*fuse.ReadIn)(unsafe.Pointer(&request[0])).Size), MaxTransferBytes)
		}
	case opReadlink, opGetxattr, opListxattr, opIoctl:
		return maxValueBytes
	}
	return 0
}

// payloadBuffers is indexed by log2 of the payload size.
var payloadBuffers [21]sync.Pool

func payloadBuffer(size int) (*[]byte, *sync.Pool) {
	class := bits.Len(uint(size - 1))
	pool := &payloadBuffers[class]
	if buffer, ok := pool.Get().(*[]byte); ok {
		return buffer, pool
	}
	return new(make([]byte, shortBytes+1<<class)), pool
}
