package fuse

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// fileSystem answers the kernel. What it does not implement is ENOSYS by its embedded default,
// after which the kernel does not ask again.
//
// Requests are not cut short when a program gets a signal: local file systems are not either, and
// programs are not written for it. Each ends by the client's timeout.
//
// Locks are taken in this order: a listing's, a content's, renames, the tree's. Those of handles,
// ids, groups and views guard one map each, and nothing but the ledger is locked under them.
type fileSystem struct {
	fuse.RawFileSystem
	c       *client.Client
	o       Options
	tree    *tree
	ids     *ids
	groups  groups
	staging staging
	handles handles
	loans   loans
	trust   trust
	server  *fuse.Server  // from Init on, before the first request
	lost    atomic.Int64  // the times of lost locks that were told of
	gone    chan struct{} // closed when the kernel has ended the connection

	ledger    *ledger             // nil: nobody will go on after this process
	inherited map[uint64][]uint64 // handles of the processes before, by the requests that opened them; it never changes

	// Each rename holds renames for reading, from before its request to the master until the tree
	// is updated. See settledPath.
	renames sync.RWMutex
}

// Init implements fuse.RawFileSystem.
func (f *fileSystem) Init(s *fuse.Server) { f.server = s }

// OnUnmount implements fuse.RawFileSystem.
func (f *fileSystem) OnUnmount() {
	f.endLoans()
	f.staging.end()
}

// String names the file system in go-fuse's messages.
func (f *fileSystem) String() string { return "forebay" }

// tell answers with what lies at a name: its node, and its attributes. It is false, and answers
// nothing, when s is older than what this mount knows (see tree.look), or when the file of a data
// set has another version than the node, which then gives up its name.
//
// Each answer that is given counts as a lookup of the node, which the kernel takes back with
// Forget. One that is not given must not count: the node would stay for ever.
func (f *fileSystem) tell(
	dir uint64, name string, s *dfs.FileStatus, asked uint64, listed bool, out *fuse.EntryOut,
) bool {
	linked := s.Links > 1 && f.o.Profile == General
	n := f.tree.look(dir, name, s.ID, asked, listed, linked)
	if n == nil {
		return false
	}
	if s.IsDir() && !n.dir.Swap(true) {
		f.tree.note(n)
	}
	if f.o.Profile == Dataset && !s.IsDir() {
		if s = n.content.fix(s); s == nil {
			f.tree.lose(n)
			f.Forget(n.id, 1)
			return false
		}
		if listed {
			n.content.listed.Store(true)
		} else if n.content.given.Load() {
			// Who looks up what was read before may open it again, and the kernel does not say so.
			fuseclient.For(f.c).NoteAccess(s)
		}
	}
	// It may have been found to be a former version by fstat(2), of a program that has closed it
	// since: no loan tells that any more.
	if old := n; f.outgrown(old, s) || old.old.Load() {
		n = f.tree.succeed(old)
		f.Forget(old.id, 1)
	}
	s = n.content.newest(s)
	out.NodeId = n.id
	// Else an opening would not tell by which of its names a program came, and whether that still
	// leads here. A directory's links are no names.
	if !linked || s.IsDir() {
		out.SetEntryTimeout(f.o.valid)
	}
	out.SetAttrTimeout(f.o.valid)
	f.fill(n, s, &out.Attr)
	return true
}

// Lookup finds a name in a directory. It asks anew as often as this mount hangs another file there
// between question and answer.
//
// A name that is not there is an error and no negative entry, which the kernel would believe for a
// while: so a file that another mount has made is found by the next look.
func (f *fileSystem) Lookup(_ <-chan struct{}, header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if f.replaced(header.Caller, f.tree.get(header.NodeId)) {
		return fuse.Status(unix.ESTALE)
	}
	return f.lookup(header, name, out)
}

