package hdfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"sync"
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
	o    ufs.CreateOptions

	mu       sync.Mutex
	buffer   []byte
	streamed bool  // data has been sent that is no longer in buffer
	failure  error // why the write cannot continue
	done     bool

	temp        string           // the absolute name of the temporary file, or "" if there is none
	leaseHolder *client          // holds the temporary file's HDFS lease; nil once the file is closed
	file        *hdfs.FileWriter // nil once the temporary file is closed
	finished    *hdfs.FileStatus // of the closed temporary file
}

// Create implements ufs.Store. The temporary file has mode 0600 until Commit.
func (s *Store) Create(ctx context.Context, p string, o ufs.CreateOptions) (ufs.Writer, error) {
	w := &writer{s: s, ctx: ctx, path: p, o: o}
	err := s.do(ctx, "create", p, func(c *client) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		old, err := w.replaced(c)
		if err == nil && old == nil && !ufs.IsStaged(p) { // The master creates the parents of a staged file.
			err = s.makeParents(c, p)
		}
		if err != nil || w.done {
			return err
		}
		return w.createTemp()
	})
	if err != nil {
		w.Abort()
		return nil, err
	}
	return w, nil
}

// replaced returns the file that the write would replace, or nil if the name is free.
func (w *writer) replaced(c *client) (*hdfs.FileStatus, error) {
	old, err := c.stat(w.s.name(w.path))
	switch {
	case isAbsent(err):
		return nil, nil
	case err != nil:
		return nil, err
	case w.o.Exclusive:
		return nil, os.ErrExist
	case isDir(old):
		return nil, dfs.Errorf(dfs.IsDirectory, "", "", "a directory has that name")
	}
	return old, nil
}

func (w *writer) createTemp() (err error) {
	s := w.s
	w.leaseHolder, err = s.pool.acquire()
	if err != nil {
		return err
	}

	w.temp = path.Join(path.Dir(s.name(w.path)),
		fmt.Sprintf("%s%d-%d-%08x", ufs.TempPrefix, os.Getpid(), s.h.Now().UnixNano(), s.h.Rand().Uint32()))
	w.file, err = w.leaseHolder.CreateFile(w.temp,
		int(cmp.Or(s.replication, int64(w.leaseHolder.defaults.Replication))),
		cmp.Or(s.blockSize, w.leaseHolder.defaults.BlockSize), 0o600)
	if err != nil {
		return w.leaseHolder.retireIfUnavailable(err)
	}

	st, err := w.leaseHolder.stat(w.temp)
	if err == nil && st.GetEcPolicy() != nil {
		return errErasureCoded
	}
	return err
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
	w.mu.Unlock()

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

// Commit implements ufs.Writer.
func (w *writer) Commit(ctx context.Context) (ufs.Entry, error) {
	var st *hdfs.FileStatus
	err := w.exchange(ctx, "commit", func() error {
		if w.finished == nil {
			if err := w.send(ctx, true); err != nil {
				return err
			}
		}

		c, err := w.s.pool.acquire()
		if err != nil {
			return err
		}
		defer c.release()

		st, err = w.publish(c)
		w.done = err == nil
		return c.retireIfUnavailable(err)
	})
	if err != nil {
		return ufs.Entry{}, err
	}

	_, name := ufs.Split(w.path)
	return entryOf(name, st), nil
}

// publish sets the attributes of the closed temporary file, and renames it. It can be repeated
// after an error, because it recognizes the file by its ID.
func (w *writer) publish(c *client) (*hdfs.FileStatus, error) {
	name := w.s.name(w.path)
	old, err := c.stat(name)
	switch {
	case err == nil && old.GetFileId() == w.finished.GetFileId():
		return old, nil
	case err == nil && w.o.Exclusive:
		err = os.ErrExist
	case err == nil && isDir(old):
		err = dfs.Errorf(dfs.IsDirectory, "", "", "a directory has that name")
	case err == nil:
		err = c.keepAttributes(name, old, w.temp)
	}

	if isAbsent(err) { // Another program may just have replaced or removed the old file.
		a := ufs.Attributes{Mode: w.o.Mode, Owner: w.o.Owner, Group: w.o.Group}
		if err = c.Chmod(w.temp, os.FileMode(modeOr(a, 0o644))); err == nil {
			err = c.chownIfPermitted(w.temp, a.Owner, a.Group)
		}
	}

	var st *hdfs.FileStatus
	if err == nil {
		st, err = c.stat(w.temp)
	}
	if err != nil {
		return nil, err
	}
	return st, c.rename(w.temp, name, !w.o.Exclusive)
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
