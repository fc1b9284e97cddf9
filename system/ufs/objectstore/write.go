package objectstore

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"hash"
	"hash/crc32"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on uploads.
const (
	// concurrentCopies is the number of parts that one writer has the server copy at a time.
	concurrentCopies = 16
	// rewritingShare is the part of the process's memory for the objects that renames write again.
	rewritingShare = 32
	// abortGrace is how long an abort waits for the parts that are on their way.
	abortGrace = 5 * time.Second
)

// Create implements ufs.Store. The store keeps no modes or owners.
func (s *Store) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	if err := cmp.Or(ufs.CheckFilePath("create", path), s.begin(ctx, "create", path)); err != nil {
		return nil, err
	}
	if o.Symlink != "" {
		return s.createSymlink(ctx, path, o.Symlink)
	}

	storage, err := s.storageOfCopy(ctx, path, o)
	if err != nil {
		return nil, err
	}
	o.Properties.Storage = storage

	w := &writer{s: s, ctx: ctx, path: path, properties: o.Properties, buffer: &partBuffer{s: s}}
	if o.Completion != nil {
		return w.completing(*o.Completion)
	}
	return w, nil
}

// writer uploads an object. It fills one part while earlier parts are uploaded in the background.
// If a part fails, the first call that waits for it returns the error, and the next one sends the
// part again. ctx applies to Write, Splice and Rewrite; Prepare and Commit have their own.
type writer struct {
	s          *Store
	ctx        context.Context
	path       string
	size       int64
	properties dfs.Properties // as given to Create
	symlink    string         // as given to Create
	sealed     bool           // no more data is accepted
	done       bool           // committed or aborted
	// The part that is being filled is either in buffer, or is the last borrowed bytes of file.
	buffer   *partBuffer
	borrowed int64
	file     ufs.Lender
	// borrowedCRC sums the borrowed bytes while they are in the CPU's cache.
	borrowedCRC hash.Hash32

	// aligning is set if Splice has found too little data in the buffer. The part may then grow
	// beyond its usual size, so that the data that the caller adds does not start another short
	// part.
	aligning bool

	copied *wholeCopy // set if the object is a copy that takes one request

	// These fields are set by Prepare.
	commit      *commit
	body        *Body // nil if the object is uploaded in parts
	fingerprint string

	// The remaining fields are set by startUpload.
	upload     Upload
	replaces   string // the version of the object at path then, if any
	encryption dfs.Storage
	record     uploadRecord
	parts      []Part         // has a zero element for each pending part
	ends       []int64        // the offset in the object at which each part ends
	pending    []*pendingPart // in the order in which they were started
	rewritten  *rewrittenPart // the part that Rewrite has begun to replace, or nil
	copies     *host.Semaphore
	partsCtx   context.Context
	cancel     context.CancelFunc // cancels partsCtx
}

// partBytes returns the size of the part that is being filled. It grows tenfold once half of the
// allowed parts are used, so that 10,000 parts allow about 880 GB at the default size, unless the
// server needs equal parts.
func (w *writer) partBytes() int64 {
	if len(w.parts) >= w.s.cfg.MaxParts/2 && !w.s.abilities.equalParts.Load() {
		return 10 * w.s.cfg.PartBytes
	} else if w.aligning {
		return max(w.s.cfg.PartBytes, 2*MinPartBytes)
	}
	return w.s.cfg.PartBytes
}

// Write implements io.Writer. It uploads a full part only when more data follows, so an object of
// exactly one part takes a single PUT.
func (w *writer) Write(p []byte) (int, error) { return w.write(p, false) }

// WriteBorrowed implements ufs.Borrower.
func (w *writer) WriteBorrowed(p []byte, file ufs.Lender) (int, error) {
	w.file = borrowedFile{file}
	return w.write(p, true)
}

// ReturnBorrowed implements ufs.Borrower.
func (w *writer) ReturnBorrowed() error {
	if err := w.await(w.ctx, 0); err != nil {
		return err
	}
	return w.load(w.ctx, w.partBytes())
}

func (w *writer) write(p []byte, mayBorrow bool) (taken int, err error) {
	if w.sealed {
		return 0, ufs.ErrWriterState("write", w.path)
	}

	for len(p) > 0 {
		n := min(w.partBytes()-w.filled(), int64(len(p)))
		if n <= 0 {
			if err := w.flush(w.ctx); err != nil {
				return taken, err
			}
			continue
		}

		if mayBorrow && len(w.buffer.data) == 0 {
			w.borrow(p[:n])
		} else if err := w.keep(p[:n]); err != nil {
			return taken, err
		}
		w.size += n
		p, taken = p[n:], taken+int(n)
	}
	return taken, nil
}

