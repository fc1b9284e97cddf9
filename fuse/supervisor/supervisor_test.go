package supervisor

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// TestHoldAndDrop checks that the supervisor holds exactly the files that it was sent and not asked
// to drop, and that a link reports a failed send.
func TestHoldAndDrop(t *testing.T) {
	pair, err := socketPair()
	var s Supervisor
	ok(t, err, s.createMemory())
	defer s.Reset()

	failed := false
	link := &Link{socket: os.NewFile(uintptr(pair[1]), "supervisor"), OnFailure: func() { failed = true }}
	defer link.socket.Close()

	ok(t, link.HoldDevice(s.memory), link.HoldBackingFile(1, s.memory))
	link.DropBackingFile(1) // must not get the descriptor of the next message
	ok(t, link.HoldBackingFile(2, s.memory))
	ok(t, syscall.Shutdown(pair[0], syscall.SHUT_RD))
	s.receive(pair[0])
	ok(t, syscall.Close(pair[0]))
	if !s.CanResume() || s.incomplete || len(s.held) != 2 || s.held[2] == nil || failed {
		t.Errorf("%+v", s)
	}
	if err := link.HoldBackingFile(3, s.memory); !errors.Is(err, syscall.EPIPE) || !failed {
		t.Errorf("without a supervisor: %v, OnFailure called: %v", err, failed)
	}
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
