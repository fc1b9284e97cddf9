// Package hdfs implements an under store on HDFS, using colinmarc/hdfs, which speaks the native
// protocols of the NameNode and the DataNodes. The driver writes blocks itself (see upload), and
// reads erasure-coded files through WebHDFS.
//
// A file is written under a temporary name and then renamed. Renames are atomic, also of
// directories. A fingerprint is a hash of the file's ID, length and modification time.
//
// While a file is open for writing, the NameNode's length and time do not follow what the writer
// has flushed. Such a file has a fingerprint with dfs.OpenFingerprintPrefix, and cannot be read.
package hdfs

import (
	"context"
	"fmt"
	"os"
	"path"
	"sync/atomic"
	"time"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Store is a directory in HDFS. It is safe for concurrent use.
type Store struct {
	h                      host.Host
	authority, root        string
	pool                   *pool
	replication, blockSize int64 // of new files; 0 selects the NameNode's default

	// dataNodeTimeout is how long DataNodes wait for their clients, and for each other.
	dataNodeTimeout time.Duration
	failed          *failedDataNodes
	web             *webHDFS
	ancestors       atomic.Pointer[knownAncestors]
}

// Open opens the store at hdfs://authority/root, with the options that docs/guide/stores/hdfs.md
// lists. authority is a name service, or NameNode addresses separated by commas, or empty for the
// configuration's default. The directory root must exist.
func Open(ctx context.Context, h host.Host, authority, root string, mountOptions map[string]string) (ufs.Store, error) {
	const op = "open under store"
	s := &Store{h: h, authority: authority, root: "/" + root}
	var o options
	err := ufs.ParseOptions("hdfs", mountOptions, map[string]any{
		"conf_dir": &o.confDir, "user": &o.user, "principal": &o.principal, "keytab": &o.keytab,
		"krb5_conf": &o.krb5Conf, "replication": &s.replication, "block_size": &s.blockSize, "ca": &o.ca,
	})
	if err == nil {
		err = ufs.CheckPath(op, root)
	}
	if err != nil {
		return nil, err
	}

	clientOptions, err := o.resolve(authority, s)
	if err != nil {
		return nil, err
	}

	// A DataNode may wait for a hung one before it decodes the data from the others.
	s.web, err = newWebHDFS(o.ca, 2*s.dataNodeTimeout+timeoutPerDataNode)
	if err != nil {
		return nil, err
	}

	s.pool = &pool{options: clientOptions}
	s.failed = newFailedDataNodes(h)
	e, err := s.Stat(ctx, "")
	if err == nil && !e.Dir {
		err = dfs.Errorf(dfs.NotDirectory, op, s.uri(""), "it is a file: mount its directory")
	} else if dfs.IsKind(err, dfs.NotFound) {
		err = dfs.Errorf(dfs.NotFound, op, s.uri(""), "create the directory, or correct the mount's URI")
	}

	if err != nil {
		_ = s.Close() // It cannot fail.
		return nil, err
	}
	return s, nil
}

// Close implements ufs.Store. Open streams keep their connections.
func (s *Store) Close() error {
	s.pool.close()
	s.failed.stop()
	return nil
}

// POSIX implements ufs.Hierarchical.
func (*Store) POSIX() {}

// MeasureEnforcement implements ufs.Enforcer. There is nothing to measure: every NameNode can
// refuse to replace a file, and none can compare it first.
func (*Store) MeasureEnforcement(context.Context) (ufs.Enforcement, error) {
	return ufs.Enforcement{Absent: true, Large: true, Target: true, Source: true}, nil
}

// name returns the absolute name in HDFS of a valid path.
func (s *Store) name(p string) string { return path.Join(s.root, p) }

func (s *Store) uri(p string) string { return "hdfs://" + s.authority + s.name(p) }

// do checks p, and calls f with a client. If ctx ends first, it returns while f continues, so f
// must not write to variables that the caller reads after an error.
func (s *Store) do(ctx context.Context, op, p string, f func(*client) error) error {
	if err := ufs.CheckPath(op, p); err != nil {
		return err
	}

	return s.convert(s.await(ctx, func() error { return s.pool.use(f) }), op, p)
}

// await calls f in the background, because the library takes no contexts. It waits until f returns
// or ctx ends.
func (s *Store) await(ctx context.Context, f func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	done := make(chan error, 1)
	s.h.Go("hdfs-call", func() { done <- f() })

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// permissionBits are those of a mode that HDFS keeps.
const permissionBits = 0o1777

func entryOf(p string, st *hdfs.FileStatus) ufs.Entry {
	_, name := ufs.Split(p)
	e := ufs.Entry{
		Name: name, Dir: isDir(st), ModTime: time.UnixMilli(int64(st.GetModificationTime())),
		Mode: st.GetPermission().GetPerm() & permissionBits, Owner: st.GetOwner(), Group: st.GetGroup(),
	}
	if e.Dir {
		e.DirectoryID = fmt.Sprint(st.GetFileId())
	} else {
		e.Size = int64(st.GetLength())
		version := fmt.Sprint(st.GetFileId(), st.GetLength(), st.GetModificationTime())
		e.Fingerprint = ufs.FileFingerprint(p, version, e.Owner)
	}

	if isOpen(st) {
		e.Fingerprint = dfs.OpenFingerprintPrefix + e.Fingerprint
		// Clients read an empty file without asking the store, which would hide the error of Open.
		e.Size = max(e.Size, 1)
	}
	return e
}

// isOpen reports whether a client has a file open for writing. st must include block locations.
func isOpen(st *hdfs.FileStatus) bool { return st.GetLocations().GetUnderConstruction() }

// nameOfInode returns a name for a file that stays valid if the file, or a directory above it, is
// renamed.
func nameOfInode(st *hdfs.FileStatus) string {
	return fmt.Sprintf("/.reserved/.inodes/%d", st.GetFileId())
}

func isDir(st *hdfs.FileStatus) bool { return st.GetFileType().String() == "IS_DIR" }

// Stat implements ufs.Store. A path through a file may be NotFound.
func (s *Store) Stat(ctx context.Context, p string) (ufs.Entry, error) {
	var st *hdfs.FileStatus
	err := s.do(ctx, "stat", p, func(c *client) (err error) {
		st, err = c.stat(s.name(p))
		return err
	})
	if err != nil {
		return ufs.Entry{}, err
	}
	return s.withACLs(ctx, p, entryOf(p, st), st)
}

// withACLs returns the entry e of p with its ACLs. It sends a request only if st shows any.
func (s *Store) withACLs(ctx context.Context, p string, e ufs.Entry, st *hdfs.FileStatus) (ufs.Entry, error) {
	if !hasACL(st) || e.Unmappable != "" {
		return e, nil
	}
	if err := s.do(ctx, "read the ACL of", p, func(c *client) error { return c.addACLs(&e, s.name(p)) }); err != nil {
		return ufs.Entry{}, err
	}
	return e, nil
}

// Mkdir implements ufs.Store. Missing parents get mode 0755.
func (s *Store) Mkdir(ctx context.Context, p string, a ufs.Attributes) error {
	return s.do(ctx, "mkdir", p, func(c *client) error {
		st, err := c.stat(s.name(p))
		if err == nil && !isDir(st) {
			return dfs.Errorf(dfs.NotDirectory, "", "", "a file has this name")
		} else if err == nil && a.Exclusive {
			return ufs.ErrExists("mkdir", p)
		} else if !isAbsent(err) {
			return err
		}

		if err := s.makeParents(c, p); err != nil {
			return err
		}
		if !a.Exclusive {
			return c.mkdir(s.name(p), a)
		}

		// The NameNode's mkdirs accepts an existing directory, but its rename can refuse one.
		temp := path.Join(path.Dir(s.name(p)), s.temporaryName())
		if err = c.mkdir(temp, a); err == nil {
			err = c.rename(temp, s.name(p), false)
		}
		if err != nil {
			_ = c.Remove(temp) // If this fails, the empty directory stays hidden.
		}
		return err
	})
}

func (c *client) mkdir(name string, a ufs.Attributes) error {
	if err := c.MkdirAll(name, os.FileMode(modeOr(a, 0o755))); err != nil {
		return err
	}
	return c.chownIfPermitted(name, a.Owner, a.Group)
}

func (s *Store) temporaryName() string {
	return fmt.Sprintf("%s%d-%d-%08x", ufs.TempPrefix, os.Getpid(), s.h.Now().UnixNano(), s.h.Rand().Uint32())
}

// modeOr returns the mode in a, or the given default if a has neither a mode nor an owner.
func modeOr(a ufs.Attributes, otherwise uint32) uint32 {
	if a.Mode == 0 && a.Owner == "" {
		return otherwise
	}
	return a.Mode & permissionBits
}

// makeParents creates the missing directories above p. It never creates the root, whose absence may
// mean that the NameNode is the wrong one.
func (s *Store) makeParents(c *client, p string) error {
	dir, _ := ufs.Split(p)
	st, err := c.stat(s.name(dir))
	switch {
	case err == nil && !isDir(st):
		return dfs.Errorf(dfs.NotDirectory, "", "", "%q is a file", dir)
	case !isAbsent(err):
		return err
	case dir == "":
		return dfs.Errorf(dfs.UnderStore, "", "", "the mounted directory %s no longer exists", s.root)
	}

	if err := s.makeParents(c, dir); err != nil {
		return err
	}
	return c.MkdirAll(s.name(dir), 0o755)
}

// Remove implements ufs.Store. It bypasses Hadoop's trash, which is a feature of clients.
func (s *Store) Remove(ctx context.Context, p string) error {
	if p == "" {
		return dfs.Errorf(dfs.InvalidArgument, "remove", p,
			"the root cannot be removed: unmount the under store instead")
	}

	return s.do(ctx, "remove", p, func(c *client) error {
		if _, err := c.stat(s.name(p)); err != nil {
			return err
		}
		err := c.Remove(s.name(p))
		if kindOf(err) == dfs.NotEmpty && c.removeTemporaries(s.name(p)) {
			err = c.Remove(s.name(p))
		}
		return err
	})
}

// Rename implements ufs.Store.
func (s *Store) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if err := ufs.CheckRename(from, to); err != nil {
		return err
	}

	return s.do(ctx, "rename", from, func(c *client) error {
		source, err := c.stat(s.name(from))
		if err != nil || from == to {
			return err
		}

		target, err := c.stat(s.name(to))
		switch {
		case o.IfReplaces && (isAbsent(err) || (err == nil && entryOf(to, target).Fingerprint != o.Replaces)):
			err = o.Condition().Refusal(to)
		case isAbsent(err):
			err = s.makeParents(c, to)
		case err != nil:
		case o.NoReplace:
			err = ufs.ErrExists("rename", to)
		default:
			full := isDir(source) && isDir(target) && target.GetChildrenNum() > 0 && !c.removeTemporaries(s.name(to))
			err = ufs.CheckReplace(isDir(source), isDir(target), full, to)
		}

		if err != nil {
			return err
		}
		return c.rename(s.name(from), s.name(to), !o.NoReplace)
	})
}

// SetAttr implements ufs.AttrSetter. HDFS has no setuid and setgid bits, and keeps times in
// milliseconds. Only its superuser may change an owner.
func (s *Store) SetAttr(ctx context.Context, p string, mode *uint32, owner, group *string, modTime *time.Time) error {
	return s.do(ctx, "set attributes", p, func(c *client) (err error) {
		// The mode and the time come first, because only the owner may set them.
		if mode != nil {
			err = c.Chmod(s.name(p), os.FileMode(*mode&permissionBits))
		}
		if err == nil && modTime != nil {
			err = c.setModTime(s.name(p), *modTime)
		}
		if err == nil && owner != nil {
			err = c.Chown(s.name(p), *owner, "")
		}
		if err == nil && group != nil {
			err = c.Chown(s.name(p), "", *group)
		}
		return err
	})
}
