//go:build e2e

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
)

// fakeKernel is the kernel's end of a connection, on a socket pair.
type fakeKernel struct {
	*loop
	t      *testing.T
	socket *os.File
	last   uint64
	served chan struct{}
}

// These are the opcode and node ID that the test handler recognizes. By default it echoes the
// request body.
const (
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
