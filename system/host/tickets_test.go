package host

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// issuing is an issuer and a file for it.
func issuing(t testing.TB) (Tickets, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "f")
	tickets, err := NewReal().NewTickets()
	if err := errors.Join(err, os.WriteFile(path, []byte("content"), 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tickets.Close() })
	return tickets, path
}

func honoured(path string, ticket []byte) bool {
	file, err := NewReal().Redeem(path, ticket)
	return err == nil && file.Close() == nil
}

// TestTicket: the descriptor reads and does not write, reaches no child, and outlives its issuer.
func TestTicket(t *testing.T) {
	tickets, path := issuing(t)
	file, err := NewReal().Redeem(path, tickets.For(path))
	if err := errors.Join(err, tickets.Close()); err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if honoured(path, tickets.For(path)) {
		t.Error("an issuer that is closed answers")
	}
	if got, err := io.ReadAll(io.NewSectionReader(file, 0, 100)); string(got) != "content" {
		t.Errorf("read %q: %v", got, err)
	}
	if _, err := file.(*os.File).WriteString("x"); !errors.Is(err, syscall.EBADF) {
		t.Errorf("write: %v", err)
	}
	if flags, _, _ := syscall.Syscall(syscall.SYS_FCNTL, file.(*os.File).Fd(), syscall.F_GETFD, 0); flags&syscall.FD_CLOEXEC == 0 {
		t.Error("children would inherit it")
	}
}

// TestTicketsRefused: a ticket opens its own file and no other, and every byte of it counts.
func TestTicketsRefused(t *testing.T) {
	tickets, path := issuing(t)
	another, other := issuing(t)
	if err := os.Symlink(other, path+".link"); err != nil {
		t.Fatal(err)
	}
	good := tickets.For(path)
	for name, tt := range map[string]struct {
		path   string
		ticket []byte
	}{
		"another file":   {other, good},
		"none":           {path, nil},
		"short":          {path, good[:len(good)-1]},
		"another issuer": {path, append(another.For(path)[:ticketPart], good[ticketPart:]...)},
		"gone":           {path + ".gone", tickets.For(path + ".gone")},
		"a link":         {path + ".link", tickets.For(path + ".link")},
	} {
		if honoured(tt.path, tt.ticket) {
			t.Errorf("%s: it is honoured", name)
		}
	}
	for i := range good {
		forged := bytes.Clone(good)
		if forged[i]++; honoured(path, forged) {
			t.Errorf("byte %d does not count", i)
		}
	}
	if !honoured(path, good) {
		t.Error("the good one is refused")
	}
}

// TestImpostor: who listens under an issuer's name gets no file accepted, and leaves no descriptor in the holder's process.
func TestImpostor(t *testing.T) {
	tickets, path := issuing(t)
	ticket := tickets.For(path)
	_ = tickets.Close()
	listener, err := net.ListenUnix("unixpacket", socketOf(ticket))
	r, w, failed := os.Pipe()
	if err := errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	defer r.Close()
	go func() {
		defer w.Close()
		if conn, err := listener.AcceptUnix(); err == nil {
			defer conn.Close()
			shown := make([]byte, maxTicketPath)
			_, _ = conn.Read(shown)
			_, _, _ = conn.WriteMsgUnix(shown[ticketPart:2*ticketPart], syscall.UnixRights(int(w.Fd())), nil)
		}
	}()
	if honoured(path, ticket) {
		t.Error("his file is taken")
	}
	if _, err := r.Read(make([]byte, 1)); err != io.EOF { // it comes when the last copy of w is closed
		t.Error(err)
	}
}

// TestTicketsBesideIdlers: holders who say nothing keep no others waiting, as long as a clerk is free.
func TestTicketsBesideIdlers(t *testing.T) {
	tickets, path := issuing(t)
	for range ticketClerks - 1 {
		conn, err := net.DialUnix("unixpacket", nil, socketOf(tickets.For(path)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	var holders sync.WaitGroup
	for range 3 * ticketClerks {
		holders.Go(func() {
			if !honoured(path, tickets.For(path)) {
				t.Error("a holder is not served")
			}
		})
	}
	holders.Wait()
}

// FuzzIssuer: nothing that was not signed gets an answer.
func FuzzIssuer(f *testing.F) {
	tickets, path := issuing(f)
	f.Add([]byte("x"))
	f.Add(append(make([]byte, 2*ticketPart), path...))
	f.Add(make([]byte, 3*maxTicketPath))
	f.Fuzz(func(t *testing.T, request []byte) {
		conn, err := net.DialUnix("unixpacket", nil, socketOf(tickets.For(path)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = conn.Write(request)
		if n, control, _, _, _ := conn.ReadMsgUnix(make([]byte, 64), make([]byte, 64)); n > 0 || control > 0 {
			t.Errorf("%d bytes and %d of descriptors", n, control)
		}
	})
}
