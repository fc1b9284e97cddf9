// Package host is the interface through which Forebay uses time, goroutines, randomness, the
// network and the disk, so that the same code runs on a real machine and in the simulator. TestSeam
// in package system rejects code that bypasses it.
//
// There are three implementations. Real is the machine. hosttest.Virtual has a virtual clock and no
// network, and is for unit tests. The simulator's nodes add a network and faults. Code must not
// assume that time passes while it computes, or that two goroutines run in parallel.
//
// # Rules for code that runs on a Host
//
//   - Block only in Host.Sleep, Event.Wait, a gRPC call, or one of this package's Queue, Mutex,
//     Semaphore, Group and Ticker. Virtual time cannot see channels, select or sync.Cond.
//   - Never hold a sync.Mutex while blocking. Use this package's Mutex for that.
//   - Create deadlines with Host.WithTimeout, because context.WithTimeout uses the real clock.
//
// Package flow adds backoff, rate limiting and duplicate suppression. Package disk gives access to
// a host's file system.
package host

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
)

// Host is a node's interface to its environment.
type Host interface {
	// Now returns the node's wall-clock time, which can jump in either direction.
	Now() time.Time
	// Sleep blocks for d. It returns ctx.Err() if ctx ends first.
	Sleep(ctx context.Context, d time.Duration) error
	// Go runs fn in a new goroutine, which ends if the node crashes. The name appears in traces.
	Go(name string, fn func())
	// NewEvent returns an Event that is not set.
	NewEvent() Event
	// WithCancel is context.WithCancel on this host.
	WithCancel(ctx context.Context) (context.Context, context.CancelFunc)
	// WithTimeout is context.WithTimeout on this host's clock.
	WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc)
	// Rand returns a random source that is safe for concurrent use. It must not be used for
	// secrets, because a simulated host derives it from a seed.
	Rand() *rand.Rand
	// Dial returns a connection to target ("host:port") without waiting for the server. The
	// options, like those of Listen, apply only to real connections.
	Dial(target string, options ...grpc.DialOption) (Conn, error)
	// Listen binds addr ("host:port", with port 0 for any free port).
	Listen(addr string, options ...grpc.ServerOption) (Server, error)
	// FileSystem returns a handle for the node's disk. Use disk.Of instead of calling it.
	FileSystem() FileSystem
	// Locality names the node's machine and zone. Processes with the same machine reach each other
	// without a network. An empty name is unknown.
	Locality() (machine, zone string)
}

// FileSystem is an opaque handle for a host's disk: a vfs.FS from Pebble, or nil for the machine's
// file system. It is opaque so that clients, which have no disk, do not link Pebble.
type FileSystem any

// Event is a one-shot latch: once set it stays set.
type Event interface {
	// Set wakes all present and future waiters. Further calls do nothing.
	Set()
	// Wait returns nil once the event is set, or ctx.Err().
	Wait(ctx context.Context) error
	// IsSet reports whether the event is set, without blocking.
	IsSet() bool
}

// Conn is a connection to one server. It is safe for concurrent use. Close fails the calls in
// progress.
type Conn interface {
	grpc.ClientConnInterface
	Close() error
}

// Server is a gRPC server that is bound to an address. The caller must call Stop to release the
// port, even if it never called Serve.
type Server interface {
	grpc.ServiceRegistrar
	// Addr returns the bound address as "host:port".
	Addr() string
	// Serve starts serving in the background. All services must be registered first.
	Serve()
	// Stop rejects new calls and waits for running ones until ctx ends. It then cancels them, and
	// returns within a second even if a handler hangs.
	Stop(ctx context.Context)
}

// FileStamp identifies a local file and its last change. Every write changes the stamp.
type FileStamp struct {
	Device, Inode uint64
	Changed       int64 // ctime in Unix nanoseconds
}

// SharedDisk is implemented by hosts whose processes share a file system, which makes short-circuit
// reads possible. Simulated nodes do not implement it.
type SharedDisk interface {
	// OpenFile opens path for reading.
	OpenFile(path string) (ReadOnlyFile, error)
	// ReadFileAt opens path, reads as io.ReaderAt does, and closes it. It is faster than OpenFile
	// for small files.
	ReadFileAt(path string, p []byte, offset int64) (int, error)
	// NewFDServer starts a server that passes file descriptors to processes that cannot open the
	// files by path.
	// It calls check after it has opened a file, and rejects the request if that fails.
	NewFDServer(check func(path string) error) (FDServer, error)
	// OpenWithToken obtains a descriptor for path from the FDServer that issued token. It fails
	// immediately if that server is on another machine or in another network namespace, and within
	// a second if it does not respond.
	OpenWithToken(path string, token []byte) (ReadOnlyFile, error)
}
