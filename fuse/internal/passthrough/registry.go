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

	"github.com/forebay/forebay/fuse/internal/content"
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

// Registry implements content.BackingFiles.
type Registry struct {
	cfg       Config
	enabled   atomic.Bool
	inherited map[int32]*os.File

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
// by registering a temporary file in dir.
func (r *Registry) Enable(dir string) error {
	if !r.cfg.Kernel.Supports(fuse.CAP_PASSTHROUGH) {
		return errors.New("it requires Linux 6.9")
	}

	probe, err := os.CreateTemp(dir, "probe-")
	if err != nil {
		return err
	}
	defer probe.Close()
	_ = os.Remove(probe.Name())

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

// ReadOptions implements content.BackingFiles.
func (r *Registry) ReadOptions(s *dfs.FileStatus) []client.ReadOption {
	if checks := r.Verification(s); checks != nil {
		return []client.ReadOption{fuseclient.WithVerifiedSet(checks)}
	}
	return nil
}

// Acquire registers the worker's cache file of a version with the kernel. It returns nil if the
// version does not qualify, if another mount uses the file, or if a limit is reached.
func (r *Registry) Acquire(s *dfs.FileStatus) content.BackingFile {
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

	if opened := openUnchanged(path, stamp, s.Length); opened != nil {
		f := &file{File: opened, registry: r, status: s, checks: checks}
		if fuseclient.For(r.cfg.Client).AcquireBackingFile(context.Background(), s, checks) && r.register(f) {
			f.encodeHolder()
			return f
		}
		_ = opened.Close()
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

func (r *Registry) register(f *file) bool {
	var err error
	f.id, err = r.cfg.Kernel.RegisterBacking(f.File)
	if err != nil {
		r.cfg.Log.Debug("the kernel rejected a passthrough backing file", "error", err)
		return false
	}
	// Ignore the error: a failure here disables crash recovery and is logged by the link's
	// OnFailure.
	_ = r.cfg.Supervisor.HoldBackingFile(f.id, f.File)
	return true
}

// Inherit gives the registry the files that the supervisor has kept open across a crash, by ID.
// They are still registered with the kernel. It must not run concurrently with other methods.
func (r *Registry) Inherit(files map[int32]*os.File) { r.inherited = files }

// Reattach implements content.BackingFiles.
func (r *Registry) Reattach(id int32, holder string) content.BackingFile {
	kept := r.inherited[id]
	if kept == nil {
		r.cfg.Kernel.UnregisterBacking(id) // The crash interrupted its release.
		return nil
	}
	delete(r.inherited, id)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.active++

	f := &file{File: kept, registry: r, id: id}
	f.setHolder(holder)
	return f
}

// ReleaseUnclaimed implements content.BackingFiles.
func (r *Registry) ReleaseUnclaimed() {
	for id, kept := range r.inherited {
		r.cfg.Kernel.UnregisterBacking(id)
		r.cfg.Supervisor.DropBackingFile(id)
		_ = kept.Close()
	}
	r.inherited = nil
}
