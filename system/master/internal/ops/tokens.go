package ops

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// maxRenewals limits the tokens of one RenewTokens operation.
const maxRenewals = 4096

const opRenew = "renew block token"

// refOf returns the FileRef that a client derives from s.
func refOf(s *proto.FileStatus) *proto.FileRef {
	key := rpc.CacheKey(s)
	return &proto.FileRef{
		Inode: uint64(key.Inode), Version: key.Version, Length: s.Length, BlockSize: s.BlockSize,
		MountId: s.MountId, UfsPath: s.UfsPath, Fingerprint: s.Fingerprint,
		Persisted: s.Persist == proto.PersistState(dfs.Persisted), Pinned: s.Pinned,
	}
}

// writeToken returns the token for writing the version that s describes.
func writeToken(signer security.Signer, s *proto.FileStatus) []byte {
	return signer.Write(&proto.WriteHeader{File: refOf(s)})
}

// renewTokens implements proto.RenewTokens.
func renewTokens(v *view, op *proto.RenewTokens) (*proto.Result, error) {
	if op.Write != nil {
		token, err := v.renewWrite(op.Write)
		return &proto.Result{Tokens: [][]byte{token}}, err
	}
	if len(op.Reads) > maxRenewals {
		return nil, dfs.Errorf(dfs.InvalidArgument, opRenew, "", "%d files exceed the limit of %d", len(op.Reads),
			maxRenewals)
	}

	res := &proto.Result{}
	for _, f := range op.Reads {
		token, err := v.renewRead(f)
		if err != nil {
			return nil, err
		}
		res.Tokens = append(res.Tokens, token)
	}
	return res, nil
}

// renewRead returns a new token for reading f, or nil if the cluster uses none.
func (v *view) renewRead(f *proto.FileRef) ([]byte, error) {
	signer := v.req.Signer()
	if token := signer.RenewRead(f); token != nil || v.req.Principal() == security.Unrestricted {
		return token, nil
	}
	if err := v.checkReadable(f); err != nil {
		return nil, err
	}
	return signer.Read(f), nil
}

// checkReadable returns an error unless f describes the current version of a file that the caller
// may read, or owns and so could make readable.
func (v *view) checkReadable(f *proto.FileRef) error {
	n, p, err := v.find(f)
	if err != nil {
		return err
	}
	if n != nil && !namespace.MayRead(v.req, n) && n.Owner != v.req.Identity.User {
		return namespace.CheckAccess(v.req, n, namespace.PermRead, opRenew, p)
	}

	if n != nil && !n.IsDir() && n.Completed() {
		now := refOf(namespace.ToProto(n, p, v.state.Mounts()))
		stored := now.Persisted && now.MountId == f.MountId && now.UfsPath == f.UfsPath &&
			now.Fingerprint == f.Fingerprint
		if f.Version == dfs.UncachedVersion && v.req.Principal().Has(security.Worker|security.Admin) {
			now.Inode, now.Version = uint64(n.ID), f.Version
		}
		if versionOf(now) == versionOf(f) && now.Length == f.Length && now.BlockSize == f.BlockSize &&
			(stored || !f.Persisted) {
			return nil
		}
	}
	return dfs.Errorf(dfs.Stale, opRenew, f.UfsPath, "the file was replaced, moved or removed: open it again")
}

// find returns the inode of f and its path, or nil if neither f's inode ID nor its under-store path
// leads to that inode within the caller's scope.
func (v *view) find(f *proto.FileRef) (*inodestore.Inode, dfs.Path, error) {
	p, err := v.state.Find(v.reader, v.req, dfs.InodeID(f.Inode))
	if mount := v.state.Mounts().ByID(dfs.MountID(f.MountId)); dfs.IsKind(err, dfs.NotFound) && mount != nil {
		p, err = dfs.ParsePath(string(mount.Path) + "/" + f.UfsPath) // Most persisted files cannot be found by ID.
	}
	if err == nil && !v.inScope(p) {
		return nil, "", nil
	}

	var n *inodestore.Inode
	if err == nil {
		n, err = v.state.Status(v.reader, v.req, p)
	}
	if understore.IsAbsent(err) || (err == nil && uint64(n.ID) != f.Inode && namespace.CacheKey(n) != versionOf(f)) {
		return nil, "", nil
	}
	return n, p, err
}

// renewWrite returns a new token for a write that the caller still has open.
func (v *view) renewWrite(h *proto.WriteHeader) ([]byte, error) {
	_, s, err := v.openWrite(h.File.GetInode(), h.File.GetVersion())
	if err != nil {
		return nil, err
	} else if token := v.req.Signer().RenewWrite(h); token != nil {
		return token, nil
	}
	// The token was lost, or its key was dropped. Issue a token for the file's current status. If
	// the file has been renamed, that token does not match the writer's header, and the write
	// fails.
	return writeToken(v.req.Signer(), s), nil
}

// openWrite returns the inode and the status of a version that the caller is writing.
func (v *view) openWrite(inode uint64, version uint64) (*inodestore.Inode, *proto.FileStatus, error) {
	n, p, writer, err := v.state.OpenWriteOf(v.reader, dfs.FileVersion{Inode: dfs.InodeID(inode), Version: version})
	if err != nil {
		return nil, nil, err
	} else if caller := v.req.Principal(); writer != caller.Holder() {
		return nil, nil, dfs.Errorf(dfs.PermissionDenied, opRenew, "", "%v is not writing this file", caller)
	}
	s := namespace.ToProto(n, p, v.state.Mounts())
	s.Version = version
	return n, s, nil
}

// hideFingerprint removes the fingerprint and the storage class from s unless the caller owns or
// may read the file. A fingerprint can confirm a guess of the content.
func hideFingerprint(req *namespace.Request, s *proto.FileStatus) {
	if s.GetFingerprint()+s.GetStorageClass() != "" && s.Owner != req.Identity.User &&
		!namespace.MayRead(req, &inodestore.Inode{Mode: s.Mode, Owner: s.Owner, Group: s.Group, Xattr: s.Xattr}) {
		s.Fingerprint = ""
		s.StorageClass = ""
	}
}
