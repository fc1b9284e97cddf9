package soak

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// version identifies the content of a file. The zero value stands for a file that does not exist.
type version struct {
	seed uint64
	size int
}

var absent version

func (v version) String() string {
	if v == absent {
		return "no file"
	}
	return fmt.Sprintf("version %x of %d bytes", v.seed, v.size)
}

// content returns the version's bytes. They begin with its seed, so that an error can name the
// version that was read.
func (v version) content() []byte {
	data := binary.LittleEndian.AppendUint64(make([]byte, 0, v.size+8), v.seed)
	for source := rand.NewPCG(v.seed, 0); len(data) < v.size; {
		data = binary.LittleEndian.AppendUint64(data, source.Uint64())
	}
	return data[:v.size]
}

// observation is the result of a read that returned either data or that there is no such file.
type observation struct {
	exists bool
	data   []byte
}

// observe converts the results of a read. It returns any error other than fs.ErrNotExist.
func observe(data []byte, err error) (observation, error) {
	if errors.Is(err, fs.ErrNotExist) {
		return observation{}, nil
	}
	return observation{true, data}, err
}

func (o observation) is(v version) bool {
	if v == absent || !o.exists {
		return v == absent && !o.exists
	}
	return len(o.data) == v.size && bytes.Equal(o.data, v.content())
}

func (o observation) String() string {
	if !o.exists {
		return absent.String()
	} else if len(o.data) < 8 {
		return fmt.Sprintf("%d bytes", len(o.data))
	}
	v := version{binary.LittleEndian.Uint64(o.data), len(o.data)}
	if !o.is(v) {
		return "corrupted data that begins like " + v.String()
	}
	return v.String()
}

// file is one path of the working set.
type file struct {
	// mu keeps concurrent readers out while the writer changes the file.
	mu      sync.RWMutex
	path    string
	holds   version
	history []string // the last few changes, for error messages
}

func (f *file) record(event string) {
	f.history = append(f.history[max(0, len(f.history)-4):], event)
}

func (f *file) String() string { return f.path + " (" + strings.Join(f.history, "; ") + ")" }

// writer changes and verifies its own files, one operation at a time.
type writer struct {
	run        *run
	rng        *rand.Rand
	interfaces []*access
	dir        string
	files      []*file
	names      int // paths used so far

	sampleStore bool // compare a quarter of the changes with the under store at once
	cacheOnly   bool // the files never reach the under store
}

func newWriter(r *run, id int, interfaces []*access) *writer {
	w := &writer{
		run: r, rng: rand.New(rand.NewPCG(r.Seed, uint64(100+id))), interfaces: interfaces,
		dir: fmt.Sprintf("/%s/%d", bucket, id),
	}
	for range r.Files / r.writers() {
		w.files = append(w.files, &file{path: w.newPath()})
	}
	return w
}

func (w *writer) newPath() string {
	w.names++
	return path.Join(w.dir, fmt.Sprint("file-", w.names))
}

// prepare creates the writer's directory, with a file that keeps S3 from removing it when it is
// empty.
func (w *writer) prepare(ctx context.Context) error {
	return w.interfaces[0].write(ctx, path.Join(w.dir, "keep"), nil)
}

// choose returns a random interface among those that satisfy ok, by weight.
func (w *writer) choose(ok func(*access) bool) *access {
	var chosen *access
	total := 0
	for _, a := range w.interfaces {
		if ok(a) {
			total += a.weight
			if w.rng.IntN(total) < a.weight {
				chosen = a
			}
		}
	}
	return chosen
}

// newVersion returns a version that is usually small. One in a hundred is large enough for several
// blocks, a multipart upload and passthrough.
func (w *writer) newVersion() version {
	v := version{seed: w.rng.Uint64() | 1}
	switch n := w.rng.IntN(100); {
	case n == 0:
		v.size = 4<<20 + w.rng.IntN(2<<20)
	case n == 1:
	case n < 10:
		v.size = w.rng.IntN(1 << 20)
	default:
		v.size = w.rng.IntN(128 << 10)
	}
	return v
}

// change is an operation and its effect.
type change struct {
	name   string
	via    *access
	do     func(context.Context) error
	files  []*file
	result []version // what each of the files holds afterwards
}

// step performs one random operation and verifies it. It returns an error only for a violation.
func (w *writer) step(ctx context.Context) error {
	i := w.rng.IntN(len(w.files))
	f, other := w.files[i], w.files[(i+1+w.rng.IntN(len(w.files)-1))%len(w.files)]
	var c change
	switch n := w.rng.IntN(100); {
	case n < 30:
		return w.verify(ctx, f, nil)
	case n < 75 || f.holds == absent:
		v := w.newVersion()
		c = change{name: "write", files: []*file{f}, result: []version{v}}
		c.via = w.choose(func(a *access) bool { return a.write != nil })
		c.do = func(ctx context.Context) error { return c.via.write(ctx, f.path, v.content()) }
	case n < 85:
		c = change{name: "rename", files: []*file{f, other}, result: []version{absent, f.holds}}
		c.via = w.choose(func(a *access) bool { return a.rename != nil })
		c.do = func(ctx context.Context) error { return c.via.rename(ctx, f.path, other.path) }
	case n < 91:
		c = change{name: "copy", files: []*file{f, other}, result: []version{f.holds, f.holds}}
		c.via = w.choose(func(a *access) bool { return a.copy != nil })
		c.do = func(ctx context.Context) error { return c.via.copy(ctx, f.path, other.path) }
	default:
		c = change{name: "remove", files: []*file{f}, result: []version{absent}}
		c.via = w.choose(func(a *access) bool { return a.remove != nil })
		c.do = func(ctx context.Context) error { return c.via.remove(ctx, f.path) }
	}
	return w.apply(ctx, c)
}

