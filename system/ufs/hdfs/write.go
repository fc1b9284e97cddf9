package hdfs

import (
	"cmp"
	"context"
	"crypto/cipher"
	"errors"
	"os"
	"path"
	"sync"
	"sync/atomic"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// maxBufferedBytes is how much of a file a writer keeps in memory, until the DataNodes have
// acknowledged it. It is a multiple of chunkBytes.
const maxBufferedBytes = 16 << 20

var errErasureCoded = dfs.Errorf(dfs.UnsupportedFeature, "", "",
	"erasure-coded files can be read but not written: use a directory with replication")

// writer writes a temporary file, and then renames it. Its exchanges with HDFS run in the
// background, and hold mu, so that one that has outlived its context does not overlap the next.
type writer struct {
	ufs.NoSplice
	s    *Store
	ctx  context.Context
	path string

	mu        sync.Mutex
	buffer    []byte
	offset    int64 // of buffer in the file
	encrypted int   // how much of buffer is encrypted
	ended     bool  // Prepare has been called
	failure   error // why the write cannot continue
	done      bool
	// uncertain is set once the rename of the temporary file has been sent, unless it has clearly
	// failed. It is not guarded by mu.
	uncertain atomic.Bool

	temp        string           // the absolute name of the temporary file, or "" if there is none
	tempPath    string           // where it was created; temp names its inode, and so follows a rename
	leaseHolder *client          // renews the temporary file's HDFS lease; nil unless the file is open
	upload      *upload          // nil unless the temporary file is open
	cipher      cipher.Stream    // nil outside encryption zones
	finished    *hdfs.FileStatus // of the closed temporary file
}

// Create implements ufs.Store. It sends no request.
func (s *Store) Create(ctx context.Context, p string, o ufs.CreateOptions) (ufs.Writer, error) {
	if err := cmp.Or(ufs.CheckFilePath("create", p), o.CheckEncryption(p, dfs.Storage{})); err != nil {
		return nil, err
	}
	return &writer{s: s, ctx: ctx, path: p}, nil
}

// Rewrite implements ufs.Writer. HDFS can only append.
func (w *writer) Rewrite([]byte, int64) error { return ufs.ErrCannotRewrite(w.path) }

// closestAncestor returns the absolute name of the deepest existing directory above p.
func (s *Store) closestAncestor(c *client, p string) (string, error) {
	for {
		p, _ = ufs.Split(p)
		st, err := c.stat(s.name(p))
		switch {
		case err == nil && isDir(st):
			return s.name(p), nil
		case p == "" && (err == nil || isAbsent(err)):
			return "", dfs.Errorf(dfs.UnderStore, "", "", "the mounted directory %s no longer exists", s.root)
		case p == "" || kindOf(err) == dfs.Unavailable:
			return "", err
		}
	}
}

// createTemp creates the temporary file, with mode 0600, in the closest existing ancestor of the
// target. It thus inherits the target's group, default ACL and encryption zone.
func (w *writer) createTemp(c *client) error {
	s := w.s
	if w.temp != "" { // An earlier attempt may have created it.
		if err := c.Remove(w.temp); kindOf(err) == dfs.Unavailable {
			return err
		}
	}

	dir, err := s.closestAncestor(c, w.path)
	if err != nil {
		return err
	}

	w.temp = path.Join(dir, s.temporaryName())
	w.tempPath = w.temp
	blockSize := cmp.Or(s.blockSize, c.defaults.BlockSize)
	file, err := c.CreateFile(w.temp, int(cmp.Or(s.replication, int64(c.defaults.Replication))), blockSize, 0o600)
	if errors.Is(err, hdfs.ErrErasureCoded) {
		return errErasureCoded
	} else if err != nil {
		return err
	}

	st, err := c.stat(w.temp)
	if err != nil {
		return err
	}

	w.temp = nameOfInode(st)
	w.cipher, err = cipherOf(file)
	if err != nil {
		return err
	}

	c.retain()
	w.leaseHolder = c
	w.upload = &upload{s: s, name: w.temp, fileID: st.GetFileId(), holder: c.Name(), blockSize: blockSize}
	return nil
}

// endUpload closes the connections that the open temporary file needs, if there is one.
func (w *writer) endUpload() {
	if w.upload != nil {
		w.upload.close()
		w.leaseHolder.release()
	}
	w.upload = nil
	w.leaseHolder = nil
}

// discardTemp removes the temporary file. If that fails, the file stays hidden.
func (w *writer) discardTemp() {
	w.endUpload()
	if w.uncertain.Load() { // The inode may be the published file.
		w.temp = w.tempPath
	}
	if w.temp != "" {
		_ = w.s.pool.use(func(c *client) error { return c.Remove(w.temp) })
	}
	w.temp = ""
}

// exchange calls f with mu held.
func (w *writer) exchange(ctx context.Context, op string, f func() error) error {
	return w.s.convert(w.s.await(ctx, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.done {
			return dfs.Errorf(dfs.InvalidArgument, "", "", "the writer is already committed or aborted")
		} else if w.failure != nil {
			return w.failure
		}
		return f()
	}), op, w.path)
}

