package ufs

import (
	"context"
	"io"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/tracing"
)

// Op identifies a Store operation in Counters.
type Op int

// The counted operations. OpRead and OpWrite count a whole stream as one call. OpStat also counts
// other lookups, such as of tags, and OpWrite other changes, such as of attributes.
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
func Metrics(h host.Host, s Store, c *Counters) Store {
	m := &metered{h: h, c: c}
	m.wrapper = wrap(s, m)
	return m
}

// metered implements Metrics.
type metered struct {
	*wrapper
	h host.Host
	c *Counters
}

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

// intercept counts NotFound as an error, although it is routine during metadata sync.
func (m *metered) intercept(ctx context.Context, c call, next func() error) error {
	call := m.begin(ctx, c.op, c.path)
	err := next()
	call.end(err)
	return err
}

// PutPart also counts the bytes of a part.
func (m *metered) PutPart(ctx context.Context, u Upload, part Part, r io.Reader) (string, error) {
	etag, err := m.wrapper.PutPart(ctx, u, part, r)
	if err == nil {
		m.c.ops[OpWrite].bytes.Add(part.Size)
	}
	return etag, err
}

// open counts a failure immediately, and a success when the reader is closed.
func (m *metered) open(ctx context.Context, inner opener, path string, offset, length int64) (io.ReadCloser, error) {
	call := m.begin(ctx, OpRead, path)
	r, err := inner.open(ctx, path, offset, length)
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
	w, err := m.inner().Create(ctx, path, o)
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

func (w *meteredWriter) Write(p []byte) (int, error) { return w.wrote(w.Writer.Write(p)) }

// WriteBorrowed implements Borrower.
func (w *meteredWriter) WriteBorrowed(p []byte, file Lender) (int, error) {
	return w.wrote(WriteBorrowed(w.Writer, p, file))
}

// ReturnBorrowed implements Borrower.
func (w *meteredWriter) ReturnBorrowed() error {
	_, err := w.wrote(0, ReturnBorrowed(w.Writer))
	return err
}

func (w *meteredWriter) wrote(n int, err error) (int, error) {
	w.m.c.ops[OpWrite].bytes.Add(int64(n))
	if err != nil {
		w.err = err
	}
	return n, err
}

// Splice counts as a call of its own, unless the store declines it.
func (w *meteredWriter) Splice(e Extent) (bool, error) {
	start := w.m.h.Now()
	spliced, err := w.Writer.Splice(e)
	if spliced || err != nil {
		w.m.c.Count(OpWrite, w.m.h.Now().Sub(start), err)
	}
	return spliced, err
}

func (w *meteredWriter) Rewrite(p []byte, offset int64) error {
	err := w.Writer.Rewrite(p, offset)
	if err != nil {
		w.err = err
	} else {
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
