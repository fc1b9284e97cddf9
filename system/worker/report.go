package worker

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
)

var probeReregister = host.NewProbe("a worker is asked to register again")

// Limits on block reports and heartbeats.
const (
	registerTimeout   = 5 * time.Minute
	maxPendingResults = 10_000
	maxAccessed       = 4096 // file accesses per heartbeat
)

// maxResults limits the persist results in one heartbeat.
var maxResults = host.NewLimit("worker.maxResults", 1000, 4)

// batchBlocks is the number of blocks in one message.
var batchBlocks = host.NewLimit("worker.batchBlocks", 10_000, 8)

// reportBackoff is the pause after a report has reached no master. It starts long, because
// thousands of workers fail together, and masters hold a report during an election.
var reportBackoff = flow.Backoff{Base: 1500 * time.Millisecond, Max: rpc.Backoff.Max, Jitter: 2. / 3}

// Inventory lists the blocks from which a worker selects its reports. *blockstore.Store implements
// it and documents the methods. The simulator wraps it to stand in for very large caches.
type Inventory interface {
	TakeChanges() (added, removed []blockstore.CachedFile, overflow bool)
	ListBlocks(from blockstore.Cursor, limit int) (batch []blockstore.CachedFile, next blockstore.Cursor, more bool)
	NumBlocks() int
}

// pendingReport holds the block changes and persist results that the master has not acknowledged
// yet. They are removed only after a heartbeat that carried them succeeds. Resending them is safe
// because the master applies them idempotently.
type pendingReport struct {
	added, removed []*proto.CachedFile
	results        []*proto.PersistResult
	interval       time.Duration // heartbeat interval requested by the master
	ackedSequence  uint64        // sequence number of the last heartbeat response whose commands were queued
	// writesStopped is true if a decommissioning worker had finished all writes before added and
	// removed were collected.
	writesStopped bool
	moreAccesses  bool // more file accesses are waiting to be reported
	moreResults   bool // more results of uploads are waiting to be reported
	moreCommands  bool // the master has more commands
}

// maxHeartbeatInterval caps the interval that a master can request.
const maxHeartbeatInterval = 10 * time.Second

// reportLoop registers with the leader whenever the worker has no lease, and otherwise sends
// heartbeats. It runs in a single goroutine, so reports are never reordered.
func (w *Worker) reportLoop() {
	var lease uint64
	var unsent pendingReport
	failures := 0
	for w.ctx.Err() == nil {
		var err error
		if lease == 0 {
			// Registration supersedes the changes.
			unsent.added = nil
			unsent.removed = nil
			unsent.ackedSequence = 0
			lease, err = w.register()
		} else {
			lease, err = w.heartbeat(lease, &unsent)
		}

		failures = w.logOutcome(err, failures)
		switch {
		case err != nil:
			w.masters.leaveLearned()
			_ = reportBackoff.Wait(w.ctx, w.h, failures)
		case lease != 0: // If there is no lease, skip the sleep and register immediately.
			_ = w.h.Sleep(w.ctx, w.nextHeartbeatDelay(&unsent))
		}
	}
}

// nextHeartbeatDelay returns how long to wait before the next heartbeat.
func (w *Worker) nextHeartbeatDelay(unsent *pendingReport) time.Duration {
	if unsent.moreCommands {
		// Fetch the remaining commands at once; enqueueCommands blocks if they arrive too fast.
		return 0
	}
	if len(unsent.added) > 0 || len(unsent.removed) > 0 || unsent.moreAccesses || unsent.moreResults {
		return w.c.HeartbeatInterval
	}
	return max(w.c.HeartbeatInterval, min(unsent.interval, maxHeartbeatInterval))
}

// logOutcome logs the first of a series of failures, every hundredth after it, and the recovery. It
// returns the updated count of consecutive failures.
func (w *Worker) logOutcome(err error, failures int) int {
	switch {
	case err == nil && failures > 0:
		w.log.Info("reached a master again", "after_failures", failures)
		return 0
	case err == nil || w.ctx.Err() != nil:
		return 0
	case failures%100 == 0:
		w.log.Warn("cannot send the block report to any master; still serving cached data", "masters",
			w.Masters(), "error", err)
	}
	return failures + 1
}

// register sends all reportable blocks to the leader and returns the new lease. If the leader
// changes, the report restarts from the beginning. registerTimeout bounds all attempts together.
func (w *Worker) register() (lease uint64, err error) {
	ctx, cancel := w.h.WithTimeout(w.ctx, registerTimeout)
	defer cancel()

	err = w.masters.callLeader(ctx, func(ctx context.Context, address string, conn host.Conn) error {
		stub := proto.NewBlocksClient(conn)
		if err := w.identify(ctx, stub); err != nil {
			return err
		}

		if w.c.Security.Peer != nil { // Have the keys before clients learn of this worker.
			if _, err := w.authority.refresh(ctx); err != nil {
				return err
			}
		}

		lease, err = w.registerAt(ctx, address, stub)
		return err
	})
	return lease, err
}

