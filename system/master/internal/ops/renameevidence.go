package ops

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/ufs"
)

// This file finds out what an interrupted rename has done in the under store. A fingerprint proves
// that a file has moved. Some object stores give copies new ones, so sizes and times count too,
// but never give anyone access; see quarantine.

const (
	// storeClockSkew is how far an object store's clock may be behind the leader's.
	storeClockSkew = time.Minute
	// lookupTimeout limits one attempt of awaitStore.
	lookupTimeout = time.Minute
	// sampledPerEnd is the number of a directory's first files, and of its last, that are looked
	// up.
	sampledPerEnd = 32
)

// isResultOf reports whether e, which may be nil, seems to be what r has made of the file n.
func isResultOf(c *call, r namespace.Rename, n *inodestore.Inode, e *ufs.Entry) bool {
	return isObjectOf(e, n) || (inObjectStore(c, r.From) && mayBeCopyOf(e, n, r) && writtenAtStart(e, r))
}

// mayBeCopyOf reports whether r could have written e, which may be nil, as a copy of n.
func mayBeCopyOf(e *ufs.Entry, n *inodestore.Inode, r namespace.Rename) bool {
	return e != nil && !e.Dir && e.Size == n.Length && e.Fingerprint != r.Replaces &&
		e.ModTime.Sub(r.Began) > -storeClockSkew
}

// writtenAtStart reports whether e has the time of one of r's first copies.
func writtenAtStart(e *ufs.Entry, r namespace.Rename) bool {
	delay := e.ModTime.Sub(r.Began)
	return -storeClockSkew < delay && delay < understore.OperationTimeout
}

// renameEvidence is what the under store shows of a directory rename.
type renameEvidence struct {
	sourceExists, targetExists bool
	proven                     bool // the target is not someone else's directory
	timely                     bool // the target's first object was written when the rename began

	// These count the sampled files.
	untouched int // only at the source
	copied    int // at both ends
	moved     int // only at the target
	replaced  int // at the target, and the source has other content
	missing   int // at neither end
}

// renamed reports whether the target is the complete result of the rename. A rename deletes no
// object before it has copied all.
func (e renameEvidence) renamed() bool {
	arrived := e.copied+e.moved+e.replaced > 0
	own := e.proven || ((e.timely || arrived) && e.missing == 0)
	deleted := !e.sourceExists || e.moved > 0 || (e.replaced > 0 && e.copied == 0)
	return own && deleted && e.untouched == 0
}

func (e renameEvidence) mayHaveCopies() bool {
	disproved := e.copied+e.moved+e.replaced == 0 && e.untouched+e.missing > 0
	return e.targetExists && (e.timely || !disproved)
}

// inspectRename examines both ends of a directory rename.
func inspectRename(c *call, lock *namespace.PathLock, r namespace.Rename) (renameEvidence, error) {
	left, target, err := awaitBothEnds(c, lock, r.From, r.To)
	found := renameEvidence{sourceExists: left != nil, targetExists: target != nil && target.Dir}
	if err != nil || !found.targetExists {
		return found, err
	}

	if inObjectStore(c, r.From) {
		err = awaitStore(c, lock, func(ctx context.Context) (bool, error) {
			first, err := firstObject(ctx, c, r.To)
			found.timely = writtenAtStart(&first, r)
			return !unanswered(err), err
		})
	} else if !found.sourceExists {
		found.proven = true // Its owners and modes come from the store in any case.
		return found, nil
	}

	if err == nil {
		err = found.addFiles(c, lock, r)
	}
	return found, err
}

// addFiles looks up a sample of the source's files at both ends of r.
func (e *renameEvidence) addFiles(c *call, lock *namespace.PathLock, r namespace.Rename) error {
	files, err := sampleFiles(c, r.From)
	if err != nil {
		return err
	}

	for _, f := range files {
		left, target, err := awaitBothEnds(c, lock, f.path, r.To+f.path[len(r.From):])
		if err != nil {
			return err
		}

		stays := isObjectOf(left, &f.inode)
		identical := isObjectOf(target, &f.inode)
		arrived := identical || (inObjectStore(c, r.From) && mayBeCopyOf(target, &f.inode, r))
		e.proven = e.proven || (identical && f.inode.Length > 0) // All empty objects have one ETag.

		switch {
		case stays && arrived:
			e.copied++
		case stays:
			e.untouched++
		case !arrived:
			e.missing++
		case left != nil:
			e.replaced++
		default:
			e.moved++
		}
	}
	return nil
}

