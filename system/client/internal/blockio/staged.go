package blockio

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// stagingFile is a local file with the content of a write. The worker reads the data from it, and
// caches it by taking it over after the commit.
type stagingFile struct {
	path   string
	worker *Worker
	closed bool // the worker no longer reads it
}

// isOpen reports whether the worker reads the file. f may be nil.
func (f *stagingFile) isOpen() bool { return f != nil && !f.closed }

// UseStagingFile implements client.Writer.UseStagingFile. In a larger cluster, most blocks belong
// to other machines.
func (w *Writer) UseStagingFile(path string) {
	core := w.c.core
	if w.o.WriteType != dfs.WriteCacheThrough || w.length > 0 || core.shortCircuit.disk == nil {
		return
	}

	live, err := core.workers.get(w.ctx)
	if err != nil || len(live.Workers()) != 1 {
		return
	}

	ctx, cancel := core.Host.WithTimeout(w.ctx, localTimeout)
	defer cancel()

	worker := live.OnMachine(core.Config.Machine, w.status.File())
	if worker != nil && w.offer(ctx, worker, path) == nil {
		w.staged = &stagingFile{path: path, worker: worker}
	}
}

// ReadsStagingFile implements client.Writer.ReadsStagingFile.
func (w *Writer) ReadsStagingFile() bool { return w.staged.isOpen() }

// WriteStaged implements client.Writer.WriteStaged.
func (w *Writer) WriteStaged(length int64) error {
	if err := w.endPage(); err != nil || length == 0 {
		return err
	}

	err := w.sink.write(w.blockIndex(w.length), chunk{offset: w.length, staged: length})
	w.length += length
	w.c.core.Counters.BytesWritten.Add(length)
	w.err = dfs.Wrap(err, "write", string(w.status.Path))
	return w.err
}

// CloseStagingFile implements client.Writer.CloseStagingFile.
func (w *Writer) CloseStagingFile() error {
	if !w.staged.isOpen() || w.err != nil || w.length == 0 {
		return w.err
	}

	w.staged.closed = true
	w.err = dfs.Wrap(w.sink.(*throughSink).main.closeStagingFile(), "write", string(w.status.Path))
	return w.err
}

// closeStagingFile waits until the worker has read all that it was sent.
func (u *upload) closeStagingFile() error {
	u.drop() // No other stream could read it again.
	if err := u.message(&pb.WriteRequest{CloseStagingFile: true}); err != nil {
		return err
	}

	confirmed := false
	_ = u.stall.during(func() error {
		header, err := u.stream.Header()
		confirmed = len(header.Get(rpc.StagingFileClosed)) > 0
		return err
	})
	if confirmed {
		return nil
	}

	if _, err := u.response(); err != nil {
		return err
	}
	return dfs.Errorf(dfs.Unknown, "write to worker", u.worker.Address, "it has not read the staging file")
}

// HandOver implements client.Writer.HandOver.
func (w *Writer) HandOver(ctx context.Context, path string) error {
	ctx, cancel := w.c.core.Host.WithTimeout(ctx, cacheFillWait)
	defer cancel()

	// The leader renews no token for a write that has ended, but the old one may still be valid.
	w.created = w.c.core.Host.Now()
	return w.offer(ctx, w.staged.worker, path)
}

// offer sends a worker a write that only names a staging file.
func (w *Writer) offer(ctx context.Context, worker *Worker, path string) error {
	u := w.newUploadTo(worker)
	u.ctx, u.header.StagingFile = ctx, path
	defer u.close()

	if err := u.finish(); err != nil {
		return err
	}
	_, err := u.result()
	return err
}
