package testenv

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/forebay/forebay/system/host/sockets"
)

// leakPanic is in the message of synctest.Test if goroutines outlive a test.
const leakPanic = "main bubble goroutine has exited"

// Virtual runs test in virtual time, with an in-memory network in place of package sockets. The
// clock starts in the year 2000, and advances only when all of the test's goroutines are blocked.
// So a timeout never expires because the machine is slow, and time.Sleep returns only after the
// other goroutines have done all that they can. Disks are real, and take no time.
//
// The rules of package testing/synctest apply. In particular:
//   - The clock stands still while a goroutine waits for a sync.Mutex, a process or a real socket.
//   - test must not call t.Run or t.Parallel. For subtests, call RunVirtual instead of Virtual.
//
// Goroutines that outlive the test stay blocked. Unlike synctest.Test, Virtual allows them, because
// Pebble and other libraries leak some after injected faults.
func Virtual(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if IsVirtual() {
		t.Fatal("this test already runs in virtual time: remove the inner call of testenv.Virtual")
	}

	oneAtATime.Lock()
	defer oneAtATime.Unlock()
	defer emptyPools()

	defer func() {
		if cause := recover(); cause != nil && !strings.Contains(fmt.Sprint(cause), leakPanic) {
			panic(cause)
		}
	}()
	synctest.Test(t, test)
}

// oneAtATime keeps parallel tests from sharing pooled objects: see emptyPools.
var oneAtATime sync.Mutex

// emptyPools empties every sync.Pool, which takes two collections. Pebble pools objects with
// channels, and the use of a channel after its virtual time has ended is a fatal error.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// RunVirtual is like t.Run, but runs the subtest as Virtual does.
func RunVirtual(t *testing.T, name string, test func(*testing.T)) bool {
	t.Helper()
	return t.Run(name, func(t *testing.T) { Virtual(t, test) })
}

// IsVirtual reports whether the calling goroutine runs in virtual time.
func IsVirtual() bool {
	// Only readings of the real clock have a monotonic part, which Round(0) removes.
	now := time.Now()
	return now == now.Round(0) // Equal would ignore that part.
}

// NewHTTPServer is like httptest.NewServer, but uses the in-memory network in virtual time. There,
// only the server's own Client and users of package sockets can reach it.
func NewHTTPServer(handler http.Handler) *httptest.Server {
	s := NewUnstartedHTTPServer(handler)
	s.Start()
	UseSockets(s.Client())
	return s
}

// NewUnstartedHTTPServer is like NewHTTPServer, but leaves it to the caller to start the server,
// and to call UseSockets for its client.
func NewUnstartedHTTPServer(handler http.Handler) *httptest.Server {
	l, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		panic(err) // as in package httptest
	}
	return &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
}

// HTTPClient returns a client that uses the in-memory network in virtual time, and keeps no idle
// connections.
func HTTPClient() *http.Client {
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	UseSockets(c)
	return c
}

// UseSockets makes c connect through package sockets. Its transport must be an *http.Transport.
func UseSockets(c *http.Client) {
	c.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		return sockets.Dial(ctx, address)
	}
}

func init() {
	if testing.Testing() { // forebay-lab links this package too.
		sockets.Default = callerStack{}
		syscall.Umask(0o022) // Tests act as other users, who must be able to read their files.
	}
}

// callerStack is the in-memory network for callers in virtual time, and the kernel's for others.
type callerStack struct{}

func (callerStack) choose() sockets.Stack {
	if IsVirtual() {
		return &loopback
	}
	return sockets.Kernel{}
}

func (s callerStack) Listen(address string) (net.Listener, error) { return s.choose().Listen(address) }

func (s callerStack) Dial(ctx context.Context, address string) (net.Conn, error) {
	return s.choose().Dial(ctx, address)
}

func (s callerStack) ListenUnix(address *net.UnixAddr) (*net.UnixListener, error) {
	return s.choose().ListenUnix(address)
}

func (s callerStack) Owner(local, remote *net.TCPAddr) (int, error) {
	return s.choose().Owner(local, remote)
}
