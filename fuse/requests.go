package fuse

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
	"golang.org/x/sys/unix"
)

// This file takes the kernel's requests and gives their answers back; go-fuse says what they mean. Most of what a request costs is to wake a thread for it, and
// a thread that is at work needs no waking. So who takes a request answers it, and another reader is started first only if that may take long. Requests
// that come meanwhile wait in the kernel, and are taken one after the other.
//
// INV-11: a request waits for no other one's answer for longer than two looks of the watch. What is expected of a request decides nothing but its cost.

const (
	brief     = 60 * time.Microsecond // an answer that takes longer has waited for a server or a disk
	briefRuns = 4                     // answers in a row, after which the next one of their kind is expected to be brief
	hurry     = 16                    // brief answers of a reader without a pause between them, after which it leaves the work to the others
	look      = 2 * time.Millisecond  // between two looks of the watch; and what counts as a pause
	maxIdle   = 64                    // goroutines that wait to be readers again. A new one would grow its stack anew
)

// Requests that are looked into here, as the kernel's fuse.h numbers them.
const (
	opForget      = 2
	opReadlink    = 5
	opRead        = 15
	opGetxattr    = 22
	opListxattr   = 23
	opReaddir     = 28
	opIoctl       = 39
	opBatchForget = 42
	opReaddirplus = 44
	opcodes       = 64 // those beyond share the last one's record
)

// Sizes of messages.
const (
	headBytes    = int(unsafe.Sizeof(fuse.OutHeader{}))
	shortBytes   = 1 << 10               // of all requests but writes and some with names; of all answers without a payload
	requestBytes = maxTransfer + 4<<10   // of the longest request
	valueBytes   = 64<<10 + shortBytes/2 // of a link's target, of attributes, of what ioctl(2) returns
)

// handler answers a request, as fuse.ProtocolServer does: with the length of the answer, which is 0 for none.
type handler func(request, answer [][]byte) (int, fuse.Status)

// requests serves one connection of the kernel's.
type requests struct {
	device syscall.RawConn
	handle handler
	log    *slog.Logger
	gone   func() // the connection has ended; answers that are still to come reach nobody

	few, most int // readers in a hurry, and else
	tasks     sync.WaitGroup
	spare     chan struct{} // has one of those read that wait for it
	over      chan struct{}

	mu      sync.Mutex
	reading int      // goroutines that wait for a request, or are on their way to
	spares  int      // that wait at spare
	buffers [][]byte // of no reader; most at most
	taken   uint64
	runs    [opcodes]uint8 // brief answers in a row, up to briefRuns
	watched bool
	ended   bool
}

func newRequests(device syscall.RawConn, handle handler, log *slog.Logger, gone func()) *requests {
	cores := min(runtime.NumCPU(), 16)
	return &requests{
		device: device, handle: handle, log: log, gone: gone, few: max(cores/2, 1), most: cores + 1,
		spare: make(chan struct{}, maxIdle), over: make(chan struct{}),
	}
}

// serve returns when the connection has ended, and all that was taken is done.
func (r *requests) serve() {
	r.mu.Lock()
	r.startLocked()
	r.mu.Unlock()
	r.tasks.Wait()
}

// startLocked starts one more reader.
func (r *requests) startLocked() {
	if r.reading++; r.spares == 0 {
		r.tasks.Go(r.work)
		return
	}
	r.spares--
	r.spare <- struct{}{}
}

// work is a goroutine's life: it reads for as long as it is wanted, and waits to be wanted again.
func (r *requests) work() {
	own := &reader{requests: r}
	for own.read() {
		select {
		case <-r.spare:
		case <-r.over:
			return
		}
	}
}

// reader is what one goroutine has.
type reader struct {
	*requests
	streak          int // brief answers without a pause
	request, answer [shortBytes]byte
	in, out         [1][]byte
}

