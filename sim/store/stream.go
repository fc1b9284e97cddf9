package store

import (
	"cmp"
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
		if sent := h.s.sent[path]; sent != nil {
			*sent += int64(size)
		}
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
	h    *handle
	ctx  context.Context
	path string
	sink sink
	// symlink is ufs.CreateOptions.Symlink.
	symlink string

	prepared  *node // set by Prepare
	applied   bool  // a commit has taken effect, although the writer may not know that
	uncertain bool  // a commit has failed without a response from the store
	done      bool  // committed or aborted
}

// Write implements io.Writer. After an error it returns the number of bytes accepted, and writing
// may resume from there.
func (w *writer) Write(p []byte) (int, error) {
	if w.prepared != nil || w.done {
		return 0, ufs.ErrWriterState("write", w.path)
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

// Splice implements ufs.Writer. Only a bucket copies ranges of its objects.
func (w *writer) Splice(e ufs.Extent) (bool, error) {
	if !w.h.s.files.bucket || e.Path == "" {
		return false, nil
	}
	if w.prepared != nil || w.done {
		return false, ufs.ErrWriterState("write", w.path)
	}

	data := make([]byte, e.Length)
	err := w.h.request(w.ctx, Open, e.Path, func() error {
		n := w.h.s.files.get(e.Path)
		end := e.Offset + e.Length
		if n == nil || n.fingerprint() != e.Fingerprint || n.size < end || (e.Last && n.size > end) {
			return dfs.Errorf(dfs.Stale, "copy", e.Path, "the object has changed")
		}
		n.fill(data, e.Offset)
		return nil
	})
	if err == nil {
		w.sink.add(data)
	}
	return err == nil, err
}

// Rewrite implements ufs.Writer. A model whose fingerprints come late cannot rewrite, so that both
// kinds of store are simulated.
func (w *writer) Rewrite(p []byte, offset int64) error {
	if w.prepared != nil || w.done {
		return ufs.ErrWriterState("write", w.path)
	}
	if w.h.s.model.LateFingerprints {
		return ufs.ErrCannotRewrite(w.path)
	}
	if err := w.h.transferChunk(w.ctx, "write", w.path, len(p), true); err != nil {
		return err
	}

	data := w.sink.data
	if w.sink.known {
		data = w.sink.id.Bytes(int(w.sink.size))
	}
	copy(data[offset:], p)
	w.sink = sink{}
	w.sink.add(data)
	return nil
}

// Prepare implements ufs.Writer.
func (w *writer) Prepare(ctx context.Context) (string, error) {
	if w.done {
		return "", ufs.ErrWriterState("commit", w.path)
	}

	if w.prepared == nil {
		if err := w.h.request(ctx, Create, w.path, func() error { return nil }); err != nil {
			return "", err
		}

		w.prepared = w.sink.node()
		if w.symlink != "" {
			w.prepared = symlinkObject(w.symlink)
		}
		w.prepared.fingerprintID = w.h.s.files.nextVersion()
		w.sink = sink{}
	}

	if w.h.s.model.LateFingerprints {
		return "", nil
	}
	return w.prepared.fingerprint(), nil
}

// Commit implements ufs.Writer. After a lost response, a further call succeeds if the file is still
// there. Otherwise the outcome stays unknown.
func (w *writer) Commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	o.Path = cmp.Or(o.Path, w.path)
	err := w.commit(ctx, o)
	if err != nil && w.uncertain {
		return ufs.Entry{}, ufs.OutcomeUnknown(err)
	} else if err != nil {
		return ufs.Entry{}, err
	}

	w.done = true
	w.uncertain = false
	_, name := ufs.Split(o.Path)
	return w.prepared.entry(name), nil
}

func (w *writer) commit(ctx context.Context, o ufs.CommitOptions) error {
	s := w.h.s
	if _, err := w.Prepare(ctx); err != nil {
		return err
	}
	if o.Path != w.path && s.model.FixedPaths {
		return ufs.CannotMove(w.path, o.Path)
	}

	unenforced := (s.model.Conditions == Ignored && o.If != ufs.Condition{}) ||
		(s.model.Conditions == MatchPassesMissing && o.If.Fingerprint != "")
	if unenforced && !w.applied {
		if err := w.h.request(ctx, Stat, o.Path, func() error { return s.files.check(o.Path, o.If) }); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return dfs.Wrap(err, "commit", o.Path)
	}

	err := w.h.request(ctx, Commit, o.Path, func() error { return w.apply(o) })
	if kind := dfs.KindOf(err); kind == dfs.Unavailable || kind == dfs.Canceled || kind == dfs.DeadlineExceeded {
		w.uncertain = true
	}
	return err
}

// apply is the store's side of a commit.
func (w *writer) apply(o ufs.CommitOptions) error {
	s := w.h.s
	old := s.files.get(o.Path)
	if w.applied {
		if old == nil || old.fingerprintID != w.prepared.fingerprintID {
			return o.If.Refusal(o.Path)
		}
		return nil
	}

	if s.model.Conditions == Enforced || (s.model.Conditions == MatchPassesMissing && old != nil) {
		if err := s.files.check(o.Path, o.If); err != nil {
			return err
		}
	}

	if err := s.files.canCreate(o.Path); err != nil {
		return err
	}
	if old != nil && !old.hasContent() {
		return ufs.ErrIsSymlink("commit", o.Path)
	}

	n := w.prepared
	n.mode = o.Mode & 0o7777
	n.owner = o.Owner
	n.group = o.Group
	n.modTime = s.clock()
	if old != nil {
		n.mode = old.mode & (0o1777 | n.mode)
		n.owner = old.owner
		n.group = old.group
	}

	err := s.files.put("commit", o.Path, n)
	w.applied = err == nil
	return err
}

// Abort implements ufs.Writer. It does not undo a Commit.
func (w *writer) Abort() {
	w.done = true
	w.sink = sink{}
}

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
