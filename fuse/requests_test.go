package fuse

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// pretended is the kernel's end of a connection, which a socket stands for.
type pretended struct {
	*requests
	t      *testing.T
	socket *os.File
	last   uint64
	served chan struct{}
}

// Requests that the tests' handler knows. Each is answered with its own bytes behind the head.
const (
	opEcho   = 1
	opRefuse = 3
	heldNode = 7 // a request about it is not answered before the connection ends
)

func pretend(t *testing.T) *pretended {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	ok(t, err, unix.SetNonblock(pair[0], true))
	device := os.NewFile(uintptr(pair[1]), "device")
	raw, err := device.SyscallConn()
	ok(t, err)
	k, gone := &pretended{t: t, socket: os.NewFile(uintptr(pair[0]), "kernel"), served: make(chan struct{})}, make(chan struct{})
	k.requests = newRequests(raw, func(request, answer [][]byte) (int, fuse.Status) {
		head := *(*fuse.InHeader)(unsafe.Pointer(&request[0][0]))
		if head.NodeId == heldNode {
			<-gone
		}
		if head.Opcode == opRefuse {
			return 0, fuse.EIO
		}
		binary.NativeEndian.PutUint64(answer[0][8:], head.Unique)
		return putHead(answer[0], headBytes+copy(answer[0][headBytes:], request[0][unsafe.Sizeof(head):]), 0), fuse.OK
	}, slog.New(slog.DiscardHandler), func() { close(gone) })
	go func() { k.serve(); close(k.served) }()
	t.Cleanup(func() {
		ok(t, k.socket.Close())
		<-k.served // only after all that were held
		ok(t, device.Close())
	})
	return k
}

func (k *pretended) send(opcode uint32, node uint64, body []byte) {
	k.t.Helper()
	k.last++
	message, _ := binary.Append(nil, binary.NativeEndian, fuse.InHeader{Opcode: opcode, Unique: k.last, NodeId: node})
	_, err := k.socket.Write(append(message, body...))
	ok(k.t, err)
}

// ask sends a request, and gives the next answer, which must be its own.
func (k *pretended) ask(opcode uint32, body []byte) (fuse.Status, []byte) {
	k.t.Helper()
	k.send(opcode, 0, body)
	answer := make([]byte, shortBytes+len(body))
	ok(k.t, k.socket.SetReadDeadline(time.Now().Add(time.Minute)))
	n, err := k.socket.Read(answer)
	ok(k.t, err)
	head := (*fuse.OutHeader)(unsafe.Pointer(&answer[0]))
	if head.Unique != k.last || int(head.Length) != n {
		k.t.Fatalf("%d bytes for request %d: %+v", n, k.last, head)
	}
	return fuse.Status(-head.Status), answer[headBytes:n]
}

// TestNoRequestWaitsForAnother (INV-11): also when each was expected to be brief, and nobody else was left to read.
func TestNoRequestWaitsForAnother(t *testing.T) {
	k := pretend(t)
	for _, opcode := range []uint32{opEcho, opForget} {
		for range 50 {
			for range 3 * hurry * k.most {
				k.ask(opEcho, nil)
			}
			k.mu.Lock() // however slow the machine is
			k.runs[opEcho] = briefRuns
			k.watchLocked()
			k.mu.Unlock()
			for range k.most {
				k.send(opcode, heldNode, nil)
			}
			k.ask(opEcho, nil)
		}
	}
}

// TestReadersComeAndGo: brief answers in a row leave few readers, without another being started for each; and after many long ones few goroutines stay.
func TestReadersComeAndGo(t *testing.T) {
	r := newRequests(nil, nil, nil, nil)
	r.few, r.most, r.reading, r.watched = 1, 3, 3, true
	r.spares = maxIdle // whoever is started comes from here
	readers := []*reader{{requests: r}, {requests: r}, {requests: r}}
	for turn := 0; turn < 1000; turn++ {
		i := turn % len(readers)
		r.begin(opEcho)
		if reads, spare := readers[i].finish(opEcho, true, nil); spare {
			t.Fatal("one more than the bound is kept")
		} else if !reads {
			readers = append(readers[:i], readers[i+1:]...)
		}
	}
	if len(readers) != 1 || r.reading != 1 || len(r.spare) != 0 {
		t.Errorf("%d readers are left, %d are counted, %d were started", len(readers), r.reading, len(r.spare))
	}
	r.begin(opEcho)
	readers[0].finish(opEcho, false, nil)
	if r.begin(opEcho); len(r.spare) != 1 {
		t.Error("behind a long answer nobody is started for the next request")
	}
}

// TestAnswersOfAllSizes: each has room for what was asked for, a long request keeps its bytes while others come, and one that go-fuse refuses is answered.
func TestAnswersOfAllSizes(t *testing.T) {
	var all sync.WaitGroup
	for range 2 { // they share buffers
		k := pretend(t)
		all.Go(func() {
			for _, size := range []int{64, shortBytes - 41, shortBytes - 40, shortBytes - 39, 4096, 4097, 100_000} {
				body := bytes.Repeat([]byte{byte(size)}, size)
				binary.NativeEndian.PutUint32(body[unsafe.Offsetof(fuse.ReadIn{}.Size)-unsafe.Sizeof(fuse.InHeader{}):], uint32(size))
				if status, got := k.ask(opRead, body); !status.Ok() || !bytes.Equal(got, body) {
					t.Errorf("%d bytes of %d: %v", len(got), size, status)
				}
			}
			if status, got := k.ask(opRefuse, nil); status != fuse.EIO || len(got) != 0 {
				t.Errorf("a refusal: %v with %d bytes", status, len(got))
			}
		})
	}
	all.Wait()
}
