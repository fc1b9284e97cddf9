package inodestore

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

const (
	// retryPause delays the creation of each sstable while the disk is failing. Pebble otherwise
	// retries a failed flush or compaction in a tight loop, which takes a core and floods the log.
	retryPause = 200 * time.Millisecond
	// maxFlushFailures is the number of consecutive failed flushes after which Flush returns an
	// error.
	maxFlushFailures = 3
)

// FaultReporter is a Store that writes to its disk in the background.
type FaultReporter interface {
	// Fault returns why the background writes are failing, or nil if they are not. The error wraps
	// disk.ErrLockLost if they can never succeed again. Fault blocks while the disk hangs.
	Fault() error
}

// diskHealth tracks whether Pebble's flushes and compactions succeed.
type diskHealth struct {
	mu                sync.Mutex
	flush, compaction error         // the result of the last attempt
	failures          int           // consecutive failed flushes
	gaveUp            chan struct{} // closed when a failure reaches or exceeds maxFlushFailures
	recovered         chan struct{} // closed when a flush succeeds; nil unless the last one has failed
}

// Fault implements FaultReporter.
func (s *pebbleStore) Fault() error {
	return diskError(cmp.Or(s.lock.Check(), s.health.fault()), "write inode store", s.dir)
}

func (d *diskHealth) fault() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.flush != nil {
		return d.flush
	}
	return d.compaction
}

// systemError returns err if the file system caused it, and nil otherwise. It filters out empty
// flushes and canceled compactions, which Pebble also reports as errors.
func systemError(err error) error {
	if errno := syscall.Errno(0); errors.As(err, &errno) || errors.Is(err, disk.ErrLockLost) {
		return err
	}
	return nil
}

// watch adds hooks to options that report flush and compaction results to d.
func (d *diskHealth) watch(options *pebble.Options) *pebble.Options {
	options.FS = pausingFS{options.FS, d}
	logError := options.EventListener.BackgroundError
	options.EventListener.BackgroundError = func(err error) {
		d.mu.Lock()
		repeated := d.failures > maxFlushFailures
		d.mu.Unlock()

		if !repeated { // The log may be on the same full disk.
			logError(err)
		}
	}

	options.EventListener.FlushEnd = func(info pebble.FlushInfo) {
		d.mu.Lock()
		defer d.mu.Unlock()

		d.flush = systemError(info.Err)
		if d.flush == nil {
			d.failures = 0
			if d.recovered != nil {
				close(d.recovered)
				d.recovered = nil
			}
			return
		}

		if d.recovered == nil {
			d.recovered = make(chan struct{})
		}
		d.failures++
		if d.failures >= maxFlushFailures && d.gaveUp != nil {
			close(d.gaveUp)
			d.gaveUp = nil
		}
	}

	options.EventListener.CompactionEnd = func(info pebble.CompactionInfo) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.compaction = systemError(info.Err)
	}
	return options
}

// flushOrFail is like db.Flush, but returns the disk's error instead of blocking until the disk
// recovers.
func (d *diskHealth) flushOrFail(db *pebble.DB) error {
	// Each request for a flush seals a memtable, and Apply blocks at a few of them. So make no
	// request while Pebble is retrying an earlier one.
	d.mu.Lock()
	recovered := d.recovered
	d.mu.Unlock()

	if recovered != nil {
		if err := d.await(recovered); err != nil {
			return err
		}
	}

	flushed, err := db.AsyncFlush()
	if err != nil {
		return err
	}
	return d.await(flushed)
}

// await waits until done is closed, or returns the disk's error once flushes keep failing.
func (d *diskHealth) await(done <-chan struct{}) (err error) {
	for err == nil {
		d.mu.Lock()
		if d.gaveUp == nil {
			d.gaveUp = make(chan struct{})
		}
		gaveUp := d.gaveUp
		d.mu.Unlock()
		if host.AwaitEither(done, gaveUp) {
			return nil
		}
		err = d.fault()
	}
	return err
}

// pausingFS is a file system that sleeps for retryPause before creating an sstable while the disk
// is failing.
type pausingFS struct {
	vfs.FS
	health *diskHealth
}

// Create implements vfs.FS.
func (f pausingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if isTable(name) && f.health.fault() != nil {
		// Pebble's goroutines always run in real time.
		_ = host.NewReal().Sleep(context.Background(), retryPause)
	}
	return f.FS.Create(name, category)
}

// isTable reports whether a file is an sstable that Pebble has written.
func isTable(name string) bool { return strings.HasSuffix(name, ".sst") }

// Unwrap implements vfs.FS.
func (f pausingFS) Unwrap() vfs.FS { return f.FS }
