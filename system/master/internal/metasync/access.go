package metasync

import (
	"context"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// sampledFiles is the number of files in each directory that CheckAccess tries to read. Trying all
// would take as many requests as fetching them again. Policies grant access by prefix, so the files
// of one directory rarely differ.
const sampledFiles = 8

// CheckAccess revalidates the known entries of the directory dir after the credentials of its store
// have changed. It removes the entries that the store refuses to show. A file that the store shows,
// but refuses to read, keeps its attributes and loses its cached data. So does one with local
// settings, which would otherwise come back with wider access. Unpersisted files stay.
//
// CheckAccess lists dir if it was listed before, and otherwise looks up each known entry.
func (s *Syncer) CheckAccess(ctx context.Context, dir dfs.Path) error {
	mount, rel := s.m.Mounts().Resolve(dir)
	n, _, _, _ := s.m.Peek(dir)
	if mount == nil || n == nil || !n.IsDir() { // The check of its parent may have removed it.
		return nil
	}

	var err error
	if n.Loaded {
		_, _, err = s.List(ctx, Target{dir, Children}, ListOptions{})
	} else {
		err = s.confirmEntries(ctx, dir, n)
	}

	switch {
	case isRefusal(err) && rel != "":
		return s.forgetEntries(ctx, dir)
	case err != nil:
		return err
	case !n.Loaded && !mount.POSIX: // In an object store, a lookup needs the permission to read.
		return nil
	}

	store, err := s.open(ctx, mount)
	if err != nil {
		return err
	}
	return s.checkFiles(ctx, dir, n, func(name string) error { return tryRead(ctx, store, ufs.Join(rel, name)) })
}

func isRefusal(err error) bool { return dfs.IsKind(err, dfs.PermissionDenied) }

// childNames returns the names of the entries of dir that match.
func (s *Syncer) childNames(dir *inodestore.Inode, matches func(*inodestore.Inode) bool) (names []string, _ error) {
	for after := ""; ; {
		page, err := s.page(dir.ID, after)
		if err != nil || len(page) == 0 {
			return names, err
		}

		for _, child := range page {
			after = child.Name
			if matches(child) {
				names = append(names, child.Name)
			}
		}
	}
}

// confirmEntries looks up the persisted entries of the directory n at dir, and removes those that
// the store refuses to show.
func (s *Syncer) confirmEntries(ctx context.Context, dir dfs.Path, n *inodestore.Inode) error {
	names, err := s.childNames(n, func(child *inodestore.Inode) bool { return child.Persist == dfs.Persisted })
	if err != nil {
		return err
	}

	refused, err := s.refusedOf(ctx, names, func(name string) error { return s.ConfirmNow(ctx, dir.Join(name)) })
	for i := 0; i < len(refused) && err == nil; i++ {
		err = s.forget(ctx, dir.Join(refused[i]))
	}
	return err
}

// checkFiles drops the cached data of those files in the directory n at dir for which read is
// refused. It tries a sample, and tries the others only if the answers differ.
func (s *Syncer) checkFiles(ctx context.Context, dir dfs.Path, n *inodestore.Inode, read func(string) error) error {
	names, err := s.childNames(n, namespace.HasStoredData)
	if err != nil {
		return err
	}

	sample := make([]string, min(len(names), sampledFiles))
	for i := range sample {
		sample[i] = names[i*(len(names)-1)/max(len(sample)-1, 1)]
	}

	refused, err := s.refusedOf(ctx, sample, read)
	switch {
	case err != nil || len(refused) == 0:
		return err
	case len(refused) == len(sample):
		refused = names
	case len(sample) < len(names):
		refused, err = s.refusedOf(ctx, names, read)
		if err != nil {
			return err
		}
	}

	lock, err := s.e.LockForSync(ctx, dir)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	for batch := range slices.Chunk(refused, batchEntries.On(s.h)) {
		if err := s.e.RenewVersions(ctx, lock, dir, batch); err != nil && !isAbsent(err) {
			return err
		}
	}
	return nil
}

// tryRead makes the cheapest request that needs the permission to read the file at rel.
func tryRead(ctx context.Context, store ufs.Store, rel string) error {
	if !ufs.IsPOSIX(store) {
		_, err := ufs.StatAs(ctx, store, rel, false)
		return err
	}

	r, err := store.Open(ctx, rel, 0, 1)
	if err != nil {
		return err
	}
	return r.Close()
}

// refusedOf calls try for each name, several at a time. It returns the sorted names that the store
// has refused, and the first error that is neither a refusal nor about a missing entry.
func (s *Syncer) refusedOf(ctx context.Context, names []string, try func(string) error) (refused []string, _ error) {
	var mu sync.Mutex
	var failure error
	failed := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return failure != nil
	}

	group := host.NewGroup(s.h, sampledFiles)
	wait := context.WithoutCancel(ctx) // The requests observe ctx, so the group cannot fail.
	for i := 0; i < len(names) && !failed(); i++ {
		_ = group.Go(wait, "check-entry", func() error {
			err := try(names[i])
			mu.Lock()
			defer mu.Unlock()

			if isRefusal(err) {
				refused = append(refused, names[i])
			} else if failure == nil && !isAbsent(err) {
				failure = err
			}
			return nil
		})
	}
	_ = group.Wait(wait)

	slices.Sort(refused)
	return refused, failure
}

