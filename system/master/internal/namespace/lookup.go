package namespace

import (
	"cmp"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
)

// tree looks up directory entries, either in the applied state or in the overlay that adds pending
// changes to it.
type tree interface {
	Child(parent dfs.InodeID, name string) (*inodestore.Inode, error)
}

// found is the result of a lookup.
type found struct {
	parent *inodestore.Inode // nil for the root
	inode  *inodestore.Inode // nil when it does not exist
	// deepest is the last existing directory in the path, and missing counts the components below
	// it.
	deepest *inodestore.Inode
	missing int
}

// lookup resolves p. A missing component is not an error, but a file in the middle of the path is.
// As in path_resolution(7), r needs search permission on every existing ancestor. It allocates
// nothing unless it fails.
func lookup(t tree, r *Request, p dfs.Path) (found, error) {
	root, err := t.Child(0, "")
	if err != nil {
		return found{}, err
	}
	if root == nil {
		return found{}, dfs.Errorf(dfs.Unavailable, "look up", string(p),
			"the namespace has no root yet: retry in a moment")
	}

	f := found{inode: root, deepest: root}
	rest := string(p)
	for rest != "" && rest != "/" {
		rest = rest[1:]
		name := rest
		if i := strings.IndexByte(rest, '/'); i >= 0 {
			name, rest = rest[:i], rest[i:]
		} else {
			rest = ""
		}

		if f.inode == nil {
			f.missing++
			f.parent = nil
			continue
		}

		if !f.inode.IsDir() {
			return f, errBelowFile(f.inode, p)
		}

		if !allowed(r, f.inode, permExecute) {
			return f, dfs.Errorf(dfs.PermissionDenied, "look up", string(p),
				"user %q may not search directory %q %s", r.Identity.User, nameOf(f.inode), explainDenial(f.inode))
		}

		f.parent, f.deepest = f.inode, f.inode
		f.inode, err = t.Child(f.parent.ID, name)
		if err != nil {
			return f, dfs.Wrap(err, "look up", string(p))
		}
		if f.inode == nil {
			f.missing = 1
		}
	}

	return f, nil
}

// errBelowFile returns the error for the path p, which continues below the file n.
func errBelowFile(n *inodestore.Inode, p dfs.Path) error {
	err := dfs.Errorf(dfs.NotDirectory, "look up", string(p), "%q in the path is not a directory", n.Name)
	if n.Type == dfs.TypeSymlink {
		err.Detail += " but a symbolic link, which is not followed here: name its target"
		err.Err = ErrSymlink
	}
	return err
}

// nameOf returns n's name for error messages.
func nameOf(n *inodestore.Inode) string {
	if n.ID == dfs.RootID {
		return "/"
	}
	return n.Name
}

// mustExist returns NotFound, naming the first missing directory, if the lookup found no inode. The
// lookup must have succeeded.
func (f *found) mustExist(op string, p dfs.Path) error {
	if f.inode != nil {
		return nil
	}
	if f.missing > 1 {
		return dfs.Errorf(dfs.NotFound, op, string(p), "directory %q does not exist", ancestor(p, f.missing-1))
	}
	return dfs.Errorf(dfs.NotFound, op, string(p), "no such file or directory")
}

// ancestor returns the path the given number of levels above p.
func ancestor(p dfs.Path, levels int) dfs.Path {
	for range levels {
		p = p.Parent()
	}
	return p
}

// Limits on one page of a listing.
const (
	DefaultListEntries = 1_000
	maxListBytes       = 4 << 20 // of inodes; their statuses can be much larger
)

// MaxListEntries limits the entries in one page of a listing.
var MaxListEntries = host.NewLimit("namespace.MaxListEntries", 10_000, 1)

// listBytes returns the approximate size of n.
func listBytes(n *inodestore.Inode) int {
	size := 128 + 2*len(n.Name) + len(n.Fingerprint) + len(n.Target)
	for name, value := range n.Xattr {
		size += len(name) + len(value)
	}
	return size
}

// Status returns the inode at p. req needs search permission on the ancestors, and none on the
// entry itself. Call it inside View.
func (m *StateMachine) Status(r inodestore.Reader, req *Request, p dfs.Path) (*inodestore.Inode, error) {
	f, err := lookup(r, req, p)
	if err == nil {
		err = f.mustExist("status", p)
	}
	if err != nil {
		return nil, dfs.Wrap(err, "status", string(p))
	}
	return f.inode, nil
}

// Peek looks up p in the applied state without permission checks. n is nil if p does not exist.
// known is the deepest existing directory in the path, and missing counts the components below it.
func (m *StateMachine) Peek(p dfs.Path) (n, known *inodestore.Inode, missing int, err error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.PeekLocked(p)
}