type sampledFile struct {
	path  dfs.Path
	inode inodestore.Inode
}

// sampleFiles returns the first and the last persisted files below dir. A rename copies and deletes
// in about that order.
func sampleFiles(c *call, dir dfs.Path) ([]sampledFile, error) {
	var first, last []sampledFile
	err := c.WalkWithParents(c.Ctx, dir, func(p dfs.Path, _, n *inodestore.Inode) error {
		switch {
		case n.IsDir() || n.Persist != dfs.Persisted || n.Fingerprint == "":
		case len(first) < sampledPerEnd:
			first = append(first, sampledFile{p, *n})
		case len(last) < sampledPerEnd:
			last = append(last, sampledFile{p, *n})
		default:
			last = append(last[1:], sampledFile{p, *n})
		}
		return nil
	})
	return append(first, last...), err
}

// firstObject follows the first entries below dir in the under store down to a file or an empty
// directory, and returns that.
func firstObject(ctx context.Context, c *call, dir dfs.Path) (ufs.Entry, error) {
	at, err := c.Stores.Locate(ctx, dir)
	if err != nil || at.Store == nil {
		return ufs.Entry{}, err
	}

	for entry, err := range at.Store.List(ctx, at.Rel, "") {
		if err != nil || !entry.Dir {
			return entry, err
		}
		if below, err := dfs.ParsePath(string(dir) + "/" + entry.Name); err == nil && below.Parent() == dir {
			return firstObject(ctx, c, below)
		}
	}
	return at.Store.Stat(ctx, at.Rel)
}

// holdsNoFiles reports whether the under store certainly has only directories below dir.
func holdsNoFiles(c *call, dir dfs.Path) bool {
	ctx, cancel := c.Host.WithTimeout(c.Ctx, lookupTimeout)
	defer cancel()

	at, err := c.Stores.Locate(ctx, dir)
	if err != nil || at.Store == nil {
		return false
	}

	listing := ufs.TreeListing{Host: c.Host, Store: at.Store, Dir: at.Rel, Visit: func(page []ufs.Entry) error {
		for _, e := range page {
			if !strings.HasSuffix(e.Name, "/") || ufs.InRepository(e.Name) {
				return errEnough
			}
		}
		return nil
	}}
	return listing.Run(ctx, "") == nil
}

// awaitBothEnds calls storedEntry for the source and the target of a rename. An error is final if
// the store refuses only one of them. If it refuses both, its credentials may have expired.
func awaitBothEnds(c *call, lock *namespace.PathLock, from, to dfs.Path) (source, target *ufs.Entry, err error) {
	err = awaitStore(c, lock, func(ctx context.Context) (bool, error) {
		var sourceErr, targetErr error
		source, sourceErr = storedEntry(ctx, c, from)
		target, targetErr = storedEntry(ctx, c, to)

		err := cmp.Or(sourceErr, targetErr)
		return (sourceErr == nil || targetErr == nil) && !unanswered(err), err
	})
	return source, target, err
}

func unanswered(err error) bool { return ufs.IsOutage(err) || dfs.IsKind(err, dfs.DeadlineExceeded) }

// awaitStore repeats lookUp until its result is final, the epoch ends, or a forced unmount breaks
// lock, whose first path is the source of a rename. Giving up earlier would lose the attributes of
// the renamed files.
func awaitStore(c *call, lock *namespace.PathLock, lookUp func(context.Context) (final bool, err error)) error {
	source := lock.Paths()[0]
	defer c.renames.setError(source, nil)

	for pause := renameBackoffMin; lock.Err() == nil; pause = min(2*pause, renameBackoffMax) {
		ctx, cancel := c.Host.WithTimeout(c.Ctx, lookupTimeout)
		final, err := lookUp(ctx)
		cancel()
		if final {
			return errors.Join(err, lock.Err())
		}

		c.renames.setError(source, err)
		lock.MarkSlow()
		if err := c.Host.Sleep(c.Ctx, pause); err != nil {
			return err
		}
	}
	return lock.Err()
}

// storedEntry returns the under store's entry at p, or nil if it has none.
func storedEntry(ctx context.Context, c *call, p dfs.Path) (*ufs.Entry, error) {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return nil, err
	}

	entry, err := at.Store.Stat(ctx, at.Rel)
	if understore.IsAbsent(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return &entry, nil
}
