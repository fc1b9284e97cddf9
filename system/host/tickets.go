package host

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

// This file passes descriptors to processes of this machine that cannot open a file by its path: other users', and those in containers.
//
// A ticket has four parts of equal length: the name of an abstract unix socket, a nonce, and the two halves of an HMAC of nonce and path.
// Its holder shows the first half, and the issuer answers with the second. So whoever listens under that name on another machine, as
// anybody may, cannot pass off a file of his own.

// Tickets gives others the right to read files of this process. It is safe for concurrent use.
type Tickets interface {
	// For is a ticket for SharedDisk.Redeem. It is good until Close, for whatever lies at path then.
	For(path string) []byte
	io.Closer
}

// ReadOnlyFile is a file that was opened for a ticket.
type ReadOnlyFile interface {
	io.ReaderAt
	io.Closer
}

const (
	ticketPart     = sha256.Size / 2
	ticketClerks   = 8 // holders that are served at a time; others wait in the socket's backlog
	ticketPatience = time.Second
	maxTicketPath  = 4096
)

var errTicket = errors.New("the ticket is not honoured")

// issuer keeps nothing for a ticket, so that there may be any number of them.
type issuer struct {
	name     [ticketPart]byte
	key      [sha256.Size]byte
	listener *net.UnixListener
	clerks   sync.WaitGroup
}

func socketOf(ticket []byte) *net.UnixAddr {
	return &net.UnixAddr{Net: "unixpacket", Name: "@forebay-" + hex.EncodeToString(ticket[:ticketPart])}
}

// NewTickets implements SharedDisk.
func (*Real) NewTickets() (_ Tickets, err error) {
	if runtime.GOOS != "linux" {
		return nil, errors.New("pass descriptors: it takes Linux")
	}
	s := &issuer{}
	rand.Read(s.name[:])
	rand.Read(s.key[:])
	if s.listener, err = net.ListenUnix("unixpacket", socketOf(s.name[:])); err != nil {
		return nil, fmt.Errorf("pass descriptors: %w", err)
	}
	for range ticketClerks {
		s.clerks.Go(s.serve)
	}
	return s, nil
}

// For implements Tickets.
func (s *issuer) For(path string) []byte {
	var nonce [ticketPart]byte
	rand.Read(nonce[:])
	return slices.Concat(s.name[:], nonce[:], s.sign(nonce[:], []byte(path)))
}

func (s *issuer) sign(nonce, path []byte) []byte {
	mac := hmac.New(sha256.New, s.key[:])
	mac.Write(nonce)
	mac.Write(path)
	return mac.Sum(nil)
}

// Close implements Tickets. Descriptors that were passed stay open.
func (s *issuer) Close() error {
	defer s.clerks.Wait()
	return s.listener.Close()
}

func (s *issuer) serve() {
	request := make([]byte, 2*ticketPart+maxTicketPath)
	for {
		conn, err := s.listener.AcceptUnix()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // out of descriptors
			time.Sleep(ticketPatience / 10)
		default:
			s.honour(conn, request)
		}
	}
}

// honour answers one holder. Who is refused hears no reason: all that he can do is to ask for the bytes in another way.
func (s *issuer) honour(conn *net.UnixConn, request []byte) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(ticketPatience))
	n, err := conn.Read(request)
	if err != nil || n < 2*ticketPart {
		return
	}
	nonce, shown, path := request[:ticketPart], request[ticketPart:2*ticketPart], request[2*ticketPart:n]
	mac := s.sign(nonce, path)
	if !hmac.Equal(shown, mac[:ticketPart]) {
		return
	}
	file, err := os.OpenFile(string(path), os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return
	}
	defer file.Close()
	_, _, _ = conn.WriteMsgUnix(mac[ticketPart:], syscall.UnixRights(int(file.Fd())), nil)
}

// Redeem implements SharedDisk.
func (*Real) Redeem(path string, ticket []byte) (ReadOnlyFile, error) {
	fd, err := redeem(path, ticket)
	if err != nil {
		return nil, &os.PathError{Op: "redeem a ticket for", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

func redeem(path string, ticket []byte) (int, error) {
	if len(ticket) != 4*ticketPart {
		return 0, errTicket
	}
	conn, err := net.DialUnix("unixpacket", nil, socketOf(ticket))
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(ticketPatience))
	if _, err := conn.Write(slices.Concat(ticket[ticketPart:3*ticketPart], []byte(path))); err != nil {
		return 0, err
	}
	proof, control := make([]byte, ticketPart), make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := conn.ReadMsgUnix(proof, control)
	var fds []int
	if messages, _ := syscall.ParseSocketControlMessage(control[:max(n, 0)]); len(messages) == 1 {
		fds, _ = syscall.ParseUnixRights(&messages[0])
	}
	if len(fds) == 1 && hmac.Equal(proof, ticket[3*ticketPart:]) {
		return fds[0], nil
	}
	for _, fd := range fds {
		_ = syscall.Close(fd)
	}
	return 0, errors.Join(errTicket, err)
}
