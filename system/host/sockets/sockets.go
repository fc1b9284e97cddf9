// Package sockets opens the connections of host.Real, and of the packages that wrap an outside
// library and so cannot use a host. It lets their tests run in virtual time, which stands still
// while a goroutine waits for a socket of the kernel: see testenv.Virtual.
package sockets

import (
	"context"
	"net"
	"time"
)

// Stack is an implementation of sockets. It is safe for concurrent use.
type Stack interface {
	// Listen binds a TCP address ("host:port", with port 0 for any free port).
	Listen(address string) (net.Listener, error)
	// Dial connects to a TCP address. ctx limits only the time to connect.
	Dial(ctx context.Context, address string) (net.Conn, error)
	// ListenUnix binds a Unix stream socket.
	ListenUnix(address *net.UnixAddr) (*net.UnixListener, error)
	// Owner returns the ID of the user that owns this machine's socket at local which is connected
	// to remote, or which listens if remote is nil. It fails if that socket is closed.
	Owner(local, remote *net.TCPAddr) (uid int, err error)
}

// Default is the process's stack. Only package testenv replaces it, while the program initializes.
var Default Stack = Kernel{}

// Listen calls Default.Listen.
func Listen(address string) (net.Listener, error) { return Default.Listen(address) }

// Dial calls Default.Dial.
func Dial(ctx context.Context, address string) (net.Conn, error) { return Default.Dial(ctx, address) }

// DialTimeout is like Dial, but gives up after timeout.
func DialTimeout(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return Dial(ctx, address)
}

// Kernel is the operating system's Stack.
type Kernel struct{}

// Listen implements Stack.
func (Kernel) Listen(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// Dial implements Stack. The connection sends TCP keepalives every 15 seconds.
func (Kernel) Dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// ListenUnix implements Stack.
func (Kernel) ListenUnix(address *net.UnixAddr) (*net.UnixListener, error) {
	return net.ListenUnix("unix", address)
}