// Write implements io.Writer.
func (w *writer) Write(p []byte) (int, error) {
	for written := 0; ; {
		n, err := w.fill(p[written:])
		written += n
		if err != nil || written == len(p) {
			return written, err
		}

		if err := w.exchange(w.ctx, "write", func() error { return w.send(w.ctx) }); err != nil {
			return written, err
		}
	}
}

// fill appends as much of p to the buffer as fits.
func (w *writer) fill(p []byte) (int, error) {
	if !w.mu.TryLock() { // An earlier exchange has outlived its context, or the writer is aborted.
		return 0, dfs.Errorf(dfs.Canceled, "write", w.path, "the write was canceled")
	}
	defer w.mu.Unlock()

	if w.failure != nil {
		return 0, w.s.convert(w.failure, "write", w.path)
	} else if w.done || w.ended {
		return 0, ufs.ErrWriterState("write", w.path)
	}

	n := min(len(p), maxBufferedBytes-len(w.buffer))
	w.buffer = append(w.buffer, p[:n]...)
	return n, nil
}

// send writes the buffer to the temporary file, and closes that if the data has ended. It can be
// repeated after an error, unless it has set w.failure.
func (w *writer) send(ctx context.Context) error {
	err := w.trySend(ctx)
	if err == nil || kindOf(err) == dfs.Unavailable || ctx.Err() != nil {
		return err
	}

	w.discardTemp()
	if w.offset > 0 || w.encrypted > 0 { // The buffer no longer has the whole content.
		w.failure = err
	}
	return err
}

func (w *writer) trySend(ctx context.Context) error {
	if w.upload == nil {
		if err := w.s.pool.use(w.createTemp); err != nil {
			return err
		}
	}

	if w.cipher != nil {
		w.cipher.XORKeyStream(w.buffer[w.encrypted:], w.buffer[w.encrypted:])
		w.encrypted = len(w.buffer)
	}
	if err := w.upload.write(ctx, w.offset, w.buffer, w.ended); err != nil {
		return err
	}

	if !w.ended {
		w.offset += int64(len(w.buffer))
		w.buffer = w.buffer[:0]
		w.encrypted = 0
		return nil
	}

	if err := w.upload.complete(ctx); err != nil {
		return err
	}

	err := w.s.pool.use(func(c *client) (err error) {
		w.finished, err = c.stat(w.temp)
		return err
	})
	if err != nil {
		return err
	}

	w.endUpload()
	w.buffer = nil
	return nil
}

