package executor

import (
	"bytes"
	"context"
	"crypto/sha256"
	"iter"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/snapshot"
)

// fresh makes a client call sync metadata from the under store first. Use it before irreversible
// actions.
var fresh = client.WithSyncInterval(0)

// sameBytes compares the checksums of a file and its copy, without filling the cache. It reads the
// copy from the under store, not from workers. A missing copy is a NotFound error.
func (t *attempt) sameBytes(ctx context.Context, s *dfs.FileStatus, copied dfs.Path) (bool, error) {
	have, err := t.c.Stat(ctx, string(copied), fresh)
	if err != nil || have.Length != s.Length {
		return false, err
	}

	source, err := t.checksum(ctx, s, t.openSource)
	if err != nil {
		return false, err
	}

	target, err := t.checksum(ctx, have, jobclient.For(t.c).OpenStored)
	return bytes.Equal(source, target), err
}

// checksum returns the SHA-256 of the version described by s, or an error if the file changes.
// Store fingerprints cannot be used, because they are not comparable between stores.
func (t *attempt) checksum(
	ctx context.Context, s *dfs.FileStatus,
	open func(context.Context, *dfs.FileStatus, ...client.ReadOption) (*client.File, error),
) ([]byte, error) {
	if err := t.limiter.take(ctx, 0, requestsFor(s.Length)); err != nil {
		return nil, err
	}

	f, err := open(ctx, s, client.WithReadType(dfs.ReadNoCache))
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	sum := sha256.New()
	n, err := f.WriteTo(t.limiter.writer(ctx, sum))
	if err == nil && n != s.Length {
		err = dfs.Errorf(dfs.Stale, "verify", string(s.Path), "it changed while it was being read")
	}
	return sum.Sum(nil), err
}

// prune removes the entries in a finished copy job's target that do not exist in the job's source.
// It stops at the first unexpected error, and does not enter other under-store mounts.
func (t *attempt) prune(ctx context.Context) error {
	source, target := dfs.MustPath(t.job.Spec.Paths[0]), dfs.MustPath(t.job.Spec.Target)
	s, err := t.c.Stat(ctx, string(source), fresh)
	if err != nil || !s.IsDir() { // A single file has nothing to prune.
		return err
	}

	if t.job.Counts.GetFound() == 0 {
		// An empty source may just be an unmounted disk, and pruning would then delete the whole
		// target.
		return dfs.Errorf(dfs.InvalidArgument, "prune", string(target),
			"the source %s has no files: if that is correct, remove the target with `forebay fs rm -r`", source)
	}

	ctx, cancel := t.h.WithCancel(ctx)
	defer cancel()

	p := &pruning{t: t, ctx: ctx, cancel: cancel, files: host.NewGroup(t.h, t.files), restoring: s.Snapshot != nil}
	err = p.directory(target)

	if failed := p.files.Wait(context.WithoutCancel(ctx)); failed != nil {
		// Return this failure rather than err, which is only the cancellation that the failure
		// caused.
		return failed
	}
	return err
}

// pruning is one walk over a copy job's target that removes the entries missing from the source.
// Files are checked concurrently, and the first failure stops the walk.
//
// An entry is removed only if the source's under store has returned NotFound for the entry or an
// ancestor, and has then confirmed that the source's root still exists.
type pruning struct {
	t      *attempt
	ctx    context.Context
	cancel context.CancelFunc
	files  *host.Group

	restoring bool // the source is in a dataset snapshot
}

// withRetries retries step up to checkTries times. Without it, a long walk over a flaky store would
// never finish, because each attempt starts over.
func (t *attempt) withRetries(ctx context.Context, step func() error) error {
	for n := 1; ; n++ {
		err := step()
		if err == nil || isPermanent(err) || dfs.IsKind(err, dfs.Stale) || n == checkTries ||
			t.h.Sleep(ctx, filePause<<n) != nil {
			return err
		}
	}
}

