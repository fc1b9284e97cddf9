package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// errorResult returns the result of a failed operation.
func errorResult(err error) *proto.Result { return &proto.Result{Error: rpc.ErrorToProto(err)} }

var buggifyNoWait = host.NewBuggify("a call is abandoned before its entry is applied")

// emptyReply is the reply builder for mutations that return no status.
func emptyReply(*namespace.Proposal) *proto.Result { return &proto.Result{} }

// statusReply returns a reply builder for a mutation that returns the status of its inode, as the
// mutation proposed it. For a retry that got its recorded result, the builder looks the inode up by
// ID; if that fails, the status has only the ID and version. Extended attributes other than ACLs
// are omitted, because a writer may lack read permission.
func (c *call) statusReply(out namespace.Outcome, text string) replyBuilder {
	return func(t *namespace.Proposal) *proto.Result {
		id, version, count := t.Result()
		res := &proto.Result{FilesAffected: count, DirectoryTimes: t.DirectoryTimes()}
		if out.Inode != nil {
			res.Status = namespace.ToProto(out.Inode, dfs.Path(cleaned(text)), c.State.Mounts())
		} else if p, n, err := c.State.PathOfVersion(dfs.FileVersion{Inode: id, Version: version}); err == nil {
			res.Status = namespace.ToProto(n, p, c.State.Mounts())
		} else {
			res.Status = &proto.FileStatus{Id: uint64(id), Path: cleaned(text), Completed: true}
		}

		if version != 0 {
			res.Status.Version = version
		}

		res.Status.Xattr = namespace.PublicXattrs(res.Status.Xattr)
		return res
	}
}

// replyBuilder builds the result of a mutation from its proposal.
type replyBuilder func(*namespace.Proposal) *proto.Result

// await waits until the proposal is applied, and returns the result that build creates. If the
// handler is running in its batch's goroutine, await instead returns nil, nil at once, and the
// batch waits and builds the result later. A handler must therefore return the values from await
// unchanged. If ctx ends, the mutation may still take effect.
func (c *call) await(ctx context.Context, p *namespace.Proposal, build replyBuilder) (*proto.Result, error) {
	if c.inline {
		c.proposal, c.build = p, build
		return nil, nil
	}
	if buggifyNoWait.Taken(c.Host) {
		return nil, dfs.Errorf(dfs.Unavailable, "wait for the journal", "", "injected interruption")
	}
	if err := p.Wait(ctx); err != nil {
		return nil, err
	}

	res := build(p)
	res.Position = p.Position()
	return res, nil
}

// reply returns a function that waits for a mutation and replies with the status of path. The
// function takes the two results of an Evaluator method, as in c.reply(ctx,
// path)(c.Evaluator.Rename(...)).
func (c *call) reply(ctx context.Context, path string) func(namespace.Outcome, error) (*proto.Result, error) {
	return func(out namespace.Outcome, err error) (*proto.Result, error) {
		if err != nil {
			return nil, err
		}
		return c.await(ctx, out.Proposal, c.statusReply(out, path))
	}
}

// cleaned returns the canonical form of a path, or text itself if it is invalid.
func cleaned(text string) string {
	p, err := dfs.ParsePath(text)
	if err != nil {
		return text
	}
	return string(p)
}
