package handover

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

const opOffer = "offer blocks"

// Limits of the OfferBlocks RPC.
const (
	maxBlockRanges = 64
	maxBlockBytes  = 64 << 20

	concurrentOffers = 2
	concurrentCopies = 8               // within one offer
	turnWait         = 5 * time.Second // after which an offer is refused as busy
	maxRest          = 5 * time.Second
)

// maxOfferedBlocks limits the blocks in one OfferBlocks request.
var maxOfferedBlocks = host.NewLimit("handover.maxOfferedBlocks", 256, 1)

// A FREE command can reach the sender a heartbeat later than the receiver, which must not take the
// file back meanwhile. It remembers freed files for freedLifetime, in a direct-mapped table. A file
// that is forgotten early can only waste evictable space.
const (
	freedLifetime = 15 * time.Second
	freedSlots    = 4093
)

type freedFile struct {
	inode  uint32 // the low bits
	second uint32 // in Unix time
}

// Receiver copies the blocks that other workers offer. It is safe for concurrent use.
type Receiver struct {
	h       host.Host
	c       Config
	fetcher *fetch.Fetcher
	turns   *host.Semaphore
	leaving atomic.Bool

	mu    sync.Mutex
	freed []freedFile // nil until the first is freed
}

// NewReceiver returns a Receiver that caches through fetcher.
func NewReceiver(h host.Host, c Config, fetcher *fetch.Fetcher) *Receiver {
	return &Receiver{h: h, c: c, fetcher: fetcher, turns: host.NewSemaphore(h, concurrentOffers)}
}

// SetDecommissioning sets whether offers are refused.
func (r *Receiver) SetDecommissioning(decommissioning bool) { r.leaving.Store(decommissioning) }

// Freeing must be called before a file is freed.
func (r *Receiver) Freeing(inode dfs.InodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.freed == nil {
		r.freed = make([]freedFile, freedSlots)
	}
	r.freed[inode%freedSlots] = freedFile{uint32(inode), uint32(r.h.Now().Unix())}
}

// checkNotFreed returns Conflict if a file has just been freed.
func (r *Receiver) checkNotFreed(inode dfs.InodeID) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.freed == nil {
		return nil
	}

	f := r.freed[inode%freedSlots]
	if f.inode == uint32(inode) && r.h.Now().Sub(time.Unix(int64(f.second), 0)).Abs() < freedLifetime {
		return dfs.Errorf(dfs.Conflict, opOffer, "", "inode %d has just been freed: retry later", inode)
	}
	return nil
}

// Receive implements the OfferBlocks RPC. It returns ResourceExhausted while it is busy with other
// offers. It rests for as long as the copying took, which leaves half of the sender's time to
// clients, whatever the speed of the hardware.
func (r *Receiver) Receive(ctx context.Context, q *proto.OfferBlocksRequest) (*proto.OfferBlocksResponse, error) {
	if len(q.Blocks) > maxOfferedBlocks.On(r.h) || q.Address == "" {
		return nil, dfs.Errorf(dfs.InvalidArgument, opOffer, q.Address,
			"the request has %d blocks: send an address and at most %d", len(q.Blocks), maxOfferedBlocks.On(r.h))
	}

	bounded, cancel := r.h.WithTimeout(ctx, turnWait)
	defer cancel()
	if r.turns.Acquire(bounded, 1) != nil {
		return nil, dfs.Errorf(dfs.ResourceExhausted, opOffer, r.c.Address, "the worker is copying from others: retry")
	}
	defer r.turns.Release(1)

	if err := r.checkAccepting(); err != nil {
		return nil, err
	}

	began := r.h.Now()
	results, err := r.takeAll(ctx, q)
	if err != nil {
		return nil, err
	}

	_ = r.h.Sleep(ctx, min(r.h.Now().Sub(began).Abs(), maxRest)) // The results hold even if ctx ends.

	// If the worker has begun to leave meanwhile, its own pass may have missed these blocks.
	return &proto.OfferBlocksResponse{Results: results}, r.checkAccepting()
}

func (r *Receiver) checkAccepting() error {
	if r.leaving.Load() || !r.c.Store.Loaded() {
		return dfs.Errorf(dfs.Unavailable, opOffer, r.c.Address,
			"the worker is starting or being decommissioned: retry with a new list of workers")
	}
	return nil
}

// takeAll copies the offered blocks. It stops early if the sender or a disk does not respond.
func (r *Receiver) takeAll(ctx context.Context, q *proto.OfferBlocksRequest) ([]*proto.PrefetchResult, error) {
	ctx, cancel := r.h.WithCancel(ctx)
	defer cancel()

	results := make([]*proto.PrefetchResult, len(q.Blocks))
	g := host.NewGroup(r.h, concurrentCopies)
	for i, b := range q.Blocks {
		err := g.Go(ctx, "take-block", func() error {
			copied, err := r.take(ctx, q.Address, b)
			results[i] = &proto.PrefetchResult{FetchedBytes: copied, Error: rpc.ErrorToProto(err)}
			if dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.StoreUnavailable) { // The latter is a timeout.
				cancel()
				return err
			}
			return nil
		})
		if err != nil {
			break
		}
	}

	// This wait is bounded, because each goroutine returns when ctx ends.
	if err := g.Wait(context.WithoutCancel(ctx)); err != nil {
		return nil, err
	}
	return results, dfs.Wrap(ctx.Err(), opOffer, q.Address)
}