// borrow adds p, which is in the file, to the part.
func (w *writer) borrow(p []byte) {
	if w.borrowed == 0 {
		w.borrowedCRC = crc32.NewIEEE()
	}
	_, _ = w.borrowedCRC.Write(p) // A hash never fails.
	w.borrowed += int64(len(p))
}

// filled returns the length of the part that is being filled.
func (w *writer) filled() int64 { return int64(len(w.buffer.data)) + w.borrowed }

// keep appends p to the buffer.
func (w *writer) keep(p []byte) error {
	if err := w.load(w.ctx, w.partBytes()); err != nil {
		return err
	}

	need := w.filled() + int64(len(p))
	if w.upload != nil { // The object is large, so the part is likely to become full.
		need = w.partBytes()
	}
	if err := w.buffer.grow(w.ctx, need, w.partBytes()); err != nil {
		return dfs.Wrap(err, "write", w.path)
	}

	w.buffer.data = append(w.buffer.data, p...)
	return nil
}

// load reads the borrowed bytes into the buffer, which may later get up to most bytes.
func (w *writer) load(ctx context.Context, most int64) error {
	if w.borrowed == 0 {
		return nil
	}
	if err := w.buffer.grow(ctx, w.borrowed, most); err != nil {
		return dfs.Wrap(err, "write", w.path)
	}

	data := w.buffer.data[:w.borrowed]
	if _, err := w.file.ReadAt(data, w.size-w.borrowed); err != nil {
		return dfs.Wrap(err, "write", w.path)
	}
	w.buffer.data, w.borrowed = data, 0
	return nil
}

// startUpload starts the upload in parts, unless it has been started.
func (w *writer) startUpload(ctx context.Context) error {
	if w.upload != nil {
		return nil
	}

	properties, err := w.propertiesOfUpload(ctx)
	if err != nil {
		return err
	}

	key := w.s.key(w.path)
	upload, record, err := w.s.newRecordedUpload(ctx, key, func(ctx context.Context) (Upload, error) {
		return w.s.bucket().NewUpload(ctx, key, properties)
	})
	if err != nil {
		return w.s.convertForBucket(err, "write", key)
	}

	w.record = record
	w.use(ctx, upload)
	return nil
}

// propertiesOfUpload returns the properties with which an upload begins, and notes what they depend on.
func (w *writer) propertiesOfUpload(ctx context.Context) (dfs.Properties, error) {
	old, _, err := w.findReplaced(ctx, w.path)
	if err != nil {
		return dfs.Properties{}, err
	}

	properties, err := w.s.propertiesFor(ctx, w.path, w.properties, old)
	w.replaces, w.encryption = old.Version, properties.Storage
	return properties, err
}

// use makes upload that of the writer.
func (w *writer) use(ctx context.Context, upload Upload) {
	w.upload = upload
	w.copies = host.NewSemaphore(w.s.h, concurrentCopies)
	w.partsCtx, w.cancel = w.s.h.WithCancel(context.WithoutCancel(ctx))
}

