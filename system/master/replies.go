package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

var pathNoWait = host.NewBuggify("a call is abandoned before its entry is applied")

// countReply is the reply builder for mutations that return no status.
func plainAnswer(t *namespace.Proposal) (*proto.Result, error) {
	_, _, count := t.Result()
	return &proto.Result{Count: count}, nil
}

// statusReply returns a reply builder for a mutation that returns the status of its inode, as the
// mutation proposed it. For a replayed mutation it looks the inode up by ID; if that fails, the
// status has only the ID and version. Extended attributes are omitted, because a writer may lack
// read permission.
func (l *leadership) statusAnswer(out namespace.Outcome, text string) answering {
	return func(t *namespace.Proposal) (*proto.Result, error) {
		id, version, count := t.Result()
		res := &proto.Result{Count: count, DirectoryTimes: t.DirectoryTimes()}
		if out.Path != "" {
			res.Status = namespace.ToProto(out.Inode, out.Path, l.m.machine.Mounts())
		} else if out.Inode != nil {
			res.Status = namespace.ToProto(out.Inode, dfs.Path(cleaned(text)), l.m.machine.Mounts())
		} else if p, n, err := l.m.machine.PathOf(id); err == nil {
			res.Status = namespace.ToProto(n, p, l.m.machine.Mounts())
		} else {
			res.Status = &proto.FileStatus{Id: uint64(id), Path: cleaned(text), Completed: true}
		}
		if version != 0 {
			res.Status.Version = version
		}
		res.Status.Xattr = namespace.PublicXattrs(res.Status.Xattr)
		if out.Left != nil {
			left := namespace.ToProto(out.Left, out.LeftPath, l.m.machine.Mounts())
			left.Xattr = namespace.PublicXattrs(left.Xattr)
			res.Entries = []*proto.FileStatus{left}
		}
		return res, nil
	}
}

// OnComplete returns the callback for an applied CompleteFile. The callback adds the writer's block
// locations to the block map as provisional, and makes the previous version evictable. It runs
// before the client gets its reply, so any reader that sees the version can find its blocks.
func (l *leadership) completed(op *proto.CompleteFile) func(before, after *inodestore.Inode) {
	return func(before, after *inodestore.Inode) {
		for _, b := range op.Blocks {
			for _, w := range b.Workers {
				if b.Index >= blocksOf(after) {
					continue
				}
				if !l.m.workers.Live(dfs.WorkerID(w)) { // The worker will report the block when it registers.
					l.awaitedFrom.Store(int64(l.m.h.Now().Sub(l.since)))
					continue
				}
				l.m.blocks.Claim(dfs.WorkerID(w), dfs.BlockID{File: fileOf(after, after.Version), Index: b.Index})
			}
		}
		if before.Version != 0 && before.Persist != dfs.Persisted {
			// Open readers can use the old version until it is evicted.
			l.tell(before, before.Version, &proto.WorkerCommand{Action: proto.WorkerCommand_SET_PERSISTED, Inode: uint64(before.ID), Version: before.Version})
		}
	}
}

// OnSetAttribute returns the callback for an applied SetAttribute, which forwards a change of the
// pin to the file's workers. It returns nil if op does not change the pin.
func (l *leadership) attributesChanged(op *proto.SetAttribute) func(*inodestore.Inode) {
	if op.Pinned == nil {
		return nil
	}
	action := proto.WorkerCommand_UNPIN
	if *op.Pinned {
		action = proto.WorkerCommand_PIN
	}
	return func(n *inodestore.Inode) {
		l.tell(n, n.Version, &proto.WorkerCommand{Action: action, Inode: uint64(n.ID), Version: n.Version})
	}
}

// finish waits for an evaluated mutation and answers with its status. An error of ctx leaves the mutation under way: a
// retry gets its answer.
func (l *leadership) finish(ctx context.Context, text string) func(namespace.Outcome, error) (*proto.Result, error) {
	return func(out namespace.Outcome, err error) (*proto.Result, error) {
		if err != nil {
			return nil, err
		}
		if pathNoWait.Taken(l.m.h) {
			return nil, dfs.Errorf(dfs.Unavailable, "wait for the journal", text, "as if the call was cut off")
		}
		if err := out.Proposal.Wait(ctx); err != nil {
			return nil, err
		}
		res, err := l.statusAnswer(out, text)(out.Proposal)
		if err == nil {
			res.Position = out.Proposal.Position()
		}
		return res, err
	}
}