func (f *fileSystem) lookup(header *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	for {
		path, err := f.tree.child(header.NodeId, name)
		if err != nil {
			return f.statusOf(err)
		}
		c, asked := f.as(header.Caller), f.tree.now()
		s, err := c.Stat(context.Background(), string(path))
		if err == nil && f.hidden(s) {
			return fuse.ENOENT
		}
		if err != nil {
			return f.statusOf(err)
		}
		if f.tell(header.NodeId, name, s, asked, false, out) {
			f.prolong(c, path, s, out)
			return fuse.OK
		}
	}
}

// Forget takes back what the kernel was told of a node.
func (f *fileSystem) Forget(id, lookups uint64) {
	for _, n := range f.tree.forget(id, lookups) {
		f.forgetContent(n)
		if f.o.Profile == Dataset {
			n.content.unfix()
		} else if f.loans.has(n) {
			// What was written through maps is sent first, which may take long, and go-fuse starts
			// nobody else to answer the kernel while it handles this. The end of the mount waits
			// for the loan (endLoans).
			go f.endLoan(n)
		}
	}
}

// status is what stat says of a node, open or not, there or gone. Another mount may have removed or
// replaced the file since the kernel heard of its name: who has it open keeps what was known of it;
// for all others the answer is Stale, upon which the kernel looks the name up again, and the
// program never hears of it.
//
// For a short while after a file was opened, its dirty copy answers without a request to the
// master.
func (f *fileSystem) status(caller fuse.Caller, n *node) (s *dfs.FileStatus, gone bool, err error) {
	if s, age := n.content.shown(); s != nil && age < f.o.valid {
		_, err := f.tree.path(n)
		return s, err != nil, nil
	}
	return f.freshStatus(caller, n)
}

// freshStatus is status with the attributes that the cluster has now.
func (f *fileSystem) freshStatus(caller fuse.Caller, n *node) (s *dfs.FileStatus, gone bool, err error) {
	s, gone, err = f.clusterStatus(caller, n)
	if err == nil && !gone {
		s = n.content.newest(s)
	}
	return s, gone, err
}

// clusterStatus is freshStatus without what this mount has written and not sent.
func (f *fileSystem) clusterStatus(caller fuse.Caller, n *node) (s *dfs.FileStatus, gone bool, err error) {
	if s := n.content.fixed(f.o.Profile); s != nil {
		return s, !f.tree.hangs(n), nil
	}
	path, err := f.tree.path(n)
	if err != nil {
		if s := n.content.last(); s != nil {
			return s, true, nil
		}
		return nil, true, err
	}
	ctx := context.Background()
	dirty, _ := n.content.shown()
	if dirty != nil { // a writer goes on while the masters are unreachable
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statPatience)
		defer cancel()
	}
	s, err = f.as(caller).Stat(ctx, string(path))
	if dfs.IsKind(err, dfs.PermissionDenied) && f.tree.several(n) { // he came by another name
		s, err = f.c.Stat(ctx, string(path))
	}
	if dirty != nil && err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return dirty, false, nil
	}
	if err == nil && f.outgrown(n, s) {
		return n.content.last(), false, nil // what is there is another node's to tell
	}
	if n.parent == nil || !dfs.IsKind(err, dfs.NotFound) && (err != nil || f.tree.is(n, s.ID)) {
		return s, false, err
	}
	if dirty != nil && f.settledPath(n) != path || f.tree.next(n) {
		return f.clusterStatus(caller, n)
	}
	if s := n.content.held(); s != nil {
		return s, true, nil
	}
	return nil, true, dfs.Errorf(dfs.Stale, "find", string(path), "another client has removed or replaced it")
}

// GetAttr tells about a node.
func (f *fileSystem) GetAttr(_ <-chan struct{}, input *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	return f.attributes(input.Caller, input.NodeId, out)
}

// That a file has no links tells a program which has it open that its name is gone.
func (f *fileSystem) attributes(caller fuse.Caller, id uint64, out *fuse.AttrOut) fuse.Status {
	n := f.tree.get(id)
	if n == nil {
		return fuse.ENOENT
	}
	s, gone, err := f.status(caller, n)
	if err != nil {
		return f.statusOf(err)
	}
	f.fill(n, s, &out.Attr)
	if gone {
		out.Nlink = 0
	}
	if out.SetTimeout(f.o.valid); !gone && f.trust.on.Load() {
		out.SetTimeout(f.believable(f.as(caller), n, s.Path, s))
	}
	return fuse.OK
}

