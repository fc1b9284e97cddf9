package ufs

import (
	"context"
	"io"
	"iter"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/tracing"
)

// Op identifies a Store operation in Counters.
type Op int

// The counted operations. OpRead and OpWrite each count a whole stream.
const (
	OpStat Op = iota
	OpList
	OpRead
	OpWrite
	OpRemove
	OpRename
	OpMkdir
	opCount
)

var opNames = [opCount]string{"stat", "list", "read", "write", "remove", "rename", "mkdir"}

// String returns the operation's name.
func (o Op) String() string { return opNames[o] }

const (
	kindCount = int(dfs.Stale) + 1
	// LatencyBuckets is the size of the latency histogram. Bucket i counts calls that took at least
	// 2^(i-1) and less than 2^i microseconds; the last bucket also counts all slower calls.
	LatencyBuckets = 28
)

// Counters accumulates statistics of under store calls. The zero value is ready to use, and several
// stores may share one.
type Counters struct{ ops [opCount]opCounters }

// opCounters holds the statistics of one operation.
type opCounters struct {
	successes, nanos, bytes atomic.Int64
	errors                  [kindCount]atomic.Int64
	latency                 [LatencyBuckets]atomic.Int64
}

// OpSnapshot is a copy of one operation's counters.
type OpSnapshot struct {
	Op        Op
	Calls     int64
	Successes int64
	Bytes     int64
	Total     time.Duration         // total duration of all calls
	Errors    map[dfs.Kind]int64    // nonzero counts only
	Latency   [LatencyBuckets]int64 // see LatencyBuckets
}

// Snapshot returns the counters of every operation, indexed by Op. The counters are not read
// atomically.
func (c *Counters) Snapshot() []OpSnapshot {
	all := make([]OpSnapshot, opCount)
	for op := range all {
		from, to := &c.ops[op], &all[op]
		*to = OpSnapshot{Op: Op(op), Successes: from.successes.Load(), Bytes: from.bytes.Load(),
			Total: time.Duration(from.nanos.Load()), Errors: map[dfs.Kind]int64{}}
		to.Calls = to.Successes
		for kind := range from.errors {
			if n := from.errors[kind].Load(); n > 0 {
				to.Errors[dfs.Kind(kind)] = n
				to.Calls += n
			}
		}

		for i := range from.latency {
			to.Latency[i] = from.latency[i].Load()
		}
	}
	return all
}

// Count records one call. A negative duration counts as zero, and an error kind beyond the table
// counts as the last kind.
func (c *Counters) Count(op Op, took time.Duration, err error) {
	o := &c.ops[op]
	took = max(took, 0)
	o.nanos.Add(int64(took))
	o.latency[min(bits.Len64(uint64(took/time.Microsecond)), LatencyBuckets-1)].Add(1)
	if err != nil {
		o.errors[min(int(dfs.KindOf(err)), kindCount-1)].Add(1)
	} else {
		o.successes.Add(1)
	}
}

// Metrics wraps s to record its calls in c and in their callers' traces. If Retry wraps the result,
// every attempt is counted; if s is itself a Retry wrapper, a retried call is counted once.
func Metrics(h host.Host, s Store, c *Counters) Store { return &metered{Store: s, h: h, c: c} }

// metered implements Metrics.
type metered struct {
	Store
	h host.Host
	c *Counters
}

// Unwrap returns the wrapped store, for As.
func (m *metered) Unwrap() Store { return m.Store }

// meteredCall is a call in progress.
type meteredCall struct {
	m     *metered
	op    Op
	start time.Time
	span  tracing.Span
	ended bool
}

func (m *metered) begin(ctx context.Context, op Op, path string) meteredCall {
	_, span := tracing.Start(ctx, "store", op.String(), path)
	return meteredCall{m: m, op: op, start: m.h.Now(), span: span}
}

// end records the call's latency and error kind. Only the first call of end has an effect.
func (c *meteredCall) end(err error) {
	if !c.ended {
		c.ended = true
		c.m.c.Count(c.op, c.m.h.Now().Sub(c.start), err)
		c.span.End(err)
	}
}

// time calls f and records it under op.
func (m *metered) time(ctx context.Context, op Op, path string, f func() error) error {
	call := m.begin(ctx, op, path)
	err := f()
	call.end(err)
	return err
}