// list yields a directory's entries after syncing it, and resumes after transient errors.
func (p *pruning) list(dir dfs.Path) iter.Seq2[*dfs.FileStatus, error] {
	return func(yield func(*dfs.FileStatus, error) bool) {
		last := ""
		err := p.t.withRetries(p.ctx, func() error {
			for e, err := range p.t.c.List(p.ctx, string(dir), fresh, client.WithResumeAfter(last)) {
				if err != nil || !yield(e, nil) {
					return err
				}
				last = e.Name
			}
			return nil
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// directory prunes a directory that exists in both the source and the target. Removing entries
// during the listing is safe, because each page of the listing starts after a name rather than at
// an index.
func (p *pruning) directory(dir dfs.Path) error {
	if err := p.t.limiter.take(p.ctx, 0, 1); err != nil {
		return err
	}

	for e, err := range p.list(dir) {
		if dfs.IsKind(err, dfs.NotFound) {
			// The directory was removed concurrently, or was never created because this is a dry
			// run.
			return nil
		}

		if err != nil {
			return err
		}

		switch {
		case e.MountPoint:
			p.t.warn(string(e.Path) + " was skipped: another store is mounted there")
		case snapshot.IsRoot(e), e.Name == snapshot.DirName && p.restoring: // A dataset snapshot has no such entry.
		case e.IsDir() && e.Path.Contains(dfs.MustPath(p.t.job.Spec.Paths[0])):
			p.t.warn(string(e.Path) + " was skipped: it has the source")
		case e.IsDir():
			extra, err := p.isExtra(e.Path)
			if err == nil && extra {
				err = p.tree(e)
			} else if err == nil {
				err = p.directory(e.Path)
			}
			if err != nil {
				return err
			}
		default:
			err := p.files.Go(p.ctx, "prune-file", func() error {
				extra, err := p.isExtra(e.Path)
				if err == nil && extra {
					err = p.remove(e)
				}
				if err != nil {
					p.cancel()
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// isExtra reports whether the source has no counterpart of a path in the target.
func (p *pruning) isExtra(path dfs.Path) (extra bool, err error) {
	err = p.t.withRetries(p.ctx, func() (err error) {
		extra, err = p.checkSource(path)
		return err
	})
	return extra, err
}

// checkSource makes one attempt to determine whether path is missing from the source. It looks up
// the corresponding source path and then the source's root. The caller retries the two lookups
// together, so that the root is always verified right after the path.
func (p *pruning) checkSource(path dfs.Path) (bool, error) {
	spec := p.t.job.Spec
	from := dfs.MustPath(spec.Paths[0]) + "/" + dfs.Path(dfs.MustPath(spec.Target).Relative(path))
	_, err := p.t.c.Stat(p.ctx, string(from))
	if dfs.IsKind(err, dfs.NotFound) {
		if err := p.t.limiter.take(p.ctx, 0, 2); err != nil {
			// Charge for the lookup below and for the removal that may follow.
			return false, err
		}
		_, err = p.t.c.Stat(p.ctx, string(from), fresh)
	}

	if !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory) {
		return false, err
	}

	// Verify that the source's root still exists. If it was just unmounted or moved, every path
	// would appear to be missing from the source.
	_, err = p.t.c.Stat(p.ctx, spec.Paths[0], fresh)
	return err == nil, err
}

// tree removes a directory that the source lacks. It removes entries one by one, to count them and
// to stop at mounts.
func (p *pruning) tree(dir *dfs.FileStatus) error {
	for e, err := range p.list(dir.Path) {
		if dfs.IsKind(err, dfs.NotFound) {
			return nil
		}
		if err == nil && e.MountPoint {
			p.t.warn(string(e.Path) + " was skipped: another store is mounted there")
			return nil
		}

		if err == nil && e.IsDir() {
			err = p.tree(e)
		} else if err == nil {
			err = p.remove(e)
		}

		if err != nil {
			return err
		}
	}

	var own limits
	err := p.t.withRetries(p.ctx, func() (err error) {
		own, err = p.t.limitsOf(p.ctx, dir.Path)
		return err
	})
	if err != nil {
		return err
	}

	if own != (limits{}) {
		p.t.warn(string(dir.Path) + " was skipped: it has a quota or a share")
		return nil
	}
	return p.remove(dir)
}

// remove removes one entry unless it has changed. An entry that was written concurrently is kept,
// with a warning.
func (p *pruning) remove(e *dfs.FileStatus) error {
	t := p.t
	if t.job.Spec.DryRun {
		t.plan("remove", e.Path)
	} else {
		err := t.withRetries(p.ctx, func() error {
			if e.IsDir() {
				return t.c.Remove(p.ctx, string(e.Path), client.RemoveOptions{DirectoryOnly: true})
			}
			return t.removeVersion(p.ctx, e)
		})

		switch {
		case dfs.IsKind(err, dfs.NotFound):
			return nil
		case dfs.IsKind(err, dfs.Stale), dfs.IsKind(err, dfs.Incomplete), dfs.IsKind(err, dfs.NotEmpty):
			t.warn(string(e.Path) + " was skipped: it was written concurrently, or is not empty")
			return nil
		case err != nil:
			return err
		}
	}

	t.mu.Lock()
	t.counts.Removed++
	t.mu.Unlock()
	return nil
}
