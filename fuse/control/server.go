package control

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// maxClients limits the connections of the owner and root, and separately those of other users.
	// Further connections are closed.
	maxClients      = 64
	maxRequestBytes = 64
	// ioTimeout limits reading a request, and writing each reply.
	ioTimeout = 2 * time.Second
	// measureTimeout is how long a daemon waits for its masters. It is well below Timeout.
	measureTimeout = 3 * time.Second
	acceptPause    = 100 * time.Millisecond
)

// Server answers the requests to one daemon. Its methods do nothing if it is nil.
type Server struct {
	listener    *net.UnixListener
	shared      bool
	description func() Description
	usage       func(context.Context) Usage
	unmounted   atomic.Bool
	watchers    atomic.Int32

	clients sync.WaitGroup
	running context.Context // ends in Close
	end     context.CancelFunc
	outcome Outcome // set before running ends
}

// Serve starts to answer requests about the mount at the description's Point, which must be
// absolute and have no symbolic links. It calls both functions concurrently. The caller must call
// Close.
func Serve(description func() Description, usage func(context.Context) Usage) (*Server, error) {
	d := description()
	table, err := ReadTable()
	if err != nil {
		return nil, err
	}

	m := table.Containing(d.Point)
	if m == nil || m.Point != d.Point {
		return nil, dfs.Errorf(dfs.NotFound, "find the FUSE mount", d.Point, "it is not in the mount table")
	}
	return serve(m, description, usage)
}

func serve(m *Mount, d func() Description, usage func(context.Context) Usage) (*Server, error) {
	// The time lets clients try the newest daemon first.
	name := fmt.Sprintf("%s%016x-%s", m.socketPrefix(), time.Now().UnixNano(), rand.Text())
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: name})
	if err != nil {
		return nil, err
	}

	s := &Server{listener: listener, shared: m.shared, description: d, usage: usage}
	s.running, s.end = context.WithCancel(context.Background())
	s.clients.Go(s.accept)
	return s, nil
}

func (s *Server) accept() {
	owners := make(chan struct{}, maxClients)
	others := make(chan struct{}, maxClients)
	for {
		conn, err := s.listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			time.Sleep(acceptPause) // The process may be out of descriptors.
			continue
		}

		var slots chan struct{} // nil for a client that may ask nothing
		if peer, err := peerOf(conn); err == nil && (peer.Uid == 0 || int(peer.Uid) == os.Getuid()) {
			slots = owners
		} else if s.shared {
			slots = others
		}

		select {
		case slots <- struct{}{}:
			s.clients.Go(func() {
				s.answer(conn, slots == owners)
				_ = conn.Close()
				<-slots
			})
		default:
			_ = conn.Close()
		}
	}
}

// answer handles one request. Users other than the owner and root get only the description.
func (s *Server) answer(conn *net.UnixConn, owner bool) {
	_ = conn.SetReadDeadline(time.Now().Add(ioTimeout))
	line, err := bufio.NewReader(io.LimitReader(conn, maxRequestBytes)).ReadString('\n')
	if err != nil {
		return
	}

	var reply Reply
	send := func() {
		reply.Description = s.description()
		reply.Unmounted = s.unmounted.Load()
		_ = conn.SetWriteDeadline(time.Now().Add(ioTimeout))
		_ = json.NewEncoder(conn).Encode(reply) // The client may have left.
	}

	request := strings.TrimSpace(line)
	if request == await && owner {
		s.watchers.Add(1)
		defer s.watchers.Add(-1)
	}

	if request == measure && owner {
		ctx, cancel := context.WithTimeout(s.running, measureTimeout)
		defer cancel()
		reply.Usage = new(s.usage(ctx))
	}
	send()

	if request == await && owner && s.awaitEnd(conn) {
		reply.Outcome = &s.outcome
		send()
	}
}

// awaitEnd blocks until Close is called. It returns false if the client leaves first.
func (s *Server) awaitEnd(conn *net.UnixConn) bool {
	left := make(chan struct{})
	_ = conn.SetReadDeadline(time.Time{})
	go func() {
		defer close(left)
		_, _ = conn.Read(make([]byte, 1)) // It returns when either side closes the connection.
	}()

	select {
	case <-s.running.Done():
		return true
	case <-left:
		return false
	}
}

// SetUnmounted records that the kernel has ended the FUSE connection.
func (s *Server) SetUnmounted() {
	if s != nil {
		s.unmounted.Store(true)
	}
}

// IsWatched reports whether a client is waiting for the daemon to end.
func (s *Server) IsWatched() bool { return s != nil && s.watchers.Load() > 0 }

// Close tells the waiting clients the error with which the daemon ends, and stops the server.
func (s *Server) Close(err error) {
	if s == nil {
		return
	}

	if err != nil {
		s.outcome = Outcome{Kind: dfs.KindOf(err), Message: err.Error()}
	}
	s.end()
	_ = s.listener.Close()
	s.clients.Wait()
}
