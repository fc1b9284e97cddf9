package ufs

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/forebay/forebay/system/host"
)

// ThrottleOptions configure Throttle. A zero rate is unlimited.
type ThrottleOptions struct {
	RequestsPerSecond float64
	BytesPerSecond    float64 // reads and writes combined
	// MaxWait is the longest single wait; a longer one fails with ResourceExhausted. A stream may
	// wait this long before each read or write. The default is 30 s.
	MaxWait time.Duration
}

// Under-store mount options that set ThrottleOptions. They apply to every driver.
const (
	OptionMaxRequests = "max_requests"
	OptionMaxRate     = "max_rate"
)

// listPageEntries is the number of listed entries that count as one request, matching S3's page
// size.
const listPageEntries = 1000

// Throttle wraps s to limit its request rate and bandwidth, allowing bursts of one second's worth.
// Calls are admitted in arrival order. The limits apply per process, not per cluster.
func Throttle(h host.Host, s Store, o ThrottleOptions) Store {
	if o.MaxWait == 0 {
		o.MaxWait = 30 * time.Second
	}
	return &throttle{
		Store: s, requests: newRateLimit(h, o.RequestsPerSecond, o.MaxWait),
		bytes: newRateLimit(h, o.BytesPerSecond, o.MaxWait),
	}
}

// throttle implements Throttle. Prepare, Commit and Abort are not limited, so that a finished write
// does not wait behind new ones.
type throttle struct {
	Store
	requests, bytes *rateLimit
}

func (t *throttle) Unwrap() Store { return t.Store }

func (t *throttle) Stat(ctx context.Context, path string) (Entry, error) {
	if err := t.requests.take(ctx, "stat", path, 1); err != nil {
		return Entry{}, err
	}
	return t.Store.Stat(ctx, path)
}

// StatAs implements TypedStatter.
func (t *throttle) StatAs(ctx context.Context, path string, dir bool) (Entry, error) {
	if err := t.requests.take(ctx, "stat", path, 1); err != nil {
		return Entry{}, err
	}
	return StatAs(ctx, t.Store, path, dir)
}

// List charges one request per listPageEntries entries.
func (t *throttle) List(ctx context.Context, dir, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		n := 0
		err := t.requests.take(ctx, "list", dir, 1)
		if err == nil {
			for e, listErr := range t.Store.List(ctx, dir, after) {
				n++
				if n%listPageEntries == 0 {
					if err = t.requests.take(ctx, "list", dir, 1); err != nil {
						break
					}
				}
				if !yield(e, listErr) {
					return
				}
			}
		}

		if err != nil {
			yield(Entry{}, err)
		}
	}
}

// Open waits until the bandwidth limit has caught up with earlier transfers. Reads are charged only
// after they happen, so without this wait the first read of every new stream would bypass the
// limit.
func (t *throttle) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return t.open(ctx, t.Store.Open, path, offset, length)
}

func (t *throttle) open(ctx context.Context, inner openFunc, path string, offset, length int64) (io.ReadCloser, error) {
	if err := t.requests.take(ctx, "open", path, 1); err != nil {
		return nil, err
	}
	if err := t.bytes.waitForDebt(ctx, "open", path); err != nil {
		return nil, err
	}

	r, err := inner(ctx, path, offset, length)
	if err != nil {
		return nil, err
	}
	return &throttledReader{ReadCloser: r, t: t, ctx: ctx, path: path}, nil
}

// throttledReader limits the bandwidth of a read. Open's context bounds its waits.
type throttledReader struct {
	io.ReadCloser
	t      *throttle
	ctx    context.Context
	path   string
	unpaid int // bytes of the last read, not yet charged to the limit
}

// Read first charges the previous read's bytes to the bandwidth limit, waiting if necessary.
// Charging lags by one read because the size of a read is not known in advance.
func (r *throttledReader) Read(p []byte) (int, error) {
	if err := r.t.bytes.take(r.ctx, "read", r.path, float64(r.unpaid)); err != nil {
		return 0, err
	}
	n, err := r.ReadCloser.Read(p)
	r.unpaid = n
	return n, err
}

// Close charges the last read's bytes to the bandwidth limit, without waiting.
func (r *throttledReader) Close() error {
	r.t.bytes.charge(float64(r.unpaid))
	r.unpaid = 0
	return r.ReadCloser.Close()
}

// Fingerprint implements Fingerprinted.
func (r *throttledReader) Fingerprint() string { return FingerprintOf(r.ReadCloser) }

// Create charges one request. Bytes are charged as they are written.
func (t *throttle) Create(ctx context.Context, path string, o CreateOptions) (Writer, error) {
	if err := t.requests.take(ctx, "create", path, 1); err != nil {
		return nil, err
	}
	w, err := t.Store.Create(ctx, path, o)
	if err != nil {
		return nil, err
	}
	return &throttledWriter{Writer: w, t: t, ctx: ctx, path: path}, nil
}

// throttledWriter limits the bandwidth of a write. Create's context bounds its waits.
type throttledWriter struct {
	Writer
	t    *throttle
	ctx  context.Context
	path string
}

// Write waits until the bandwidth limit allows all of p before it writes anything, so a rejected
// Write can be repeated unchanged.
func (w *throttledWriter) Write(p []byte) (int, error) {
	if err := w.t.bytes.take(w.ctx, "write", w.path, float64(len(p))); err != nil {
		return 0, err
	}
	return w.Writer.Write(p)
}

func (w *throttledWriter) Rewrite(p []byte, offset int64) error {
	if err := w.t.bytes.take(w.ctx, "write", w.path, float64(len(p))); err != nil {
		return err
	}
	return w.Writer.Rewrite(p, offset)
}

func (t *throttle) Remove(ctx context.Context, path string) error {
	if err := t.requests.take(ctx, "remove", path, 1); err != nil {
		return err
	}
	return t.Store.Remove(ctx, path)
}

func (t *throttle) Rename(ctx context.Context, from, to string, o RenameOptions) error {
	if err := t.requests.take(ctx, "rename", from, 1); err != nil {
		return err
	}
	return t.Store.Rename(ctx, from, to, o)
}

func (t *throttle) Mkdir(ctx context.Context, path string, a Attributes) error {
	if err := t.requests.take(ctx, "mkdir", path, 1); err != nil {
		return err
	}
	return t.Store.Mkdir(ctx, path, a)
}

// ListKeys implements KeyLister.
func (t *throttle) ListKeys(ctx context.Context, dir string, keys KeyRange) (page []Entry, more bool, err error) {
	if err := t.requests.take(ctx, "list", dir, 1); err != nil {
		return nil, false, err
	}
	return ListKeys(ctx, t.Store, dir, keys)
}
