// Package tier represents one storage medium of a worker: a directory with a capacity. It tracks
// reserved space, and the free space and health of the disk; package blockstore manages the
// contents. A MEM tier is a directory on tmpfs.
package tier

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/proto"
)

// Default watermarks, as fractions of the capacity. Eviction starts above the high watermark and
// stops at the low one.
const (
	DefaultHigh = 0.95
	DefaultLow  = 0.85
)

// Config describes a tier. Tiers must not share a directory.
type Config struct {
	Name          string // MEM, SSD or HDD
	Dir           string
	CapacityBytes int64
	High, Low     float64 // watermarks as fractions of the capacity; 0 for the defaults
	// StallTimeout is how long a disk operation may take before the tier counts as stalled. Zero
	// means disk.DefaultStallTimeout.
	StallTimeout time.Duration
}

// Tier tracks the space and health of one storage directory. It is safe for concurrent use.
type Tier struct {
	h        host.Host
	config   Config
	fs       vfs.FS
	limits   atomic.Pointer[limits] // replaced under mu
	watchdog *disk.Watchdog

	mu       sync.Mutex
	used     int64
	disk     diskLimit
	failed   error
	readOnly error                // why the tier is read-only, or nil
	bad      map[string]time.Time // time of each file's last error; at most MaxBadFiles entries
}

// Errors in one file indicate a bad sector, and errors in many files a bad disk. Taking a tier out
// of service for one bad sector would lose all its unpersisted data. Keeping a dead disk in service
// would make every request fail on it before going elsewhere.
const (
	// MaxBadFiles is the number of files with errors within BadWindow at which a tier is failed.
	MaxBadFiles = 5
	// BadWindow is how long a file's error counts towards MaxBadFiles.
	BadWindow = 10 * time.Minute
)

// Open validates the configuration and creates the tier's directory if needed.
func Open(h host.Host, c Config) (*Tier, error) {
	const op = "open tier"
	if c.High == 0 {
		c.High = DefaultHigh
	}
	if c.Low == 0 {
		c.Low = math.Min(DefaultLow, c.High)
	}

	switch {
	case c.Name == "" || c.Dir == "":
		return nil, dfs.Errorf(dfs.InvalidArgument, op, c.Name, "a tier needs a name and a directory")
	case c.CapacityBytes < dfs.PageSizeBytes:
		return nil, dfs.Errorf(dfs.InvalidArgument, op, c.Name,
			"capacity of %d bytes is less than one page (%d bytes)", c.CapacityBytes, dfs.PageSizeBytes)
	case c.Low > c.High || c.High > 1 || c.Low < 0:
		return nil, dfs.Errorf(dfs.InvalidArgument, op, c.Name,
			"watermarks low %v, high %v: want 0 <= low <= high <= 1", c.Low, c.High)
	}

	if err := disk.MakePrivateDir(disk.Of(h), c.Dir); err != nil {
		return nil, Convert(err, op, c.Dir)
	}

	if parent, err := disk.Of(h).OpenDir(disk.Of(h).PathDir(c.Dir)); err == nil {
		// Make the new directory durable.
		_ = parent.Sync()
		_ = parent.Close()
	}

	t := &Tier{
		h: h, config: c, fs: disk.Of(h),
		watchdog: disk.NewWatchdog(h, cmp.Or(c.StallTimeout, disk.DefaultStallTimeout)),
	}
	t.limits.Store(c.limitsFor(c.CapacityBytes))
	return t, nil
}

// Name returns MEM, SSD or HDD.
func (t *Tier) Name() string { return t.config.Name }

// Dir returns the tier's directory.
func (t *Tier) Dir() string { return t.config.Dir }

// FS returns the file system of the directory.
func (t *Tier) FS() vfs.FS { return t.fs }

// Lock locks the directory with the named file, and makes FS fail once that lock is lost. It must
// be called before the tier is used concurrently. See disk.LockDir.
func (t *Tier) Lock(name string) (*disk.Lock, error) {
	lock, err := disk.LockDir(t.fs, t.Dir(), name)
	if err != nil {
		return nil, err
	}

	t.fs = lock.FS()
	return lock, nil
}

// Watchdog returns the watchdog to which all operations on the tier's disk must be reported.
func (t *Tier) Watchdog() *disk.Watchdog { return t.watchdog }

// Stalled returns an error while an operation on the tier's disk hangs. Unlike a failure, a stall
// can end, and the tier keeps its data.
func (t *Tier) Stalled() error {
	if !t.watchdog.Stalled() {
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "use tier", t.Dir(), "an operation on its disk has not finished in %v: "+
		"check the disk; the worker bypasses the tier until the disk responds", t.watchdog.Timeout())
}

// Accepting returns nil if new data may be put on the tier, and otherwise the reason.
func (t *Tier) Accepting() error { return cmp.Or(t.Writable(), t.Stalled()) }

// Reserve reserves bytes and reports whether it succeeded. It fails without blocking if the tier is
// full or not accepting data.
func (t *Tier) Reserve(bytes int64) bool { return t.reserve(bytes, t.Usable()) }

// ReserveSpare is like Reserve, but may use the spare space.
func (t *Tier) ReserveSpare(bytes int64) bool { return t.reserve(bytes, t.Capacity()) }

func (t *Tier) reserve(bytes, limit int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.writableLocked() != nil || t.watchdog.Stalled() || t.used+bytes > limit {
		return false
	}
	t.used += bytes
	return true
}

