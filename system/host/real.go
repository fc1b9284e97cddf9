package host

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/keepalive"

	"github.com/forebay/forebay/system/host/sockets"
)

// MaxMessageBytes is the encoded size of the largest gRPC message that can be sent or received.
const MaxMessageBytes = 16 << 20

// gRPC settings. With 8 MiB windows and 1 MiB socket buffers, a stream of 1 MiB chunks is limited
// by memory copies rather than by round trips.
const (
	streamWindowBytes   = 8 << 20
	socketBufferBytes   = 1 << 20
	metadataBufferBytes = 64 << 10
	metadataWindowBytes = 256 << 10
	maxHeaderBytes      = 64 << 10
	maxStreamsPerConn   = 4096 // further calls wait in the client
	handshakeTimeout    = 10 * time.Second
	keepaliveInterval   = 10 * time.Second
	keepaliveTimeout    = 5 * time.Second
	dialBackoffCeiling  = 2 * time.Second
	extraConnIdleTime   = time.Minute // see spreadConn
	cancelGrace         = time.Second
)

// Real is the Host of the actual machine. It has no state.
type Real struct{}

// NewReal returns the Host of the actual machine.
func NewReal() *Real { return &Real{} }

// Now implements Host.
func (*Real) Now() time.Time { return time.Now() }

// Sleep implements Host. It checks ctx even if d is not positive.
func (*Real) Sleep(ctx context.Context, d time.Duration) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if d <= 0 {
		return nil
	}

	t := time.NewTimer(d)
	defer t.Stop()

	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Go implements Host.
func (*Real) Go(_ string, fn func()) { go fn() }

// NewEvent implements Host.
func (*Real) NewEvent() Event { return &realEvent{done: make(chan struct{})} }

// WithCancel implements Host.
func (*Real) WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

// WithTimeout implements Host.
func (*Real) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d)
}

// globalSource is the runtime's random source, which is safe for concurrent use.
type globalSource struct{}

func (globalSource) Uint64() uint64 { return rand.Uint64() }

// Rand implements Host.
func (*Real) Rand() *rand.Rand { return rand.New(globalSource{}) }

// OpenFile implements SharedDisk.
func (*Real) OpenFile(path string) (ReadOnlyFile, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return file, nil
}

// ReadFileAt implements SharedDisk. It uses raw system calls, which take a third of the time of an
// os.File.
func (*Real) ReadFileAt(path string, p []byte, offset int64) (n int, err error) {
	fd, err := ignoringEINTR(func() (int, error) { return syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0) })
	if err != nil {
		return 0, &os.PathError{Op: "open", Path: path, Err: err}
	}
	defer syscall.Close(fd)

	for n < len(p) {
		got, err := ignoringEINTR(func() (int, error) { return syscall.Pread(fd, p[n:], offset+int64(n)) })
		if err != nil {
			return n, &os.PathError{Op: "read", Path: path, Err: err}
		}
		if got == 0 {
			return n, io.EOF
		}
		n += got
	}
	return n, nil
}

// ignoringEINTR repeats call until it is not interrupted by a signal.
func ignoringEINTR(call func() (int, error)) (n int, err error) {
	for {
		n, err = call()
		if err != syscall.EINTR {
			return n, err
		}
	}
}

// FileSystem implements Host. It returns nil, which stands for the machine's file system.
func (*Real) FileSystem() FileSystem { return nil }

// Dial implements Host. Connecting may take ten seconds, and is repeated with a backoff of at most
// two. With calls in progress, the connection fails 15 seconds after the server stops responding.
// Messages are limited to 16 MiB. HTTPS_PROXY has no effect.
func (*Real) Dial(target string, options ...grpc.DialOption) (Conn, error) {
	params := grpc.ConnectParams{MinConnectTimeout: handshakeTimeout}
	params.Backoff.BaseDelay = 20 * time.Millisecond
	params.Backoff.Multiplier = 1.6
	params.Backoff.Jitter = 0.2
	params.Backoff.MaxDelay = dialBackoffCeiling

	options = append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(sockets.Dial),
		grpc.WithConnectParams(params),
		grpc.WithInitialWindowSize(streamWindowBytes),
		grpc.WithInitialConnWindowSize(2 * streamWindowBytes),
		grpc.WithReadBufferSize(socketBufferBytes),
		grpc.WithWriteBufferSize(socketBufferBytes),
		grpc.WithDisableServiceConfig(),
		experimental.WithBufferPool(frames),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveInterval, Timeout: keepaliveTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MaxMessageBytes), grpc.MaxCallSendMsgSize(MaxMessageBytes)),
	}, options...)

	conn, err := grpc.NewClient("passthrough:///"+target, options...)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", target, err)
	}

	// A connection keeps about one core busy.
	return newSpreadConn(conn, runtime.GOMAXPROCS(0), func() (*grpc.ClientConn, error) {
		return grpc.NewClient(conn.Target(), append(slices.Clip(options), grpc.WithIdleTimeout(extraConnIdleTime))...)
	}), nil
}

