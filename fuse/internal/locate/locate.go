// Package locate finds the path that an open file has now. The cluster is addressed by path, but a
// descriptor follows its file through renames, including those of other clients.
package locate

import (
	"context"
	"sync"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// maxSearchedEntries bounds the search of one directory for a file that another client renamed.
const maxSearchedEntries = 1 << 16

// File locates the file of one node. It is safe for concurrent use.
type File struct {
	client *client.Client
	inodes *inode.Table
	node   *inode.Node

	mu    sync.Mutex
	moved Place // where the file was found after another client's rename
}

// Place is a path at which a file may be.
type Place struct {
	Path  dfs.Path // empty if no path is known
	table dfs.Path // the path in the inode table at the time, or empty
}

// New returns a locator for the file of n. It acts as the user of c.
func New(c *client.Client, inodes *inode.Table, n *inode.Node) *File {
	return &File{client: c, inodes: inodes, node: n}
}

// Place returns where the file was last known to be. removed is set if this mount has removed it.
func (f *File) Place() (p Place, removed bool) {
	path, err := f.inodes.Path(f.node)
	if dfs.IsKind(err, dfs.NotFound) {
		return Place{}, true
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	// A later rename by this mount outdates the result of a search.
	if f.moved.Path != "" && (path == "" || path == f.moved.table) {
		return Place{f.moved.Path, path}, false
	}
	return Place{path, path}, false
}

// Stat returns the file's current status, wherever the file is. It returns Stale if the file has
// been removed or replaced, or cannot be found without listing a directory.
func (f *File) Stat(ctx context.Context, o ...client.StatOption) (*dfs.FileStatus, error) {
	const maxMoves = 8
	for range maxMoves {
		p, removed := f.Place()
		if removed {
			break
		}

		if p.Path != "" {
			s, err := f.client.Stat(ctx, string(p.Path), o...)
			if err == nil && s.ID == f.inodes.InodeOf(f.node) {
				return s, nil
			} else if !isAbsent(err) {
				return nil, err
			}
		}

		if found, err := f.relocate(ctx, p, f.askLeader); err != nil {
			return nil, err
		} else if !found {
			break
		}
	}
	return nil, f.Gone("read")
}

// Search looks for a file that was not at tried. It reports whether Place has another path to try.
func (f *File) Search(ctx context.Context, tried Place) (bool, error) {
	return f.relocate(ctx, tried, func(ctx context.Context) (dfs.Path, error) {
		if path, err := f.askLeader(ctx); path != "" || err != nil {
			return path, err
		}
		return f.scanDirectory(ctx)
	})
}

// Gone returns the error for an operation on a file that cannot be found.
func (f *File) Gone(op string) error {
	_, name := f.inodes.LastName(f.node)
	return dfs.Errorf(dfs.Stale, op, name, "the file was removed, replaced or moved: open it again")
}

func (f *File) relocate(ctx context.Context, tried Place, find func(context.Context) (dfs.Path, error)) (bool, error) {
	if f.inodes.SettledPath(f.node) != tried.table { // This mount has renamed or removed the file.
		f.setMoved(Place{})
		return true, nil
	}

	path, err := find(ctx)
	if path != "" {
		f.setMoved(Place{path, tried.table})
	}
	return path != "", err
}

func (f *File) setMoved(p Place) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.moved = p
}

// askLeader returns the path of a file that was renamed recently, or "". A new leader knows none.
func (f *File) askLeader(ctx context.Context) (dfs.Path, error) {
	s, err := fuseclient.For(f.client).StatInode(ctx, f.inodes.InodeOf(f.node))
	if err != nil {
		return "", ignoreAbsent(err)
	}
	return s.Path, nil
}

// scanDirectory returns the file's path if it is still in its former directory, as a rotated log
// is, and otherwise "". That directory may have been renamed too.
func (f *File) scanDirectory(ctx context.Context) (dfs.Path, error) {
	id := f.inodes.InodeOf(f.node)
	parent, name := f.inodes.LastName(f.node)
	dir, _ := f.inodes.Path(f.inodes.Get(inode.RootID)) // The root always has a path.
	if parent.ID != inode.RootID {
		s, err := fuseclient.For(f.client).StatInode(ctx, f.inodes.InodeOf(parent))
		if err != nil {
			return "", ignoreAbsent(err)
		}
		dir = s.Path
	}

	path := dir.Join(inode.Escape(name))
	if s, err := f.client.Stat(ctx, string(path)); err == nil && s.ID == id {
		return path, nil
	}

	seen := 0
	for s, err := range f.client.List(ctx, string(dir)) {
		seen++
		if err != nil || seen > maxSearchedEntries {
			return "", ignoreAbsent(err)
		}
		if s.ID == id {
			return s.Path, nil
		}
	}
	return "", nil
}

// isAbsent reports whether err is nil or says that a path does not exist.
func isAbsent(err error) bool {
	return err == nil || dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

func ignoreAbsent(err error) error {
	if isAbsent(err) {
		return nil
	}
	return err
}
