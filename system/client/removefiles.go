package client

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

const (
	// maxBatchPathBytes keeps a batch of long paths small enough for the journal.
	maxBatchPathBytes = 256 << 10
	// concurrentRemovals is the number of files outside batches that are removed at a time.
	concurrentRemovals = 32
)

// RemoveFiles removes files whose statuses the caller has just got, and returns an error or nil for
// each. It is like Remove for each of them, but an object store gets one request for up to 1,000.
func (c *Client) RemoveFiles(ctx context.Context, files []*dfs.FileStatus) []error {
	r := &removal{c: c, files: files, errs: make([]error, len(files)), settled: make([]bool, len(files))}
	r.sent = make([]bool, len(files))
	for _, batch := range batchesOf(files) {
		r.removeBatch(ctx, batch)
	}

	group := host.NewGroup(c.p.View.Conn.Host, concurrentRemovals)
	for i := range files {
		if r.settled[i] {
			continue
		}
		if err := group.Go(ctx, "remove", func() error { r.errs[i] = r.removeOne(ctx, i); return nil }); err != nil {
			r.errs[i] = dfs.Wrap(err, "remove", string(files[i].Path))
		}
	}

	_ = group.Wait(context.WithoutCancel(ctx)) // The errors are in errs.
	return r.errs
}

// removal is a call of RemoveFiles. Its slices have an element for each file.
type removal struct {
	c       *Client
	files   []*dfs.FileStatus
	errs    []error
	sent    []bool // a batch may have removed the file
	settled []bool // its error is final
}

// batchesOf returns the indexes of the files that can share a request.
func batchesOf(files []*dfs.FileStatus) (batches [][]int) {
	var mount dfs.MountID
	var pathBytes int
	seen := map[dfs.Path]bool{}
	for i, s := range files {
		if s.Persist != dfs.Persisted || s.IsDir() || s.Snapshot != nil || seen[s.Path] {
			continue
		}

		seen[s.Path] = true
		pathBytes += len(s.Path)
		full := len(batches) == 0 || len(batches[len(batches)-1]) == ufs.RemoveBatchFiles
		if full || s.MountID != mount || pathBytes > maxBatchPathBytes {
			batches, mount, pathBytes = append(batches, nil), s.MountID, len(s.Path)
		}
		batches[len(batches)-1] = append(batches[len(batches)-1], i)
	}
	return slices.DeleteFunc(batches, func(batch []int) bool { return len(batch) == 1 })
}

// removeBatch sends the files with the given indexes in one request. That settles them if it removes
// all, or if nobody knows what it has done.
func (r *removal) removeBatch(ctx context.Context, batch []int) {
	dir := r.files[batch[0]].Path.Parent()
	op := &pb.RemoveFiles{}
	for _, i := range batch {
		s := r.files[i]
		for !dir.Contains(s.Path.Parent()) {
			dir = dir.Parent()
		}
		op.Files = append(op.Files,
			&pb.RemovedFile{Path: string(s.Path), Inode: uint64(s.File().Inode), Version: s.File().Version})
	}
	op.Path = string(dir)

	result, err := r.c.p.View.Mutate(ctx, "remove", op.Path,
		&pb.Operation{Kind: &pb.Operation_RemoveFiles{RemoveFiles: op}}, session.Unary)
	kind := dfs.KindOf(err)
	unknown := err != nil && (kind == dfs.Unknown || kind == dfs.DeadlineExceeded || ufs.IsOutage(err))
	for _, i := range batch {
		r.sent[i] = true
		if unknown || result.GetFilesAffected() == int64(len(batch)) {
			r.errs[i], r.settled[i] = err, true
		}
	}
}

// removeOne removes the file with the index i by a request of its own, unless a batch has done so.
func (r *removal) removeOne(ctx context.Context, i int) error {
	s := r.files[i]
	if r.sent[i] {
		now, err := r.c.Stat(ctx, string(s.Path), WithoutSync())
		if dfs.IsKind(err, dfs.NotFound) || (err == nil && now.ID != s.ID) {
			return nil
		}
	}
	return r.c.Remove(ctx, string(s.Path), RemoveOptions{FileOnly: true})
}
