package objectstore

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on uploads.
const (
	// concurrentParts and concurrentCopies are the numbers of parts that one writer uploads, and
	// has the server copy, at a time.
	concurrentParts  = 8
	concurrentCopies = 16
	// maxPartsInFlightBytes bounds the memory of the parts that all writers of a store are
	// uploading, beyond one part for each writer.
	maxPartsInFlightBytes = 512 << 20
)

// Create implements ufs.Store. The store keeps no modes or owners.
//
// An exclusive write checks that the path is free and then commits with a condition. The check is
// needed because the condition does not detect a directory of that name, and some servers ignore
// it. With o.Checked, a write of a single part skips the check if the server honors conditions.
func (s *Store) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	const op = "create"
	if err := s.begin(ctx, op, path); err != nil {
		return nil, err
	}
	if path == "" {
		return nil, dfs.Errorf(dfs.IsDirectory, op, path, "the root is a directory: give a path below it")
	}

	s.sweepIfDue(ctx)
	w := &writer{s: s, ctx: ctx, path: path, exclusive: o.Exclusive}
	w.unchecked = o.Exclusive
	if !o.Exclusive || (o.Checked && s.honorsConditions(ctx)) {
		return w, nil
	}
	if err := w.checkFree(ctx); err != nil {
		return nil, err
	}
	return w, nil
}

// The values of Store.conditions.
const (
	conditionsUnknown = iota
	conditionsHonored
	conditionsUnconfirmed // the server ignores conditions, or the test is running or was refused
)

// honorsConditions reports whether the server is known to refuse an exclusive Put of an existing
// key. The first call tests that with a temporary object.
func (s *Store) honorsConditions(ctx context.Context) bool {
	if s.conditions.CompareAndSwap(conditionsUnknown, conditionsUnconfirmed) {
		const op = "test conditional writes"
		key := s.key(ufs.Staged(fmt.Sprintf("condition-%016x", s.h.Rand().Uint64())))
		_, err := s.bucket.Put(ctx, key, nil, false)
		if err == nil {
			_, err = s.bucket.Put(ctx, key, nil, true)
			_ = s.delete(ctx, op, key) // If this fails, sweep removes the object.
		}

		if err = s.convert(err, op, key); dfs.IsKind(err, dfs.Conflict) {
			s.conditions.Store(conditionsHonored)
		} else if transient(err) {
			s.conditions.Store(conditionsUnknown)
		}
	}
	return s.conditions.Load() == conditionsHonored
}

// writer uploads an object. It fills one part while earlier parts are uploaded in the background.
// If a part fails, the first call that waits for it returns the error, and the next one sends the
// part again. ctx applies to Write and Splice; Commit has its own.
type writer struct {
	s      *Store
	ctx    context.Context
	path   string
	buffer []byte
	size   int64
	done   bool
	// aligning is set if Splice has found too little data in the buffer. The part may then grow
	// beyond its usual size, so that the data that the caller adds does not start another short
	// part.
	aligning bool

	exclusive bool
	unchecked bool         // the write is exclusive, and the path has not been checked yet
	puts      atomic.Int32 // number of requests that Bucket.Put has sent, including retries

	// The remaining fields are set by startUpload.
	upload   Upload
	record   uploadRecord
	parts    []Part         // has a zero element for each pending part
	pending  []*pendingPart // in the order of their numbers
	spare    []byte         // the buffer of a part that has been uploaded
	copies   *host.Semaphore
	partsCtx context.Context
	cancel   context.CancelFunc // cancels partsCtx
}

// pendingPart is a part that is being sent, or has failed.
type pendingPart struct {
	number   int
	send     func(ctx context.Context, number int) (Part, error)
	data     []byte // nil for a copy
	reserved int64  // bytes acquired from Store.partMemory

	done   host.Event // nil after a failure has been reported
	result Part
	err    error
}

func (w *writer) checkOpen(op string) error {
	if w.done {
		return dfs.Errorf(dfs.InvalidArgument, op, w.path, "the writer is already committed or aborted")
	}
	return nil
}

// checkFree returns AlreadyExists if the write is exclusive and the store has anything at its path.
func (w *writer) checkFree(ctx context.Context) error {
	const op = "create"
	if !w.unchecked {
		return nil
	}

	if _, err := w.s.Stat(ctx, w.path); err == nil {
		return ufs.ErrExists(op, w.path)
	} else if !dfs.IsKind(err, dfs.NotFound) {
		return dfs.Wrap(err, op, w.path)
	}

	w.unchecked = false
	return nil
}

