package host

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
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

	"github.com/forebay/forebay/system/host/sockets"
)

// This file passes file descriptors to local processes that cannot open a file by path, such as
// those of other users or in containers.
//
// A token has four parts of equal length: the name of an abstract Unix socket, a nonce, and the two
// halves of an HMAC of the nonce and the path. The nonce begins with the time of issue. The client
// proves that it has a token by sending the first half of the HMAC. The server replies with the
// second half, so that another process that has bound the same socket name cannot substitute its
// own file.
//
// The socket is a stream, and the client ends its request by shutting down its side. SOCK_SEQPACKET
// would delimit messages, but Linux can then report the end of file ahead of a reply that the
// server sent just before it closed the connection.

// FDServer passes read-only file descriptors to the holders of its tokens. It is safe for
// concurrent use.
type FDServer interface {
	// Token returns a token for SharedDisk.OpenWithToken. It is valid for ten minutes or until
	// Close, for whichever file is at path when it is used.
	Token(path string) []byte
	io.Closer
}

// ReadOnlyFile is a local file opened through a SharedDisk.
type ReadOnlyFile interface {
	io.ReaderAt
	io.Closer
}

const (
	tokenPart     = sha256.Size / 2
	fdHandlers    = 8 // concurrent requests; others wait in the socket's backlog
	fdTimeout     = time.Second
	maxTokenPath  = 4096
	tokenLifetime = 10 * time.Minute
)

var errTokenRejected = errors.New("the descriptor token was rejected")

// fdServer implements FDServer. It keeps no state per token.
type fdServer struct {
	name     [tokenPart]byte
	key      [sha256.Size]byte
	started  time.Time
	check    func(path string) error
	listener *net.UnixListener
	handlers sync.WaitGroup
}

func socketOf(token []byte) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: "@forebay-" + hex.EncodeToString(token[:tokenPart])}
}

// NewFDServer implements SharedDisk.
func (*Real) NewFDServer(check func(path string) error) (_ FDServer, err error) {
	if runtime.GOOS != "linux" {
		return nil, errors.New("pass descriptors: only supported on Linux")
	}

	s := &fdServer{started: time.Now(), check: check}
	rand.Read(s.name[:])
	rand.Read(s.key[:])
	s.listener, err = sockets.Default.ListenUnix(socketOf(s.name[:]))
	if err != nil {
		return nil, fmt.Errorf("pass descriptors: %w", err)
	}

	for range fdHandlers {
		s.handlers.Go(s.serve)
	}
	return s, nil
}

// Token implements FDServer.
func (s *fdServer) Token(path string) []byte {
	var nonce [tokenPart]byte
	rand.Read(nonce[:])
	binary.BigEndian.PutUint64(nonce[:], uint64(time.Since(s.started)))
	return slices.Concat(s.name[:], nonce[:], s.sign(nonce[:], []byte(path)))
}

func (s *fdServer) sign(nonce, path []byte) []byte {
	mac := hmac.New(sha256.New, s.key[:])
	mac.Write(nonce)
	mac.Write(path)
	return mac.Sum(nil)
}

// Close implements FDServer. Descriptors that were already passed stay open.
func (s *fdServer) Close() error {
	defer s.handlers.Wait()
	return s.listener.Close()
}

func (s *fdServer) serve() {
	for {
		conn, err := s.listener.AcceptUnix()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // The process is probably out of file descriptors.
			time.Sleep(fdTimeout / 10)
		default:
			s.handle(conn)
		}
	}
}

// handle serves one request. It rejects a request by closing the connection.
func (s *fdServer) handle(conn *net.UnixConn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(fdTimeout))
	request, err := io.ReadAll(io.LimitReader(conn, 2*tokenPart+maxTokenPath))
	if err != nil || len(request) < 2*tokenPart {
		return
	}

	nonce := request[:tokenPart]
	clientMAC := request[tokenPart : 2*tokenPart]
	path := request[2*tokenPart:]
	mac := s.sign(nonce, path)
	age := time.Since(s.started) - time.Duration(binary.BigEndian.Uint64(nonce))
	if !hmac.Equal(clientMAC, mac[:tokenPart]) || age > tokenLifetime {
		return
	}

	file, err := os.OpenFile(string(path), os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return
	}
	defer file.Close()

	if s.check(string(path)) != nil {
		return
	}
	_, _, _ = conn.WriteMsgUnix(mac[tokenPart:], syscall.UnixRights(int(file.Fd())), nil)
}

// OpenWithToken implements SharedDisk.
func (*Real) OpenWithToken(path string, token []byte) (ReadOnlyFile, error) {
	fd, err := receiveFD(path, token)
	if err != nil {
		return nil, &os.PathError{Op: "open with token", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

func receiveFD(path string, token []byte) (int, error) {
	if len(token) != 4*tokenPart {
		return 0, errTokenRejected
	}

	conn, err := net.DialUnix("unix", nil, socketOf(token))
	if err != nil {
		return 0, err
	}
	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(fdTimeout))
	if _, err := conn.Write(slices.Concat(token[tokenPart:3*tokenPart], []byte(path))); err != nil {
		return 0, err
	}
	if err := conn.CloseWrite(); err != nil {
		return 0, err
	}

	serverMAC, control := make([]byte, tokenPart), make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := conn.ReadMsgUnix(serverMAC, control)
	var fds []int
	if messages, _ := syscall.ParseSocketControlMessage(control[:max(n, 0)]); len(messages) == 1 {
		fds, _ = syscall.ParseUnixRights(&messages[0])
	}
	if len(fds) == 1 && hmac.Equal(serverMAC, token[3*tokenPart:]) {
		return fds[0], nil
	}

	for _, fd := range fds {
		_ = syscall.Close(fd)
	}
	return 0, errors.Join(errTokenRejected, err)
}
