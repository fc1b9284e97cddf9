package worker

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxCommands is the capacity of the command queue.
const maxCommands = 4096

// commandLoop executes the master's commands in order until the worker stops. PERSIST commands are
// slow and run in separate goroutines. A failed command is logged and not retried: the next block
// report shows the master that the command had no effect, and the master resends it if needed.
func (w *Worker) commandLoop() {
	for {
		c, err := w.commands.Recv(w.ctx)
		if err != nil {
			return
		}
		if err := w.execute(c); err != nil && w.ctx.Err() == nil {
			w.log.Warn("a command from the master failed", "command", c.Action.String(), "inode", c.Inode, "version",
				c.Version, "error", err)
		}
	}
}

// execute runs one command. Commands are idempotent, and it is not an error if the worker does not
// have the file. An unknown command returns UnsupportedFeature.
func (w *Worker) execute(c *proto.WorkerCommand) error {
	inode := dfs.InodeID(c.Inode)
	switch c.Action {
	case proto.WorkerCommand_FREE:
		w.free(inode, c.Version)
	case proto.WorkerCommand_DROP:
		w.store.DropReplicas(dfs.FileVersion{Inode: inode, Version: c.Version}, c.Blocks)
	case proto.WorkerCommand_PIN:
		return w.store.SetPinned(w.ctx, inode, c.Version, true)
	case proto.WorkerCommand_UNPIN:
		return w.store.SetPinned(w.ctx, inode, c.Version, false)
	case proto.WorkerCommand_SET_PERSISTED:
		defer w.store.Report(inode) // The master may track the file even if the flag was set already.
		return w.store.SetPersisted(w.ctx, inode, c.Version)
	case proto.WorkerCommand_REPORT:
		w.store.Report(inode)
	case proto.WorkerCommand_PERSIST:
		w.persist.start(c)
	case proto.WorkerCommand_REFRESH_MOUNTS:
		return w.group.Go(w.ctx, "refresh-mounts", func() error { w.refreshMounts(); return nil })
	default:
		return dfs.Errorf(dfs.UnsupportedFeature, "do command", c.Action.String(),
			"the master is newer than this worker: upgrade it")
	}
	return nil
}

// FreeFiles implements proto.DataServer.
func (s dataService) FreeFiles(_ context.Context, q *proto.FreeFilesRequest) (*proto.FreeFilesResponse, error) {
	const op = "free files"
	if len(q.Files) > rpc.MaxFreeFiles {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, op, "",
			"%d files exceed the limit of %d: split the request", len(q.Files), rpc.MaxFreeFiles))
	}
	if !s.w.store.Loaded() {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.Unavailable, op, "", "the worker is still loading its index: retry"))
	}

	for _, f := range q.Files {
		s.w.free(dfs.InodeID(f.Inode), f.Version)
	}
	return &proto.FreeFilesResponse{}, nil
}