// Stat counts NotFound as an error, although it is routine during metadata sync.
func (m *metered) Stat(ctx context.Context, path string) (e Entry, err error) {
	err = m.time(ctx, OpStat, path, func() error { e, err = m.Store.Stat(ctx, path); return err })
	return e, err
}

// StatAs implements TypedStatter.
func (m *metered) StatAs(ctx context.Context, path string, dir bool) (e Entry, err error) {
	err = m.time(ctx, OpStat, path, func() error { e, err = StatAs(ctx, m.Store, path, dir); return err })
	return e, err
}

// List counts a listing as one call. Its latency includes the time that the caller spends between
// entries.
func (m *metered) List(ctx context.Context, dir, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		_ = m.time(ctx, OpList, dir, func() error {
			for e, err := range m.Store.List(ctx, dir, after) {
				if !yield(e, err) || err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// Open counts a failure immediately, and a success when the reader is closed.
func (m *metered) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return m.open(ctx, m.Store.Open, path, offset, length)
}

func (m *metered) open(ctx context.Context, inner openFunc, path string, offset, length int64) (io.ReadCloser, error) {
	call := m.begin(ctx, OpRead, path)
	r, err := inner(ctx, path, offset, length)
	if err != nil {
		call.end(err)
		return nil, err
	}
	return &meteredReader{ReadCloser: r, meteredCall: call}, nil
}

// meteredReader counts bytes as they are read, and counts one call on Close, with the last error
// from Read.
type meteredReader struct {
	io.ReadCloser
	meteredCall
	err error
}

func (r *meteredReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.m.c.ops[OpRead].bytes.Add(int64(n))
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// Fingerprint implements Fingerprinted.
func (r *meteredReader) Fingerprint() string { return FingerprintOf(r.ReadCloser) }

// Close counts the stream once. Its latency is the time since Open.
func (r *meteredReader) Close() error {
	err := r.ReadCloser.Close()
	r.end(r.err)
	return err
}

// Create counts a failure immediately, and a success when the writer is committed or aborted.
func (m *metered) Create(ctx context.Context, path string, o CreateOptions) (Writer, error) {
	call := m.begin(ctx, OpWrite, path)
	w, err := m.Store.Create(ctx, path, o)
	if err != nil {
		call.end(err)
		return nil, err
	}
	return &meteredWriter{Writer: w, meteredCall: call}, nil
}

// meteredWriter counts bytes as they are written. It counts one call on a successful Commit, or on
// Abort with the last error, if any.
type meteredWriter struct {
	Writer
	meteredCall
	err error
}

func (w *meteredWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.m.c.ops[OpWrite].bytes.Add(int64(n))
	if err != nil {
		w.err = err
	}
	return n, err
}

func (w *meteredWriter) Rewrite(p []byte, offset int64) error {
	err := w.Writer.Rewrite(p, offset)
	if err == nil {
		w.m.c.ops[OpWrite].bytes.Add(int64(len(p)))
	}
	return err
}

func (w *meteredWriter) Prepare(ctx context.Context) (string, error) {
	fingerprint, err := w.Writer.Prepare(ctx)
	if err != nil {
		w.err = err
	}
	return fingerprint, err
}

func (w *meteredWriter) Commit(ctx context.Context, o CommitOptions) (Entry, error) {
	e, err := w.Writer.Commit(ctx, o)
	if err != nil {
		w.err = err
	} else {
		w.end(nil)
	}
	return e, err
}

func (w *meteredWriter) Abort() {
	w.Writer.Abort()
	w.end(w.err)
}

func (m *metered) Remove(ctx context.Context, path string) error {
	return m.time(ctx, OpRemove, path, func() error { return m.Store.Remove(ctx, path) })
}

func (m *metered) Rename(ctx context.Context, from, to string, o RenameOptions) error {
	return m.time(ctx, OpRename, from, func() error { return m.Store.Rename(ctx, from, to, o) })
}

func (m *metered) Mkdir(ctx context.Context, path string, a Attributes) error {
	return m.time(ctx, OpMkdir, path, func() error { return m.Store.Mkdir(ctx, path, a) })
}

// ListKeys implements KeyLister.
func (m *metered) ListKeys(ctx context.Context, dir string, keys KeyRange) (page []Entry, more bool, err error) {
	err = m.time(ctx, OpList, dir, func() error {
		page, more, err = ListKeys(ctx, m.Store, dir, keys)
		return err
	})
	return page, more, err
}
