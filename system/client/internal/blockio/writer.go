package blockio

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// abandonTimeout limits how long an aborting Writer waits for AbandonFile.
const abandonTimeout = 5 * time.Second

// commitTimeouts is how many times Config.Timeout the commit of a write-through may take. It
// includes sending the whole of a small object to the under store.
const commitTimeouts = 4

// maxPrepares limits how often the data of a write-through is sent after workers have lost it.
const maxPrepares = 3

// Writer implements client.Writer.
type Writer struct {
	c       *Client
	ctx     context.Context
	cancel  context.CancelFunc
	o       Options
	status  *dfs.FileStatus
	ref     *pb.FileRef
	created time.Time // when the token in ref was issued
	sink    sink
	staged  *stagingFile // nil unless UseStagingFile has succeeded

	spliced   int64 // bytes that were sent as sources
	unwritten int64 // those of them that are zeros or come from the previous version
	xattrs    map[string][]byte
	kept      []byte // the encoded properties that the file keeps, unless o has others
	claimName bool

	page                     *rpc.PageBuffer // the page being filled, or nil
	filled                   int             // bytes in page
	length                   int64           // bytes written, including those in page
	blocks                   map[uint32][]string
	prepared                 *pb.PreparedWrite // of a write-through, after sink.commit
	baseModTime, writtenTime int64             // see SetBuffered
	err                      error             // the first error, which all later calls return
	done                     bool
}

// Create starts a new version of the file at path.
func (c *Client) Create(ctx context.Context, path dfs.Path, o Options) (*Writer, error) {
	if _, err := dfs.DecodeProperties(o.Properties); err != nil {
		return nil, dfs.Wrap(err, "create", string(path))
	}

	stored, err := o.storedSources()
	if err != nil {
		return nil, err
	}
	if stored && o.WriteType == dfs.WriteAsyncThrough {
		o.WriteType = dfs.WriteCacheThrough // The under store copies the sources faster than the workers could.
	}

	result, err := c.Mutate(ctx, "create", string(path), o.CreateOperation(path, false), session.Batched)
	if err != nil {
		return nil, err
	}

	status, err := session.StatusOf(result, "create", path)
	if err != nil {
		return nil, err
	}

	w := &Writer{c: c, o: o, status: status, ref: RefOf(status), blocks: make(map[uint32][]string)}
	w.kept = result.Properties
	w.claimName = result.ClaimName
	w.created = c.core.Host.Now()
	w.ctx, w.cancel = c.core.Host.WithCancel(ctx)
	w.sink = w.newSink()
	for _, part := range o.Completion.GetParts() {
		w.length += part.Length
	}

	for _, source := range o.Sources {
		if err := w.WriteSource(source); err != nil {
			w.Abort()
			return nil, err
		}
	}
	return w, nil
}

// CreateOperation returns the CreateFile operation for these options.
func (o *Options) CreateOperation(path dfs.Path, empty bool) *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_CreateFile{CreateFile: &pb.CreateFile{
		Path: string(path), BlockSize: o.BlockSize, Mode: o.Mode, Overwrite: o.Overwrite,
		Recursive: o.Parents, ImplicitParents: o.ImplicitParents, Empty: empty, Atomic: o.Atomic,
		Readable: o.Readable, Provisional: o.Provisional, Umask: o.Umask, ExactMode: o.ExactMode,
		WriteType: pb.WriteType(o.WriteType), ReplicationMin: o.MinReplicas, ReplicationMax: o.MaxReplicas,
		ReplicationDurable: o.DurableReplicas,
		Symlink:            o.Symlink, Special: o.Special,
		IfInode: uint64(o.IfVersion.Inode), IfVersion: o.IfVersion.Version, NoTakeover: o.NoTakeover,
	}}}
}

// Status returns the file's status at creation. After Close it has the final ID, version and
// fingerprint.
func (w *Writer) Status() *dfs.FileStatus { return w.status }

// MustClaimName returns pb.Result.claim_name for the creation of the file.
func (w *Writer) MustClaimName() bool { return w.claimName }

// SetBuffered implements client.Writer.SetBuffered.
func (w *Writer) SetBuffered(modTime, baseModTime, written time.Time) {
	w.o.ModTime = modTime
	w.baseModTime = dfs.UnixNanos(baseModTime)
	w.writtenTime = dfs.UnixNanos(written)
}

// SetContentXattrs implements client.Writer.SetContentXattrs.
func (w *Writer) SetContentXattrs(xattrs map[string][]byte) { w.xattrs = xattrs }

// Length returns the number of bytes written so far.
func (w *Writer) Length() int64 { return w.length }

func (w *Writer) block(index uint32) dfs.BlockID {
	return dfs.BlockID{File: w.status.File(), Index: index}
}

func (w *Writer) blockSize() int64 {
	if w.status.BlockSize > 0 {
		return w.status.BlockSize
	}
	return dfs.DefaultBlockSizeBytes
}

func (w *Writer) blockIndex(offset int64) uint32 { return uint32(offset / w.blockSize()) }