// SetAttr changes mode, owner, time and length.
//
// One request can have several changes. To the cluster the length is one and all others together
// are another: after an error the first may have taken effect.
func (f *fileSystem) SetAttr(_ <-chan struct{}, input *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	n := f.tree.get(input.NodeId)
	if n == nil {
		return fuse.ENOENT
	}
	if size, ok := input.GetSize(); ok {
		var err error
		if h := f.handles.file(input.Fh); input.Valid&fuse.FATTR_FH != 0 && h != nil {
			err = f.resizeOpen(h, int64(size))
		} else {
			err = f.resize(input.Caller, n, int64(size))
		}
		if err == nil && input.Valid&fuse.FATTR_KILL_SUIDGID != 0 {
			err = f.lendLess(input.Caller, n)
		}
		if err != nil {
			return f.statusOf(err)
		}
	}
	if err := f.change(input, n); err != nil {
		return f.statusOf(err)
	}
	return f.attributes(input.Caller, input.NodeId, out)
}

// resizeOpen is ftruncate(2), and the second half of an open(2) with O_TRUNC. The new length is
// sent with what the program writes then, so that others never find the file empty meanwhile. One
// who cannot write, and yet has cut the file, sends it now: the kernel does not tell of his close.
func (f *fileSystem) resizeOpen(h *handle, size int64) error {
	c := &h.node.content
	err := c.truncate(context.Background(), f, size, f.current(h.node))
	if err == nil && !h.writes {
		err = c.send(context.Background(), f, h.node)
	}
	return err
}

// resize is truncate(2). Without a handle the new length is sent at once.
//
// It holds the file for the time of the change, as if it had opened it, so that copy and version
// have an owner. With other handles there the new length is sent with what those write.
func (f *fileSystem) resize(caller fuse.Caller, n *node, size int64) error {
	s, gone, err := f.clusterStatus(caller, n)
	n.content.mu.RLock()
	opened := n.content.writers > 0 // this may be the second half of an opening with O_TRUNC that was let in
	n.content.mu.RUnlock()
	if err == nil && !gone && !opened {
		err = f.lookAgain(caller, n)
	}
	if err != nil {
		return err
	}
	if s.IsDir() {
		return dfs.Errorf(dfs.IsDirectory, "truncate", n.name, "it is a directory")
	}
	n.content.hold(f, s)
	err = n.content.truncate(context.Background(), f, size, s)
	if err == nil && n.content.alone() {
		err = n.content.send(context.Background(), f, n)
	}
	n.content.release(context.Background(), f, n)
	return err
}

// change sets what the request names beside the length.
//
// The cluster checks the caller's rights once more, but for one change that is the kernel's own;
// see lendsLess.
func (f *fileSystem) change(input *fuse.SetAttrIn, n *node) error {
	f.tree.setTimes(n, input)
	var a client.Attributes
	if mode, ok := input.GetMode(); ok {
		mode &= 0o7777
		a.Mode = &mode
	}
	if uid, ok := input.GetUID(); ok {
		name := f.ids.user(uid)
		a.Owner = &name
	}
	if gid, ok := input.GetGID(); ok {
		name := f.ids.group(gid)
		a.Group = &name
	}
	if t, ok := input.GetMTime(); ok {
		if t = dfs.ClampTime(t); !n.content.postponeTime(t) {
			a.ModTime = &t
		}
	}
	if a == (client.Attributes{}) {
		return nil
	}
	if (a.Owner != nil || a.Group != nil) && a.Mode == nil {
		s, _, err := f.freshStatus(input.Caller, n)
		if err != nil {
			return err
		}
		if less := withoutSetID(s.Mode); !s.IsDir() && less != s.Mode { // another owner's rights are not lent on
			a.Mode = &less
		}
	}
	err := f.setInCluster(input, n, a)
	if err == nil {
		n.content.setAttributes(a)
	}
	return err
}