// Prepare implements ufs.Writer.
func (w *writer) Prepare(ctx context.Context) (string, error) {
	var fingerprint string
	err := w.exchange(ctx, "commit", func() error {
		w.ended = true
		if w.finished == nil {
			if err := w.send(ctx); err != nil {
				return err
			}
		}
		fingerprint = entryOf(w.path, w.finished).Fingerprint
		return nil
	})
	if err != nil {
		return "", err
	}
	return fingerprint, nil
}

// Commit implements ufs.Writer. HDFS enforces Condition.Absent. A fingerprint is compared just
// before the rename.
func (w *writer) Commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	o.Path = cmp.Or(o.Path, w.path)
	err := ufs.CheckPath("commit", o.Path)
	if err == nil {
		_, err = w.Prepare(ctx)
	}

	var st *hdfs.FileStatus
	if err == nil {
		err = w.exchange(ctx, "commit", func() error {
			return w.s.pool.use(func(c *client) (err error) {
				st, err = w.publish(ctx, c, o)
				return err
			})
		})
	}

	if err != nil && w.uncertain.Load() {
		return ufs.Entry{}, ufs.OutcomeUnknown(err)
	} else if err != nil {
		return ufs.Entry{}, err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.done = true
	return entryOf(o.Path, st), nil
}

// publish sets the attributes of the closed temporary file, and renames it. It can be repeated
// after an error, because it recognizes the file by its ID.
func (w *writer) publish(ctx context.Context, c *client, o ufs.CommitOptions) (*hdfs.FileStatus, error) {
	name := w.s.name(o.Path)
	old, err := c.stat(name)
	exists := err == nil
	if !exists && !isAbsent(err) {
		return nil, err
	}
	if exists && old.GetFileId() == w.finished.GetFileId() {
		return old, nil
	}

	if w.uncertain.Load() { // Another program may have moved the published file, which must stay there.
		if _, err := c.stat(w.tempPath); isAbsent(err) {
			return nil, dfs.Errorf(dfs.UnderStore, "", "", "the file has been moved since: check what is there")
		} else if err != nil {
			return nil, err
		}
	}

	if err := o.If.Check(o.Path, exists, entryOf(o.Path, old).Fingerprint); err != nil {
		return nil, err
	}

	switch {
	case !exists:
		err = w.s.makeParents(c, o.Path)
	case isDir(old):
		err = dfs.Errorf(dfs.IsDirectory, "", "", "a directory has that name")
	default:
		err = c.keepAttributes(name, old, w.temp)
	}

	if (!exists && err == nil) || isAbsent(err) { // Another program may just have removed the old file.
		a := ufs.Attributes{Mode: o.Mode, Owner: o.Owner, Group: o.Group}
		if err = c.Chmod(w.temp, os.FileMode(modeOr(a, 0o644))); err == nil {
			err = c.chownIfPermitted(w.temp, a.Owner, a.Group)
		}
	}

	var st *hdfs.FileStatus
	if err == nil {
		st, err = c.stat(w.temp)
	}
	if isAbsent(err) { // The temporary file was removed with its directory.
		return nil, ufs.CannotMove(w.path, o.Path)
	} else if err != nil {
		return nil, err
	}
	return st, w.rename(ctx, c, name, !o.If.Absent)
}

// rename renames the temporary file, unless ctx has ended.
func (w *writer) rename(ctx context.Context, c *client, to string, replace bool) error {
	// Commit returns as soon as ctx ends, so it must see the flag before ctx is checked here.
	wasUncertain := w.uncertain.Swap(true)
	if err := ctx.Err(); err != nil {
		w.uncertain.Store(wasUncertain)
		return err
	}

	err := c.rename(w.temp, to, replace)
	if err != nil && kindOf(err) != dfs.Unavailable {
		w.uncertain.Store(wasUncertain)
	}
	return err
}

// Abort implements ufs.Writer. It removes the temporary file in the background.
func (w *writer) Abort() {
	w.s.h.Go("hdfs-abort", func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.done {
			w.done, w.buffer = true, nil
			w.discardTemp()
		}
	})
}
