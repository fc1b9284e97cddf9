package namespace

import (
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// maxRecentMoves limits the size of each of the two maps in recentMoves.
const maxRecentMoves = 1 << 15

// recentMoves records the new parent and name of files that this master recently renamed as the
// leader. Most files are not indexed by inode ID, so this is how a client that has a renamed file
// open finds its new path. The entries are hints: they are checked against the tree before use, and
// another leader does not have them.
type recentMoves struct {
	mu           sync.Mutex
	newer, older map[dfs.InodeID]location
}

func (r *recentMoves) add(n *inodestore.Inode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.newer == nil || len(r.newer) >= maxRecentMoves {
		r.newer, r.older = map[dfs.InodeID]location{}, r.newer
	}
	r.newer[n.ID] = location{n.Parent, n.Name}
}

func (r *recentMoves) get(id dfs.InodeID) (location, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, found := r.newer[id]
	if !found {
		l, found = r.older[id]
	}
	return l, found
}

// Find returns the path for an inode ID. It finds directories, files that are indexed in
// TableLocation, and files that were renamed recently. It returns NotFound for other inodes, and
// for paths that req may not search. Call it inside View.
func (m *StateMachine) Find(r inodestore.Reader, req *Request, id dfs.InodeID) (dfs.Path, error) {
	n, err := inodeByID(r, r.Record, id)
	if l, moved := m.moves.get(id); n == nil && err == nil && moved {
		n, err = l.find(r, id)
	}
	if err != nil {
		return "", err
	}

	if n != nil {
		p, err := pathOf(r, r.Record, n)
		if err == nil {
			_, err = lookup(r, req, p)
		}
		if !dfs.IsKind(err, dfs.PermissionDenied) {
			// A PermissionDenied error would reveal the path, so return NotFound instead.
			return p, err
		}
	}
	return "", dfs.Errorf(dfs.NotFound, "find", "", "the path of inode %d is not known", id)
}
