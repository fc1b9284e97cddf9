package blockio

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// StoreEntries implements jobclient.Client.StoreEntries.
func (c *Client) StoreEntries(ctx context.Context, dir *dfs.FileStatus) iter.Seq2[*pb.UnderStoreEntry, error] {
	return func(yield func(*pb.UnderStoreEntry, error) bool) {
		q := &pb.ListUnderStoreRequest{MountId: uint64(dir.MountID), Path: dir.UfsPath, Children: true}
		for more := true; more; {
			page, err := c.listUnderStore(ctx, dir, q)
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

// StoreEntry implements jobclient.Client.StoreEntry.
func (c *Client) StoreEntry(ctx context.Context, s *dfs.FileStatus) (*pb.UnderStoreEntry, error) {
	response, err := c.listUnderStore(ctx, s, &pb.ListUnderStoreRequest{MountId: uint64(s.MountID), Path: s.UfsPath})
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil, nil
	}
	if err != nil || len(response.Entries) != 1 {
		return nil, err
	}
	return response.Entries[0], nil
}

// listUnderStore sends q to a worker. That depends on the inode of s, so that different directories
// are listed by different workers.
func (c *Client) listUnderStore(
	ctx context.Context, s *dfs.FileStatus, q *pb.ListUnderStoreRequest,
) (response *pb.ListUnderStoreResponse, err error) {
	err = c.anyWorker(ctx, s.File(), cacheBase, func(ctx context.Context, stub pb.DataClient) (err error) {
		response, err = stub.ListUnderStore(ctx, q)
		return err
	})
	return response, dfs.Wrap(err, "list under store", string(s.Path))
}

// anyWorker calls send for one worker after another, in the order for key, until one responds within
// the timeout.
func (c *Client) anyWorker(
	ctx context.Context, key dfs.FileVersion, timeout time.Duration, send func(context.Context, pb.DataClient) error,
) error {
	live, err := c.core.workers.get(ctx)
	if err != nil {
		return err
	}

	ranked := c.core.workers.preferred(live.Rank(dfs.BlockID{File: key}, maxCandidates+c.core.workers.suspectedCount()))
	err = dfs.Errorf(dfs.Unavailable, "", "", "the cluster has no live worker: start one")
	for _, w := range ranked {
		var stub pb.DataClient
		stub, err = c.DataClient(w.Address)
		if err != nil {
			continue
		}

		bounded, cancel := c.core.Host.WithTimeout(ctx, timeout)
		err = rpc.FromStatus(send(bounded, stub))
		cancel()
		if ctx.Err() != nil || (!dfs.IsKind(err, dfs.Unavailable) && !dfs.IsKind(err, dfs.DeadlineExceeded)) {
			break
		}
		c.core.workers.suspect(w.Address)
	}
	return err
}

// Holders implements jobclient.Client.Holders.
func (c *Client) Holders(ctx context.Context, s *dfs.FileStatus) (holders []dfs.WorkerID, err error) {
	step := uint32(locateAtOnce.On(c.Conn.Host))
	for first := uint32(0); first < s.Blocks(); first += step {
		blocks, err := c.Locate(ctx, &pb.LocateBlocks{
			Inode: uint64(s.File().Inode), Version: s.File().Version,
			First: first, Count: min(step, s.Blocks()-first),
		})
		if err != nil {
			return nil, dfs.Wrap(err, "locate", string(s.Path))
		}

		for _, b := range blocks {
			if b.Uncertain {
				return nil, dfs.Errorf(dfs.Unavailable, "locate", string(s.Path),
					"a worker that may cache it did not answer: retry, or run 'forebay doctor'")
			}
			for _, w := range b.Workers {
				if !slices.Contains(holders, w) {
					holders = append(holders, w)
				}
			}
		}
	}
	return holders, nil
}

// CompareCached implements jobclient.Client.CompareCached.
func (c *Client) CompareCached(
	ctx context.Context, s *dfs.FileStatus, drop bool,
) (compared int64, wrong []string, err error) {
	const op = "compare with the under store"
	if s.Unreadable {
		return 0, nil, dfs.Errorf(dfs.PermissionDenied, op, string(s.Path),
			"you may not read it (mode %04o, owner %s:%s)", s.Mode, s.Owner, s.Group)
	}

	holders, err := c.Holders(ctx, s)
	if err != nil {
		return 0, nil, err
	}

	live, err := c.core.workers.get(ctx)
	if err != nil {
		return 0, nil, err
	}

	var mu sync.Mutex // guards compared and wrong
	compare := func(w *Worker) error {
		response, err := c.compareAt(ctx, w, s, drop)
		if err != nil {
			return dfs.Wrap(err, op, string(s.Path))
		}

		mu.Lock()
		defer mu.Unlock()
		compared += response.ComparedBytes
		if response.DifferentPages > 0 {
			wrong = append(wrong, w.Address)
		}
		return nil
	}

	for _, w := range live.RankOnly(dfs.BlockID{File: s.File()}, holders) {
		if err := compare(w); err != nil {
			return compared, wrong, err
		}
	}

	if !drop {
		return compared, wrong, nil
	}

	// Any other worker may have an extra copy, of which the leader knows nothing.
	others := host.NewGroup(c.core.Host, comparisonsAtOnce)
	for i := 0; err == nil && i < len(live.Workers()); i++ {
		if w := &live.Workers()[i]; !slices.Contains(holders, w.ID) {
			err = others.Go(ctx, "compare", func() error { return compare(w) })
		}
	}
	err = cmp.Or(others.Wait(context.WithoutCancel(ctx)), err) // The calls observe ctx themselves.
	return compared, wrong, err
}

// comparisonsAtOnce limits the concurrent calls for one file.
const comparisonsAtOnce = 32

func (c *Client) compareAt(ctx context.Context, w *Worker, s *dfs.FileStatus, drop bool) (*pb.CheckResponse, error) {
	stub, err := c.DataClient(w.Address)
	if err != nil {
		return nil, err
	}

	ctx, cancel := c.core.Host.WithTimeout(ctx, cacheBase+cachingTime(s.Length))
	defer cancel()

	response, err := stub.Check(ctx, &pb.CheckRequest{File: RefOf(s), Compare: true, Drop: drop})
	if err != nil {
		return nil, session.AtAddress(rpc.FromStatus(err), w.Address)
	}
	return response, nil
}