// partBytes returns the size of the part that is being filled. It grows tenfold once half of the
// allowed parts are used, so that 10,000 parts allow about 880 GB at the default size.
func (w *writer) partBytes() int64 {
	if len(w.parts) >= w.s.cfg.MaxParts/2 {
		return 10 * w.s.cfg.PartBytes
	} else if w.aligning {
		return max(w.s.cfg.PartBytes, 2*MinPartBytes)
	}
	return w.s.cfg.PartBytes
}

// Write implements io.Writer. It uploads a full part only when more data follows, so an object of
// exactly one part takes a single PUT.
func (w *writer) Write(p []byte) (int, error) {
	if err := w.checkOpen("write"); err != nil {
		return 0, err
	}

	taken := 0
	for len(p) > 0 {
		free := w.partBytes() - int64(len(w.buffer))
		if free <= 0 {
			if err := w.flush(w.ctx); err != nil {
				return taken, err
			}
			continue
		}

		n := int(min(free, int64(len(p))))
		w.grow(n)
		w.buffer = append(w.buffer, p[:n]...)
		w.size += int64(n)
		p, taken = p[n:], taken+n
	}
	return taken, nil
}

// grow makes space for n more bytes by doubling the buffer, up to the part size. Small objects
// therefore do not allocate a whole part.
func (w *writer) grow(n int) {
	need := int64(len(w.buffer) + n)
	if need <= int64(cap(w.buffer)) {
		return
	}

	size := min(w.partBytes(), max(need, 2*int64(cap(w.buffer))))
	if w.upload != nil {
		size = w.partBytes()
	}

	bigger := make([]byte, len(w.buffer), size)
	copy(bigger, w.buffer)
	w.buffer = bigger
}

// startUpload starts the upload in parts, unless it has been started.
func (w *writer) startUpload(ctx context.Context) error {
	if w.upload != nil {
		return nil
	}
	if err := w.checkFree(ctx); err != nil { // Some servers ignore the condition of an upload in parts.
		return err
	}

	key := w.s.key(w.path)
	upload, record, err := w.s.newRecordedUpload(ctx, key, func(ctx context.Context) (Upload, error) {
		return w.s.bucket.NewUpload(ctx, key, w.exclusive)
	})
	if err != nil {
		return w.s.convertForBucket(err, "write", key)
	}

	w.upload, w.record = upload, record
	w.copies = host.NewSemaphore(w.s.h, concurrentCopies)
	w.partsCtx, w.cancel = w.s.h.WithCancel(context.WithoutCancel(ctx))
	return nil
}

// flush starts to upload the buffer, if it is not empty, as the next part. It waits while too many
// parts are pending, and can be repeated after an error.
func (w *writer) flush(ctx context.Context) error {
	if len(w.buffer) == 0 {
		return nil
	}
	if len(w.parts) == w.s.cfg.MaxParts {
		return dfs.Errorf(dfs.NoSpace, "write", w.path, "the store allows only %d parts: raise the mount's part_size",
			len(w.parts))
	}
	if err := w.startUpload(ctx); err != nil {
		return err
	}

	w.s.keepRecord(ctx, &w.record)
	limit := concurrentParts
	data := w.buffer
	reserved := int64(0)
	if w.s.cfg.SequentialParts {
		limit = 1
	}

	for len(w.pending) > 0 && reserved == 0 {
		if len(w.pending) < limit && w.s.partMemory.TryAcquire(int64(cap(data))) {
			reserved = int64(cap(data))
		} else if err := w.await(ctx, len(w.pending)-1); err != nil {
			return err
		}
	}

	w.addPart(reserved, func(ctx context.Context, number int) (Part, error) {
		part, err := w.upload.PutPart(ctx, number, data)
		if err = w.s.convertForBucket(err, "write", w.s.key(w.path)); w.exclusive && dfs.IsKind(err, dfs.Conflict) {
			err = ufs.ErrExists("write", w.path)
		}
		return part, err
	}).data = data

	w.buffer = w.spare
	w.spare = nil
	w.aligning = false
	return nil
}

// addPart starts to send the next part.
func (w *writer) addPart(reserved int64, send func(context.Context, int) (Part, error)) *pendingPart {
	w.parts = append(w.parts, Part{})
	p := &pendingPart{number: len(w.parts), send: send, reserved: reserved}
	w.pending = append(w.pending, p)
	w.start(p)
	return p
}

