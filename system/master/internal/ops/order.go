package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// maxAwaitingFiles limits the mutations of one under store that wait for uploads without a slot.
const maxAwaitingFiles = 16 * maxBlocking

// earlyRename is the error of a rename that must first wait for queued files. It has changed
// nothing.
type earlyRename struct{ persister.Publication }

func (earlyRename) Error() string { return "the rename must wait for uploads" }

// publicationOfRename returns what the under store publishes when source moves from one path to
// another. A file that is not persisted publishes nothing until its upload.
func publicationOfRename(source *inodestore.Inode, from, to dfs.Path) persister.Publication {
	switch {
	case source.IsDir():
		return persister.Publication{Path: from, Rank: ufs.RankDirectory}
	case source.Type == dfs.TypeFile && source.Persist == dfs.Persisted:
		return persister.Publication{Path: to, Rank: ufs.RankOf(to.Name(), source.Length)}
	}
	return persister.Publication{Path: to, Rank: ufs.RankData}
}

// awaitFilesBeforeWrite waits for the queued files that must precede the write-through op. It does
// not wait for a write that is going to be refused.
func (c *call) awaitFilesBeforeWrite(ctx context.Context, r namespace.Request, op *proto.CompleteFile) error {
	p, _, err := c.State.PathOfVersion(namespace.VersionWritten(op))
	if err != nil {
		return nil
	}

	pub := persister.Publication{Path: p, Rank: ufs.RankOf(p.Name(), op.Length)}
	if !c.Persister.MayPrecedeFiles(pub) {
		return nil
	}
	if _, err := c.Evaluator.CheckComplete(r, p, op); err != nil {
		return nil
	}
	return c.awaitFiles(ctx, r, pub)
}

// awaitFiles waits for the queued files that must precede pub. Meanwhile the client of r is asked
// to keep waiting, and the mutation gives up its slot, so that it does not delay other directories.
func (c *call) awaitFiles(ctx context.Context, r namespace.Request, pub persister.Publication) error {
	c.setAdvancing(r, true)
	defer c.setAdvancing(r, false)

	if run := c.runOf(r); run != nil && c.awaiting.TryAcquire(run.mount, 1) {
		c.slots.Release(run.mount, 1)
		defer func() {
			_ = c.slots.Acquire(context.WithoutCancel(ctx), run.mount, 1) // It cannot fail.
			c.awaiting.Release(run.mount, 1)
		}()
	}
	return c.Persister.AwaitFiles(ctx, pub)
}

// awaitIfOverdue gives the queued file at p time for its upload before it changes again, if it has
// had none for long.
func (c *call) awaitIfOverdue(ctx context.Context, id dfs.InodeID, p dfs.Path) error {
	if !c.Persister.IsOverdue(id) {
		return nil
	}
	if err := c.mayBlock(); err != nil {
		return err
	}
	return dfs.Wrap(c.Persister.AwaitOverdue(ctx, id), "wait for the upload of", string(p))
}

// awaitReplaced is awaitIfOverdue for a rename of one queued file over another.
func (c *call) awaitReplaced(ctx context.Context, from, to dfs.Path) error {
	target, _, _, _ := c.State.Peek(to)
	if target == nil || target.Persist != dfs.ToBePersisted {
		return nil
	}
	if err := c.awaitIfOverdue(ctx, target.ID, to); err != nil {
		return err
	}

	if source, _, _, _ := c.State.Peek(from); source != nil && source.Persist == dfs.ToBePersisted {
		c.Persister.Succeed(target.ID, source.ID)
	}
	return nil
}
