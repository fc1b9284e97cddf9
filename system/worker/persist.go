package worker

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/prepared"
)

var buggifyRejectPersist = host.NewBuggify("a worker refuses to persist a file")

// Limits on persisting files.
const (
	maxPersistQueue = 1000 // per mount
	// Uploads of small files are limited by latency rather than bandwidth, so persistBatch small
	// files count as one large file toward the limit on concurrent uploads. Together they use no
	// more memory than one part of a multipart upload.
	persistBatch      = 16
	smallPersistBytes = 512 << 10
	// The timeout for uploading a file is persistBase plus the time to transfer the file at the
	// rate persistBytesPerSecond. After a timeout the master resends the command.
	persistBase           = 5 * time.Minute
	persistBytesPerSecond = 1 << 20
)

// persister prepares unpersisted files for their under stores. The leader commits them.
//
// The running map holds each file version from the call of start until the upload's result is
// queued. Further commands for that version are ignored meanwhile, so a worker never uploads one
// version twice concurrently. mu is never held during I/O or logging.
type persister struct {
	w     *Worker
	slots *overload.Bulkhead[uint64] // by mount

	mu      sync.Mutex
	running map[dfs.FileVersion]bool
	queued  map[uint64]int // the entries of running, by mount
	results []*proto.PersistResult
}

func newPersister(w *Worker) *persister {
	return &persister{
		w: w, slots: overload.NewBulkhead[uint64](w.h, int64(w.c.PersistConcurrency)*persistBatch),
		running: map[dfs.FileVersion]bool{}, queued: map[uint64]int{},
	}
}

// start begins to persist a file in the background. It never blocks, because the command loop calls
// it. If too many files are queued, it reports ResourceExhausted in the next heartbeat.
func (p *persister) start(c *proto.WorkerCommand) {
	id := dfs.FileVersion{Inode: dfs.InodeID(c.Inode), Version: c.Version}
	p.mu.Lock()
	again := p.running[id]
	full := p.queued[c.MountId] >= maxPersistQueue || buggifyRejectPersist.Taken(p.w.h)
	if !again && !full {
		p.running[id] = true
		p.queued[c.MountId]++
	}
	p.mu.Unlock()

	switch {
	case again:
	case full:
		p.report(c, 0,
			dfs.Errorf(dfs.ResourceExhausted, "persist", c.UfsPath,
				"%d files are already queued for this store: check that it responds", maxPersistQueue))
	default:
		_ = p.w.group.Go(p.w.ctx, "persist", func() error {
			p.run(c)
			return nil
		})
	}
}

// run waits until the concurrency limit allows another upload, uploads the file and queues the
// result. If the worker is stopping, run reports nothing; the master resends the command after the
// restart.
func (p *persister) run(c *proto.WorkerCommand) {
	slots := int64(persistBatch)
	if c.Length <= smallPersistBytes {
		slots = 1
	}
	if p.slots.Acquire(p.w.ctx, c.MountId, slots) != nil {
		return // The worker is stopping.
	}
	defer p.slots.Release(c.MountId, slots)

	ctx, cancel := p.w.h.WithTimeout(p.w.ctx, persistBase+time.Duration(c.Length/persistBytesPerSecond)*time.Second)
	defer cancel()

	id, err := p.w.persistFile(ctx, c)
	if p.w.ctx.Err() == nil {
		p.report(c, id, err)
	}
}

// report queues an upload's result for the next heartbeat. If maxPendingResults are already queued,
// the oldest result is dropped. Its file then remains unpersisted in block reports, so the master
// resends the PERSIST command.
func (p *persister) report(c *proto.WorkerCommand, prepared uint64, err error) {
	if err != nil {
		p.w.log.Warn("cannot persist a file; the master will retry", "path", c.UfsPath, "inode", c.Inode, "error", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	// The master may send the command again as soon as it has the result.
	if id := (dfs.FileVersion{Inode: dfs.InodeID(c.Inode), Version: c.Version}); p.running[id] {
		delete(p.running, id)
		p.queued[c.MountId]--
	}
	if p.queued[c.MountId] == 0 {
		delete(p.queued, c.MountId)
	}

	if len(p.results) >= maxPendingResults {
		p.results = p.results[1:]
	}

	result := &proto.PersistResult{
		Inode: c.Inode, Version: c.Version, MountId: c.MountId, UfsPath: c.UfsPath, Length: c.Length,
		Properties: c.Properties, Error: rpc.ErrorToProto(err),
	}
	if err == nil {
		result.Prepared = &proto.PreparedWrite{Worker: string(p.w.id), Id: prepared}
	}
	p.results = append(p.results, result)
}

// takeResults removes and returns up to limit of the oldest results, as many as fit into a
// heartbeat. The report loop retains them until a master acknowledges them.
func (p *persister) takeResults(limit int) []*proto.PersistResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := rpc.FittingPrefix(p.results, limit)
	p.results = p.results[len(taken):]
	return taken
}

func (p *persister) hasResults() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.results) > 0
}