func (w *writer) start(p *pendingPart) {
	done := w.s.h.NewEvent()
	p.done = done
	w.s.h.Go("objectstore-part", func() {
		p.result, p.err = p.send(w.partsCtx, p.number)
		done.Set()
	})
}

// await waits until at most limit parts are pending. It returns the error of the first part that
// fails, which then stays pending.
func (w *writer) await(ctx context.Context, limit int) error {
	for _, p := range w.pending {
		// After an outage all pending parts have failed. Restart them together, so that the outage
		// costs the caller one retry.
		if p.done == nil || (p != w.pending[0] && p.done.IsSet() && dfs.IsKind(p.err, dfs.Unavailable)) {
			w.start(p)
		}
	}

	for len(w.pending) > limit {
		p := w.pending[0]
		if err := p.done.Wait(ctx); err != nil {
			return dfs.Wrap(err, "write", w.path)
		}
		if p.err != nil {
			p.done = nil
			return p.err
		}

		w.s.partMemory.Release(p.reserved)
		w.parts[p.number-1], w.pending[0], w.pending = p.result, nil, w.pending[1:]
		if p.data != nil {
			w.spare = p.data[:0]
		}
	}
	return nil
}

// Commit implements ufs.Writer. If the server rejects a request that may be a retry, Commit
// succeeds only if the object has this writer's content. The entry's ModTime comes from
// the local clock, to save a request.
func (w *writer) Commit(ctx context.Context) (ufs.Entry, error) {
	if err := w.checkOpen("commit"); err != nil {
		return ufs.Entry{}, err
	}

	version, err := w.publish(ctx)
	if err != nil {
		return ufs.Entry{}, err
	}

	w.done = true
	w.buffer = nil
	w.spare = nil
	if w.upload != nil {
		w.cancel()
		w.s.dropRecord(ctx, w.record)
	}

	_, name := ufs.Split(w.path)
	return ufs.Entry{Name: name, Size: w.size, ModTime: w.s.h.Now(), Fingerprint: fingerprint(version)}, nil
}

// publish sends the final request and returns the object's version. After an error the uploaded
// parts remain for a repetition.
func (w *writer) publish(ctx context.Context) (version string, err error) {
	const op = "commit"
	key := w.s.key(w.path)
	if w.upload == nil {
		version, err = w.s.bucket.Put(countRequests(ctx, &w.puts), key, w.buffer, w.exclusive)
	} else {
		if err := w.flush(ctx); err != nil {
			return "", err
		}
		if err := w.await(ctx, 0); err != nil {
			return "", err
		}
		version, err = w.upload.Complete(ctx, w.parts)
	}

	if err = w.s.convertForBucket(err, op, key); !w.exclusive || !dfs.IsKind(err, dfs.Conflict) {
		return version, err
	}

	if w.upload == nil && w.puts.Load() > 1 {
		version, err = w.findOwn(ctx, key)
		if version != "" || transient(err) {
			return version, err
		}
	}
	return "", ufs.ErrExists(op, w.path)
}

// findOwn returns the version of the object at key if it has the content of the buffer, and
// otherwise "".
func (w *writer) findOwn(ctx context.Context, key string) (string, error) {
	r, err := w.s.bucket.Head(ctx, key)
	if err != nil || r.Size != w.size {
		return "", w.s.convert(err, "commit", key)
	} else if w.size == 0 {
		return r.Version, nil
	}

	body, version, err := w.s.bucket.Get(ctx, key, 0, w.size+1)
	if err != nil {
		return "", w.s.convert(err, "commit", key)
	}
	defer func() { _ = body.Close() }()

	content, err := io.ReadAll(io.LimitReader(body, w.size+1))
	if err != nil || !bytes.Equal(content, w.buffer) {
		return "", w.s.convert(err, "commit", key)
	}
	return version, nil
}

// countRequests returns a context that adds each HTTP request sent with it to n, including the
// repetitions that a library makes.
func countRequests(ctx context.Context, n *atomic.Int32) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { n.Add(1) }})
}

// Abort implements ufs.Writer. It aborts an upload in the background.
func (w *writer) Abort() {
	if w.done {
		return
	}

	w.done = true
	w.buffer = nil
	w.spare = nil
	if w.upload == nil {
		return
	}

	w.cancel()
	inBackground(w.ctx, w.s.h, func(ctx context.Context) {
		for _, p := range w.pending {
			if p.done != nil {
				_ = p.done.Wait(ctx)
			}
			w.s.partMemory.Release(p.reserved)
		}
		w.pending = nil
		w.s.abortUpload(ctx, w.upload, w.record)
	})
}
