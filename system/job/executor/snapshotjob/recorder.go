package snapshotjob

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of a recorder.
const (
	batchXattrBytes = 4 << 20
	openBatches     = 8
	chunkWrites     = 32
	// Copies are slow, and those of an interrupted step are made again. So a batch then ends after
	// copyBatchBytes too, and fewer are open.
	copyBatchBytes  = 1 << 30
	openCopyBatches = 2
)

// batchEntries is the number of entries at which a batch is full.
var batchEntries = host.NewLimit("snapshotjob.batchEntries", 2000, 1)

var errSwept = errors.New("a chunk of the unfinished manifest is gone")

// item is an entry on its way into the manifest.
type item struct {
	path   string
	status *dfs.FileStatus      // nil if the entry has vanished
	entry  *proto.ManifestEntry // nil if the entry is left out
	skip   string               // why it is left out
	copied bool
}

type batch struct {
	items                 []*item
	copyBytes, xattrBytes int64
	resolving             *host.Group
}

// recorder resolves batches of entries concurrently, and adds them to the manifest in order. Only
// one goroutine may call its methods.
type recorder struct {
	*creation
	ctx     context.Context
	cancel  context.CancelFunc
	earlier []*proto.DatasetSnapshot // those whose copies can be used again

	filling *batch
	open    []*batch
	builder *manifest.Builder
	writes  *host.Group
	written atomic.Int64 // bytes
}

// newRecorder returns a recorder that continues from the cursor. The caller must stop it.
func (c *creation) newRecorder(ctx context.Context) (_ *recorder, err error) {
	r := &recorder{creation: c, filling: &batch{}, writes: host.NewGroup(c.Host, chunkWrites)}
	r.builder, err = manifest.NewBuilder(c.checkpoint, r.storeChunk)
	if err == nil && c.Spec.Snapshot.Copy {
		r.earlier, err = c.earlierSnapshots(ctx)
	}
	if err != nil {
		return nil, err
	}

	r.ctx, r.cancel = c.Host.WithCancel(ctx)
	return r, nil
}

// stop ends the background work. Any of it that remains has no effect on the cursor.
func (r *recorder) stop() {
	r.cancel()
	for _, b := range r.open {
		_ = b.resolving.Wait(context.Background())
	}
	_ = r.writes.Wait(context.Background())
}

func (r *recorder) storeChunk(c *manifest.Chunk) error {
	r.Totals.ManifestBytes += c.Ref().Size
	return r.writes.Go(r.ctx, "write-manifest-chunk", func() error {
		written, err := r.repo.PutChunk(r.ctx, c)
		if written {
			r.written.Add(c.Ref().Size)
		}
		return err
	})
}

func (r *recorder) add(path string, s *dfs.FileStatus) error {
	b := r.filling
	b.items = append(b.items, &item{path: path, status: s})
	for _, value := range s.Xattr {
		b.xattrBytes += int64(len(value))
	}

	keep := openBatches
	if r.Spec.Snapshot.Copy {
		b.copyBytes += s.Length
		keep = openCopyBatches
	}

	if len(b.items) < batchEntries.On(r.Host) && b.copyBytes < copyBatchBytes && b.xattrBytes < batchXattrBytes {
		return nil
	}
	return r.flush(keep)
}

// flush starts the batch that is being filled, and records the oldest ones until keep are open.
func (r *recorder) flush(keep int) error {
	b := r.filling
	b.resolving = host.NewGroup(r.Host, 0) // Without a limit, Go cannot fail.
	_ = b.resolving.Go(r.ctx, "resolve-snapshot-entries", func() error { return r.resolve(r.ctx, b.items, r.earlier) })
	r.open = append(r.open, b)
	r.filling = &batch{}

	for len(r.open) > keep {
		if err := r.open[0].resolving.Wait(r.ctx); err != nil {
			return err
		}
		for _, it := range r.open[0].items {
			if err := r.record(it); err != nil {
				return err
			}
		}
		r.open = slices.Delete(r.open, 0, 1)
	}
	return nil
}

func (r *recorder) record(it *item) error {
	s := it.status
	if it.skip != "" {
		r.note(&r.Totals.Skipped, it, "is left out, because "+it.skip)
	}
	if it.entry == nil {
		return nil
	}

	if target := s.Symlink(); target == "" {
		narrowAccess(r.Record, s)
	} else if path.IsAbs(target) || strings.HasPrefix(path.Join(path.Dir(it.path), target)+"/", "../") {
		r.note(&r.Totals.LeavingLinks, it, "is a symbolic link that leaves the snapshot, which does not fix its target")
	}

	if it.copied {
		r.Totals.CopiedBytes += s.Length
	}

	if r.Record.Protection == proto.SnapshotProtection_SNAPSHOT_PROTECTION_VERSIONS && it.lacksVersion() {
		r.note(&r.Totals.Unversioned, it, "has no object version, so only --copy-to can protect it")
	}

	if ufs.IsArchiveClass(s.StorageClass) && !r.Spec.Snapshot.Copy {
		r.note(&r.Totals.Archived, it, "is archived in "+s.StorageClass+", and can be read only while it is restored")
	}
	return r.builder.Add(it.path, it.entry)
}

// note counts an entry, and warns of the first few of its sort.
func (r *recorder) note(count *int64, it *item, text string) {
	const maxWarnings = 20
	*count++
	if *count == maxWarnings {
		text += "; further such entries are not named"
	}
	if *count <= maxWarnings {
		r.Warn(string(r.absolute(it.path)) + " " + text)
	}
}

// subdirectories is manifest.Tree.Subdirectories for the entries added so far.
func (r *recorder) subdirectories(dir, after string, n int) ([]string, error) {
	if err := cmp.Or(r.flush(0), r.writes.Wait(r.ctx)); err != nil {
		return nil, err
	}

	var pending []*manifest.Chunk
	fork, err := manifest.NewBuilder(r.builder.Checkpoint(), func(c *manifest.Chunk) error {
		pending = append(pending, c)
		return nil
	})
	if err != nil {
		return nil, err
	}

	root, err := fork.Finish()
	if err != nil {
		return nil, err
	}

	names, err := r.repo.Tree(root, pending...).Subdirectories(r.ctx, dir, after, n)
	if repository.IsDamage(err) {
		return nil, errSwept
	}
	return names, err
}

// finish stores all that was added, and updates the cursor. complete ends the manifest.
func (r *recorder) finish(complete bool) (err error) {
	if err := r.flush(0); err != nil {
		return err
	}

	r.checkpoint = r.builder.Checkpoint()
	if complete {
		r.Phase = describing
		r.checkpoint = nil
		r.Record.Source.Root, err = r.builder.Finish()
	}
	if complete && r.Totals.Unversioned > 0 {
		r.Record.Protection = proto.SnapshotProtection_SNAPSHOT_PROTECTION_NONE
	}

	err = cmp.Or(err, r.writes.Wait(r.ctx))
	r.Totals.NewManifestBytes += r.written.Load()
	return err
}