// persistFile prepares a whole file for its under store, reading each block locally or from another
// worker, and returns the ID of the prepared write.
func (w *Worker) persistFile(ctx context.Context, c *proto.WorkerCommand) (id uint64, err error) {
	store, err := w.mounts.get(ctx, dfs.MountID(c.MountId))
	if err != nil {
		return 0, err
	}

	properties, _ := dfs.DecodeProperties(c.Properties) // As in dfs.PropertiesIn.
	out, err := ufs.Writable(store).Create(ctx, c.UfsPath, ufs.CreateOptions{Properties: properties})
	if err != nil {
		return 0, dfs.Wrap(err, "persist", c.UfsPath)
	}

	ref := &proto.FileRef{
		Inode: c.Inode, Version: c.Version, Length: c.Length, BlockSize: c.BlockSize, MountId: c.MountId,
		UfsPath: c.UfsPath,
	}
	for offset, n := int64(0), int64(0); offset < c.Length && err == nil; offset += n {
		n, err = w.copyBlock(ctx, out, ref, offset)
	}

	if err == nil {
		id, err = w.data.Prepared.Add(ctx, prepared.Write{
			Writer: out, File: dfs.FileVersion{Inode: dfs.InodeID(c.Inode), Version: c.Version},
			Mount: dfs.MountID(c.MountId), Length: c.Length, Background: true,
		})
	}
	if err != nil {
		out.Abort()
	}
	return id, dfs.Wrap(err, "persist", c.UfsPath)
}

// copyBlock copies from offset to the end of its block and returns the number of bytes written. It
// reads from the local cache as far as possible and the rest from another worker.
func (w *Worker) copyBlock(
	ctx context.Context, out ufs.Writer, ref *proto.FileRef, offset int64,
) (written int64, err error) {
	if ref.BlockSize <= 0 {
		return 0, dfs.Errorf(dfs.InvalidArgument, "persist", ref.UfsPath, "invalid block size %d in the command",
			ref.BlockSize)
	}

	length := min((offset/ref.BlockSize+1)*ref.BlockSize, ref.Length) - offset
	q := fetch.Request{File: ref, Offset: offset, Length: length, CachedOnly: true}
	var refused error
	err = w.fetcher.Read(ctx, q, func(p fetch.Piece) error {
		n, err := out.Write(p.Data)
		written, refused = written+int64(n), err
		return err
	})
	if err == nil || refused != nil || ctx.Err() != nil {
		return written, err
	}
	return w.copyRemote(ctx, out, ref, offset, written, length, err)
}

// copyRemote copies the rest of a block, after the first done bytes, from another worker. Without
// Config.ReadRemote it returns DataLost, which includes the error of the local read.
func (w *Worker) copyRemote(
	ctx context.Context, out io.Writer, ref *proto.FileRef, offset, done, length int64, local error,
) (int64, error) {
	if w.c.ReadRemote == nil {
		return done, dfs.Errorf(dfs.DataLost, "persist", ref.UfsPath, "block %d: not on this worker (%s)",
			offset/ref.BlockSize, dfs.DetailOf(local))
	}

	body, err := w.c.ReadRemote(ctx, ref, offset+done, length-done)
	if err != nil {
		return done, err
	}
	defer func() { _ = body.Close() }()

	n, err := io.Copy(out, io.LimitReader(body, length-done))
	if err == nil && done+n < length {
		err = dfs.Errorf(dfs.Unavailable, "persist", ref.UfsPath,
			"block %d: another worker returned %d of %d bytes: try again", offset/ref.BlockSize, n, length-done)
	}
	return done + n, err
}
