package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// claim is a name that a mutation adds to the namespace, unless it is there already.
type claim struct {
	path      string
	directory bool
}

func claimOfCreate(_ *Executor, op *proto.Operation) claim {
	return claim{path: op.GetCreateFile().Path}
}

func claimOfMkdir(_ *Executor, op *proto.Operation) claim {
	return claim{path: op.GetMakeDirectory().Path, directory: true}
}

// claimOfComplete returns the directory of the file, which an atomic write may have to create.
func claimOfComplete(x *Executor, op *proto.Operation) claim {
	p, _, err := x.State.PathOfVersion(namespace.VersionWritten(op.GetCompleteFile()))
	if err != nil {
		return claim{}
	}
	return claim{path: string(p.Parent()), directory: true}
}

func claimOfRename(x *Executor, op *proto.Operation) claim {
	from, err := dfs.ParsePath(op.GetRename().Source)
	if err != nil {
		return claim{}
	}
	source, _, _, _ := x.State.Peek(from)
	return claim{path: op.GetRename().Target, directory: source == nil || source.IsDir()}
}

// contestedName returns the first name that op would add to the namespace, if r could gain rights
// by that; see namespace.Contested. Otherwise it returns "".
func (x *Executor) contestedName(r *namespace.Request, s *spec, op *proto.Operation) (p dfs.Path, directory bool) {
	if s.claims == nil || r.Identity.Superuser(r.Superuser) {
		return "", false
	}

	c := s.claims(x, op)
	p, err := dfs.ParsePath(c.path)
	if err != nil || x.Stores.OutsideMounts(p) {
		return "", false // The handler reports an invalid path.
	}

	n, parent, missing, err := x.State.Peek(p)
	directory = c.directory || missing > 1
	if err != nil || n != nil || !namespace.Contested(r, parent, directory) {
		return "", false
	}

	for range missing - 1 {
		p = p.Parent()
	}
	return p, directory
}

// loadContested looks for the contested names of op in the under store, whatever the mount's sync
// interval. During an outage, the check is left to the commit. That is impossible only for a
// directory in an object store, because a prefix does not show who made it.
func (x *Executor) loadContested(ctx context.Context, r *namespace.Request, s *spec, op *proto.Operation) error {
	for checked := dfs.Root; ; {
		p, directory := x.contestedName(r, s, op)
		if p == "" || p.Depth() <= checked.Depth() {
			return nil
		}

		checked = p
		mount, _ := x.State.Mounts().Resolve(p)
		if !directory || mount == nil || mount.POSIX {
			x.Stores.SyncIfReachable(ctx, p, p)
		} else if err := x.Stores.Syncer.SyncNow(ctx, p, false); err != nil {
			return dfs.Wrap(err, "check that the under store has no such directory", string(p))
		}
	}
}
