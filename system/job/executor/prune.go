package executor

import (
	"bytes"
	"context"
	"crypto/sha256"
	"iter"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// fresh has the under store itself answer.
// It is for whatever cannot be undone, such as a removal, and must not rest on what the cluster remembers of a store that others write to.
var fresh = client.WithSyncInterval(0)

// sameBytes reads a file and its copy whole, and compares their checksums.
// Reading leaves the workers' caches as they are. Lengths are compared first, since they cost nothing.
// Both sides are charged to the job's budget like any reading. A copy that is gone is an error, NotFound, and not a difference.
//
// Of the copy it is the store's bytes that have to be right, whatever workers hold of it.
func (t *try) sameBytes(ctx context.Context, s *dfs.FileStatus, copied dfs.Path) (bool, error) {
	have, err := t.c.Stat(ctx, copied, fresh)
	if err == nil {
		have, err = t.c.Content(ctx, have, fresh)
	}
	if err != nil || have.Length != s.Length {
		return false, err
	}
	source, err := t.checksum(ctx, s, t.c.OpenStatus)
	if err != nil {
		return false, err
	}
	target, err := t.checksum(ctx, have, t.c.OpenStored)
	return bytes.Equal(source, target), err
}

// checksum reads the version that s tells of. A file that changes meanwhile is an error, and never a mixture.
// It is computed here and not by the store: fingerprints of two stores cannot be compared, and an S3 store's depends on how a file was uploaded.
func (t *try) checksum(ctx context.Context, s *dfs.FileStatus, open func(context.Context, *dfs.FileStatus, ...client.Option) (*client.File, error)) ([]byte, error) {
	if err := t.budget.take(ctx, 0, requestsFor(s.Length)); err != nil {
		return nil, err
	}
	f, err := open(ctx, s, client.WithReadType(dfs.ReadNoCache))
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // only read from
	sum := sha256.New()
	n, err := f.WriteTo(t.budget.writer(ctx, sum))
	if err == nil && n != s.Length {
		err = dfs.Errorf(dfs.Stale, "verify", string(s.Path), "it changed while it was being read")
	}
	return sum.Sum(nil), err
}

// prune removes what the target of a copy has and its source has not. The copy is complete by then. Each entry goes only when the
// source's own store has just said that there is no such thing; any other answer ends the step, and what is left stays. What lies in
// further mounts below the target is not touched.
func (t *try) prune(ctx context.Context) error {
	source, target := dfs.MustPath(t.job.Spec.Paths[0]), dfs.MustPath(t.job.Spec.Target)
	s, err := t.c.Stat(ctx, source, fresh)
	if err != nil || !s.IsDir() { // a file's copy is all that there is to it
		return err
	}
	if t.job.Counts.GetFound() == 0 { // as a store looks whose disk is not mounted
		return dfs.Errorf(dfs.InvalidArgument, "remove what the source has not", string(target),
			"the source %s has no files at all: if that is right, remove the target with `forebay fs rm -r`", source)
	}
	ctx, cancel := t.h.WithCancel(ctx)
	defer cancel()
	p := &pruning{t: t, ctx: ctx, cancel: cancel, files: host.NewGroup(t.h, t.files)}
	err = p.directory(target)
	if failed := p.files.Wait(context.WithoutCancel(ctx)); failed != nil { // each ends with ctx; the first failure has ended the walk
		return failed
	}
	return err
}

// pruning is one walk over a target.
// Files are looked at concurrently, since each takes a question or two to the source's store; directories by the walk
// alone, in order. The first file that fails ends the walk: what is left is removed by the next try, or stays.
// INV: nothing is removed unless the source's store has answered NotFound for it, or for a directory above it, and has answered for the job's root after that.
type pruning struct {
	t      *try
	ctx    context.Context
	cancel context.CancelFunc
	files  *host.Group
}

// insist tries one step as often as a check does, and for the same reason: the task's next try begins the walk anew, and with a store
// that fails now and then none would come to its end.
func (t *try) insist(ctx context.Context, step func() error) error {
	for n := 1; ; n++ {
		err := step()
		if err == nil || lasting(err) || dfs.IsKind(err, dfs.Stale) || n == checkTries || t.h.Sleep(ctx, filePause<<n) != nil {
			return err
		}
	}
}

// list yields what the under store has in a directory. After a failure it goes on behind the last entry.
func (p *pruning) list(dir dfs.Path) iter.Seq2[*dfs.FileStatus, error] {
	return func(yield func(*dfs.FileStatus, error) bool) {
		last := ""
		err := p.t.insist(p.ctx, func() error {
			for e, err := range p.t.c.List(p.ctx, dir, fresh, client.WithStartAfter(last)) {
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

// directory prunes what lies in a directory that both sides have.
// The listing goes on while its entries are removed. That is safe, since a page is asked for by the name before it and not by a number.
func (p *pruning) directory(dir dfs.Path) error {
	if err := p.t.budget.take(p.ctx, 0, 1); err != nil {
		return err
	}
	for e, err := range p.list(dir) {
		if dfs.IsKind(err, dfs.NotFound) { // of a dry run, or removed meanwhile
			return nil
		}
		if err != nil {
			return err
		}
		switch {
		case e.MountPoint:
			p.t.warn(string(e.Path) + " is left alone: another store is mounted there")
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

// isExtra tells whether the source has nothing for a path of the target. What the masters know is asked first, since it mostly has.
// A source that has a file where the target has a directory (NotDirectory) has nothing below it either.
func (p *pruning) isExtra(path dfs.Path) (extra bool, err error) {
	err = p.t.insist(p.ctx, func() (err error) {
		extra, err = p.askSource(path)
		return err
	})
	return extra, err
}

// askSource is one try of isExtra. Its questions are repeated together, so that no pause comes between the two answers of INV.
func (p *pruning) askSource(path dfs.Path) (bool, error) {
	spec := p.t.job.Spec
	from := dfs.MustPath(spec.Paths[0]) + "/" + dfs.Path(dfs.MustPath(spec.Target).Relative(path))
	_, err := p.t.c.Stat(p.ctx, from)
	if dfs.IsKind(err, dfs.NotFound) {
		if err := p.t.budget.take(p.ctx, 0, 2); err != nil { // this question, and the removal
			return false, err
		}
		_, err = p.t.c.Stat(p.ctx, from, fresh)
	}
	if !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory) {
		return false, err
	}
	// Without its source, which may have been unmounted or moved a moment ago, everything would be extra.
	_, err = p.t.c.Stat(p.ctx, dfs.MustPath(spec.Paths[0]), fresh)
	return err == nil, err
}

// tree removes a directory with everything below it, one by one, so that each is counted and a mount below it ends it.
// The source has no such directory, so that nothing below it needs a question of its own.
func (p *pruning) tree(dir *dfs.FileStatus) error {
	for e, err := range p.list(dir.Path) {
		if dfs.IsKind(err, dfs.NotFound) {
			return nil
		}
		if err == nil && e.MountPoint {
			p.t.warn(string(e.Path) + " is left alone: another store is mounted there")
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
	return p.remove(dir)
}

// remove removes one entry, if it is still the one that was seen.
// A file is named with its version, and a directory must be empty, so that what somebody puts there at this moment stays. Such an entry is told of and
// does not fail the job.
func (p *pruning) remove(e *dfs.FileStatus) error {
	t := p.t
	if spare("remove", e) != nil {
		t.warn(string(e.Path) + " is left alone: a policy has moved another file's content there")
		return nil
	}
	if t.job.Spec.DryRun {
		t.plan("remove", e.Path)
	} else {
		how := client.RemoveOptions{FileOnly: true, Only: e.File()}
		if e.IsDir() {
			how = client.RemoveOptions{DirectoryOnly: true}
		}
		err := t.insist(p.ctx, func() error {
			way, err := t.c.Archived(p.ctx, e)
			if err == nil {
				err = t.inSource(e, way)
			}
			if err != nil {
				return err
			}
			return t.remove(p.ctx, e, way, how)
		})
		switch {
		case dfs.IsKind(err, dfs.NotFound):
			return nil
		case dfs.IsKind(err, dfs.AlreadyExists):
			t.warn(string(e.Path) + " is left alone: " + dfs.DetailOf(err))
			return nil
		case dfs.IsKind(err, dfs.Stale), dfs.IsKind(err, dfs.NotEmpty):
			t.warn(string(e.Path) + " is left alone: somebody has just written to it, or something in it stays")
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