// flush starts to upload the part that is being filled, unless it is empty. It can be repeated after
// an error.
func (w *writer) flush(ctx context.Context) error {
	if w.filled() == 0 {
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

	var err error
	if w.borrowed > 0 {
		w.buffer.unreserve() // A failed load may have left one.
		err = w.putBorrowed(ctx, len(w.parts)+1)
	} else {
		err = w.putBuffer(ctx, len(w.parts)+1, w.buffer)
	}
	if err != nil {
		return err
	}

	w.addPart(w.size)
	w.buffer, w.borrowed = &partBuffer{s: w.s}, 0
	w.aligning = false
	return nil
}

// addPart records that the next part ends at the given offset of the object.
func (w *writer) addPart(end int64) {
	w.parts = append(w.parts, Part{})
	w.ends = append(w.ends, end)
}

// Prepare implements ufs.Writer.
func (w *writer) Prepare(ctx context.Context) (string, error) {
	if w.done {
		return "", ufs.ErrWriterState("commit", w.path)
	}
	if w.commit != nil {
		return w.fingerprint, nil
	}

	w.sealed = true
	w.s.sweepIfDue(ctx)

	if w.copied != nil {
		w.commit = w.copied.commit(w.s)
	} else if w.upload == nil {
		if err := w.load(ctx, w.borrowed); err != nil {
			return "", err
		}

		w.buffer.reserved.Shrink(int64(cap(w.buffer.data)))
		w.body = &Body{Data: w.buffer.data}
		w.commit = w.s.putCommit(w.body)
		if w.s.hashedVersions.Load() && !usesKMS(w.properties.Storage) {
			w.fingerprint = hex.EncodeToString(w.body.MD5())
		}
	} else if err := w.prepareUpload(ctx); err != nil {
		return "", err
	}

	w.commit.key = w.s.key(w.path)
	return w.fingerprint, nil
}

// prepareUpload waits until the server has all parts. It can be repeated after an error.
func (w *writer) prepareUpload(ctx context.Context) error {
	if w.rewritten != nil {
		return ufs.ErrCannotRewrite(w.path)
	}
	if err := w.flush(ctx); err != nil {
		return err
	}
	if err := w.await(ctx, 0); err != nil {
		return err
	}

	version, err := w.upload.Prepare(ctx, w.parts)
	if err != nil {
		return w.s.convertForBucket(err, "write", w.s.key(w.path))
	}

	w.fingerprint = version
	w.commit = w.s.uploadCommit(w.upload, w.parts)
	return nil
}

// Commit implements ufs.Writer. Only an object of a single part can be committed at another path.
// The entry's ModTime comes from the local clock, to save a request.
func (w *writer) Commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	path := cmp.Or(o.Path, w.path)
	if err := w.aim(ctx, path); err != nil {
		if w.commit != nil && w.commit.uncertain {
			err = ufs.OutcomeUnknown(err)
		}
		return ufs.Entry{}, err
	}

	if w.body != nil {
		sent := w.buffer.reserved.Sending()
		defer sent()

		checked, err := w.completeBody(ctx, path, o.If)
		if err != nil {
			return ufs.Entry{}, err
		}
		w.commit.checkFirst = !checked && w.s.needsCheck(ctx, w.body, o.If, createsPerMeasurement)
	} else if w.copied != nil {
		if err := w.completeCopy(ctx, path, o.If); err != nil {
			return ufs.Entry{}, err
		}
	} else if err := w.checkEncryption(ctx, o.If); err != nil {
		return ufs.Entry{}, err
	}

	w.commit.contended = o.Contended && o.If != ufs.Condition{}
	w.commit.atMostOnce = o.AtMostOnce && w.upload == nil // A server completes an upload only once.
	version, err := w.commit.run(ctx, o.If)
	if errors.Is(err, ErrInvalidParts) && w.s.cfg.MayNeedEqualParts && !w.hasEqualParts() {
		w.s.abilities.equalParts.Store(true) // for the caller's next upload
	}
	if err != nil {
		return ufs.Entry{}, err
	}

	if w.upload != nil {
		w.cancel()
		w.s.dropRecord(ctx, w.record)
	} else if w.body != nil && w.s.cfg.MD5Versions && !usesKMS(w.body.Properties.Storage) {
		w.s.hashedVersions.Store(version == hex.EncodeToString(w.body.MD5()))
	}
	w.release()

	_, name := ufs.Split(path)
	return ufs.Entry{Name: name, Size: w.size, ModTime: w.s.h.Now(), Fingerprint: version, Symlink: w.symlink}, nil
}

// hasEqualParts reports whether the parts satisfy Config.EqualParts.
func (w *writer) hasEqualParts() bool {
	for i, end := range w.ends {
		regular := int64(i+1) * w.ends[0]
		if end > regular || (end < regular && i < len(w.ends)-1) {
			return false
		}
	}
	return true
}

// aim prepares the object, and makes path the target of its commit.
func (w *writer) aim(ctx context.Context, path string) error {
	if err := w.s.begin(ctx, "commit", path); err != nil {
		return err
	}
	if _, err := w.Prepare(ctx); err != nil {
		return err
	}

	key := w.s.key(path)
	if key != w.commit.key && (w.upload != nil || w.commit.uncertain) {
		return ufs.CannotMove(w.path, path)
	}
	w.commit.key = key
	return nil
}

// release ends the writer and frees its buffers.
func (w *writer) release() {
	w.done = true
	w.sealed = true
	w.buffer.unreserve()
	w.buffer.data = nil
	if w.rewritten != nil {
		w.rewritten.buffer.unreserve()
	}

	w.rewritten = nil
	w.body = nil
	w.commit = nil
}

// Abort implements ufs.Writer. It aborts an upload in the background.
func (w *writer) Abort() {
	if w.done {
		return
	}

	w.release()
	if w.upload == nil {
		return
	}

	inBackground(w.ctx, w.s.h, func(ctx context.Context) {
		w.endParts(ctx)
		w.s.abortUpload(ctx, w.upload, w.record)
	})
}