// registerAt registers with one master. It sends the worker's information and then the blocks in
// batches, waiting for the response to each message so that neither side buffers more than one
// message. The master delays its first response until it has capacity for the report. This limits
// the master's memory use when thousands of workers register after a failover.
func (w *Worker) registerAt(ctx context.Context, address string, stub proto.BlocksClient) (lease uint64, err error) {
	ctx, cancel := w.h.WithCancel(ctx)
	defer cancel() // closes the stream

	stream, err := stub.Register(ctx)
	if err != nil {
		return 0, err
	}

	first := &proto.RegisterRequest{Worker: w.info(), Standing: w.members.Standing().Proto()}
	welcome, err := w.exchange(ctx, stream, first)
	if err != nil {
		return 0, err
	}
	w.masters.learn(address, welcome.Masters)

	// Discard the pending changes, which the full listing below covers. Later changes go in the
	// first heartbeat.
	w.inventory.TakeChanges()
	sent := w.h.Now()

	// send reports a batch without its ordinary files. It sends an empty batch only to stay live.
	send := func(batch []blockstore.CachedFile, last bool) (*proto.RegisterResponse, error) {
		batch = slices.DeleteFunc(batch, blockstore.ReportFilter(w.matchesFilter).Omits)
		if len(batch) == 0 && !last && w.h.Now().Sub(sent).Abs() < w.c.HeartbeatInterval {
			return nil, ctx.Err()
		}
		sent = w.h.Now()
		return w.exchange(ctx, stream, &proto.RegisterRequest{Files: filesToProto(batch), Last: last})
	}

	// The master checks the pins of partly cached files too.
	for from, more := (dfs.FileVersion{}), true; more; {
		var batch []blockstore.CachedFile
		batch, from, more = w.store.ListPartial(from, batchBlocks.On(w.h))
		if _, err := send(batch, false); err != nil {
			return 0, err
		}
	}

	var cursor blockstore.Cursor
	for {
		batch, next, more := w.inventory.ListBlocks(cursor, batchBlocks.On(w.h))
		response, err := send(batch, !more)
		if err != nil {
			return 0, err
		}
		if !more {
			return response.Lease, nil
		}
		cursor = next
	}
}

// matchesFilter is the worker's blockstore.ReportFilter.
func (w *Worker) matchesFilter(inode dfs.InodeID) bool {
	return rpc.FilterMatches(w.filter.Load(), inode)
}

// setFilter adopts the leader's filter, unless it is nil.
func (w *Worker) setFilter(f *proto.ReportFilter) {
	if f != nil {
		w.filter.Store(f)
	}
}

// exchange sends one registration message, receives the response and queues its commands. If Send
// returns io.EOF, Recv returns the reason.
func (w *Worker) exchange(
	ctx context.Context, stream proto.Blocks_RegisterClient, message *proto.RegisterRequest,
) (*proto.RegisterResponse, error) {
	if err := stream.Send(message); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	response, err := stream.Recv()
	if err == nil {
		w.data.SetDecommissioning(response.Decommissioning)
		w.store.SetShares(response.Shares)
		w.setFilter(response.Filter)
		w.observeMembers(response.Members, response.Decommissioning)
		w.enqueueCommands(ctx, response.Commands)
	}
	return response, err
}

