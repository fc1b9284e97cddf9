package namespace

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// This file is the only place that interprets symbolic links. It turns a path into one without
// links, as path_resolution(7) describes. Everywhere else, a link is a file.

// Limits on the resolution of one path, which runs under a lock.
const (
	maxSymlinks    = 40   // as in Linux
	maxTargetNames = 1024 // the components of all their targets
)

var (
	// ErrSymlink is wrapped by the NotDirectory error for a path that continues below a symbolic
	// link.
	ErrSymlink = errors.New("the path passes through a symbolic link")
	// ErrResolveAgain means that one of Request.Resolutions no longer holds. Nothing was changed.
	ErrResolveAgain = errors.New("a symbolic link in the path has changed")
)

// Follow selects the symbolic links that are followed in the last component of a path.
type Follow int

// The values of Follow.
const (
	FollowNone        Follow = iota
	FollowDirectories        // links that lead to a directory
	FollowAll
)

// PathQuery asks for the resolution of a path.
type PathQuery struct {
	Path dfs.Path
	Last Follow
	// LastOnly leaves the links in the other components of Path alone.
	LastOnly bool
	// Purpose determines which links of other users are refused; see checkProtectedSymlink and
	// checkOwners.
	Purpose proto.Purpose
}

// Resolution is the answer to a PathQuery.
type Resolution struct {
	Query PathQuery
	// Path is where the query leads. The targets of its links exist, but the rest of it need not.
	// It is empty after an error.
	Path dfs.Path
	// Via has the entries on which the answer depends besides those of Path: the links, and the
	// directories that a target has entered and left again.
	Via []dfs.Path
	// Cycle means that Path is above a link that is a component of the query.
	Cycle bool
	// If a link's target could not be looked up, FailedAt is the path that Failure applies to. A
	// sync may change that.
	FailedAt dfs.Path
	Failure  error
}

// Equal reports whether both resolutions have taken the same way.
func (r Resolution) Equal(other Resolution) bool {
	return r.Path == other.Path && slices.Equal(r.Via, other.Via)
}

// ResolveSymlinks answers q from the applied state. req needs search permission on every directory
// on the way, which must stay within its scope. It fails only if it cannot follow a link, and
// leaves all other errors to the lookup of the result. Call it inside View.
func (m *StateMachine) ResolveSymlinks(r inodestore.Reader, req *Request, q PathQuery) (Resolution, error) {
	return resolveSymlinks(r, m.DatasetSnapshots(), req, q)
}

func resolveSymlinks(t tree, snapshots *SnapshotTable, r *Request, q PathQuery) (Resolution, error) {
	root, err := t.Child(0, "")
	if err != nil || root == nil {
		return Resolution{Query: q, Path: q.Path}, err
	}

	w := resolver{
		tree: t, snapshots: snapshots, req: r,
		path: dfs.Root, inodes: []*inodestore.Inode{root}, out: Resolution{Query: q},
	}
	text, err := w.run(q)
	if err == nil {
		w.out.Path, err = dfs.ParsePath(text)
	}
	return w.out, dfs.Wrap(err, "follow the links in", string(q.Path))
}

// resolver is one resolution in progress.
type resolver struct {
	tree      tree
	snapshots *SnapshotTable
	req       *Request
	path      dfs.Path            // the current position
	inodes    []*inodestore.Inode // the inodes from the root to path
	links     int                 // counts toward maxSymlinks
	names     int                 // counts toward maxTargetNames
	out       Resolution
}

func (w *resolver) current() *inodestore.Inode { return w.inodes[len(w.inodes)-1] }

