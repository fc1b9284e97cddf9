package client

import (
	"context"
	"iter"
	"math"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// WithoutSync has the namespace answer as it is, whatever an under store has by now. Only a directory that was never looked into is loaded.
// It is for those who want to know what the cluster believes, and for walks that would else ask the store for every directory.
func WithoutSync() Option { return WithSyncInterval(-1) }

// StoreEntries yields what the under store of a directory has in it, by name, past the namespace; nothing, if it does not have the directory. The
// error comes last, with a nil entry. It is for those who compare the two, and asks for no right: whoever got the directory's status had it.
// Entries come in pages, each behind the last name of the one before. What is created or removed meanwhile may be in it or not; nothing else is
// missing or comes twice. Nothing of it is remembered, here or by the namespace.
func (c *Client) StoreEntries(ctx context.Context, dir *dfs.FileStatus) iter.Seq2[*pb.UnderStoreEntry, error] {
	return func(yield func(*pb.UnderStoreEntry, error) bool) {
		q := &pb.ListUnderStoreRequest{MountId: uint64(dir.MountID), Path: dir.UfsPath, Children: true}
		for more := true; more; {
			page, err := c.look(ctx, dir, q)
			if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
				return
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for _, e := range page.Entries {
				if !yield(e, nil) {
					return
				}
				q.StartAfter = e.Name
			}
			more = page.Truncated && len(page.Entries) > 0
		}
	}
}

// UnderStoreEntry is what an under store has at the path of s, past the namespace; nil when it has nothing.
// A status that was made up will do, as long as its mount and its path in the store are set.
func (c *Client) StoreEntry(ctx context.Context, s *dfs.FileStatus) (*pb.UnderStoreEntry, error) {
	answer, err := c.look(ctx, s, &pb.ListUnderStoreRequest{MountId: uint64(s.MountID), Path: s.UfsPath})
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil, nil
	}
	if err != nil || len(answer.Entries) != 1 {
		return nil, err
	}
	return answer.Entries[0], nil
}

// look asks one worker after the other, since each can reach the store. What the store itself answers is the same for all.
// The rank is that of the
// path's inode: directories are spread over the workers, and one directory's pages come from one of them.
func (c *Client) look(ctx context.Context, s *dfs.FileStatus, q *pb.ListUnderStoreRequest) (answer *pb.ListUnderStoreResponse, err error) {
	const op = "look into the under store"
	live, err := c.core.workers.get(ctx)
	if err != nil {
		return nil, err
	}
	ranked := c.core.workers.preferred(live.Rank(dfs.BlockID{File: s.File()}, maxCandidates+c.core.workers.suspectedCount()))
	err = dfs.Errorf(dfs.Unavailable, op, string(s.Path), "the cluster has no live worker: start one")
	for _, w := range ranked {
		var stub pb.DataClient
		if stub, err = c.core.data(w.Address); err != nil {
			continue
		}
		bounded, cancel := c.core.h.WithTimeout(ctx, cacheBase)
		answer, err = stub.ListUnderStore(bounded, q)
		cancel()
		if err = rpc.FromStatus(err); err == nil || ctx.Err() != nil {
			return answer, err
		}
		if !dfs.IsKind(err, dfs.Unavailable) && !dfs.IsKind(err, dfs.DeadlineExceeded) {
			break
		}
	}
	return nil, dfs.Wrap(err, op, string(s.Path))
}

// OpenStored is OpenStatus of the under store's own bytes, whatever workers hold: it asks them for a version that no file reaches, and that they do not keep.
// Reads are Stale when the store has another content than s tells of. What the store does not have yet is read from workers.
func (c *Client) OpenStored(ctx context.Context, s *dfs.FileStatus, opts ...Option) (*File, error) {
	unheld := *s
	if s.Persist == dfs.Persisted {
		unheld.Version = math.MaxUint32
	}
	return c.OpenStatus(ctx, &unheld, append(slices.Clip(opts), WithReadType(dfs.ReadNoCache), WithThisVersion())...)
}

// Holders are the workers that have a part of a file's version cached. It waits while a new leader does not know all of them yet, so that none
// means none: but for those that are lost.
// A worker that holds one block is named like one that holds all of them.
func (c *Client) Holders(ctx context.Context, s *dfs.FileStatus) (holders []dfs.WorkerID, err error) {
	for first := uint32(0); first < s.Blocks(); first += locateAtOnce {
		blocks, err := c.locate(ctx, &pb.LocateBlocks{Inode: uint64(s.ID), Version: s.Version, First: first, Count: min(locateAtOnce, s.Blocks()-first)})
		if err != nil {
			return nil, dfs.Wrap(err, "locate", string(s.Path))
		}
		for _, b := range blocks {
			for _, w := range b.Workers {
				if !slices.Contains(holders, w) {
					holders = append(holders, w)
				}
			}
		}
	}
	return holders, nil
}

// CompareCached has the workers that hold blocks of a persisted file compare them with the under store's. It tells how many bytes were compared and
// at which workers some differ; with drop these have given up their whole copy of the file.
//
// Stale: the under store has another content than s tells of.
// One worker is asked after the other: they read from the same store, and the caller paces that. What was compared before an error counts, and
// is told with it.
func (c *Client) CompareCached(ctx context.Context, s *dfs.FileStatus, drop bool) (compared int64, wrong []string, err error) {
	const op = "compare with the under store"
	if s.Unreadable {
		return 0, nil, dfs.Errorf(dfs.PermissionDenied, op, string(s.Path), "you may not read it (mode %04o, owner %s:%s)", s.Mode, s.Owner, s.Group)
	}
	holders, err := c.Holders(ctx, s)
	if err != nil {
		return 0, nil, err
	}
	live, err := c.core.workers.get(ctx)
	if err != nil {
		return 0, nil, err
	}
	for _, w := range live.RankOnly(dfs.BlockID{File: s.File()}, holders) {
		stub, err := c.core.data(w.Address)
		if err != nil {
			return compared, wrong, err
		}
		bounded, cancel := c.core.h.WithTimeout(ctx, cacheBase+cachingTime(s.Length))
		answer, err := stub.Check(bounded, &pb.CheckRequest{File: refOf(s), Compare: true, Drop: drop})
		cancel()
		if err != nil {
			return compared, wrong, dfs.Wrap(atAddress(rpc.FromStatus(err), w.Address), op, string(s.Path))
		}
		compared += answer.ComparedBytes
		if answer.DifferentPages > 0 {
			wrong = append(wrong, w.Address)
		}
	}
	return compared, wrong, nil
}
