//go:build e2e

package fuse

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// mappingHelper is the environment variable that makes the test binary hold a mapping.
const mappingHelper = "FOREBAY_TEST_MAPS"

// mapping is a shared mapping in a helper process.
//
// The test process must not map files of a mount whose daemon or cluster it runs. A garbage
// collection during a page fault would freeze it, and even the test's timeout would never fire.
type mapping struct {
	t        *testing.T
	requests *gob.Encoder
	replies  *gob.Decoder
	unmap    func() // returns when the mapping is gone
}

// mappingRequest is one of the helper's operations. Each reply is a byte slice.
type mappingRequest struct {
	Op     string // map, read, write or sync
	Length int
	Prot   int
	Offset int
	Data   string
}

// mapFile maps the start of an open file until the test ends. The helper keeps no descriptor.
func mapFile(t *testing.T, file *os.File, length, prot int) *mapping {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	ok(t, err)
	ours, theirs := os.NewFile(uintptr(pair[0]), "test"), os.NewFile(uintptr(pair[1]), "helper")

	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), mappingHelper+"=1")
	cmd.Stdin = theirs
	cmd.Stderr = t.Output()
	ok(t, cmd.Start(), theirs.Close())

	m := &mapping{t: t, requests: gob.NewEncoder(ours), replies: gob.NewDecoder(ours)}
	m.unmap = sync.OnceFunc(func() {
		if err := errors.Join(ours.Close(), cmd.Wait()); err != nil {
			t.Errorf("the process that maps %s: %v", file.Name(), err)
		}
	})
	t.Cleanup(m.unmap)

	ok(t, unix.Sendmsg(pair[0], []byte{0}, unix.UnixRights(int(file.Fd())), nil, 0))
	m.call(mappingRequest{Op: "map", Length: length, Prot: prot})
	return m
}

func (m *mapping) read() []byte { return m.call(mappingRequest{Op: "read"}) }

func (m *mapping) write(offset int, data string) {
	m.call(mappingRequest{Op: "write", Offset: offset, Data: data})
}

func (m *mapping) sync() { m.call(mappingRequest{Op: "sync"}) }

func (m *mapping) call(r mappingRequest) (reply []byte) {
	m.t.Helper()
	ok(m.t, m.requests.Encode(r), m.replies.Decode(&reply))
	return reply
}

func init() {
	if os.Getenv(mappingHelper) == "" {
		return
	}

	if err := holdMapping(os.Stdin); !errors.Is(err, io.EOF) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// holdMapping receives a descriptor, and serves requests until the test closes the socket.
func holdMapping(socket *os.File) error {
	fd, err := receiveDescriptor(socket)
	if err != nil {
		return err
	}

	var mapped []byte
	requests := gob.NewDecoder(socket)
	replies := gob.NewEncoder(socket)
	for {
		var r mappingRequest
		if err := requests.Decode(&r); err != nil {
			return err
		}

		var reply []byte
		switch r.Op {
		case "map":
			mapped, err = unix.Mmap(fd, 0, r.Length, r.Prot, unix.MAP_SHARED) //nolint:forbidigo // in the helper
			err = errors.Join(err, unix.Close(fd))
		case "read":
			reply = mapped
		case "write":
			copy(mapped[r.Offset:], r.Data)
		case "sync":
			err = unix.Msync(mapped, unix.MS_SYNC)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", r.Op, err)
		}
		if err := replies.Encode(reply); err != nil {
			return err
		}
	}
}

func receiveDescriptor(socket *os.File) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	if _, _, _, _, err := unix.Recvmsg(int(socket.Fd()), make([]byte, 1), control, 0); err != nil {
		return 0, err
	}

	header, data, _, err := unix.ParseOneSocketControlMessage(control)
	if err != nil {
		return 0, err
	}

	fds, err := unix.ParseUnixRights(&unix.SocketControlMessage{Header: header, Data: data})
	if err != nil {
		return 0, err
	}
	return fds[0], nil
}
