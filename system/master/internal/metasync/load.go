package metasync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/inventory"
)

// maxSkipped limits the errors in a Progress.
const maxSkipped = 100

// Progress is the result of one call of Load.
type Progress struct {
	Files  int64  // the files that were listed
	Cursor string // where to continue, or "" at the end
	// Unmappable has the entries whose names are not valid in a path, relative to the loaded path.
	Unmappable namespace.UnmappableList
	// Skipped has the reasons for the first few of the SkippedCount directories that could not be
	// listed.
	Skipped      []error
	SkippedCount int64

	path       dfs.Path
	unmappable []unmappableIn // not yet in Unmappable
}

// unmappableIn holds the unmappable entries of one directory.
type unmappableIn struct {
	dir     dfs.Path
	entries *proto.Unmappable
}

func (p *Progress) addUnmappable(dir dfs.Path, entries *proto.Unmappable) {
	p.unmappable = append(p.unmappable, unmappableIn{dir, entries})
}

// add adds the progress of one chunk.
func (p *Progress) add(chunk *Progress) {
	p.Files += chunk.Files
	p.SkippedCount += int64(len(chunk.Skipped))
	p.Skipped = append(p.Skipped, chunk.Skipped[:min(len(chunk.Skipped), maxSkipped-len(p.Skipped))]...)
	for _, u := range chunk.unmappable {
		p.Unmappable.AddAll(u.entries, strings.TrimPrefix(p.path.Relative(u.dir)+"/", "/"))
	}
}

// Load syncs p and its children or descendants with the under stores, including those mounted below
// p. It skips directories that r may not list. It stops soon after the time until, and can then be
// called again with the returned cursor in op, also at another leader.
//
// Other operations in the tree continue meanwhile. The cost is one listing of the store and one
// scan of the namespace, plus a write per difference.
func (s *Syncer) Load(
	ctx context.Context, r *namespace.Request, p dfs.Path, op *proto.Load, until time.Time,
) (*Progress, error) {
	progress := &Progress{path: p}
	if op.Inventory != "" {
		return progress, s.loadInventory(ctx, r, p, op, until, progress)
	}

	roots := []dfs.Path{p}
	for _, mount := range s.m.Mounts().Below(p) {
		if op.Recursive {
			roots = append(roots, mount.Path)
		}
	}

	slices.Sort(roots)
	at, after, _ := strings.Cut(string(op.Cursor), "\x00")
	for _, root := range roots {
		if string(root) < at {
			continue
		} else if string(root) > at {
			after = ""
		}

		t, err := s.newLoad(ctx, r, root, op, after, progress)
		if root != p && dfs.IsKind(err, dfs.PermissionDenied) {
			progress.add(&Progress{Skipped: []error{err}})
			continue
		}

		if t != nil {
			t.until = until
			err = t.run(ctx, false)
			// After other errors, return the progress too. The next call meets the error if it
			// persists.
			if errors.Is(err, errPaused) || (err != nil && t.cursor != after && ctx.Err() == nil) {
				progress.Cursor = string(root) + "\x00" + t.cursor
				return progress, nil
			}
			if isAbsent(err) {
				err = s.listingIsGone(ctx, root)
			}
			if n, _, _, _ := s.m.Peek(root); err == nil && n == nil {
				err = dfs.Errorf(dfs.NotFound, "load", string(root), "it was renamed or removed meanwhile")
			}
		}

		if err != nil {
			return nil, dfs.Wrap(err, "load", string(root))
		}
	}
	return progress, nil
}

// newLoad syncs root itself, and returns the treeSync for the keys below it that are greater than
// after. It returns nil if there is nothing to list.
func (s *Syncer) newLoad(
	ctx context.Context, r *namespace.Request, root dfs.Path, op *proto.Load, after string, progress *Progress,
) (*treeSync, error) {
	mount, rel := s.m.Mounts().Resolve(root)
	n, usage, err := s.listable(r, root)
	if mount == nil || (err == nil && op.IfNeeded && mount.Interval() < 0 && n.Loaded && usage.Unloaded == 0) {
		return nil, err
	}

	if after == "" && (err == nil || isAbsent(err)) {
		if err = s.SyncNow(ctx, root, false); err == nil {
			n, _, err = s.listable(r, root)
		}
	}

	if err != nil {
		return nil, err
	}
	if !n.IsDir() {
		progress.Files++
		return nil, nil
	}

	store, err := s.open(ctx, mount)
	if err != nil {
		return nil, err
	}

	if op.MaxRequests > 0 {
		store = ufs.Throttle(s.h, store, ufs.ThrottleOptions{RequestsPerSecond: float64(op.MaxRequests)})
	}

	t := &treeSync{
		s: s, mountID: mount.ID, store: store, root: root, rel: rel, shallow: !op.Recursive, cursor: after,
		progress: progress,
	}
	if !r.Identity.Superuser(r.Superuser) {
		t.user = r
	}
	return t, nil
}

