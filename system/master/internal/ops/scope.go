package ops

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// This file enforces dfs.Scope. Comparing paths is enough, because an operation is checked again
// after its symbolic links are resolved.

// withinScope reports whether a restricted credential may send op. It refuses every operation that
// it does not list.
func (s *spec) withinScope(scope dfs.Scope, op *proto.Operation) bool {
	is := func(permitted func(dfs.Path) bool, text string) bool {
		p, err := dfs.ParsePath(text)
		return err == nil && permitted(p)
	}

	path := s.path(op)
	switch m := s.message(op).(type) {
	case *proto.OpenSession, *proto.KeepAlive, *proto.CloseSession,
		*proto.ListWorkers, *proto.NoteAccess, *proto.LocateFiles:
		return true
	case *proto.ListStatus, *proto.ListLocks, *proto.GetUsage, *proto.LoadProperties, *proto.CheckOverwrite:
		return is(scope.Contains, path)
	case *proto.ListSnapshots:
		named := dfs.CheckName(m.Name) == nil
		return is(scope.Contains, path) || (named && is(scope.Contains, path+"/"+snapshot.DirName+"/"+m.Name))
	case *proto.Load:
		return is(scope.Contains, path) && (m.Inventory == "" || is(scope.Contains, m.Inventory))
	case *proto.LocateBlocks, *proto.LockFile: // The first lock on a file needs its path.
		return path == "" || is(scope.Contains, path)
	case *proto.CreateFile, *proto.MakeDirectory, *proto.Rename, *proto.Remove, *proto.RemoveFiles,
		*proto.SetAttribute, *proto.SetXattr, *proto.SetTags, *proto.Free, *proto.Persist, *proto.SetSnapshotAccess:
		return is(scope.Writable, path) && is(scope.Writable, s.entry(op))

	// The handlers of these check that the scope contains the snapshot.
	case *proto.PinSnapshot, *proto.FreeSnapshot:
		return !scope.ReadOnly

	// These need an open write in a session of the same scope.
	case *proto.RouteWrite, *proto.CompleteFile, *proto.AbandonFile:
		return !scope.ReadOnly && (path == "" || is(scope.Writable, path))

	// The handlers of these check the paths that they find with view.inScope. A block token is
	// renewed only for the scope that has received it.
	case *proto.GetStatus:
		return m.Inode != 0 || is(scope.Reaches, path)
	case *proto.RenewTokens, *proto.RouteRead, *proto.ListQuotas:
		return true
	}
	return false
}

// inScope reports whether the caller's scope permits reading p.
func (v *view) inScope(p dfs.Path) bool { return v.req.Identity.Scope.Contains(p) }

// limitToScope reduces the status of an ancestor of the caller's scope to what a lookup needs.
func (v *view) limitToScope(s *proto.FileStatus) error {
	if v.inScope(dfs.Path(s.Path)) {
		return nil
	}
	if s.Type != proto.FileType_FILE_TYPE_DIRECTORY {
		return v.req.Identity.Scope.Refusal("status", s.Path)
	}

	markUnreadable(s)
	return nil
}