// ForceReserve reserves bytes even beyond the capacity. Recovery uses it for data that is already
// on disk.
func (t *Tier) ForceReserve(bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.used += bytes
}

// Release releases reserved bytes, also on a failed tier. It panics if more is released than was
// reserved.
func (t *Tier) Release(bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.used -= bytes
	if t.used < 0 {
		panic("tier " + t.config.Name + ": released more than was reserved")
	}
}

// Used returns the number of reserved bytes.
func (t *Tier) Used() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.used
}

// OverHigh reports whether usage exceeds the high watermark.
func (t *Tier) OverHigh() bool { return t.Used() > t.limits.Load().high }

// BelowHigh reports whether the tier accepts data and can take bytes more without exceeding its
// high watermark.
func (t *Tier) BelowHigh(bytes int64) bool {
	return t.Accepting() == nil && t.Used()+bytes <= t.limits.Load().high
}

// BelowLow reports whether the tier accepts data and can take bytes more without exceeding its low
// watermark.
func (t *Tier) BelowLow(bytes int64) bool {
	return t.Accepting() == nil && t.Used()+bytes <= t.limits.Load().low
}

// OverLow reports whether usage exceeds the low watermark.
func (t *Tier) OverLow() bool { return t.Used() > t.limits.Load().low }

// Fail marks the tier as failed until restart. It returns true only for the first call, whose
// caller must drop the tier's blocks.
func (t *Tier) Fail(cause error) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failed != nil {
		return false
	}
	t.failed = cause
	return true
}

// SetReadOnly makes the tier read-only until restart, as after the kernel has remounted a faulty
// disk. It returns false if the tier was already read-only or failed.
func (t *Tier) SetReadOnly(cause error) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failed != nil || t.readOnly != nil {
		return false
	}
	t.readOnly = cause
	return true
}

// Writable returns nil if the tier accepts writes, and otherwise the reason why it is failed or
// read-only.
func (t *Tier) Writable() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.writableLocked()
}

// writableLocked is Writable for callers that hold mu.
func (t *Tier) writableLocked() error {
	if t.failed != nil {
		return t.failed
	}
	return t.readOnly
}

// RecordFileError records an I/O error in a file and reports whether MaxBadFiles has been reached,
// in which case the caller should call Fail. Repeated errors in one file count once, so that
// retries of a bad page do not fail the tier.
func (t *Tier) RecordFileError(now time.Time, path string) (tooMany bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for other, at := range t.bad {
		if age := now.Sub(at); age > BadWindow {
			delete(t.bad, other)
		}
	}

	if _, known := t.bad[path]; !known && len(t.bad) >= MaxBadFiles {
		return true
	}
	if t.bad == nil {
		t.bad = map[string]time.Time{}
	}

	t.bad[path] = now
	return len(t.bad) >= MaxBadFiles
}

// Failed returns the reason why the tier failed, or nil.
func (t *Tier) Failed() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.failed
}

// Info returns the tier's status for heartbeats. It has the configured capacity, which is the
// worker's weight in the placement: blocks must not change their roots with a disk's free space.
func (t *Tier) Info() *proto.TierInfo {
	t.mu.Lock()
	defer t.mu.Unlock()
	return &proto.TierInfo{
		Name: t.config.Name, CapacityBytes: t.config.CapacityBytes, UsedBytes: t.used,
		Failed: t.writableLocked() != nil || t.watchdog.Stalled(),
	}
}

// Convert converts a file system error to a dfs.Error. A full disk becomes NoSpace, a read-only
// disk ReadOnly and a lack of descriptors ResourceExhausted. Other I/O errors become Unavailable,
// since another replica or the under store may still serve the data. nil, context errors and
// dfs.Errors keep their meaning.
func Convert(err error, op, path string) error {
	var already *dfs.Error
	switch {
	case err == nil:
		return nil
	case errors.As(err, &already):
		return err
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded): // not a disk fault
		return dfs.Wrap(err, op, path)
	case errors.Is(err, disk.ErrLockLost):
		return &dfs.Error{Kind: dfs.Unavailable, Op: op, Path: path, Err: err,
			Detail: err.Error() + ": put it back if you can, and restart the worker"}
	case errors.Is(err, trust.ErrUntrusted):
		return &dfs.Error{Kind: dfs.PermissionDenied, Op: op, Path: path, Err: err, Detail: err.Error()}
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return &dfs.Error{Kind: dfs.NoSpace, Op: op, Path: path, Err: err,
			Detail: "the disk is full: free space on it"}
	case errors.Is(err, syscall.EFBIG):
		// A client can cause EFBIG by writing at a huge offset, so it must not count as a disk
		// fault.
		return &dfs.Error{
			Kind: dfs.NoSpace, Op: op, Path: path, Err: err,
			Detail: "the disk's file system cannot hold a file of this length",
		}
	case errors.Is(err, syscall.EROFS):
		return &dfs.Error{
			Kind: dfs.ReadOnly, Op: op, Path: path, Err: err,
			Detail: "the disk is mounted read-only: see the kernel's log",
		}
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return &dfs.Error{
			Kind: dfs.ResourceExhausted, Op: op, Path: path, Err: err,
			Detail: "too many open files: raise the limit (ulimit -n)",
		}
	}
	return &dfs.Error{Kind: dfs.Unavailable, Op: op, Path: path, Err: err, Detail: err.Error() + ": check the disk"}
}