// apply performs a change, and verifies its outcome.
func (w *writer) apply(ctx context.Context, c change) error {
	for _, f := range c.files {
		f.mu.Lock()
		defer f.mu.Unlock()

		// The change would hide the loss of the current version.
		if err := w.verify(ctx, f, nil); err != nil {
			return err
		}
	}

	limited, cancel := context.WithTimeout(ctx, opTimeout)
	began := time.Now()
	err := c.do(limited)
	took := time.Since(began)
	cancel()

	for i, f := range c.files {
		f.record(fmt.Sprintf("%s through %s to %v: %v", c.name, c.via.name, c.result[i], err))
	}

	if err != nil {
		w.failed(c.via, c.name, c.files[0].path, err)
		return w.resolve(ctx, c)
	}

	w.count(c.via, func(n *Counts) { n.Changes++ })
	w.run.report.ChangeLatencies.Record(took)

	for i, f := range c.files {
		w.run.liveBytes.Add(int64(c.result[i].size - f.holds.size))
		f.holds = c.result[i]
		if err := w.verify(ctx, f, c.via); err != nil {
			return err
		}
		if w.sampleStore && w.rng.IntN(4) == 0 {
			if err := w.verifyStore(ctx, f); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolve checks that a failed change left each file in its old or its new state, and then replaces
// the files with new paths.
func (w *writer) resolve(ctx context.Context, c change) error {
	sourceGone := false
	for i, f := range c.files {
		var got observation
		if err := poll(ctx, func() (err error) {
			got, err = observe(w.interfaces[0].read(ctx, f.path))
			if f.holds == absent && isIncomplete(err) { // The failed change began to create the file.
				got, err = observation{}, nil
			}
			return err
		}); err != nil {
			return fmt.Errorf("%v cannot be read: %w", f, err)
		}

		// The source of a rename is read first. If it is gone, the target must have its content.
		ok := got.is(c.result[i]) || (!sourceGone && got.is(f.holds)) ||
			(c.name == "write" && c.via.partialWrites && got.exists && bytes.HasPrefix(c.result[i].content(), got.data))
		if !ok {
			return fmt.Errorf("%v has %v after a failed %s, want %v or %v", f, got, c.name, f.holds, c.result[i])
		}
		sourceGone = c.name == "rename" && !got.exists
	}

	for _, f := range c.files {
		if err := poll(ctx, func() error {
			_, err := observe(nil, w.interfaces[0].remove(ctx, f.path))
			return err
		}); err != nil {
			return fmt.Errorf("%v cannot be removed: %w", f, err)
		}
		w.run.liveBytes.Add(-int64(f.holds.size))
		f.path = w.newPath()
		f.holds = absent
		f.history = nil
	}
	return nil
}

// verify reads a file through any interface other than except, and compares it with what was
// acknowledged. It retries failed reads.
func (w *writer) verify(ctx context.Context, f *file, except *access) error {
	var via *access
	var got observation
	if err := poll(ctx, func() (err error) {
		via = w.choose(func(a *access) bool { return a.read != nil && (except == nil || a.name != except.name) })
		limited, cancel := context.WithTimeout(ctx, opTimeout)
		defer cancel()
		got, err = observe(via.read(limited, f.path))
		if err != nil {
			w.failed(via, "read", f.path, err)
		}
		return err
	}); err != nil {
		return fmt.Errorf("%v cannot be read: %w", f, err)
	}

	if !got.is(f.holds) {
		return fmt.Errorf("%v has %v through %s, want %v", f, got, via.name, f.holds)
	}

	w.count(via, func(n *Counts) { n.Reads++ })
	return nil
}

// verifyStore waits until the under store has what was acknowledged. It reads the store's directory
// directly, so that a cached copy cannot hide a missing file.
func (w *writer) verifyStore(ctx context.Context, f *file) error {
	if w.cacheOnly {
		return nil
	}

	return poll(ctx, func() error {
		got, err := observe(os.ReadFile(filepath.Join(w.run.underStore(), f.path)))
		if err != nil {
			return err
		} else if !got.is(f.holds) {
			return fmt.Errorf("%v has %v in the under store, want %v", f, got, f.holds)
		}
		w.run.update(func(r *Report) { r.StoreChecks++ })
		return nil
	})
}

// verifyAny verifies a random one of files, which other writers may be changing.
func (w *writer) verifyAny(ctx context.Context, files []*file) error {
	f := files[w.rng.IntN(len(files))]
	f.mu.RLock()
	defer f.mu.RUnlock()
	return w.verify(ctx, f, nil)
}

// verifyAll compares every file with the cluster and the under store.
func (w *writer) verifyAll(ctx context.Context) error {
	for _, f := range w.files {
		if err := errors.Join(w.verify(ctx, f, nil), w.verifyStore(ctx, f)); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) failed(via *access, op, path string, err error) {
	w.run.logf("%s %s through %s: %v", op, path, via.name, err)
	w.count(via, func(n *Counts) { n.Failed++ })
}

func (w *writer) count(via *access, change func(*Counts)) {
	w.run.update(func(r *Report) {
		n := r.Interfaces[via.name]
		change(&n)
		r.Interfaces[via.name] = n
	})
}
