// Package passthrough registers the cache files of a worker on this machine with the kernel as FUSE
// backing files. The kernel then reads them directly, at the speed of the local disk.
//
// The mechanism is the same for files of any size. A file qualifies if it is persisted, has at
// least the configured minimum size, and is cached whole in one file that the client has read and
// verified. The daemon holds an exclusive flock on a backing file, and the worker neither modifies
// nor evicts it meanwhile.
//
// Passthrough reads are not verified again. They rely on the checksums at fill time and on the
// first read, and on the worker's background scrub.
package passthrough

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

const (
	// The largest eligible file; tracking verified chunks takes one bit of memory per 64 KiB.
	maxFileBytes = 1 << 40
	// The most backing files at once; each takes a descriptor in the daemon and in the supervisor.
	maxFiles = 512
	// The most file versions whose verified chunks are tracked; at this limit all are forgotten.
	maxVerified = 1 << 16
	retryDelay  = 10 * time.Second
)

// Kernel registers backing files.
type Kernel interface {
	Supports(capability uint64) bool
	RegisterBacking(*os.File) (int32, error)
	UnregisterBacking(id int32)
}

// Supervisor keeps backing files open across a crash of the daemon.
type Supervisor interface {
	HoldBackingFile(id int32, file *os.File) error
	DropBackingFile(id int32)
}

// Config configures a Registry.
type Config struct {
	Client     *client.Client
	Kernel     Kernel
	Supervisor Supervisor
	Log        *slog.Logger
	MinBytes   int64 // smaller files use the kernel's page cache
	// BeforeAcquire, if set, lets tests verify a file without reading it through the mount.
	BeforeAcquire func(*client.Client, *dfs.FileStatus, *fuseclient.VerifiedSet)
}

// Registry acquires and releases backing files. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	enabled atomic.Bool

	mu       sync.Mutex
	verified map[dfs.FileVersion]*fuseclient.VerifiedSet
	retryAt  map[dfs.FileVersion]time.Time // when Acquire may next try a version for which it failed
	active   int
}

// NewRegistry returns a disabled registry.
func NewRegistry(cfg Config) *Registry {
	return &Registry{
		cfg: cfg, verified: make(map[dfs.FileVersion]*fuseclient.VerifiedSet),
		retryAt: make(map[dfs.FileVersion]time.Time),
	}
}

// Enable turns passthrough on, or returns the reason why it is unavailable. It tests for permission
// by registering probe, which can be any regular file.
func (r *Registry) Enable(probe *os.File) error {
	if !r.cfg.Kernel.Supports(fuse.CAP_PASSTHROUGH) {
		return errors.New("it requires Linux 6.9")
	}

	switch id, err := r.cfg.Kernel.RegisterBacking(probe); {
	case err == nil:
		r.cfg.Kernel.UnregisterBacking(id)
	case errors.Is(err, syscall.EPERM):
		return errors.New("it requires root")
	case errors.Is(err, syscall.ELOOP):
		// The kernel rejects probe only because it is on a stacked file system such as overlayfs.
		// The worker's cache files may still be accepted.
	default:
		return err
	}

	r.enabled.Store(true)
	return nil
}

// Disable makes further calls of Acquire fail.
func (r *Registry) Disable() { r.enabled.Store(false) }