// forgetEntries forgets what the namespace has below dir.
func (s *Syncer) forgetEntries(ctx context.Context, dir dfs.Path) error {
	lock, err := s.e.LockForSync(ctx, dir)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	n, _, _, _ := s.m.Peek(dir)
	if n == nil {
		return nil
	}
	return s.forgetBelow(ctx, lock, dir, n)
}

// forget forgets p, whose parent is not loaded.
func (s *Syncer) forget(ctx context.Context, p dfs.Path) error {
	lock, err := s.e.LockForSync(ctx, p.Parent())
	if err != nil {
		return err
	}
	defer lock.Unlock()

	n, _, _, _ := s.m.Peek(p)
	parent, _, _, _ := s.m.Peek(p.Parent())
	if n == nil || parent == nil {
		return nil
	}
	return s.forgetChildren(ctx, lock, p.Parent(), parent, []*inodestore.Inode{n})
}

// forgetBelow forgets the entries of the directory n at p, whose next listing then asks the store.
func (s *Syncer) forgetBelow(ctx context.Context, lock *namespace.PathLock, p dfs.Path, n *inodestore.Inode) error {
	if err := s.e.UnloadDirectory(ctx, lock, p); err != nil {
		return err
	}

	for after := ""; ; {
		page, err := s.page(n.ID, after)
		if err != nil || len(page) == 0 {
			return err
		}
		if err := s.forgetChildren(ctx, lock, p, n, page); err != nil {
			return err
		}
		after = page[len(page)-1].Name
	}
}

// forgetChildren removes some children of the directory dir at p, as if the store did not have
// them. Those with local settings only lose their cached data, and keep their ancestors.
func (s *Syncer) forgetChildren(
	ctx context.Context, lock *namespace.PathLock, p dfs.Path, dir *inodestore.Inode, children []*inodestore.Inode,
) error {
	mount, _ := s.m.Mounts().Resolve(p)
	var gone []namespace.SyncEntry
	var kept []string
	for _, child := range children {
		var left []*inodestore.Inode
		if child.IsDir() && child.MountID == 0 {
			err := s.forgetBelow(ctx, lock, p.Join(child.Name), child)
			if err == nil {
				left, err = s.page(child.ID, "")
			}
			if err != nil {
				return err
			}
		}

		if len(left) > 0 || namespace.HasLocalSettings(mount, dir, child, &namespace.Usage{}) {
			kept = append(kept, child.Name)
		} else {
			gone = append(gone, namespace.SyncEntry{Entry: ufs.Entry{Name: child.Name}, Gone: true})
		}
	}

	if err := s.e.RenewVersions(ctx, lock, p, kept); err != nil || len(gone) == 0 {
		return err
	}
	_, err := s.e.SyncChildren(ctx, lock, p, gone, false, s.onRemoved)
	return err
}