// read takes requests and answers them until there are enough other readers, and tells whether this one is spare then.
func (r *reader) read() bool {
	r.streak = 0
	for done := time.Now(); ; {
		request, long, err := r.take()
		if err != nil {
			r.end(err)
			return false
		}
		began, opcode := time.Now(), (*fuse.InHeader)(unsafe.Pointer(&request[0])).Opcode
		if began.Sub(done) > look {
			r.streak = 0
		}
		r.begin(opcode)
		done = r.reply(opcode, request)
		if reads, spare := r.finish(opcode, done.Sub(began) < brief, long); !reads {
			return spare
		}
	}
}

// take waits for a request. A long one stays in the buffer that it came in, which is returned too; others may wait for long, and thousands of them.
func (r *reader) take() (request, long []byte, err error) {
	buffer, n := r.buffer(), 0
	closed := r.device.Control(func(fd uintptr) {
		for err = syscall.EINTR; err == syscall.EINTR || err == syscall.ENOENT || err == syscall.ENOMEM; { // these are of one request; all others, of the connection
			n, err = syscall.Read(int(fd), buffer)
		}
	})
	switch err = errors.Join(closed, err); {
	case err != nil:
		return nil, nil, err
	case n < int(unsafe.Sizeof(fuse.InHeader{})):
		return nil, nil, syscall.EPROTO
	case n > shortBytes:
		return buffer[:n], buffer, nil
	}
	copy(r.request[:], buffer[:n])
	r.mu.Lock()
	defer r.mu.Unlock()
	r.keepLocked(buffer)
	return r.request[:n], nil, nil
}

// buffer is memory for any request, all of which is there: the kernel gives no new page to a process that was killed, and a write that it was copying into
// one would fail with EIO, in place of being sent again.
func (r *requests) buffer() []byte {
	r.mu.Lock()
	if last := len(r.buffers) - 1; last >= 0 {
		defer r.mu.Unlock()
		buffer := r.buffers[last]
		r.buffers = r.buffers[:last]
		return buffer
	}
	r.mu.Unlock()
	return requestBuffers.Get().(*[requestBytes]byte)[:]
}

var requestBuffers = sync.Pool{New: func() any {
	buffer := new([requestBytes]byte)
	for i := 0; i < len(buffer); i += os.Getpagesize() {
		buffer[i], buffer[len(buffer)-1-i] = 0, 0
	}
	return buffer
}}

// keepLocked takes a buffer back. Those that readers need all the time are kept from the collector.
func (r *requests) keepLocked(buffer []byte) {
	if len(r.buffers) < r.most {
		r.buffers = append(r.buffers, buffer)
	} else {
		requestBuffers.Put((*[requestBytes]byte)(buffer))
	}
}

// begin sees to it that somebody takes the next request (INV-11). But not behind one that forgets: nobody waits for those, and so they can come without end.
func (r *requests) begin(opcode uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.taken++
	r.reading--
	switch {
	case r.reading > 0:
	case opcode == opForget || opcode == opBatchForget:
		r.watchLocked()
	case !r.watched || *r.runOf(opcode) < briefRuns:
		r.startLocked()
	}
}

func (r *requests) runOf(opcode uint32) *uint8 { return &r.runs[min(opcode, opcodes-1)] }

// finish notes how long an answer took, and tells whether its reader takes another request; or else whether it is kept as a spare.
func (r *reader) finish(opcode uint32, wasBrief bool, long []byte) (reads, spare bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if long != nil {
		r.keepLocked(long)
	}
	if run := r.runOf(opcode); wasBrief {
		*run, r.streak = min(*run+1, briefRuns), r.streak+1
	} else {
		*run, r.streak = 0, 0
	}
	wanted := r.most
	if r.streak >= hurry {
		wanted = r.few
		r.watchLocked()
	}
	switch {
	case r.ended:
	case r.reading < wanted:
		r.reading++
		return true, false
	case r.spares+len(r.spare) < maxIdle:
		r.spares++
		return false, true
	}
	return false, false
}

