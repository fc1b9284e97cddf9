package worker

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/internal/handover"
)

// standingFile is the record that holds the worker's placement.Standing.
const standingFile = "standing"

// loadStanding returns the saved standing. Without one, the leader treats the worker as new.
func (w *Worker) loadStanding() (s placement.Standing) {
	if readRecord(w.lock.FS(), w.c.Dir, standingFile, &s) != nil {
		return placement.Standing{}
	}
	return s
}

func (w *Worker) saveStanding(s placement.Standing) {
	if err := writeRecord(w.lock.FS(), w.c.Dir, standingFile, s); err != nil {
		w.log.Warn("cannot record the progress of the handover", "directory", w.c.Dir, "error", err)
	}
}

// setUpHandover creates both sides of the handover.
func (w *Worker) setUpHandover() {
	c := handover.Config{
		ID: w.id, Address: w.c.Address, Store: w.store, Members: w.members, Pin: w.c.Pin, Logger: w.log,
		Replicated: w.matchesFilter, WritesStopped: w.data.WritesStopped, Save: w.saveStanding,
	}
	w.sender = handover.NewSender(w.h, c)
	w.receiver = handover.NewReceiver(w.h, c, w.fetcher)
}

func (w *Worker) handoverLoop() { w.sender.Run(w.ctx) }

// observeMembers applies what a response of the leader says about this worker and the others.
func (w *Worker) observeMembers(summary *proto.MembersSummary, decommissioning bool) {
	w.members.Observe(summary)
	w.receiver.SetDecommissioning(decommissioning)
	w.sender.Observe(decommissioning)
}

// holders implements fetch.Config.Holders.
func (w *Worker) holders(ctx context.Context, b dfs.BlockID) []string {
	addresses, misplaced := w.members.Holders(ctx, b)
	if misplaced {
		w.sender.AddStray(b)
	}
	return addresses
}

// free drops a file version on the leader's orders, or all versions if version is 0.
func (w *Worker) free(inode dfs.InodeID, version uint64) {
	w.receiver.Freeing(inode)
	w.store.Free(inode, version)
}

// OfferBlocks implements proto.DataServer.
func (s dataService) OfferBlocks(ctx context.Context, q *proto.OfferBlocksRequest) (*proto.OfferBlocksResponse, error) {
	response, err := s.w.receiver.Receive(ctx, q)
	return response, rpc.ToStatus(err)
}
