package namespace

import (
	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Limits on nameCache.
const (
	maxNames          = 4 << 20 // hashes in total; the cache is cleared when it exceeds this
	learnAfterMisses  = 128     // failed lookups before a directory's names are loaded
	maxLearnedEntries = 20_000  // larger directories rely on the inode store's Bloom filters
	dirWeight         = 8       // the cost of an empty set, in hashes
)

// nameCache is a negative lookup cache. It holds the hashes of all names in directories that were
// created in this epoch or had many failed lookups. Without it, the inode store lookup would cost
// more than the rest of a create.
//
// It has no false negatives, because only the leader changes the tree. Evaluator.mu guards it.
type nameCache struct {
	dirs  map[dfs.InodeID]*nameSet
	total int // hashes, plus dirWeight per directory
}

// nameSet holds the name hashes of one directory; hashes is nil until they are loaded. Removed
// names stay in the set, which only costs a lookup.
type nameSet struct {
	hashes   map[uint64]struct{}
	misses   int
	tooLarge bool // the directory is too large to load
}

func newNameCache() *nameCache { return &nameCache{dirs: map[dfs.InodeID]*nameSet{}} }

// addEmpty adds a newly created directory.
func (a *nameCache) addEmpty(dir dfs.InodeID) { a.add(dir, &nameSet{hashes: map[uint64]struct{}{}}) }

// add adds a directory, clearing the cache first if it is full.
func (a *nameCache) add(dir dfs.InodeID, s *nameSet) {
	if a.total+dirWeight > maxNames {
		*a = *newNameCache()
	}
	a.drop(dir)
	a.dirs[dir] = s
	a.total += dirWeight
}

// put adds a name. It must be called when the name is proposed, not when it is applied.
func (a *nameCache) put(dir dfs.InodeID, name string) {
	s := a.dirs[dir]
	if s == nil || s.hashes == nil {
		return
	}
	before := len(s.hashes)
	s.hashes[xxhash.Sum64String(name)] = struct{}{}
	a.total += len(s.hashes) - before
	if a.total > maxNames {
		*a = *newNameCache()
	}
}

// drop removes a directory.
func (a *nameCache) drop(dir dfs.InodeID) {
	if s := a.dirs[dir]; s != nil {
		a.total -= len(s.hashes) + dirWeight
		delete(a.dirs, dir)
	}
}

// absent reports whether dir definitely has no such name.
func (a *nameCache) absent(dir dfs.InodeID, name string) bool {
	s := a.dirs[dir]
	if s == nil || s.hashes == nil {
		return false
	}
	_, may := s.hashes[xxhash.Sum64String(name)]
	return !may
}

// missed records a failed lookup, and loads the directory's names after enough of them. pending
// holds the directory's proposed entries.
func (a *nameCache) missed(base inodestore.Reader, dir dfs.InodeID, pending map[string]pendingInode) error {
	s := a.dirs[dir]
	if s == nil {
		s = &nameSet{}
		a.add(dir, s)
	}
	if s.misses++; s.misses < learnAfterMisses || s.tooLarge || s.hashes != nil {
		return nil
	}
	hashes := make(map[uint64]struct{})
	err := base.List(dir, "", func(n *inodestore.Inode) bool {
		hashes[xxhash.Sum64String(n.Name)] = struct{}{}
		return len(hashes) <= maxLearnedEntries
	})
	if err != nil {
		return err
	}
	if len(hashes) > maxLearnedEntries {
		s.tooLarge = true
		return nil
	}
	for name, p := range pending {
		if p.inode != nil {
			hashes[xxhash.Sum64String(name)] = struct{}{}
		}
	}
	s.hashes = hashes
	a.total += len(hashes)
	return nil
}