// watchLocked has the watch run, until the next pause between requests.
func (r *requests) watchLocked() {
	if r.watched {
		return
	}
	r.watched = true
	taken := r.taken
	r.tasks.Go(func() {
		for going := true; going; {
			time.Sleep(look)
			taken, going = r.lookOnce(taken)
		}
	})
}

// lookOnce starts a reader if all are held up. Nothing is expected to be brief then: more such requests may be waiting.
func (r *requests) lookOnce(before uint64) (taken uint64, going bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.taken != before {
		return r.taken, true
	}
	if r.watched = false; r.reading == 0 && !r.ended {
		clear(r.runs[:])
		r.startLocked()
	}
	return 0, false
}

// end is for a reader that can take nothing any more.
func (r *requests) end(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reading--; r.ended {
		return
	}
	if r.ended = true; !errors.Is(why, syscall.ENODEV) { // which is how a mount ends
		r.log.Error("the kernel's requests cannot be read: the mount ends", "error", why)
	}
	close(r.over)
	r.gone()
}

// reply answers a request, and tells when the answer was ready: to give it may wake a program that takes the core.
func (r *reader) reply(opcode uint32, request []byte) (ready time.Time) {
	answer := r.answer[:]
	if size := payloadOf(opcode, request); size > 0 {
		buffer, pool := payloadBuffer(size)
		defer pool.Put(buffer)
		answer = (*buffer)[shortBytes-headBytes:] // the payload begins with a line of the processor's cache
	}
	r.in[0], r.out[0] = request, answer
	n, status := r.handle(r.in[:], r.out[:])
	if !status.Ok() { // go-fuse has said why
		copy(answer[8:headBytes], request[8:]) // the request's number
		n = putHead(answer, headBytes, -int32(status))
	}
	if ready = time.Now(); n > 0 {
		// ENOENT: its program was killed, or has its answer.
		if err := send(r.device, answer[:n]); err != nil && !errors.Is(err, syscall.ENOENT) && !errors.Is(err, syscall.ENODEV) {
			r.log.Warn("the kernel does not take an answer", "opcode", opcode, "error", err)
		}
	}
	r.in[0], r.out[0] = nil, nil
	return ready
}

// putHead fills in the length of a message to the kernel, which it returns, and its error or what it is about.
func putHead(message []byte, length int, code int32) int {
	binary.NativeEndian.PutUint32(message, uint32(length))
	binary.NativeEndian.PutUint32(message[4:], uint32(code))
	return length
}

// send gives the kernel one message. It may wait there: so it uses writev(2), as the keeper expects (stuck), and not the file's own Write, which takes one
// writer at a time.
func send(device syscall.RawConn, message []byte) (err error) {
	closed := device.Control(func(fd uintptr) {
		for err = syscall.EINTR; err == syscall.EINTR; {
			_, err = unix.Writev(int(fd), [][]byte{message})
		}
	})
	return errors.Join(closed, err)
}

// payloadOf is how many bytes the answer to a request can have beside those of a fixed form.
func payloadOf(opcode uint32, request []byte) int {
	switch opcode {
	case opRead, opReaddir, opReaddirplus:
		if len(request) >= int(unsafe.Sizeof(fuse.ReadIn{})) {
			return min(int((*fuse.ReadIn)(unsafe.Pointer(&request[0])).Size), maxTransfer)
		}
	case opReadlink, opGetxattr, opListxattr, opIoctl:
		return valueBytes
	}
	return 0
}

// payloadBuffers are by the logarithm of the payload that they have room for.
var payloadBuffers [21]sync.Pool

func payloadBuffer(size int) (*[]byte, *sync.Pool) {
	class := bits.Len(uint(size - 1))
	pool := &payloadBuffers[class]
	if buffer, ok := pool.Get().(*[]byte); ok {
		return buffer, pool
	}
	return new(make([]byte, shortBytes+1<<class)), pool
}
