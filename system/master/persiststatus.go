package master

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/metasync"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// PersistStatus implements proto.JobsServer. Each call examines one page of the queue, so a
// response can be empty without being the last. Failure reasons are not logged and are lost in a
// failover.
func (s *jobsServer) PersistStatus(ctx context.Context, r *proto.PersistStatusRequest) (*proto.PersistStatusResponse, error) {
	const op = "list files waiting to be persisted"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	below, err := dfs.ParsePath(r.Path)
	if err == nil { // This confirms leadership. It does not sync, because the store may be down.
		_, err = j.status(ctx, r.Path, r.Identity, metasync.Never)
	}
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, r.Path))
	}
	page, err := j.l.persist.status(s.m.asking(r.Identity), below, dfs.InodeID(r.From))
	return page, rpc.ToStatus(err)
}

// RequestFor returns a request without a session, for checking who's permissions.
func (m *Master) asking(who *proto.Identity) *namespace.Request {
	return &namespace.Request{Identity: rpc.IdentityFromProto(who), Superuser: m.cfg.Superuser}
}

// Authorize returns the inode at p and the path of its primary link, provided that who has the
// permissions perm on it.
func (m *Master) permitted(who *namespace.Request, rights uint32, op string, p dfs.Path) (n *inodestore.Inode, at dfs.Path, err error) {
	err = m.machine.View(func(r inodestore.Reader) error {
		if n, at, err = m.machine.Status(r, who, p); err != nil {
			return err
		}
		return namespace.CheckAccess(who, n, rights, op, p)
	})
	return n, at, err
}

// Status lists the files in one page of the queue that who could find by listing below recursively.
// It fails if who may not read below, because an empty list would suggest that everything is
// persisted.
func (p *persister) status(who *namespace.Request, below dfs.Path, from dfs.InodeID) (*proto.PersistStatusResponse, error) {
	_, below, err := p.l.m.permitted(who, namespace.PermRead, "list", below)
	if err != nil {
		return nil, err
	}
	queue, err := p.l.m.machine.PersistQueue(from, persistPage)
	if err != nil {
		return nil, err
	}
	page, starting := &proto.PersistStatusResponse{}, p.l.awaiting()
	if len(queue) == persistPage {
		page.Next = uint64(queue[len(queue)-1].Inode.ID) + 1
	}
	for _, file := range queue {
		if !below.Contains(file.Path) {
			continue
		}
		switch err := p.l.m.mayFind(who, below, file.Path); {
		case err == nil:
			page.Files = append(page.Files, p.pending(file, starting))
		case !dfs.IsKind(err, dfs.PermissionDenied) && !dfs.IsKind(err, dfs.NotFound):
			return nil, err
		}
	}
	return page, nil
}

// checkListable checks that who may list every directory from top down to p's parent.
func (m *Master) mayFind(who *namespace.Request, top, p dfs.Path) (err error) {
	for p != top && err == nil {
		p = p.Parent()
		_, _, err = m.permitted(who, namespace.PermRead|namespace.PermSearch, "list", p)
	}
	return err
}

// pending describes a queued file. LOST is not final: the file stays queued, and is persisted if
// its worker returns.
func (p *persister) pending(file namespace.File, starting bool) *proto.PendingFile {
	n := file.Inode
	out := &proto.PendingFile{Path: string(file.Path), Length: n.Length}
	p.mu.Lock()
	if state := p.told[n.ID]; state != nil && state.version == n.Version {
		out.Reason, out.Failures = state.problem, int32(state.failures)
	}
	p.mu.Unlock()
	mount, _ := p.l.m.machine.Mounts().Resolve(file.Path)
	switch away := n.Length - p.l.cachedBytes(n); {
	case away > 0 && !starting:
		out.State = proto.PendingFile_LOST
		out.Reason = fmt.Sprintf("%d of its bytes are on no live worker: start the workers that held them, or rewrite or remove the file", away)
	case out.Failures > 0 || mount == nil:
		out.State = proto.PendingFile_FAILING
	}
	return out
}