// Verification returns the set of chunks of version s whose checksums have been verified. Reads add
// to the set, and the version can use passthrough once the set is complete. Verification returns
// nil if the version is not eligible for passthrough.
func (r *Registry) Verification(s *dfs.FileStatus) *fuseclient.VerifiedSet {
	if !r.enabled.Load() || s.Persist != dfs.Persisted || s.Unreadable ||
		s.Length < r.cfg.MinBytes || s.Length > maxFileBytes {
		return nil
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	checks := r.verified[s.File()]
	if checks == nil {
		if len(r.verified) >= maxVerified {
			clear(r.verified)
			clear(r.retryAt)
		}
		checks = &fuseclient.VerifiedSet{}
		r.verified[s.File()] = checks
	}
	return checks
}

// Acquire registers the worker's cache file of a version with the kernel. It returns nil if the
// version does not qualify, if another mount uses the file, or if a limit is reached.
func (r *Registry) Acquire(s *dfs.FileStatus) *File {
	checks := r.Verification(s)
	if checks == nil {
		return nil
	}

	if r.cfg.BeforeAcquire != nil {
		r.cfg.BeforeAcquire(r.cfg.Client, s, checks)
	}

	path, stamp, whole := checks.Whole()
	if !whole || !r.reserve(s.File()) {
		return nil
	}

	if file := openUnchanged(path, stamp, s.Length); file != nil {
		f := &File{checks: checks}
		f.attach(file)
		if fuseclient.For(r.cfg.Client).AcquireBackingFile(context.Background(), s, checks) && r.register(f) {
			return f
		}
		_ = file.Close()
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.active--
	r.retryAt[s.File()] = time.Now().Add(retryDelay)
	return nil
}

func (r *Registry) reserve(version dfs.FileVersion) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active >= maxFiles || time.Now().Before(r.retryAt[version]) {
		return false
	}
	delete(r.retryAt, version)
	r.active++
	return true
}

// ClearRetryDelays lets Acquire retry failed versions at once. It is for tests.
func (r *Registry) ClearRetryDelays() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.retryAt)
}

// openUnchanged opens and locks a cache file. It returns nil if the file is locked or has changed
// since it was verified.
func openUnchanged(path string, stamp host.FileStamp, length int64) *os.File {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}

	if unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) == nil {
		if now, size, ok := host.StampAt(fd); ok && now == stamp && size == length {
			return os.NewFile(uintptr(fd), path)
		}
	}

	_ = unix.Close(fd)
	return nil
}

func (r *Registry) register(f *File) bool {
	var err error
	f.ID, err = r.cfg.Kernel.RegisterBacking(f.File)
	if err != nil {
		r.cfg.Log.Debug("the kernel rejected a passthrough backing file", "error", err)
		return false
	}
	// Ignore the error: a failure here disables crash recovery and is logged by the link's
	// OnFailure.
	_ = r.cfg.Supervisor.HoldBackingFile(f.ID, f.File)
	return true
}

// Reattach gives a File that was decoded after a crash the descriptor that the supervisor kept
// open. The file is still registered with the kernel under the same ID.
func (r *Registry) Reattach(f *File, file *os.File) {
	f.attach(file)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.active++
}

// Release unregisters and closes a backing file.
func (r *Registry) Release(f *File) {
	// Make the supervisor drop the file before unregistering it, because a restarted daemon assumes
	// that every file that the supervisor holds is still registered.
	r.cfg.Supervisor.DropBackingFile(f.ID)
	r.cfg.Kernel.UnregisterBacking(f.ID)
	_ = f.File.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.active--
}

// ReleaseUnclaimed releases a backing file that was being acquired or released during a crash. file
// may be nil.
func (r *Registry) ReleaseUnclaimed(id int32, file *os.File) {
	r.cfg.Kernel.UnregisterBacking(id)
	r.cfg.Supervisor.DropBackingFile(id)
	_ = file.Close()
}

// Adopt makes the worker drop a backing file from its cache, so that the caller can modify the
// file. If the RPC fails, the worker still never serves the modified bytes, because they fail its
// checksum verification.
func (r *Registry) Adopt(f *File, s *dfs.FileStatus) {
	fuseclient.For(r.cfg.Client).AdoptBackingFile(context.Background(), s, f.checks)
}

// CloseOnWorker makes the worker close its own descriptor of a backing file. See File.InUse.
func (r *Registry) CloseOnWorker(f *File, s *dfs.FileStatus) {
	fuseclient.For(r.cfg.Client).CloseBackingFile(context.Background(), s, f.checks)
}
