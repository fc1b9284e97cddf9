package snapshot

import (
	"context"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of one operation.
const (
	maxPageEntries = 1000
	maxSymlinks    = 40 // as in Linux
)

const opResolve = "resolve"

// ChunkLoader returns a verified chunk with the membership proofs of its records.
type ChunkLoader func(context.Context, *proto.ReadManifestRequest) (*manifest.Chunk, error)

// Reader executes reads in one snapshot. It checks no permissions, because a grant covers the whole
// snapshot. It is safe for concurrent use.
type Reader struct {
	Grant *proto.SnapshotGrant
	Tree  manifest.Tree
	root  dfs.Path
}

// NewReader returns a Reader, or InvalidArgument if grant is malformed.
func NewReader(grant *proto.SnapshotGrant, load ChunkLoader) (*Reader, error) {
	source := grant.GetSnapshot().GetSource()
	if !manifest.ValidRef(source.GetRoot()) {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open dataset snapshot", "", "the grant names no manifest")
	}

	root, err := dfs.ParsePath(string(Root(grant.Snapshot)))
	if err != nil {
		return nil, err
	}

	tree := manifest.Tree{Root: source.Root, RootProof: security.ProofIn(grant.Token)}
	tree.Load = func(ctx context.Context, ref *proto.ManifestRef, proof []byte) (*manifest.Chunk, error) {
		token := security.WithProof(grant.Token, proof)
		return load(ctx, &proto.ReadManifestRequest{Source: source, Chunk: ref, Token: token})
	}
	return &Reader{Grant: grant, Tree: tree, root: root}, nil
}

// PathOf returns the path of an operation that a master can answer with a grant, or else "".
func PathOf(op *proto.Operation) string {
	switch kind := op.GetKind().(type) {
	case *proto.Operation_GetStatus:
		return kind.GetStatus.GetPath()
	case *proto.Operation_ListStatus:
		return kind.ListStatus.GetPath()
	case *proto.Operation_GetUsage:
		return kind.GetUsage.GetPath()
	case *proto.Operation_LocateBlocks:
		return kind.LocateBlocks.GetPath()
	}
	return ""
}

// Read executes op as a master would, but at p instead of op's own path. The result has the status
// of p, and neither routes nor locations.
func (r *Reader) Read(ctx context.Context, op *proto.Operation, p dfs.Path) (*proto.Result, error) {
	if !r.root.Contains(p) {
		return nil, dfs.Errorf(dfs.InvalidArgument, opResolve, string(p), "it is not in %s", r.root)
	}

	e, links, err := r.find(ctx, op, p)
	if err != nil {
		return nil, err
	}

	res := &proto.Result{Status: r.Status(e)}
	if res.Status.Path != string(p) {
		cycle := slices.ContainsFunc(links, func(link string) bool { return ufs.Inside(e.Path, link) })
		res.Resolved = &proto.Resolved{Path: res.Status.Path, Cycle: cycle && isDir(e)}
	}

	if list := op.GetListStatus(); list != nil {
		err = r.addEntries(ctx, res, e, list)
	} else if op.GetGetUsage() != nil {
		err = r.addUsage(ctx, res, e)
	}
	if err != nil {
		return nil, err
	}
	return res, nil
}

// find returns the entry on which op acts, and the symbolic links that have led to it.
func (r *Reader) find(ctx context.Context, op *proto.Operation, p dfs.Path) (*manifest.Entry, []string, error) {
	w := walk{tree: r.Tree, requested: p, noFollow: op.NoFollow}
	e, err := w.lookUp(ctx, directoryAt(""), r.root.Relative(p))
	follows := !op.NoFollow
	if get := op.GetGetStatus(); get != nil {
		follows = get.Follow
	}
	if err != nil || !isSymlink(e) || !follows {
		return e, w.links, err
	}

	w.noFollow = false
	target, err := w.follow(ctx, e)
	onlyDirectories := op.GetListStatus() != nil || op.GetGetUsage() != nil
	if onlyDirectories && (dfs.IsKind(err, dfs.NotFound) || (err == nil && !isDir(target))) {
		return e, w.links, nil
	}
	return target, w.links, err
}

// addEntries adds a page of a listing to res. A file lists as itself.
func (r *Reader) addEntries(ctx context.Context, res *proto.Result, dir *manifest.Entry, op *proto.ListStatus) error {
	if !isDir(dir) {
		res.Entries = []*proto.FileStatus{res.Status}
		return nil
	}

	limit := maxPageEntries
	if op.Limit > 0 {
		limit = min(limit, int(op.Limit))
	}

	pageBytes := 0
	for e, err := range r.Tree.List(ctx, dir.Path, op.StartAfter) {
		if err != nil {
			return err
		}
		if n := len(res.Entries); n == limit || pageBytes >= rpc.MaxListBytes {
			res.NextToken = dfs.Path(res.Entries[n-1].Path).Name()
			break
		}

		s := r.Status(e)
		res.Entries = append(res.Entries, s)
		pageBytes += s.SizeVT()
	}
	return nil
}

func (r *Reader) addUsage(ctx context.Context, res *proto.Result, e *manifest.Entry) (err error) {
	totals := manifest.Totals{Files: 1, Bytes: e.Length}
	if isDir(e) {
		totals, err = r.Tree.Totals(ctx, e.Path)
	}

	res.Usage = []*proto.Usage{{
		Path: res.Status.Path, Inode: res.Status.Id, Directory: isDir(e),
		Files: totals.Files, Directories: totals.Directories, Bytes: totals.Bytes,
	}}
	return err
}

// Status returns the status of one of the snapshot's entries.
func (r *Reader) Status(e *manifest.Entry) *proto.FileStatus {
	s := statusOf(r.Grant.Snapshot, r.root, e)
	if e.Type != proto.FileType_FILE_TYPE_FILE {
		return s
	}

	f := FileRef(r.Grant.Snapshot.Source, e)
	s.BlockSize = f.BlockSize
	s.ObjectStore = r.Grant.ObjectStore
	s.MountId, s.UfsPath = f.MountId, f.UfsPath
	s.SharedInode, s.SharedVersion = f.Inode, f.Version
	s.Snapshot.Fingerprint = f.Fingerprint
	s.Snapshot.ObjectVersion = f.Snapshot.ObjectVersion
	s.Token = security.WithProof(r.Grant.Token, e.Proof)
	return s
}

// RootStatus returns the status of DIR/.snapshot/NAME.
func RootStatus(s *proto.DatasetSnapshot) *proto.FileStatus {
	return statusOf(s, Root(s), directoryAt(""))
}

// statusOf returns a status without the location of the content. Its ID changes with the
// snapshot's access, so a kernel can cache the attributes of one ID for ever.
func statusOf(s *proto.DatasetSnapshot, root dfs.Path, e *manifest.Entry) *proto.FileStatus {
	status := &proto.FileStatus{
		Id:   uint64(DeriveKey(s.Source.Id, uint64(s.Mode), s.Owner, s.Group, e.Path).Inode),
		Path: string(root), Type: e.Type, Length: e.Length, Target: e.Target, Fingerprint: e.Fingerprint,
		Mode: s.Mode & 0o444, Owner: s.Owner, Group: s.Group, ModTime: s.Created,
		Completed: true, Persist: proto.PersistState_PERSIST_STATE_PERSISTED,
		Pinned:   slices.ContainsFunc(s.Pinned, func(tree string) bool { return ufs.Inside(tree, e.Path) }),
		Snapshot: &proto.SnapshotEntry{Id: s.Source.Id, Root: e.Path == ""},
	}

	if e.Path != "" {
		status.Path += "/" + e.Path
	}
	if !isDir(e) {
		status.Version = 1
		status.ModTime = e.ModTime
	}
	if isDir(e) || e.Mode&0o111 != 0 {
		status.Mode |= status.Mode >> 2 // Every reader may search or execute it.
	}

	if len(e.Xattrs) > 0 {
		status.Xattr = make(map[string][]byte, len(e.Xattrs))
		for _, x := range e.Xattrs {
			status.Xattr[x.Name] = x.Value
		}
	}
	return status
}

func isDir(e *manifest.Entry) bool     { return e.Type == proto.FileType_FILE_TYPE_DIRECTORY }
func isSymlink(e *manifest.Entry) bool { return e.Type == proto.FileType_FILE_TYPE_SYMLINK }

// directoryAt returns a directory without attributes, as the root is.
func directoryAt(path string) *manifest.Entry {
	return &manifest.Entry{Path: path, ManifestEntry: &proto.ManifestEntry{Type: proto.FileType_FILE_TYPE_DIRECTORY}}
}

// walk resolves one path, a name at a time. It never leaves the snapshot, because what lies outside
// can change.
type walk struct {
	tree      manifest.Tree
	requested dfs.Path // for errors
	noFollow  bool
	links     []string // those followed so far
}

// lookUp resolves a path that is relative to the directory at. It follows no link at its end.
func (w *walk) lookUp(ctx context.Context, at *manifest.Entry, path string) (_ *manifest.Entry, err error) {
	for name := range strings.SplitSeq(path, "/") {
		if !w.noFollow {
			at, err = w.follow(ctx, at)
			if err != nil {
				return nil, err
			}
		}

		at, err = w.step(ctx, at, name)
		if err != nil {
			return nil, err
		}
	}
	return at, nil
}

func (w *walk) step(ctx context.Context, dir *manifest.Entry, name string) (*manifest.Entry, error) {
	switch {
	case !isDir(dir):
		return nil, w.errorf(dfs.NotDirectory, "%q is not a directory", dir.Path)
	case name == "" || name == ".":
		return dir, nil
	case name != "..":
		return w.get(ctx, ufs.Join(dir.Path, name))
	case dir.Path == "":
		return nil, w.errLeaves()
	}
	return w.parent(ctx, dir)
}

func (w *walk) parent(ctx context.Context, e *manifest.Entry) (*manifest.Entry, error) {
	dir, _ := ufs.Split(e.Path)
	if dir == "" {
		return directoryAt(""), nil
	}
	return w.get(ctx, dir)
}

func (w *walk) get(ctx context.Context, path string) (*manifest.Entry, error) {
	e, err := w.tree.Get(ctx, path)
	if err == nil && e == nil {
		return nil, w.errorf(dfs.NotFound, "the dataset snapshot has no %q", path)
	}
	return e, err
}

// follow returns the entry to which e leads, which is e itself unless it is a symbolic link.
func (w *walk) follow(ctx context.Context, e *manifest.Entry) (*manifest.Entry, error) {
	for isSymlink(e) {
		w.links = append(w.links, e.Path)
		if len(w.links) > maxSymlinks {
			return nil, w.errorf(dfs.InvalidArgument, "too many levels of symbolic links")
		}
		if e.Target[0] == '/' {
			return nil, w.errLeaves()
		}

		dir, err := w.parent(ctx, e)
		if err != nil {
			return nil, err
		}

		e, err = w.lookUp(ctx, dir, string(e.Target))
		if err != nil {
			return nil, err
		}
	}
	return e, nil
}

func (w *walk) errLeaves() error {
	return w.errorf(dfs.NotFound, "a symbolic link leads out of the dataset snapshot: name its target instead")
}

func (w *walk) errorf(kind dfs.Kind, format string, args ...any) error {
	return dfs.Errorf(kind, opResolve, string(w.requested), format, args...)
}