// take copies what the worker lacks of one block.
func (r *Receiver) take(ctx context.Context, from string, b *proto.OfferedBlock) (copied int64, err error) {
	ref, err := fetch.Ref(r.complete(b.GetFile()))
	if err != nil {
		return 0, err
	}
	if err := checkRanges(ref, b.Ranges); err != nil {
		return 0, err
	}

	id := ref.BlockAt(b.Ranges[0].Offset)
	if err := r.checkNotFreed(id.File.Inode); err != nil {
		return 0, err
	}
	if r.c.Store.Unpersisted(id.File) { // Only the leader may declare this worker's copy evictable.
		return 0, dfs.Errorf(dfs.Conflict, opOffer, ref.Name, "block %v is not known to be persisted: retry", id)
	}
	if ref.Pinned && !r.c.isRoot(ctx, id) { // Two workers could each give up their pin for the other's.
		return 0, dfs.Errorf(dfs.Conflict, opOffer, ref.Name, "block %v has another root: retry", id)
	}

	r.c.Store.SetExtra(id, false)
	missing := r.missingBytes(ref, b.Ranges)
	if missing == 0 && ref.Pinned { // The sender gives up its pin, and this copy may have none.
		return 0, r.c.Store.SetPinned(ctx, id.File.Inode, id.File.Version, true)
	} else if missing == 0 {
		return 0, nil
	}

	if !ref.Pinned {
		done, ok := r.c.Store.AdmitSpeculative(ref, missing)
		if !ok {
			return 0, dfs.Errorf(dfs.ResourceExhausted, opOffer, ref.Name, "the cache has no free or idle space")
		}
		defer done()
	}

	copied, err = r.copyRanges(ctx, from, b)
	if err := r.checkNotFreed(id.File.Inode); err != nil {
		r.c.Store.DropReplicas(id.File, []uint32{id.Index})
		return copied, err
	}
	return copied, err
}

func (r *Receiver) copyRanges(ctx context.Context, from string, b *proto.OfferedBlock) (copied int64, err error) {
	for ranges := b.Ranges; len(ranges) > 0; {
		file := r.complete(b.File)
		n, err := r.fetcher.Prefetch(ctx,
			fetch.Range{File: file, Offset: ranges[0].Offset, Length: ranges[0].Length, Peer: from})
		copied += n

		// The store refuses pages once another block has shown that the file is longer.
		if err == nil {
			ranges = ranges[1:]
		} else if r.complete(b.File).Length <= file.Length {
			return copied, err
		}
	}
	return copied, nil
}

// complete returns an offered reference with what this worker knows of the file's geometry.
func (r *Receiver) complete(offered *proto.FileRef) *proto.FileRef {
	file := &proto.FileRef{
		Inode: offered.GetInode(), Version: offered.GetVersion(), MountId: offered.GetMountId(),
		UfsPath: offered.GetUfsPath(), Persisted: true, Pinned: offered.GetPinned(),
	}

	id := dfs.FileVersion{Inode: dfs.InodeID(file.Inode), Version: file.Version}
	file.Length, file.BlockSize = r.c.Store.Geometry(id, offered.GetLength(), offered.GetBlockSize())
	return file
}

// checkRanges returns InvalidArgument unless the ranges are within one block and within the limits.
func checkRanges(ref *blockstore.Ref, ranges []*proto.Range) error {
	valid := len(ranges) > 0 && len(ranges) <= maxBlockRanges
	allowed := int64(maxBlockBytes)
	for i := 0; valid && i < len(ranges); i++ {
		offset := ranges[i].GetOffset()
		length := ranges[i].GetLength()
		block := ranges[0].GetOffset() / ref.BlockSize
		valid = offset >= 0 && length > 0 && length <= min(allowed, ref.Length-offset) &&
			offset/ref.BlockSize == block && (offset+length-1)/ref.BlockSize == block
		allowed -= length
	}

	if !valid {
		return dfs.Errorf(dfs.InvalidArgument, opOffer, ref.Name,
			"invalid ranges: send 1 to %d within one block, with at most %d bytes", maxBlockRanges, maxBlockBytes)
	}
	return nil
}

func (c *Config) isRoot(ctx context.Context, id dfs.BlockID) bool {
	ring := c.Members.Ring(ctx)
	return ring != nil && len(ring.Workers()) > 0 && ring.First(id).ID == c.ID
}

func (r *Receiver) missingBytes(ref *blockstore.Ref, ranges []*proto.Range) (missing int64) {
	for _, one := range ranges {
		for at := one.Offset; at < one.Offset+one.Length; {
			start, end := ref.PageSpan(at)
			if !r.c.Store.Has(ref, start) {
				missing += end - start
			}
			at = end
		}
	}
	return missing
}