// run returns the path to which q leads.
func (w *resolver) run(q PathQuery) (string, error) {
	var followed []dfs.Path
	names := q.Path.Components()
	for i, name := range names {
		if w.enter(name) != nil {
			return string(w.path) + "/" + strings.Join(names[i:], "/"), nil
		}

		how := FollowAll
		if i == len(names)-1 {
			how = q.Last
		} else if q.LastOnly {
			how = FollowNone
		}

		entry := w.path
		err := w.follow(how)
		if how == FollowDirectories && (err != nil || !w.current().IsDir()) {
			return string(entry), nil
		}
		if err != nil {
			return "", err
		}
		if w.path != entry {
			followed = append(followed, entry)
		}
	}

	w.out.Cycle = slices.ContainsFunc(followed, w.path.Contains)
	return string(w.path), nil
}

// enter moves to an entry of the current directory, which may be "", "." or "..". After an error,
// the position is unchanged.
func (w *resolver) enter(name string) error {
	const op = "look up"
	dir := w.current()
	if !dir.IsDir() {
		return dfs.Errorf(dfs.NotDirectory, op, string(w.path), "it is not a directory")
	}

	if name == "" {
		return nil
	}
	if err := checkAccess(w.req, dir, permExecute, op, w.path); err != nil {
		return err
	}

	switch name {
	case ".":
		return nil
	case "..":
		if w.snapshots.Containing(w.path.Parent()) != nil { // The current entry may be a link.
			return dfs.Errorf(dfs.InvalidArgument, op, string(w.path),
				`a link's target has ".." within a dataset snapshot: give it a direct path`)
		}
		w.leave()
		return nil
	}

	if err := dfs.CheckName(name); err != nil {
		return err
	}

	p := w.path.Join(name)
	if scope := w.req.Identity.Scope; !scope.Reaches(p) {
		return scope.Refusal(op, string(p))
	}

	n, err := w.child(p)
	if err != nil {
		return err
	}
	if n == nil {
		return dfs.Errorf(dfs.NotFound, op, string(p), "no such file or directory")
	}

	w.path = p
	w.inodes = append(w.inodes, n)
	return nil
}

// child returns the entry p of the current directory, or nil. Only its manifest knows the entries
// of a dataset snapshot, so every virtual path counts as a directory, which has no ID.
func (w *resolver) child(p dfs.Path) (*inodestore.Inode, error) {
	dir := w.current()
	if w.snapshots.IsVirtual(p) {
		return &inodestore.Inode{Name: p.Name(), Type: dfs.TypeDirectory, Mode: 0o555, Owner: dir.Owner}, nil
	}

	if dir.ID == 0 { // The other names in a virtual directory are those of the real one.
		var err error
		dir, err = w.tree.Child(w.inodes[len(w.inodes)-2].ID, snapshot.DirName)
		if err != nil || dir == nil {
			return nil, err
		}
		if err := checkAccess(w.req, dir, permExecute, "look up", w.path); err != nil {
			return nil, err
		}
	}
	return w.tree.Child(dir.ID, p.Name())
}

// leave moves to the parent directory, and records that the result depends on the entry that it
// leaves. The root is its own parent.
func (w *resolver) leave() {
	if w.path.IsRoot() {
		return
	}
	if w.current().ID != 0 && !slices.ContainsFunc(w.out.Via, w.path.Contains) {
		w.out.Via = append(w.out.Via, w.path)
	}

	w.path = w.path.Parent()
	w.inodes = w.inodes[:len(w.inodes)-1]
}

// follow moves to the target of the current entry, if that is a link that how selects.
func (w *resolver) follow(how Follow) error {
	link := w.current()
	if link.Type != dfs.TypeSymlink || how == FollowNone {
		return nil
	}

	at := w.path
	if scope := w.req.Identity.Scope; !scope.Contains(at) {
		return scope.Refusal("follow link", string(at))
	}

	w.leave()
	if err := w.checkProtectedSymlink(link, at); err != nil {
		return err
	}

	names := strings.Split(link.Target, "/")
	w.links++
	w.names += len(names)
	if w.links > maxSymlinks || w.names > maxTargetNames {
		return dfs.Errorf(dfs.InvalidArgument, "follow link", string(at),
			"more than %d levels of symbolic links, or %d names in their targets: look for a loop",
			maxSymlinks, maxTargetNames)
	}

	if strings.HasPrefix(link.Target, "/") {
		w.path = dfs.Root
		w.inodes = w.inodes[:1]
	}

	for _, name := range names {
		if err := w.enter(name); err != nil {
			w.noteFailure(name, err)
			return err
		}
		if err := w.follow(how); err != nil {
			return err
		}
	}
	return w.checkOwners(link, at)
}

