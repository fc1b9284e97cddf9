package blockio

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	pb "github.com/forebay/forebay/system/proto"
)

var probeDataLost = host.NewProbe("a read fails with DataLost")

// maxCandidates is the number of workers that are tried for a persisted block before backing off.
const maxCandidates = 4

// maxKnownBlocks is the number of blocks at which a File forgets their locations.
var maxKnownBlocks = host.NewLimit("blockio.maxKnownBlocks", 4096, 1)

// locateAtOnce is the number of blocks in one LocateBlocks request.
var locateAtOnce = host.NewLimit("blockio.locateAtOnce", 256, 1)

// content is one version of a file and the known locations of its blocks. All reads of a File share
// it. It is safe for concurrent use. mu is not held during RPCs, so two readers may look up the
// same block.
type content struct {
	c      *Client
	status *dfs.FileStatus

	throttle Throttle     // may be nil
	verified *VerifiedSet // may be nil

	fromRootBytes   atomic.Int64              // streamed sequentially, and not by a relay, since the last referral
	localCopyMissed atomic.Pointer[time.Time] // when findLocalCopy last found nothing
	places          placeTable

	mu  sync.Mutex
	ref *pb.FileRef // never modified, but replaced when the file becomes persisted
	// holders caches the workers that have each block of an unpersisted file. It has about
	// maxKnownBlocks entries at most.
	holders map[uint32][]dfs.WorkerID
}

func newContent(c *Client, status *dfs.FileStatus) *content {
	return &content{
		c: c, status: status, ref: RefOf(status), holders: make(map[uint32][]dfs.WorkerID),
		places: placeTable{sc: c.core.shortCircuit},
	}
}

// RefOf returns what a worker needs to serve a file without asking the master.
func RefOf(s *dfs.FileStatus) *pb.FileRef {
	ref := new(pb.FileRef)
	fillRef(ref, s)
	return ref
}

func fillRef(ref *pb.FileRef, s *dfs.FileStatus) {
	key := s.File()
	*ref = pb.FileRef{
		Inode: uint64(key.Inode), Version: key.Version, Length: s.Length, BlockSize: s.BlockSize,
		MountId: uint64(s.MountID), UfsPath: s.UfsPath, Fingerprint: s.Fingerprint,
		Persisted: s.Persist == dfs.Persisted, Pinned: s.Pinned, Token: []byte(s.Token),
	}

	if e := s.Snapshot; e != nil {
		ref.Fingerprint = e.Fingerprint
		ref.Snapshot = &pb.SnapshotRef{Id: e.ID, ObjectVersion: e.ObjectVersion, Path: string(s.Path)}
	}
}

// fileRef returns the description of the file that requests to workers carry. Call it for each
// request, because the description changes if the file becomes persisted while it is open.
func (t *content) fileRef() *pb.FileRef {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ref
}

func (t *content) block(index uint32) dfs.BlockID {
	return dfs.BlockID{File: t.status.File(), Index: index}
}

// blockAt returns the index of the block that contains offset, and the file offset of its end.
// offset must be within the file.
func (t *content) blockAt(offset int64) (index uint32, end int64) {
	size := t.status.BlockSize
	if size <= 0 {
		size = dfs.DefaultBlockSizeBytes
	}
	index = uint32(offset / size)
	return index, min(int64(index+1)*size, t.status.Length)
}

// candidates returns the workers to try for a block, best first. For a persisted file, these are
// the workers that rank highest for the block, since any worker can fetch it. For other files, they
// are the live workers that hold the block.
//
// The list is never empty. If there is no worker, the error is Unavailable (retry), Stale (reopen
// the file) or DataLost.
func (t *content) candidates(ctx context.Context, index uint32) ([]*Worker, error) {
	get := t.c.core.workers.get
	if t.status.Snapshot != nil {
		get = t.c.core.workers.getForSnapshot
	}

	live, err := get(ctx)
	if err != nil {
		return nil, err
	}

	if t.fileRef().Persisted {
		return t.fetchers(live, index)
	}

	holders, uncertain, err := t.holdersOf(ctx, index)
	if err != nil {
		return nil, err
	}

	found := t.c.core.workers.preferred(live.RankOnly(t.block(index), holders))
	switch {
	case len(found) > 0:
		return found, nil
	case len(holders) > 0:
		return nil, t.holderUnavailable(index, holders)
	}

	found, err = t.withoutHolder(ctx, index, live)
	if uncertain && dfs.IsKind(err, dfs.Stale) { // DataLost is certain, because such blocks are tracked.
		return nil, dfs.Errorf(dfs.Unavailable, "read", string(t.status.Path),
			"a worker that may hold block %d did not answer: try again in a moment", index)
	}
	return found, err
}