// PathOf returns the path and inode for an inode ID. Only directories, files being written and
// files that are indexed in TableLocation can be found. It returns NotFound for other inodes, and
// for inodes in removed directories. For an atomic write it returns the path that it will take.
func (m *StateMachine) PathOf(id dfs.InodeID) (p dfs.Path, n *inodestore.Inode, err error) {
	err = m.View(func(r inodestore.Reader) error {
		n, err = inodeByID(r, r.Record, id)
		if err != nil {
			return err
		}
		if n != nil {
			p, err = pathOf(r, r.Record, n)
			return err
		}

		open, _, err := openWriteOf(r.Record, id)
		if open.atomic == nil {
			return cmp.Or[error](err, dfs.Errorf(dfs.NotFound, "find path", "", "inode %d has no location", id))
		}
		p = dfs.Path(open.atomic.Path)
		n = open.pendingInode(id)
		return nil
	})
	return p, n, err
}

// PathOfVersion is like PathOf, but also finds an atomic write that has reserved the version f.
func (m *StateMachine) PathOfVersion(f dfs.FileVersion) (dfs.Path, *inodestore.Inode, error) {
	open, _, err := writeOf(m.store.Record, f)
	if err != nil {
		return "", nil, err
	} else if open.atomic != nil {
		return dfs.Path(open.atomic.Path), open.pendingInode(f.Inode), nil
	}
	return m.PathOf(f.Inode)
}

// List returns one page of the directory at p, with the names greater than the argument after. next
// is the value of after for the following page, or "" at the end. If p is a file, the page holds
// only that file. Call it inside View.
func (m *StateMachine) List(
	r inodestore.Reader, req *Request, p dfs.Path, after string, limit int,
) (entries []*inodestore.Inode, next string, err error) {
	const what = "list"
	f, err := lookup(r, req, p)
	if err == nil {
		err = f.mustExist(what, p)
	}
	if err != nil {
		return nil, "", dfs.Wrap(err, what, string(p))
	}
	if !f.inode.IsDir() {
		return []*inodestore.Inode{f.inode}, "", nil
	}
	if err := checkAccess(req, f.inode, permRead, what, p); err != nil {
		return nil, "", err
	}
	if limit <= 0 {
		limit = DefaultListEntries
	}

	limit = min(limit, MaxListEntries.On(m.h))
	size := 0
	err = r.List(f.inode.ID, after, func(n *inodestore.Inode) bool {
		if len(entries) == limit || size > maxListBytes {
			next = entries[len(entries)-1].Name
			return false
		}
		size += listBytes(n)
		entries = append(entries, n)
		return true
	})
	return entries, next, dfs.Wrap(err, what, string(p))
}

// ToProto returns the status of n, which is at p.
func ToProto(n *inodestore.Inode, p dfs.Path, mounts *mounttable.Table) *proto.FileStatus {
	s := &proto.FileStatus{
		Id: uint64(n.ID), Path: string(p), Type: proto.FileType(n.Type), Length: n.Length, BlockSize: n.BlockSize,
		Version: n.Version, Completed: n.Completed(), Mode: n.Mode, Owner: n.Owner, Group: n.Group,
		ModTime: unixNanos(n.ModTime), Persist: proto.PersistState(n.Persist),
		MountPoint: n.MountID != 0, Pinned: n.Pinned,
		ReplicationMin: n.ReplicationMin, ReplicationMax: n.ReplicationMax, ReplicationDurable: n.ReplicationDurable,
		PinnedByPolicy: n.PinnedByPolicy, PolicyReplicas: n.PolicyReplicas,
		Fingerprint: n.Fingerprint, Xattr: n.Xattr,
		ChangeTime:   unixNanos(n.ChangeTime),
		StorageClass: n.StorageClass,
	}

	if sharesKey(n) {
		key := CacheKey(n)
		s.SharedInode, s.SharedVersion = uint64(key.Inode), key.Version
	}
	if n.Target != "" {
		s.Target = []byte(n.Target)
	}

	if mount, rel := mounts.Resolve(p); mount != nil {
		s.MountId, s.UfsPath = uint64(mount.ID), rel
		s.ObjectStore = objectStoreOf(mount)
		s.NeverSynced = dfs.NeverSyncs(mount.SyncInterval)
	}
	return s
}

// unixNanos converts a time for a protobuf message. An unknown (zero) time becomes 0.
func unixNanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return dfs.UnixNanos(t)
}

// PeekLocked is Peek for a caller inside View, where locking again could deadlock.
func (m *StateMachine) PeekLocked(p dfs.Path) (n, known *inodestore.Inode, missing int, err error) {
	f, err := lookup(m.store, &Request{Identity: dfs.Identity{User: "root"}}, p)
	return f.inode, f.deepest, f.missing, err
}

// CheckParent returns Stale unless want is 0 or the ID of parent, the directory of p.
func CheckParent(want dfs.InodeID, parent *inodestore.Inode, op string, p dfs.Path) error {
	if want == 0 || want == parent.ID {
		return nil
	}
	return dfs.Errorf(dfs.Stale, op, string(p), "its directory was replaced: look it up again")
}
