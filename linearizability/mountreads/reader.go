package mountreads

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// The kinds of read. Each returns a whole file.
const (
	readToEOF     = "read"
	readSize      = "fstat+read"
	readMapped    = "mmap"
	heldContinued = "continued" // the rest of a read that began before a replacement
	heldToEOF     = "reread"
	heldMapped    = "remapped"
)

var readKinds = []string{readToEOF, readSize, readMapped, heldContinued, heldToEOF, heldMapped}

const (
	// thinkTime keeps readers that hit the page cache from starving the other processes.
	thinkTime = 500 * time.Microsecond
	// pollInterval is the delay between two reads of reader.poll.
	pollInterval = 20 * time.Millisecond
	// maxHeld is the number of descriptors that a reader holds across replacements.
	maxHeld = 6
	// One of largeOdds reads is of a large file.
	largeOdds = 100
)

var errFault = errors.New("SIGBUS")

// descriptor is an open file. It uses system calls directly, because package os adds its own.
type descriptor struct {
	fd     int
	file   *file
	oldest int // the number of the oldest version that it may return

	// These fields are set only for a held descriptor.
	prefix   []byte // what has been read so far
	openedAt int64  // the value of file.latest after the open
}

// reader reads through one mount, sequentially.
type reader struct {
	mount  Mount
	files  []*file
	report *Report
	rng    *rand.Rand

	held     []*descriptor
	buf      []byte
	verifier verifier
}

// run reads until ctx ends, and closes all of its descriptors.
func (r *reader) run(ctx context.Context) {
	debug.SetPanicOnFault(true)
	for pause(ctx, thinkTime) {
		f := r.chooseFile()
		r.readFresh(f)

		i := slices.IndexFunc(r.held, func(d *descriptor) bool { return d.file == f })
		switch {
		case i < 0 && len(r.held) < maxHeld:
			r.hold(f)
		case i >= 0 && f.latest.Load() > r.held[i].openedAt:
			// The fresh open above has given the mount a chance to notice the replacement.
			r.finish(r.held[i])
			r.held = slices.Delete(r.held, i, i+1)
		}
	}

	for _, d := range r.held {
		d.close()
	}
}

// poll reads only f, until ctx ends. In a partition, run soon blocks on a file that its mount has
// not cached. A reader of one cached file continues, and shows whether the mount's lease expires.
func (r *reader) poll(ctx context.Context, f *file) {
	debug.SetPanicOnFault(true)
	for pause(ctx, pollInterval) {
		r.readFresh(f)
	}
}

func (r *reader) chooseFile() *file {
	small := len(r.files) - len(largeIntervals)
	if r.rng.IntN(largeOdds) == 0 {
		return r.files[small+r.rng.IntN(len(largeIntervals))]
	}
	return r.files[r.rng.IntN(small)]
}