// holderUnavailable returns the error for a block whose locations and the cached worker list
// disagree. Either may be out of date, so it invalidates both and returns a retryable error.
func (t *content) holderUnavailable(index uint32, holders []dfs.WorkerID) error {
	t.forget(index)
	t.c.core.workers.invalidate()
	return dfs.Errorf(dfs.Unavailable, "read", string(t.status.Path),
		"block %d is held by %v, which has just left or rejoined the cluster: try again in a moment", index, holders)
}

// fetchers returns the workers that should fetch a block from the under store, best first. Workers
// that have failed recently come last.
func (t *content) fetchers(live *placement.Ring, index uint32) ([]*Worker, error) {
	workers := t.c.core.workers
	ranked := workers.preferred(live.Rank(t.block(index), maxCandidates+workers.suspectedCount()))
	if len(ranked) == 0 {
		return nil, dfs.Errorf(dfs.Unavailable, "read", string(t.status.Path),
			"the cluster has no live worker: start one, or look at `forebay admin report`")
	}
	return ranked[:min(len(ranked), maxCandidates)], nil
}

// withoutHolder handles an unpersisted block that has no known holder. It returns DataLost only if
// this version is still current, is still not persisted, and every live worker has registered its
// blocks.
func (t *content) withoutHolder(ctx context.Context, index uint32, live *placement.Ring) ([]*Worker, error) {
	t.forget(index)
	path := t.status.Path
	now, err := t.c.Stat(ctx, path, nil)
	switch {
	case dfs.IsKind(err, dfs.NotFound) || (err == nil && now.File() != t.status.File()):
		return nil, dfs.Errorf(dfs.Stale, "read", string(path),
			"this version was replaced or removed: open the file again")
	case err != nil:
		return nil, err
	case now.Persist == dfs.Persisted:
		t.mu.Lock()
		t.ref = RefOf(now)
		t.mu.Unlock()
		return t.fetchers(live, index)
	}

	all, err := t.c.core.workers.all(ctx)
	if err != nil {
		return nil, err
	}

	var lost []string
	for i := range all {
		if all[i].Live && !all[i].Registered {
			return nil, dfs.Errorf(dfs.Unavailable, "read", string(path),
				"worker %s is still registering its blocks: try again in a moment", all[i].Address)
		}
		if !all[i].Live {
			lost = append(lost, all[i].Address)
		}
	}

	// A lost worker may have returned and registered since the block was located.
	holders, _, err := t.holdersOf(ctx, index)
	if err != nil {
		return nil, err
	} else if len(holders) > 0 {
		return nil, t.holderUnavailable(index, holders)
	}

	remedy := "it was written without the under store, and no worker that the leader knows has it: start workers " +
		"that are missing, or write the file again"
	if len(lost) > 0 {
		remedy = fmt.Sprintf("only lost workers may have it: start %s again, or write the file again",
			strings.Join(lost, ", "))
	}

	probeDataLost.Reached(t.c.core.Host)
	return nil, dfs.Errorf(dfs.DataLost, "read", string(path), "block %d: %s", index, remedy)
}

// holdersOf returns the workers that hold a block. On a miss it also locates the following blocks.
// It does not cache empty results, and clears the cache when it is full. uncertain is set if a
// worker that may hold the block did not answer.
func (t *content) holdersOf(ctx context.Context, index uint32) (_ []dfs.WorkerID, uncertain bool, _ error) {
	t.mu.Lock()
	holders, known := t.holders[index]
	t.mu.Unlock()

	if known {
		return holders, false, nil
	}

	count := min(max(t.status.Blocks(), index+1)-index, uint32(locateAtOnce.On(t.c.Conn.Host)))
	// Locate by inode rather than by path, because the master then waits for workers that are still
	// registering their blocks.
	blocks, err := t.c.Locate(ctx, &pb.LocateBlocks{
		Inode: uint64(t.status.File().Inode), Version: t.status.File().Version,
		First: index, Count: count, AnyHolder: true,
	})
	if err != nil {
		return nil, false, err
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if len(t.holders) > maxKnownBlocks.On(t.c.Conn.Host) {
		clear(t.holders)
	}

	for _, b := range blocks {
		uncertain = uncertain || b.Uncertain
		if len(b.Workers) > 0 {
			t.holders[b.Index] = b.Workers
		}
	}
	return t.holders[index], uncertain, nil
}

// forget drops the cached holders of a block.
func (t *content) forget(index uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.holders, index)
}