// heartbeat sends incremental changes and returns the lease, or 0 if the worker must register again
// because the master requested it or the store's change set overflowed. After an error the master
// may or may not have applied the changes, so unsent and the lease are kept for a retry.
func (w *Worker) heartbeat(lease uint64, unsent *pendingReport) (uint64, error) {
	if len(unsent.added) == 0 && len(unsent.removed) == 0 {
		// Call WritesStopped before TakeChanges. If WritesStopped returns true, the changes are
		// then certain to include every write.
		unsent.writesStopped = w.data.WritesStopped()
		added, removed, overflow := w.inventory.TakeChanges()
		if overflow {
			return 0, nil
		}
		unsent.added, unsent.removed = filesToProto(added), filesToProto(removed)
	}

	if len(unsent.results) == 0 {
		unsent.results = w.persist.takeResults(maxResults.On(w.h))
	}

	request := &proto.HeartbeatRequest{
		Worker: string(w.id), Lease: lease, Tiers: w.store.Tiers(), Persisted: unsent.results,
		AckedSequence: unsent.ackedSequence,
		Traffic:       w.data.TakeTraffic(),
	} // Traffic is only a hint, so it is not resent after a failure.

	request.Started = w.started.UnixNano()
	request.Blocks = int64(w.inventory.NumBlocks())
	request.FilterVersion = w.filter.Load().GetVersion()
	request.Standing = w.members.Standing().Proto()
	request.Empty = w.store.Loaded() && w.fetcher.InFlight() == 0 && w.store.NumBlocks() == 0
	request.Handover = w.sender.Progress()
	request.Problems = w.Problems()
	request.Shares, request.SharesVersion = w.store.Shares()
	request.Accessed, request.AccessesLost = w.data.Accesses().Next(maxAccessed)
	var restAdded, restRemoved []*proto.CachedFile
	request.Removed, restRemoved = splitFiles(unsent.removed, batchBlocks.On(w.h))
	request.Added, restAdded = splitFiles(unsent.added, batchBlocks.On(w.h))
	request.WritesStopped = unsent.writesStopped && len(restAdded) == 0
	response, err := w.masters.heartbeat(w.ctx, request)
	if err != nil {
		return lease, err
	}

	if response.Register {
		probeReregister.Reached(w.h)
		return 0, nil
	}

	w.data.SetDecommissioning(response.Decommissioning)
	w.store.SetShares(response.Shares)
	w.setFilter(response.Filter)
	w.observeMembers(response.Members, response.Decommissioning)
	w.recordPosition(response.Position)
	if w.c.Security.Peer != nil {
		w.authority.observe(w.ctx, response)
	}

	*unsent = pendingReport{
		added: restAdded, removed: restRemoved, interval: time.Duration(response.NextNs),
		ackedSequence: response.Sequence, writesStopped: unsent.writesStopped,
	}

	// If the leader accepted none of the reported file accesses, it is overloaded, so do not send
	// the next heartbeat early.
	unsent.moreAccesses = w.data.Accesses().Ack(int(response.AccessesTaken), request.AccessesLost) &&
		response.AccessesTaken > 0
	unsent.moreResults = w.persist.hasResults()
	unsent.moreCommands = response.MoreCommands
	w.enqueueCommands(w.ctx, response.Commands)
	return lease, nil
}

// splitFiles splits files after at most limit blocks. front has at least one file unless files is
// empty.
func splitFiles(files []*proto.CachedFile, limit int) (front, rest []*proto.CachedFile) {
	blocks := 0
	for i, f := range files {
		blocks += max(len(f.Blocks), 1)
		if blocks > limit && i > 0 {
			return files[:i], files[i:]
		}
	}
	return files, nil
}

// filesToProto converts files to messages, splitting those with more than batchBlocks blocks.
func filesToProto(held []blockstore.CachedFile) []*proto.CachedFile {
	var files []*proto.CachedFile
	for _, f := range held {
		if len(f.Blocks) == 0 {
			files = append(files,
				&proto.CachedFile{Inode: uint64(f.File.Inode), Version: f.File.Version, Pinned: f.Pinned})
		}

		for blocks := f.Blocks; len(blocks) > 0; {
			n := min(len(blocks), batchBlocks.Default)
			files = append(files, &proto.CachedFile{
				Inode: uint64(f.File.Inode), Version: f.File.Version, Blocks: blocks[:n], Unpersisted: f.Unpersisted,
				Pinned: f.Pinned,
			})
			blocks = blocks[n:]
		}
	}
	return files
}

// enqueueCommands queues the master's commands. It blocks while the queue is full, which delays the
// next heartbeat. If ctx ends, the remaining commands are dropped, and the master resends them.
func (w *Worker) enqueueCommands(ctx context.Context, commands []*proto.WorkerCommand) {
	for c := range rpc.SplitCommands(commands) {
		if w.commands.Send(ctx, c) != nil {
			return
		}
	}
}

// FindBlocks implements proto.DataServer.
func (s dataService) FindBlocks(_ context.Context, q *proto.FindBlocksRequest) (*proto.FindBlocksResponse, error) {
	const op = "find blocks"
	asked := int64(0)
	for _, f := range q.Files {
		asked += int64(f.Count)
	}
	if len(q.Files) > rpc.MaxFindFiles || asked > rpc.MaxFindBlocks {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, op, "",
			"%d files with %d blocks exceed the limits of %d and %d: split the request",
			len(q.Files), asked, rpc.MaxFindFiles, rpc.MaxFindBlocks))
	}

	if !s.w.store.Loaded() {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.Unavailable, op, "", "the worker is still loading its index: retry"))
	}

	response := &proto.FindBlocksResponse{}
	for i, f := range q.Files {
		held := s.w.store.CachedBlocks(dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version})
		blocks := slices.DeleteFunc(held.Blocks, func(index uint32) bool {
			return index < f.First || index-f.First >= f.Count
		})
		if len(blocks) > 0 {
			response.Files = append(response.Files, &proto.FindBlocksResponse_File{Position: uint32(i), Blocks: blocks})
		}
	}
	return response, nil
}
