package server

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/recovery"
)

// fakeKernel is the kernel's end of a connection, on a socket pair.
type fakeKernel struct {
	*loop
	t      *testing.T
	socket *os.File
	last   uint64
	served chan struct{}
}

// These are the opcodes and node ID that the test handler recognizes. By default it echoes the
// request body.
const (
	opEcho      = 1
	opRefuse    = 3
	blockedNode = 7 // requests for this node block until the connection ends
)

func newFakeKernel(t *testing.T) *fakeKernel {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	ok(t, err, unix.SetNonblock(pair[0], true))
	device := os.NewFile(uintptr(pair[1]), "device")
	raw, err := device.SyscallConn()
	ok(t, err)

	k := &fakeKernel{
		t: t, socket: os.NewFile(uintptr(pair[0]), "kernel"), served: make(chan struct{}),
	}
	disconnected := make(chan struct{})
	k.loop = newLoop(raw, func(request, reply [][]byte) (int, fuse.Status) {
		head := *(*fuse.InHeader)(unsafe.Pointer(&request[0][0]))
		if head.NodeId == blockedNode {
			<-disconnected
		}
		if head.Opcode == opRefuse {
			return 0, fuse.EIO
		}
		binary.NativeEndian.PutUint64(reply[0][8:], head.Unique)
		return putHeader(reply[0],
			headerBytes+copy(reply[0][headerBytes:], request[0][unsafe.Sizeof(head):]), 0), fuse.OK
	}, slog.New(slog.DiscardHandler), func() { close(disconnected) })

	go func() { k.serve(); close(k.served) }()
	t.Cleanup(func() {
		ok(t, k.socket.Close())
		<-k.served // waits for the blocked handlers
		ok(t, device.Close())
	})
	return k
}

func (k *fakeKernel) send(opcode uint32, node uint64, body []byte) {
	k.t.Helper()
	k.last++
	message, _ := binary.Append(nil, binary.NativeEndian, fuse.InHeader{Opcode: opcode, Unique: k.last, NodeId: node})
	_, err := k.socket.Write(append(message, body...))
	ok(k.t, err)
}

// roundTrip sends a request and returns the next reply, which must belong to it.
func (k *fakeKernel) roundTrip(opcode uint32, body []byte) (fuse.Status, []byte) {
	k.t.Helper()
	k.send(opcode, 0, body)
	reply := make([]byte, shortBytes+len(body))
	ok(k.t, k.socket.SetReadDeadline(time.Now().Add(time.Minute)))
	n, err := k.socket.Read(reply)
	ok(k.t, err)
	head := (*fuse.OutHeader)(unsafe.Pointer(&reply[0]))
	if head.Unique != k.last || int(head.Length) != n {
		k.t.Fatalf("%d bytes for request %d: %+v", n, k.last, head)
	}
	return fuse.Status(-head.Status), reply[headerBytes:n]
}

// TestNoHeadOfLineBlocking checks that a request is served while all readers block in handlers that
// were expected to be fast.
func TestNoHeadOfLineBlocking(t *testing.T) {
	k := newFakeKernel(t)
	for _, opcode := range []uint32{opEcho, opForget} {
		for range 50 {
			for range 3 * busyStreak * k.maxReaders {
				k.roundTrip(opEcho, nil)
			}

			k.mu.Lock() // Mark the opcode as fast, so that the test does not depend on the machine's speed.
			k.fastRuns[opEcho] = fastRunLength
			k.startWatchdogLocked()
			k.mu.Unlock()

			for range k.maxReaders {
				k.send(opcode, blockedNode, nil)
			}
			k.roundTrip(opEcho, nil)
		}
	}
}

// TestReadersComeAndGo checks that a streak of fast replies reduces the number of goroutines that
// read requests to the minimum, and that a slow reply adds one.
func TestReadersComeAndGo(t *testing.T) {
	r := newLoop(nil, nil, nil, nil)
	r.busyReaders = 1
	r.maxReaders = 3
	r.readers = 3
	r.watching = true
	r.parked = maxParked // Pretend that idle goroutines exist, so that adding a reader only signals r.wake.
	all, echo := []*reader{{}, {}, {}}, &fuse.InHeader{Opcode: opEcho}
	for turn := 0; turn < 1000; turn++ {
		i := turn % len(all)
		r.begin(all[i], echo)
		if reads, spare := r.finish(all[i], opEcho, true, nil); spare {
			t.Fatal("more than maxParked goroutines are parked")
		} else if !reads {
			all = append(all[:i], all[i+1:]...)
		}
	}

	if len(all) != 1 || r.readers != 1 || len(r.wake) != 0 {
		t.Errorf("%d readers are left, %d are counted, %d were started", len(all), r.readers, len(r.wake))
	}

	r.begin(all[0], echo)
	r.finish(all[0], opEcho, false, nil)
	r.begin(all[0], echo)
	if len(r.wake) != 1 {
		t.Error("no reader was added after a slow reply")
	}
}

// TestRepliesOfAllSizes checks requests and replies around the buffer size limits, and the reply to
// a request that go-fuse rejects.
func TestRepliesOfAllSizes(t *testing.T) {
	var all sync.WaitGroup
	for range 2 { // Use two connections at once, because they share buffer pools.
		k := newFakeKernel(t)
		all.Go(func() {
			for _, size := range []int{64, shortBytes - 41, shortBytes - 40, shortBytes - 39, 4096, 4097, 100_000} {
				body := bytes.Repeat([]byte{byte(size)}, size)
				binary.NativeEndian.PutUint32(
					body[unsafe.Offsetof(fuse.ReadIn{}.Size)-unsafe.Sizeof(fuse.InHeader{}):], uint32(size))
				if status, got := k.roundTrip(opRead, body); !status.Ok() || !bytes.Equal(got, body) {
					t.Errorf("%d bytes of %d: %v", len(got), size, status)
				}
			}

			if status, got := k.roundTrip(opRefuse, nil); status != fuse.EIO || len(got) != 0 {
				t.Errorf("a refusal: %v with %d bytes", status, len(got))
			}
		})
	}
	all.Wait()
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// FuzzRecord checks that decoding a recovery record never panics.
func FuzzRecord(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		(&initRequest{}).code(recovery.NewDecoder(data))
	})
}