// open opens f. It reports a failure and then returns nil.
func (r *reader) open(f *file) *descriptor {
	d := &descriptor{file: f}
	if r.mount.CloseToOpen {
		d.oldest = int(f.acknowledged.Load())
	}

	var err error
	d.fd, err = retryInterrupted(func() (int, error) {
		return unix.Open(r.mount.path(f), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	})
	if err != nil {
		r.report.addFailure(r.mount, fresh, err)
		return nil
	}
	return d
}

func (r *reader) readFresh(f *file) {
	d := r.open(f)
	if d == nil {
		return
	}
	defer d.close()

	kinds := []string{readToEOF, readSize, readMapped}
	r.read(d, kinds[r.rng.IntN(len(kinds))], fresh)
}

// hold opens f, reads a part of it, and keeps the descriptor.
func (r *reader) hold(f *file) {
	d := r.open(f)
	if d == nil {
		return
	}

	// The prefix is shorter than any version, or ends at a page. A prefix that reaches the end of
	// the file is valid too, because the descriptor must not grow a tail from another version.
	lengths := []int{cellBytes - 1, 4096, 64 << 10}
	var err error
	d.prefix, err = d.readUpTo(nil, lengths[r.rng.IntN(len(lengths))], 4096)
	if err != nil {
		r.report.addFailure(r.mount, fresh, err)
		d.close()
		return
	}

	d.openedAt = f.latest.Load()
	r.held = append(r.held, d)
}

// finish completes the read of a held descriptor, reads the file again, and closes it.
func (r *reader) finish(d *descriptor) {
	defer d.close()

	for _, kind := range []string{heldContinued, heldToEOF, heldMapped} {
		r.read(d, kind, held)
	}
}

// read reads the whole file in one way, verifies it, and reports the result.
func (r *reader) read(d *descriptor, kind, age string) {
	data, sizeBytes, err := r.fetch(d, kind)
	if err != nil {
		r.report.addFailure(r.mount, age, err)
		return
	}
	r.buf = data

	v, wrong := r.verifier.verify(data, d.file.id, d.oldest)
	if _, failed := d.file.failed.Load(v.number); failed && wrong != nil && wrong.kind == oldVersion {
		wrong = nil
	}
	if wrong == nil && sizeBytes != len(data) {
		wrong = violationf(wrongLength, "got %v, but fstat returned %d bytes", v, sizeBytes)
	}

	if wrong != nil {
		r.report.addViolation(r.mount, kind, d.file.name, wrong)
		return
	}
	r.report.addRead(r.mount, kind, v)
}

// fetch returns the content, and the size from fstat, or else the length of the content.
func (r *reader) fetch(d *descriptor, kind string) (data []byte, sizeBytes int, err error) {
	chunks := []int{1000, 4096, 5001, 64 << 10, 128<<10 + 1, 1 << 20}
	chunkBytes := chunks[r.rng.IntN(len(chunks))]
	data = r.buf[:0]

	if kind != readSize && kind != readMapped && kind != heldMapped {
		if kind == heldContinued {
			data = append(data, d.prefix...)
		}
		data, err = d.readUpTo(data, 2*passthroughBytes, chunkBytes) // Every version is shorter.
		return data, len(data), err
	}

	var stat unix.Stat_t
	if _, err := retryInterrupted(func() (int, error) { return 0, unix.Fstat(d.fd, &stat) }); err != nil {
		return nil, 0, err
	}

	sizeBytes = int(stat.Size)
	if kind == readSize || sizeBytes == 0 {
		data, err = d.readUpTo(data, sizeBytes, sizeBytes)
	} else {
		data, err = d.copyMapped(data, sizeBytes)
	}
	return data, sizeBytes, err
}

// readUpTo extends data, which holds the start of the file, to limitBytes or the end of the file.
func (d *descriptor) readUpTo(data []byte, limitBytes, chunkBytes int) ([]byte, error) {
	if _, err := unix.Seek(d.fd, int64(len(data)), io.SeekStart); err != nil {
		return nil, err
	}

	for len(data) < limitBytes {
		want := min(chunkBytes, limitBytes-len(data))
		data = slices.Grow(data, want)
		n, err := retryInterrupted(func() (int, error) { return unix.Read(d.fd, data[len(data):][:want]) })
		if err != nil || n == 0 {
			return data, err
		}
		data = data[:len(data)+n]
	}
	return data, nil
}

// copyMapped maps sizeBytes of the file and appends them to buf. The calling goroutine must have
// called debug.SetPanicOnFault.
func (d *descriptor) copyMapped(buf []byte, sizeBytes int) (data []byte, err error) {
	defer blockPreemption()()

	mapped, err := unix.Mmap(d.fd, 0, sizeBytes, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}

	defer func() {
		_ = unix.Munmap(mapped) // It cannot fail for a whole mapping.
		cause := recover()
		if _, isFault := cause.(interface{ Addr() uintptr }); isFault {
			err = errFault
		} else if cause != nil {
			panic(cause)
		}
	}()
	return append(buf, mapped...), nil
}

func (d *descriptor) close() {
	_ = unix.Close(d.fd) // Nothing was written.
}

// retryInterrupted repeats a system call that a signal of the Go runtime has interrupted.
func retryInterrupted(call func() (int, error)) (int, error) {
	for {
		n, err := call()
		if !errors.Is(err, unix.EINTR) {
			return n, err
		}
	}
}

// blockPreemption keeps the Go runtime's SIGURG from this goroutine until restore is called. Linux
// restarts a failed page fault, instead of raising SIGBUS, if a signal is pending. A garbage
// collection that waits for the goroutine sends signals faster than a read fails, and never ends.
func blockPreemption() (restore func()) {
	runtime.LockOSThread()
	var urgent, before unix.Sigset_t
	urgent.Val[0] = 1 << (unix.SIGURG - 1)
	_ = unix.PthreadSigmask(unix.SIG_BLOCK, &urgent, &before)

	return func() {
		_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
		runtime.UnlockOSThread()
	}
}