// setInCluster changes the attributes of n's own inode, never those of a file that has replaced it.
func (f *fileSystem) setInCluster(input *fuse.SetAttrIn, n *node, now client.Attributes) error {
	path, err := f.tree.path(n)
	if dfs.IsKind(err, dfs.NotFound) {
		return nil // it has no name, so no other client can see it
	}
	if err != nil {
		return err
	}
	if n.id != rootNode {
		now.Only = f.tree.inodeOf(n)
	}
	err = f.as(input.Caller).SetAttr(context.Background(), string(path), now)
	for (dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.Stale)) && f.tree.next(n) {
		if path, err = f.tree.path(n); err == nil {
			err = f.as(input.Caller).SetAttr(context.Background(), string(path), now)
		}
	}
	if !dfs.IsKind(err, dfs.PermissionDenied) || !f.o.AllowOther {
		return err
	}
	if s, failed := f.c.Stat(context.Background(), string(path)); failed == nil && lendsLess(s, now) {
		return f.asOwner(s).SetAttr(context.Background(), string(path), now)
	}
	return err
}

// withoutSetID is a mode without the bits that lend the rights of a file's owner and group.
func withoutSetID(mode uint32) uint32 {
	if mode&unix.S_IXGRP != 0 { // without it the other bit has no such meaning
		mode &^= unix.S_ISGID
	}
	return mode &^ unix.S_ISUID
}

// lendLess takes these bits from a file, since a caller without privileges has written to it. The
// kernel leaves that to the mount, which spares it a question for each write
// (CAP_HANDLE_KILLPRIV_V2); it is told that it knows the mode no more.
func (f *fileSystem) lendLess(caller fuse.Caller, n *node) error {
	s := n.content.last() // who writes has the file open
	if s == nil || withoutSetID(s.Mode) == s.Mode {
		return nil
	}
	if now, _, err := f.freshStatus(caller, n); err == nil { // another client may have changed the mode
		s = now
	}
	input := fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{Valid: fuse.FATTR_MODE, Mode: withoutSetID(s.Mode)}}
	input.Caller = caller
	err := f.change(&input, n)
	f.forgetAttributes(n.id)
	return err
}

// made ends a call that makes a name: it tells what lies there now, or why nothing does. s is what
// the cluster said that it has made, asked when the tree had so many changes; nil: it is asked
// again.
func (f *fileSystem) made(
	header *fuse.InHeader, name string, s *dfs.FileStatus, asked uint64, err error, out *fuse.EntryOut,
) fuse.Status {
	if err != nil {
		return f.statusOf(err)
	}
	if s != nil && f.tell(header.NodeId, name, s, asked, false, out) {
		return fuse.OK
	}
	return f.lookup(header, name, out)
}

// Mkdir makes a directory.
func (f *fileSystem) Mkdir(_ <-chan struct{}, input *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	path, err := f.tree.child(input.NodeId, name)
	if err == nil {
		err = f.mask(&input.InHeader, &input.Mode, input.Umask)
	}
	if err == nil {
		err = f.as(input.Caller).Mkdir(context.Background(), string(path), client.WithMode(input.Mode&0o7777))
		_, err = f.madeBefore(&input.InHeader, path, err, (*dfs.FileStatus).IsDir)
	}
	return f.made(&input.InHeader, name, nil, 0, err, out)
}

// Unlink removes a file's name. Who has it open keeps it.
func (f *fileSystem) Unlink(_ <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	return f.remove(header, name, client.RemoveOptions{FileOnly: true})
}

// Rmdir removes an empty directory.
func (f *fileSystem) Rmdir(_ <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	return f.remove(header, name, client.RemoveOptions{DirectoryOnly: true})
}

