package persister

import (
	"fmt"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// Status examines one page of the persist queue, and returns the files under the given path that
// the requester could find with a recursive listing. It fails if the requester may not read that
// path, because an empty list would suggest that everything is persisted.
func (p *Persister) Status(
	who *namespace.Request, below dfs.Path, from dfs.InodeID,
) (*proto.PersistStatusResponse, error) {
	_, err := p.Authorize(who, namespace.PermRead, "list", below)
	if err != nil {
		return nil, err
	}

	queue, err := p.State.PersistQueue(from, PageSize.On(p.Host))
	if err != nil {
		return nil, err
	}

	page := &proto.PersistStatusResponse{}
	starting := p.blocks.Awaiting()
	if len(queue) == PageSize.On(p.Host) {
		page.Next = uint64(queue[len(queue)-1].Inode.ID) + 1
	}

	for _, file := range queue {
		if !below.Contains(file.Path) {
			continue
		}
		switch err := p.checkListable(who, below, file.Path); {
		case err == nil:
			page.Files = append(page.Files, p.pending(file, starting))
		case !dfs.IsKind(err, dfs.PermissionDenied) && !dfs.IsKind(err, dfs.NotFound):
			return nil, err
		}
	}
	return page, nil
}

// checkListable checks that the requester may list the directory top, and every directory between
// top and dir. It does not check dir itself.
func (p *Persister) checkListable(who *namespace.Request, top, dir dfs.Path) (err error) {
	for dir != top && err == nil {
		dir = dir.Parent()
		_, err = p.Authorize(who, namespace.PermRead|namespace.PermSearch, "list", dir)
	}
	return err
}

// pending describes a file in the persist queue. The state LOST is not final: the file stays
// queued, and is persisted if the workers that hold it return.
func (p *Persister) pending(file namespace.File, starting bool) *proto.PendingFile {
	n := file.Inode
	out := &proto.PendingFile{Path: string(file.Path), Length: n.Length}

	behindFailure := false
	p.mu.Lock()
	if state := p.attempts[n.ID]; state != nil && state.version == n.Version {
		out.Reason = state.reason()
		out.Failures = int32(state.failures)
		behindFailure = state.isBehindFailure()
	}
	p.mu.Unlock()

	if err := p.State.CheckPersistHold(n.ID); err != nil {
		out.State = proto.PendingFile_FAILING
		out.Reason = dfs.DetailOf(err)
		return out
	}

	mount, _ := p.State.Mounts().Resolve(file.Path)
	switch away := n.Length - p.blocks.TrackedBytes(n); {
	case away > 0 && !starting:
		out.State = proto.PendingFile_LOST
		out.Reason = fmt.Sprintf(
			"%d of its bytes are on no live worker: start the workers that held them, or rewrite or remove the file",
			away)
	case out.Failures > 0 || behindFailure || mount == nil:
		out.State = proto.PendingFile_FAILING
	}
	return out
}
