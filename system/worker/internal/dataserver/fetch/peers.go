package fetch

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs/transfer"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/peers"
)

// maxPeerFetches limits the runs of one under store that are being fetched from peers. Further ones
// go to the store. They must not wait, because two workers could then wait for each other.
const maxPeerFetches = 4096

// origin says where a run of pages comes from. The zero value stands for the block's holders, and
// then the under store.
type origin struct {
	ancestors []string // in a broadcast tree; they replace the holders
	only      string   // the address of a peer that is the only source
	// stream is that of a prefetch. It is nil for a miss, which begins one when it needs the store.
	stream *transfer.Stream
}

// fetchFromPeers fetches what it can of a run from other workers. It returns the pages that are
// left for the under store, and has completed all others.
func (f *Fetcher) fetchFromPeers(
	ctx context.Context, m *proto.FileRef, ref *blockstore.Ref, run []*pageFetch, from origin,
) (rest []*pageFetch) {
	if from.only == "" { // Otherwise the scheduler limits the run.
		if !f.peerSlots.TryAcquire(ref.Mount, 1) {
			return run
		}
		defer f.peerSlots.Release(ref.Mount, 1)
	}

	t := &peers.Transfer{File: m, Ref: ref, Next: run[0].key.start, End: run[len(run)-1].end}
	t.Deliver = func(page *rpc.PageBuffer, cached bool) error {
		run[0].cachedByPeer = cached
		from.stream.Moved(len(page.Bytes()))
		f.publish(ctx, m, ref, run[0], page)
		run = run[1:]
		return nil
	}

	var err error
	switch {
	case from.only != "":
		err = f.c.Peers.ReadFrom(ctx, t, from.only)
	case len(from.ancestors) > 0:
		err = f.c.Peers.ReadFromTree(ctx, t, from.ancestors)
	default:
		err = f.readFromHolders(ctx, t)
	}

	if err != nil {
		f.failRun(run, err)
		return nil
	}
	return run
}

// readFromHolders reads as much of t as other workers have cached.
func (f *Fetcher) readFromHolders(ctx context.Context, t *peers.Transfer) error {
	if f.c.Holders == nil {
		return nil
	}
	return f.c.Peers.ReadFromHolders(ctx, t, f.c.Holders(ctx, t.Ref.BlockAt(t.Next)))
}

// forwardFromHolders serves what other workers have cached, up to the offset end. It ends each
// request before it delivers the page. A client that stops receiving would otherwise hold a
// stream's window of memory here, and one of the streams that the peer grants to all workers.
func (r *reader) forwardFromHolders(end int64) error {
	t := &peers.Transfer{File: r.q.File, Ref: r.ref, Next: r.next}
	for r.next < end {
		var page *rpc.PageBuffer
		_, pageEnd := r.ref.PageSpan(r.next)
		t.End = min(pageEnd, end)
		t.Deliver = func(data *rpc.PageBuffer, _ bool) error {
			page = data
			return nil
		}
		if err := r.f.readFromHolders(r.ctx, t); page == nil {
			return err
		}

		err := r.deliverFetched(page.Bytes(), page, true)
		page.Free()
		if err != nil {
			return err
		}
	}
	return nil
}

// adopt makes a block an ordinary copy if it is an extra one.
func (f *Fetcher) adopt(id dfs.BlockID) {
	if !f.c.Store.IsExtra(id) {
		return
	}

	f.c.Store.SetExtra(id, false)
	if f.c.Adopted != nil {
		f.c.Adopted(id)
	}
}
