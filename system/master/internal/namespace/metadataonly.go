package namespace

import (
	"errors"
	"math"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Many new files, such as the temporary files of editors and compilers, are renamed or removed
// within moments. As long as the under store cannot have such a file, renaming or removing it needs
// only a journal entry.
//
// The under store cannot have a file if the file's only version was created in this leadership
// epoch, the file is still queued for persistence, and no commit of it has begun.

// ErrNeedsStore means that a request with MetadataOnly involves a file that an under store may
// have. Nothing was evaluated; the caller must change the store first.
var ErrNeedsStore = errors.New("the under store has to be changed first")

// maxPublishing limits the size of newFileSet.publishing, the set of files that are being
// committed to an under store and are not marked as persisted yet.
const maxPublishing = 10_000

// newFileSet tracks which files of a leadership epoch cannot be in an under store yet. Evaluator.mu
// guards it.
type newFileSet struct {
	firstID    uint64               // the first inode ID of this epoch
	publishing map[dfs.InodeID]bool // new files that may be in their under store
}

// beginPublish records that the under store may have a file from now on.
func (s *newFileSet) beginPublish(id dfs.InodeID) {
	if len(s.publishing) >= maxPublishing {
		// Stop tracking. For the rest of the leadership epoch, assume that the under store may have
		// any file.
		s.publishing, s.firstID = nil, math.MaxUint64
	}
	if uint64(id) >= s.firstID {
		s.publishing[id] = true
	}
}

// endPublish forgets a file that is now Persisted.
func (s *newFileSet) endPublish(id dfs.InodeID) { delete(s.publishing, id) }

// neverStored reports whether it is certain that no version of n has reached the under store.
func (s *newFileSet) neverStored(n *inodestore.Inode) bool {
	queuedOnce := n.LastVersion == 1 && !n.Writing && n.Persist == dfs.ToBePersisted
	unwritten := yieldsToStore(n) && !n.OverwriteUnconfirmed
	return uint64(n.ID) >= s.firstID && !n.IsDir() && (queuedOnce || unwritten) && !s.publishing[n.ID]
}

// checkMetadataOnly returns ErrNeedsStore if r is MetadataOnly and the under store may have any of
// files, which can be nil.
func (s *newFileSet) checkMetadataOnly(r *Request, files ...*inodestore.Inode) error {
	for _, n := range files {
		if r.MetadataOnly && n != nil && !s.neverStored(n) {
			return ErrNeedsStore
		}
	}
	return nil
}

// triedInStore reports whether r is marked MetadataOnly although an earlier attempt may have
// changed the under store, as shown by its intent record. The retry must then go through the under
// store too. The caller holds e.mu.
func (e *Evaluator) triedInStore(r *Request) bool {
	if !r.MetadataOnly || r.Session == 0 || r.Sequence == 0 {
		return false
	}
	intent, err := e.view.Record(inodestore.TableIntent, intentKey(r.Session, r.Sequence))
	return intent != nil || err != nil
}
