package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// changeStamps records the applied index at which each directory last changed. Directories share
// stamps, so a change can be reported for others too. StateMachine.mu guards it.
type changeStamps struct {
	all         uint64 // for changes that can affect any status
	directories [1 << 14]uint64
}

func (s *changeStamps) of(dir dfs.InodeID) *uint64 {
	return &s.directories[uint64(dir)%uint64(len(s.directories))]
}

// observe records an effect that is applied at index.
func (s *changeStamps) observe(e *effect, index uint64) {
	switch {
	case e.kind == effectPutInode || e.kind == effectDeleteInode:
		*s.of(e.dentry().Parent) = index
	case e.kind == effectResults:
	case e.kind == effectIngest || e.table == inodestore.TableMount || e.table == inodestore.TableGateway:
		s.all = index
	case e.table == inodestore.TableDirs || e.table == inodestore.TableDirTimes:
		*s.of(dfs.InodeID(keyID(e.key))) = index
	}
}

// UnchangedSince reports whether the entries, times and link count of a directory are certain to be
// as they were at an applied index. Call it inside View.
func (m *StateMachine) UnchangedSince(dir dfs.InodeID, index uint64) bool {
	return max(m.stamps.all, *m.stamps.of(dir)) <= index
}