// ListenForMetadata is like h.Listen, but uses smaller buffers and flow-control windows, which suit
// a server of small messages. Full-size buffers made up half of a master's heap.
func ListenForMetadata(h Host, addr string) (Server, error) {
	return h.Listen(addr, grpc.ReadBufferSize(metadataBufferBytes), grpc.WriteBufferSize(metadataBufferBytes),
		grpc.InitialWindowSize(metadataWindowBytes))
}

// ListenForData is like h.Listen, but keeps goroutines for its calls. Growing the stack of a new
// one costs as much as reading a small file.
func ListenForData(h Host, addr string) (Server, error) {
	const goroutines = 32 // Further calls get their own.
	return h.Listen(addr, grpc.NumStreamWorkers(goroutines))
}

// Listen implements Host.
func (*Real) Listen(addr string, options ...grpc.ServerOption) (Server, error) {
	l, err := sockets.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w; stop any process that uses the port, or choose another", addr, err)
	}

	s := &realServer{listener: l}
	s.Server = grpc.NewServer(append([]grpc.ServerOption{
		grpc.InitialWindowSize(streamWindowBytes),
		grpc.InitialConnWindowSize(2 * streamWindowBytes),
		grpc.ReadBufferSize(socketBufferBytes),
		grpc.WriteBufferSize(socketBufferBytes),
		experimental.BufferPool(frames),
		grpc.MaxRecvMsgSize(MaxMessageBytes),
		grpc.MaxSendMsgSize(MaxMessageBytes),
		grpc.MaxConcurrentStreams(maxStreamsPerConn),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: keepaliveInterval / 2, PermitWithoutStream: true,
		}),
		grpc.ChainUnaryInterceptor(unaryInterceptor),
		grpc.ChainStreamInterceptor(streamInterceptor),
	}, options...)...)
	return s, nil
}

// realServer binds its listener before Serve, so that the address is known early.
type realServer struct {
	*grpc.Server
	listener net.Listener
	serving  atomic.Bool
}

func (s *realServer) Addr() string { return s.listener.Addr().String() }

// Serve implements Server.
func (s *realServer) Serve() {
	s.serving.Store(true)
	go func() { _ = s.Server.Serve(s.listener) }() // Serve returns only after Stop.
}

// Stop implements Server.
func (s *realServer) Stop(ctx context.Context) {
	if !s.serving.Load() {
		_ = s.listener.Close()
		return
	}

	done := make(chan struct{})
	go func() { s.GracefulStop(); close(done) }()

	select {
	case <-done:
		return
	case <-ctx.Done():
		s.Server.Stop() // This cancels the contexts of all calls.
	}

	// Give canceled handlers time to return before the caller closes their state, but do not wait
	// for one that hangs.
	t := time.NewTimer(cancelGrace)
	defer t.Stop()

	select {
	case <-done:
	case <-t.C:
	}
}

// realEvent is a channel that is closed once.
type realEvent struct {
	once sync.Once
	done chan struct{}
}

func (e *realEvent) Set() { e.once.Do(func() { close(e.done) }) }

// IsSet implements Event.
func (e *realEvent) IsSet() bool {
	select {
	case <-e.done:
		return true
	default:
		return false
	}
}

// Wait implements Event. A set event takes precedence over an ended context.
func (e *realEvent) Wait(ctx context.Context) error {
	if e.IsSet() {
		return nil
	}
	select {
	case <-e.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// AwaitEither blocks until one of two channels is closed, and reports whether it was the first. It
// is for libraries that run their own goroutines. Virtual time does not advance meanwhile.
func AwaitEither(first, second <-chan struct{}) bool {
	select {
	case <-first:
		return true
	case <-second:
		return false
	}
}
