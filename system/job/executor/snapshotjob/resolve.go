package snapshotjob

import (
	"context"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

const (
	// resolveTries is how often a step syncs a file whose object is not as the namespace has it.
	resolveTries   = 5
	persistPoll    = 200 * time.Millisecond
	persistTimeout = time.Minute // for the next file of a batch
	// maxEarlier is the number of earlier snapshots in which a copy is looked for.
	maxEarlier = 16
	// listPageKeys is the number of versions that one request is assumed to find.
	listPageKeys = 1000
)

func (c *creation) absolute(relative string) dfs.Path {
	return dfs.Path(path.Join(string(c.dir()), relative))
}

// resolve gives each item its entry, with a protected content, or leaves it out. It does not change
// the cursor.
func (c *creation) resolve(ctx context.Context, items []*item, earlier []*proto.DatasetSnapshot) error {
	pending := items
	for try := 0; len(pending) > 0; try++ {
		if try == resolveTries {
			return c.errorf(dfs.Unavailable, c.absolute(pending[0].path),
				"its object keeps changing in the under store: retry when it is no longer written")
		}

		if try > 0 {
			if err := c.refresh(ctx, pending, client.WithSyncInterval(0)); err != nil {
				return err
			}
		}

		err := c.prepareAll(ctx, pending)
		if err == nil {
			pending, err = c.protect(ctx, filter(pending, (*item).hasContent), earlier)
		}
		if err != nil {
			return err
		}
	}

	files := filter(items, func(it *item) bool { return it.entry != nil && !it.status.IsDir() })
	c.Count(&proto.JobCounts{Done: int64(len(files))})
	return nil
}

func filter(items []*item, keep func(*item) bool) []*item {
	return slices.DeleteFunc(slices.Clone(items), func(it *item) bool { return !keep(it) })
}

func (it *item) hasContent() bool { return it.entry.GetLength() > 0 }

func (it *item) unpersisted() bool { return it.hasContent() && it.status.Persist != dfs.Persisted }

func (it *item) object() ufs.ObjectVersion {
	return ufs.ObjectVersion{Path: it.status.UfsPath, Fingerprint: it.status.Fingerprint, Size: it.status.Length}
}

// refresh fetches the statuses of files again.
func (c *creation) refresh(ctx context.Context, files []*item, option client.StatOption) error {
	return repository.ForEach(ctx, c.Host, len(files), func(i int) error {
		s, err := c.Client.Stat(ctx, string(c.absolute(files[i].path)), option)
		if repository.IsMissing(err) || (err == nil && s.IsDir()) {
			s, err = nil, nil
		}
		*files[i] = item{path: files[i].path, status: s}
		return err
	})
}

// prepareAll makes the entries of items, and waits until their content is in the under store.
func (c *creation) prepareAll(ctx context.Context, items []*item) error {
	for progressed := c.Host.Now(); ; {
		for _, it := range items {
			if err := c.prepare(it); err != nil {
				return err
			}
		}

		waiting := filter(items, (*item).unpersisted)
		switch {
		case len(waiting) == 0:
			return nil
		case len(waiting) < len(items):
			progressed = c.Host.Now()
		case c.Host.Now().Sub(progressed) > persistTimeout+ufs.CommitTime(waiting[0].status.Length):
			return c.errorf(dfs.Unavailable, waiting[0].status.Path,
				"it is still not persisted: 'forebay fs persist --status' shows why")
		}

		if err := c.persist(ctx, waiting); err != nil {
			return err
		}
		items = waiting
	}
}

// persist queues files for persistence, waits briefly, and refreshes them.
func (c *creation) persist(ctx context.Context, files []*item) error {
	unqueued := filter(files, func(it *item) bool { return it.status.Persist == dfs.NotPersisted })
	err := repository.ForEach(ctx, c.Host, len(unqueued), func(i int) error {
		s := unqueued[i].status
		if err := c.Pace(ctx, s.Length, 1); err != nil {
			return err
		}
		if _, err := c.Client.Persist(ctx, string(s.Path)); !repository.IsMissing(err) {
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}

	if err := c.Host.Sleep(ctx, persistPoll+time.Duration(len(files))*time.Millisecond); err != nil {
		return err
	}
	return c.refresh(ctx, files, client.WithoutSync())
}

// prepare makes the entry of an item, without its protection.
func (c *creation) prepare(it *item) error {
	switch s := it.status; {
	case s == nil:
	case s.IsDir() && s.Name == snapshot.DirName:
		it.skip = "it has the under store's own snapshots"
	case s.Type == dfs.TypeSpecial:
		it.skip = "it is a special file"
	case s.Type == dfs.TypeFile && !s.Completed, s.OpenInStore():
		it.skip = "it is being written"
	case s.Unreadable:
		return c.errorf(dfs.PermissionDenied, c.absolute(it.path),
			"user %q may not read it: a snapshot's creator must be able to read every file", c.Owner.User)
	default:
		it.entry = entryOf(s)
		if it.hasContent() && s.Persist == dfs.Persisted && s.Fingerprint == "" {
			return c.errorf(dfs.UnsupportedFeature, s.Path, "its object has no ETag, so a snapshot could not detect "+
				"a change: upload it through the store's API, instead of putting it into the server's directory")
		}
		return c.checkMount(it)
	}
	return nil
}

// entryOf returns an entry that stays the same for as long as the file is not changed.
func entryOf(s *dfs.FileStatus) *proto.ManifestEntry {
	e := &proto.ManifestEntry{Type: proto.FileType_FILE_TYPE_DIRECTORY, Mode: s.Mode}
	for _, name := range slices.Sorted(maps.Keys(s.Xattr)) {
		if manifest.KeepsXattr(name) && name != dfs.PropertiesXattr {
			e.Xattrs = append(e.Xattrs, &proto.ManifestXattr{Name: name, Value: s.Xattr[name]})
		}
	}
	if s.IsDir() {
		return e
	}

	e.ModTime = dfs.UnixNanos(s.ModTime)
	if s.Type == dfs.TypeSymlink {
		e.Type = proto.FileType_FILE_TYPE_SYMLINK
		e.Target = []byte(s.Target)
		return e
	}

	e.Type = proto.FileType_FILE_TYPE_FILE
	e.Length = s.Length
	e.Inode = uint64(s.File().Inode)
	e.Version = s.File().Version
	e.BlockSize = s.BlockSize
	if s.Persist == dfs.Persisted {
		e.Fingerprint = s.Fingerprint
	}
	return e
}

// checkMount returns an error if the entry needs an object outside the snapshot's under store.
func (c *creation) checkMount(it *item) error {
	if c.Spec.Snapshot.Copy || !it.hasContent() || uint64(it.status.MountID) == c.source.DataMount {
		return nil
	}
	return c.errorf(dfs.UnsupportedFeature, c.absolute(it.path), "it is in another under-store mount: use --copy-to")
}

// protect gives files an object version or a copy. It returns those whose content the store lacks.
func (c *creation) protect(ctx context.Context, files []*item, earlier []*proto.DatasetSnapshot) ([]*item, error) {
	switch c.Record.Protection {
	case proto.SnapshotProtection_SNAPSHOT_PROTECTION_VERSIONS:
		return c.findVersions(ctx, files)
	case proto.SnapshotProtection_SNAPSHOT_PROTECTION_COPIES:
		return c.copyFiles(ctx, files, earlier)
	}
	return nil, nil
}

// findVersions implements protect with object versions. An object that is unchanged but has no
// version ID, like an Azure blob that predates versioning, stays unprotected.
func (c *creation) findVersions(ctx context.Context, files []*item) (stale []*item, _ error) {
	store, err := c.store(ctx, c.source.DataMount)
	if err != nil {
		return nil, err
	}
	if err := c.setVersions(ctx, store, files); err != nil {
		return nil, err
	}

	files = filter(files, (*item).lacksVersion)
	current, err := c.repo.Current(ctx, store, objectsOf(files))
	if err != nil {
		return nil, err
	}

	var unchanged []*item
	for i, it := range files {
		if it.object().Matches(current[i]) {
			unchanged = append(unchanged, it)
		} else {
			stale = append(stale, it)
		}
	}
	return stale, c.setVersions(ctx, store, unchanged) // They may have been written again meanwhile.
}

func (it *item) lacksVersion() bool { return it.hasContent() && it.entry.ObjectVersion == "" }

func (c *creation) setVersions(ctx context.Context, store ufs.Store, files []*item) error {
	if err := c.Pace(ctx, 0, int64((len(files)+listPageKeys-1)/listPageKeys)); err != nil {
		return err
	}

	found, err := ufs.FindVersions(ctx, store, objectsOf(files))
	for i, v := range found {
		files[i].entry.ObjectVersion = v.ID
	}
	return err
}

func objectsOf(files []*item) []ufs.ObjectVersion {
	objects := make([]ufs.ObjectVersion, len(files))
	for i, it := range files {
		objects[i] = it.object()
	}
	return objects
}
