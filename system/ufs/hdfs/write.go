package hdfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/ufs"
)

// maxBufferedBytes is how much of a file a writer keeps in memory. The library cannot continue a
// file after an error, so only a file up to this size can be retried, by writing it again.
const maxBufferedBytes = 16 << 20

// writer writes a temporary file, and then renames it. Its exchanges with HDFS run in the
// background, and hold mu, so that one that has outlived its context does not overlap the next.
type writer struct {
	ufs.NoSplice
	s    *Store
	ctx  context.Context
	path string

	mu       sync.Mutex
	buffer   []byte
	streamed bool  // data has been sent that is no longer in buffer
	failure  error // why the write cannot continue
	done     bool
	// uncertain is set once the rename of the temporary file has been sent, unless it has clearly
	// failed. It is not guarded by mu.
	uncertain atomic.Bool

	temp        string           // the absolute name of the temporary file, or "" if there is none
	leaseHolder *client          // holds the temporary file's HDFS lease; nil once the file is closed
	file        *hdfs.FileWriter // nil once the temporary file is closed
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
func (w *writer) createTemp() (err error) {
	s := w.s
	w.leaseHolder, err = s.pool.acquire()
	if err != nil {
		return err
	}

	dir, err := s.closestAncestor(w.leaseHolder, w.path)
	if err != nil {
		return err
	}

	w.temp = path.Join(dir, s.temporaryName())
	w.file, err = w.leaseHolder.CreateFile(w.temp,
		int(cmp.Or(s.replication, int64(w.leaseHolder.defaults.Replication))),
		cmp.Or(s.blockSize, w.leaseHolder.defaults.BlockSize), 0o600)
	if err != nil {
		return w.leaseHolder.retireIfUnavailable(err)
	}

	st, err := w.leaseHolder.stat(w.temp)
	if err != nil {
		return err
	}

	// This name stays valid if a directory above the file is renamed.
	w.temp = fmt.Sprintf("/.reserved/.inodes/%d", st.GetFileId())
	if st.GetEcPolicy() != nil {
		return errErasureCoded
	}
	return nil
}

// discardTemp removes the temporary file. If that fails, the file stays hidden.
func (w *writer) discardTemp() {
	if w.file != nil {
		_ = w.file.Abandon() // It closes the connection to the DataNodes.
	}
	if w.leaseHolder != nil {
		w.leaseHolder.release()
	}

	if c, err := w.s.pool.acquire(); err == nil {
		if w.temp != "" {
			_ = c.retireIfUnavailable(c.Remove(w.temp))
		}
		c.release()
	}

	w.temp = ""
	w.leaseHolder = nil
	w.file = nil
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
	if !w.mu.TryLock() { // An earlier exchange has outlived its context, or the writer is aborted.
		return 0, dfs.Errorf(dfs.Canceled, "write", w.path, "the write was canceled")
	}

	full := w.done || w.failure != nil || (len(w.buffer) > 0 && len(w.buffer)+len(p) > maxBufferedBytes)
	prepared := w.finished != nil
	w.mu.Unlock()

	if prepared {
		return 0, ufs.ErrWriterState("write", w.path)
	}
	if full {
		if err := w.exchange(w.ctx, "write", func() error { return w.send(w.ctx, false) }); err != nil {
			return 0, err
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	w.buffer = append(w.buffer, p...)
	return len(p), nil
}

var completeBackoff = flow.Backoff{Base: 2 * time.Millisecond, Max: 500 * time.Millisecond}

// send writes the buffer to the temporary file, and closes that if last is set. After an error it
// discards the temporary file. The call can then be repeated only if the buffer has all the data.
func (w *writer) send(ctx context.Context, last bool) (err error) {
	if w.temp == "" {
		err = w.createTemp()
	}

	for data := w.buffer; err == nil && len(data) > 0; {
		var n int
		_ = w.file.SetDeadline(deadline(ctx)) // The write reports a closed connection.
		n, err = w.file.Write(data[:min(len(data), dfs.PageSizeBytes)])
		data = data[n:]
	}

	if err == nil && last {
		_ = w.file.SetDeadline(deadline(ctx))
		err = w.file.Close()
		for attempt, limit := 1, deadline(ctx); errors.Is(err, hdfs.ErrReplicating) &&
			time.Now().Before(limit); attempt++ {
			if err = completeBackoff.Wait(ctx, w.s.h, attempt); err == nil {
				err = w.file.Close()
			}
		}

		if err == nil {
			w.finished, err = w.leaseHolder.stat(w.temp)
		}
	}

	if err != nil {
		if w.leaseHolder != nil {
			_ = w.leaseHolder.retireIfUnavailable(err)
		}

		w.discardTemp()
		if w.streamed {
			kind, detail := classify(err)
			if kind == dfs.Unavailable {
				kind, detail = dfs.UnderStore, "the file cannot be continued, so write it again: "+detail
			}
			w.failure = dfs.Errorf(kind, "", "", "%s", detail)
		}
		return cmp.Or(w.failure, err)
	}

	w.buffer, w.streamed = w.buffer[:0], true
	if last {
		w.leaseHolder.release()
		w.buffer = nil
		w.leaseHolder = nil
		w.file = nil
	}
	return nil
}

// Prepare implements ufs.Writer.
func (w *writer) Prepare(ctx context.Context) (string, error) {
	var fingerprint string
	err := w.exchange(ctx, "commit", func() error {
		if w.finished == nil {
			if err := w.send(ctx, true); err != nil {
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
			c, err := w.s.pool.acquire()
			if err != nil {
				return err
			}
			defer c.release()

			st, err = w.publish(ctx, c, o)
			return c.retireIfUnavailable(err)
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