// A name goes from the tree after it went from the cluster: the other way round a refusal would
// leave a file without a path here.
func (f *fileSystem) remove(header *fuse.InHeader, name string, o client.RemoveOptions) fuse.Status {
	path, err := f.tree.child(header.NodeId, name)
	if err != nil {
		return f.statusOf(err)
	}
	if f.removedBefore(header, place{header.NodeId, name}, path) {
		return fuse.OK
	}
	n := f.tree.at(header.NodeId, name)
	if n == nil || !f.keepsName(header.Caller, n) {
		if err := f.preserve(header.Caller, n); err != nil {
			return f.statusOf(err)
		}
	}
	f.renames.RLock() // a file that is sent meanwhile must not count as removed by another client
	defer f.renames.RUnlock()
	left, err := fuseclient.For(f.as(header.Caller)).Unlink(context.Background(), path, o)
	if resent(header) && dfs.IsKind(err, dfs.NotFound) {
		// The previous process's request was still running at the master.
		f.tree.unnameBlindly(place{header.NodeId, name})
		return fuse.OK
	}
	if err != nil {
		return f.statusOf(err)
	}
	f.unname(place{header.NodeId, name}, left)
	return fuse.OK
}

// preserve makes what is about to go independent of the cluster, for programs that have it open: a
// file's bytes, and what stat says of a directory, which may be where a program works.
//
// A directory is held and released at once: what stays is its last status, without a handle.
func (f *fileSystem) preserve(caller fuse.Caller, n *node) error {
	if n == nil {
		return nil
	}
	if !n.dir.Load() {
		return n.content.preserve(context.Background(), f)
	}
	if s, _, err := f.status(caller, n); err == nil {
		n.content.hold(f, s)
		n.content.release(context.Background(), f, n)
	}
	return nil
}

// Rename moves a name, over what is there unless it must not. Exchanging two names is EINVAL, as on
// file systems that cannot.
//
// What is replaced is made independent first if somebody has it open. If the cluster refuses then,
// that was for nothing and harms nobody. The tree changes last: a request between the two finds the
// old name gone and is told Stale, or the new one and is told the same file.
//
// The kernel holds the locks of both directories meanwhile: no other change of names in them comes
// through this mount.
func (f *fileSystem) Rename(_ <-chan struct{}, input *fuse.RenameIn, oldName, newName string) fuse.Status {
	if input.Flags&^unix.RENAME_NOREPLACE != 0 {
		return fuse.EINVAL
	}
	from, err := f.tree.child(input.NodeId, oldName)
	if err != nil {
		return f.statusOf(err)
	}
	to, err := f.tree.child(input.Newdir, newName)
	if err != nil {
		return f.statusOf(err)
	}
	source, target := place{input.NodeId, oldName}, place{input.Newdir, newName}
	defer f.trust.renamed(f.tree.at(source.parent, source.name))
	if from == to || f.renamedBefore(&input.InHeader, source, target, to) {
		return fuse.OK
	}
	old := f.tree.at(input.Newdir, newName)
	if old != nil && !f.keepsName(input.Caller, old) {
		if err := f.preserve(input.Caller, old); err != nil {
			return f.statusOf(err)
		}
	}
	f.renames.RLock()
	left, err := fuseclient.For(f.as(input.Caller)).Move(context.Background(), from, to,
		input.Flags&unix.RENAME_NOREPLACE != 0)
	if err == nil {
		f.tree.touch(f.tree.at(source.parent, source.name), changed)
		f.unname(target, left)
		f.tree.move(source, target)
	}
	f.renames.RUnlock()
	// The previous process's request may still have been running at the master during the first
	// check.
	if err != nil && !f.renamedBefore(&input.InHeader, source, target, to) {
		return f.statusOf(err)
	}
	return fuse.OK
}

// StatFs tells of room without end: the under stores keep the files, and do not say how much they
// can take.
func (f *fileSystem) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	const room, files = 1 << 50, 1 << 40
	out.Bsize, out.Frsize, out.NameLen = blockSize, blockSize, dfs.MaxNameBytes
	out.Blocks, out.Bfree, out.Bavail = room/blockSize, room/blockSize, room/blockSize
	out.Files, out.Ffree = files, files
	return fuse.OK
}

// validFor is how long the kernel may believe what it was told, without asking again, unless it was
// promised (trust.go).
func validFor(p Profile) time.Duration {
	if p == Dataset {
		return time.Minute
	}
	return time.Second
}