// located records that a worker has acknowledged a whole block.
func (w *Writer) located(index uint32, id dfs.WorkerID) {
	w.blocks[index] = append(w.blocks[index], string(id))
}

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (n int, err error) {
	for n < len(p) {
		space, err := w.space()
		if err != nil {
			return n, err
		}
		copied := copy(space, p[n:])
		n += copied
		if err := w.advance(copied); err != nil {
			return n, err
		}
	}
	return n, w.err
}

// ReadFrom implements io.ReaderFrom.
func (w *Writer) ReadFrom(r io.Reader) (total int64, err error) {
	const maxEmptyReads = 100 // as in package bufio
	for empty := 0; empty < maxEmptyReads; empty++ {
		space, err := w.space()
		if err != nil {
			return total, err
		}

		n, readErr := r.Read(space)
		total += int64(n)
		if err := w.advance(n); err != nil {
			return total, err
		}
		if errors.Is(readErr, io.EOF) {
			return total, nil
		}
		if readErr != nil {
			return total, readErr
		}
		if n > 0 {
			empty = 0
		}
	}
	return total, io.ErrNoProgress
}

// space returns the free part of the current page, starting a new page if necessary.
func (w *Writer) space() ([]byte, error) {
	switch {
	case w.err != nil:
		return nil, w.err
	case w.done:
		return nil, dfs.Errorf(dfs.InvalidArgument, "write", string(w.status.Path), "the file is closed")
	}

	if w.page == nil {
		size := int64(dfs.PageSizeBytes)
		// Pages are aligned and never cross a block.
		size = min(size-w.length%size, w.blockSize()-w.length%w.blockSize())
		w.page = rpc.NewPageBuffer(int(size))
	}
	return w.page.Bytes()[w.filled:], nil
}

// advance records that n bytes of space were filled, and sends the page when it is full.
func (w *Writer) advance(n int) error {
	w.filled += n
	w.length += int64(n)
	if w.filled < len(w.page.Bytes()) {
		return nil
	}
	return w.flush()
}

// flush sends and frees the current page.
func (w *Writer) flush() error {
	if w.filled == 0 {
		return nil
	}

	w.page.Truncate(w.filled)
	offset := w.length - int64(w.filled)
	err := w.sink.write(w.blockIndex(offset), newChunk(offset, w.page))
	w.c.core.Counters.BytesWritten.Add(int64(w.filled))
	w.page.Free()
	w.page, w.filled = nil, 0
	if err != nil {
		w.err = dfs.Wrap(err, "write", string(w.status.Path))
	}
	return w.err
}

// Rewrite implements client.Writer.Rewrite.
func (w *Writer) Rewrite(r io.ReaderAt, start, end int64) error {
	if w.err != nil || w.done {
		_, err := w.space() // It says why.
		return err
	}

	through, ok := w.sink.(*throughSink)
	if !ok || !through.mayRewrite(start, end) {
		return dfs.Errorf(dfs.UnsupportedFeature, "rewrite", string(w.status.Path),
			"workers have stored those bytes already: write the file again")
	}

	if w.staged.isOpen() {
		w.err = dfs.Wrap(through.main.send(chunk{offset: start, staged: end - start, rewrite: true}), "rewrite",
			string(w.status.Path))
		return w.err
	}

	for offset := start; offset < end && w.err == nil; offset += dfs.PageSizeBytes {
		w.err = dfs.Wrap(w.rewritePage(through, r, offset, end), "rewrite", string(w.status.Path))
	}
	return w.err
}

// rewritePage sends the page at offset again, up to end. Its last bytes may not have been sent yet.
func (w *Writer) rewritePage(through *throughSink, r io.ReaderAt, offset, end int64) error {
	end = min(end, offset+dfs.PageSizeBytes)
	sent := w.length - int64(w.filled)
	if end > sent {
		from := max(offset, sent)
		unsent := w.page.Bytes()[from-sent : end-sent]
		if _, err := io.ReadFull(io.NewSectionReader(r, from, end-from), unsent); err != nil {
			return err
		}
		end = sent
	}

	if end <= offset {
		return nil
	}

	page := rpc.NewPageBuffer(int(end - offset))
	defer page.Free()
	if _, err := io.ReadFull(io.NewSectionReader(r, offset, end-offset), page.Bytes()); err != nil {
		return err
	}

	piece := newChunk(offset, page)
	piece.rewrite = true
	return through.main.send(piece)
}

// Close commits the file, or abandons it on failure.
func (w *Writer) Close() error {
	if w.done {
		return w.err
	}
	if w.err == nil {
		w.err = w.commit()
	}
	w.end(w.err != nil)
	return w.err
}

// Abort abandons the file. It does nothing after Close.
func (w *Writer) Abort() {
	if w.done {
		return
	}
	w.err = dfs.Errorf(dfs.Canceled, "write", string(w.status.Path), "the writer was aborted")
	w.end(true)
}

// commit waits until the data is stored, and then completes the file. If the worker that prepared a
// write-through loses it meanwhile, commit sends the data again while it still has it.
func (w *Writer) commit() error {
	err := w.flush()
	if err == nil {
		err = w.sink.commit()
	}

	for attempt := 1; err == nil; attempt++ {
		err = w.complete()
		through, ok := w.sink.(*throughSink)
		if !ok || !dfs.IsKind(err, dfs.DataLost) || attempt == maxPrepares {
			return err
		}
		err = through.prepareAgain(err)
	}
	return dfs.Wrap(err, "write", string(w.status.Path))
}