// noteFailure records that name could not be entered.
func (w *resolver) noteFailure(name string, err error) {
	w.out.FailedAt, w.out.Failure = w.path, err
	if dfs.IsKind(err, dfs.NotFound) {
		w.out.FailedAt = w.path.Join(name)
	}
}

// checkProtectedSymlink keeps a mutation from following a stranger's link in the current directory,
// if that is like /tmp. It binds the superuser too, as Linux's fs.protected_symlinks does.
func (w *resolver) checkProtectedSymlink(link *inodestore.Inode, at dfs.Path) error {
	const shared = modeSticky | permWrite
	dir := w.current()
	trusted := !link.Unattributed && (link.Owner == w.req.Identity.User || link.Owner == dir.Owner)
	if w.out.Query.Purpose == proto.Purpose_PURPOSE_READ || dir.Mode&shared != shared || trusted {
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, "follow link", string(at),
		"it belongs to %s, in a sticky directory that everyone may write to: name its target instead", authorOf(link))
}

// checkOwners keeps a superuser's mutation, and anyone's change of permissions, from following
// another user's link to the current entry, unless that user owns the entry. Otherwise a link could
// lead a client that walks a tree, as Hadoop's chown -R does, to files of its owner's choice.
func (w *resolver) checkOwners(link *inodestore.Inode, at dfs.Path) error {
	purpose := w.out.Query.Purpose
	guarded := purpose == proto.Purpose_PURPOSE_CHANGE_PERMISSIONS ||
		(purpose == proto.Purpose_PURPOSE_CHANGE && w.req.super())

	owner := dfs.Identity{User: link.Owner}
	trusted := owner.User == w.req.Identity.User || owner.User == w.current().Owner || owner.Superuser(w.req.Superuser)
	if link.Unattributed { // Its author can at least write to its directory in the under store.
		trusted = w.isInStoreDirectory(at.Parent())
	}

	if !guarded || trusted {
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, "follow link", string(at),
		"it belongs to %s, who does not own its target: name %s if you mean to change that", authorOf(link), w.path)
}

// isInStoreDirectory reports whether the current entry is dir or below it, in the same under store.
func (w *resolver) isInStoreDirectory(dir dfs.Path) bool {
	if !dir.Contains(w.path) {
		return false
	}
	below := w.inodes[len(dir.Components())+1:]
	return !slices.ContainsFunc(below, func(n *inodestore.Inode) bool { return n.MountID != 0 })
}

// authorOf describes the creator of a link, for an error message.
func authorOf(link *inodestore.Inode) string {
	if link.Unattributed {
		return "an unknown writer of the under store"
	}
	return fmt.Sprintf("user %q", link.Owner)
}

// CheckResolutions returns ErrResolveAgain unless r.Resolutions hold after the pending changes.
func (e *Evaluator) CheckResolutions(r Request) error {
	if len(r.Resolutions) == 0 {
		return nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	return e.checkResolutions(r)
}

// checkResolutions is CheckResolutions for a caller that holds e.mu.
func (e *Evaluator) checkResolutions(r Request) error {
	for _, before := range r.Resolutions {
		if now, err := resolveSymlinks(e.view, e.snapshots, &r, before.Query); err != nil || !now.Equal(before) {
			return ErrResolveAgain
		}
	}
	return nil
}

// Via returns the entries on which r.Resolutions depend.
func (r *Request) Via() (entries []dfs.Path) {
	for _, resolution := range r.Resolutions {
		entries = append(entries, resolution.Via...)
	}
	return entries
}
