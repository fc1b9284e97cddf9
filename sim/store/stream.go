package store

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// chunkBytes is the unit in which streams share bandwidth.
const chunkBytes = 1 << 20

// transferChunk waits for size bytes to be transferred. The whole chunk fails in an outage, in a
// partition, or at random.
func (h *handle) transferChunk(ctx context.Context, op, path string, size int, to bool) error {
	if h.n == nil {
		return nil
	}
	if err := h.checkReachable(ctx, op, path); err != nil {
		return err
	}
	if err := h.wait(ctx, h.s.transfer(h.n, size, to)); err != nil {
		return dfs.Wrap(err, op, path)
	}
	if h.s.breaks(size) || h.s.faults.Down {
		h.s.counts.Errors++
		return dfs.Errorf(dfs.Unavailable, op, path, "the stream broke: resume at the last offset")
	}

	if to {
		h.s.counts.WrittenBytes += uint64(size)
	} else {
		h.s.counts.ReadBytes += uint64(size)
	}
	return nil
}

// reader reads one version of a file. It is not safe for concurrent use.
type reader struct {
	h       *handle
	ctx     context.Context
	path    string
	n       *node
	at, end int64
}

// Read implements io.Reader. It reads at most one chunk.
func (r *reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if r.at >= r.end {
		return 0, io.EOF
	}

	p = p[:min(int64(len(p)), r.end-r.at, chunkBytes)]
	if err := r.h.transferChunk(r.ctx, "read", r.path, len(p), false); err != nil {
		return 0, err
	}

	r.n.fill(p, r.at)
	r.at += int64(len(p))
	return len(p), nil
}

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.n.fingerprint() }

// Close implements io.Closer.
func (r *reader) Close() error { return nil }

// writer buffers one file until Commit. It is not safe for concurrent use.
type writer struct {
	ufs.NoSplice
	h       *handle
	ctx     context.Context
	path    string
	o       ufs.CreateOptions
	sink    sink
	done    *node // set by Commit
	aborted bool  // set by Abort
}

// Write implements io.Writer. After an error it returns the number of bytes accepted, and writing
// may resume from there.
func (w *writer) Write(p []byte) (int, error) {
	if w.done != nil || w.aborted {
		return 0, dfs.Errorf(dfs.InvalidArgument, "write", w.path, "the writer is already committed or aborted")
	}

	taken := 0
	for taken < len(p) {
		next := p[taken:min(taken+chunkBytes, len(p))]
		if err := w.h.transferChunk(w.ctx, "write", w.path, len(next), true); err != nil {
			return taken, err
		}
		w.sink.add(next)
		taken += len(next)
	}
	return taken, nil
}

// Commit implements ufs.Writer. If the response is lost, a second call returns the entry that the
// first one created.
func (w *writer) Commit(ctx context.Context) (e ufs.Entry, err error) {
	lost := w.done != nil
	if w.aborted {
		return ufs.Entry{}, dfs.Errorf(dfs.InvalidArgument, "commit", w.path,
			"the writer is already committed or aborted")
	}

	err = w.h.request(ctx, Commit, w.path, func() error {
		if !lost {
			if err := w.h.s.files.checkReplace("commit", w.path, w.o); err != nil {
				return err
			}

			n := w.sink.node()
			n.mode, n.owner, n.group, n.modTime = w.o.Mode&0o7777, w.o.Owner, w.o.Group, w.h.s.clock()
			if old := w.h.s.files.get(w.path); old != nil {
				n.mode = old.mode & (0o1777 | n.mode)
				n.owner = old.owner
				n.group = old.group
			}

			if err := w.h.s.files.put("commit", w.path, n); err != nil {
				return err
			}
			w.done = n
		}

		_, name := ufs.Split(w.path)
		e = w.done.entry(name)
		return nil
	})
	if err != nil {
		return ufs.Entry{}, err
	}
	return e, nil
}

// Abort implements ufs.Writer. It does not undo a Commit.
func (w *writer) Abort() { w.aborted, w.sink = true, sink{} }

// sink accumulates the data written to a file. As long as the bytes equal the output of a
// content.ID, it stores only that ID, to save memory.
type sink struct {
	id    content.ID
	size  int64
	known bool // all bytes so far match id
	plain bool // the bytes are stored in data
	// data holds all bytes if plain is set. Otherwise it buffers the first bytes, until there are
	// enough to derive id.
	data []byte
}

// add appends p. At the first byte that does not match the content ID, it regenerates the earlier
// bytes and switches to storing them.
func (k *sink) add(p []byte) {
	switch {
	case k.plain:
		k.data = append(k.data, p...)
	case !k.known:
		k.data = append(k.data, p...)
		if id, ok := content.FromPrefix(k.data); ok {
			k.id = id
			k.known = id.FirstMismatch(k.data, 0) < 0
			if k.known {
				k.data = nil
			} else {
				k.plain = true
			}
		}
	case k.id.FirstMismatch(p, k.size) >= 0:
		k.data = append(k.id.Bytes(int(k.size)), p...)
		k.plain, k.known = true, false
	}
	k.size += int64(len(p))
}

// node returns a file node with a copy of the written data.
func (k *sink) node() *node {
	n := &node{id: k.id, size: k.size}
	if !k.known {
		n.data = append([]byte{}, k.data...)
	}
	return n
}