// complete sends CompleteFile, which makes the file visible.
func (w *Writer) complete() error {
	complete := &pb.CompleteFile{
		Inode: uint64(w.status.ID), Version: w.status.Version, Length: w.length, Prepared: w.prepared,
		WriteType: pb.WriteType(w.o.WriteType), Path: string(w.status.Path),
		Conditional: w.o.IfVersion.Inode != 0 || w.o.Readable,
		BaseModTime: w.baseModTime, WrittenTime: w.writtenTime, Xattrs: w.xattrs,
	}

	if w.o.Properties != nil {
		complete.Xattrs = map[string][]byte{dfs.PropertiesXattr: w.o.Properties}
		maps.Copy(complete.Xattrs, w.xattrs)
	}

	if !w.o.ModTime.IsZero() {
		complete.ModTime = new(dfs.UnixNanos(w.o.ModTime))
	}

	for _, index := range slices.Sorted(maps.Keys(w.blocks)) {
		complete.Blocks = append(complete.Blocks, &pb.BlockLocations{Index: index, Workers: w.blocks[index]})
	}

	ctx, route := w.ctx, session.Batched
	if w.prepared != nil {
		// The commit waits for the under store, and must not hold up a batch. Some stores copy the
		// parts of a large object then, so allow more time.
		route = session.Unary
		if created := w.c.core.Sessions[session.Batched].Current(); created != nil {
			complete.CreateSession = created.ID
		}
		ctx = session.WithOperationTimeout(ctx, commitTimeouts*w.c.core.Config.Timeout+ufs.CommitTime(w.length))
	}

	result, err := w.c.Mutate(ctx, "complete", complete.Path,
		&pb.Operation{Kind: &pb.Operation_CompleteFile{CompleteFile: complete}}, route)
	if err != nil {
		return err
	}

	if completed := rpc.StatusFromProto(result.Status); completed != nil {
		renamed := completed.File() != w.status.File() // An atomic write has lost a race for its version.
		if renamed {
			clear(w.blocks)
		}
		w.status.ID = completed.ID
		w.status.Version = completed.Version
		w.status.Fingerprint = completed.Fingerprint
		// What S3 has copied from other files is not worth a download.
		copied := w.spliced > w.unwritten && completed.ObjectStore == "s3"
		if renamed || (w.spliced > 0 && w.unwritten <= dfs.MaxCarriedBytes && w.staged == nil && !copied) {
			w.fillCache(completed)
		}
	}
	return nil
}

// end releases all resources and then, if abandon is set, sends AbandonFile. The request has its
// own timeout, because the Writer's context may have ended.
func (w *Writer) end(abandon bool) {
	w.done = true
	w.sink.abort()
	w.page.Free()
	w.page = nil
	w.cancel()
	if !abandon {
		return
	}

	ctx, cancel := w.c.core.Host.WithTimeout(context.WithoutCancel(w.ctx), abandonTimeout)
	defer cancel()

	_ = abandonRequest{c: w.c, path: w.status.Path, file: w.status.File()}.deliver(ctx) // The caller has an error.
}

// maxAbandonRetries limits the AbandonFile requests that are retried in the background at a time.
// Beyond the limit, a file stays incomplete until it is removed or the session ends.
const maxAbandonRetries = 1024

// abandonRequest abandons an incomplete version. The master rejects it if the version was
// completed.
type abandonRequest struct {
	c    *Client
	path dfs.Path
	file dfs.FileVersion
}

// deliver sends the request, and returns the result of that attempt. If no leader has responded, it
// goes on in the background.
func (f abandonRequest) deliver(ctx context.Context) error {
	responded, err := f.send(ctx)
	if !responded {
		f.retryInBackground()
	}
	return err
}

// send sends AbandonFile, and reports whether a leader has responded, even with an error.
func (f abandonRequest) send(ctx context.Context) (responded bool, err error) {
	_, err = f.c.Mutate(ctx, "abandon", string(f.path), &pb.Operation{Kind: &pb.Operation_AbandonFile{
		AbandonFile: &pb.AbandonFile{Inode: uint64(f.file.Inode), Version: f.file.Version},
	}}, session.Batched)
	return !dfs.IsKind(err, dfs.DeadlineExceeded) && !dfs.KindOf(err).Retryable(), err
}

// retryInBackground resends the request until a leader responds or the client closes. Without it,
// the master would discard the incomplete file only when the session ends, and the session of a
// FUSE mount may last indefinitely.
func (f abandonRequest) retryInBackground() {
	core := f.c.core
	if !core.abandonRetries.TryAcquire(1) {
		return
	}
	core.Host.Go("abandon-file", func() {
		defer core.abandonRetries.Release(1)
		for sent := false; !sent && core.Host.Sleep(core.Context, abandonTimeout) == nil; {
			sent, _ = f.send(core.Context)
		}
	})
}