// listable returns the inode at p and its usage. It fails if p is a directory that r may not list.
func (s *Syncer) listable(r *namespace.Request, p dfs.Path) (n *inodestore.Inode, u namespace.Usage, err error) {
	err = s.m.View(func(reader inodestore.Reader) error {
		n, err = s.m.Status(reader, r, p)
		if err != nil || !n.IsDir() {
			return err
		}
		u, err = namespace.UsageOf(reader, n)
		if err != nil {
			return err
		}
		return namespace.CheckAccess(r, n, namespace.PermRead|namespace.PermSearch, "load", p)
	})
	return n, u, err
}

// loadInventory adds the objects of an S3 Inventory report to the directories below p that are not
// loaded. A report is at least hours old, so it changes no existing entry and marks no directory as
// loaded.
func (s *Syncer) loadInventory(
	ctx context.Context, r *namespace.Request, p dfs.Path, op *proto.Load, until time.Time, progress *Progress,
) error {
	report, prefix, err := s.openInventory(ctx, r, p, op.Inventory)
	if err != nil {
		return err
	}

	var at inventory.Position
	if _, err := fmt.Sscan(string(op.Cursor), &at.File, &at.Row); err != nil && len(op.Cursor) > 0 {
		return dfs.Errorf(dfs.InvalidArgument, "load", string(p), "the cursor is malformed")
	}

	t, err := s.newLoad(ctx, r, p, &proto.Load{Recursive: true}, "", progress)
	if err != nil || t == nil {
		return err
	}

	flush := func() error {
		slices.SortFunc(t.inventory, func(a, b ufs.Entry) int { return strings.Compare(a.Name, b.Name) })
		t.inventory = slices.CompactFunc(t.inventory, func(a, b ufs.Entry) bool { return a.Name == b.Name })
		defer func() { t.inventory, t.cursor = nil, "" }()
		if t.inventory == nil {
			return nil
		}
		return t.run(ctx, false)
	}

	rows := 0
	for row, err := range report.Rows(ctx, at) {
		if err != nil {
			return err
		}

		var below bool
		row.Entry.Name, below = strings.CutPrefix(row.Entry.Name, prefix)
		if below && row.Entry.Size != ufs.SymlinkObjectBytes { // A report cannot tell a link from a file.
			t.inventory = append(t.inventory, row.Entry)
		}

		rows++
		if rows%largeChunk.On(s.h) != 0 {
			continue
		}

		if err := flush(); err != nil || s.h.Now().After(until) {
			progress.Cursor = fmt.Sprint(row.Next.File, row.Next.Row)
			return err
		}
	}
	return flush()
}

// openInventory opens the report whose manifest is at the namespace path manifest, and checks that
// it describes the bucket of p. It also returns the prefix of the keys below p.
func (s *Syncer) openInventory(
	ctx context.Context, r *namespace.Request, p dfs.Path, manifest string,
) (_ *inventory.Report, prefix string, err error) {
	const op = "load inventory"
	if !r.Identity.Superuser(r.Superuser) {
		return nil, "", dfs.Errorf(dfs.PermissionDenied, op, manifest, "only the superuser may load an inventory")
	}

	at, err := dfs.ParsePath(manifest)
	if err != nil {
		return nil, "", err
	}

	holder, rel := s.m.Mounts().Resolve(at)
	if holder == nil {
		return nil, "", dfs.Errorf(dfs.NotFound, op, manifest, "no under store is mounted here: mount the "+
			"bucket that receives the reports, and give the path of manifest.json in Forebay")
	}

	store, err := s.open(ctx, holder)
	if err != nil {
		return nil, "", err
	}

	report, err := inventory.Open(ctx, store, rel)
	if err != nil {
		return nil, "", err
	}

	bucket, prefix := bucketOf(s.m.Mounts().Resolve(p))
	if bucket != report.Bucket {
		return nil, "", dfs.Errorf(dfs.InvalidArgument, op, manifest,
			"it describes the bucket %q, which is not mounted at %s", report.Bucket, p)
	}
	return report, prefix, nil
}

// bucketOf returns the bucket of an under-store mount, and the prefix of the keys in its directory
// rel. The bucket is "" if mount is nil or a POSIX file system.
func bucketOf(mount *mounttable.Mount, rel string) (bucket, prefix string) {
	if mount == nil || mount.POSIX {
		return "", ""
	}
	_, rest, _ := strings.Cut(mount.URI, "://")
	bucket, prefix, _ = strings.Cut(rest, "/")
	prefix = strings.Trim(strings.Trim(prefix, "/")+"/"+rel, "/")
	if prefix != "" {
		prefix += "/"
	}
	return bucket, prefix
}
