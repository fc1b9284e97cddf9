package session

import (
	"context"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// StatOptions are the options of Stat and of listings.
type StatOptions struct {
	// SyncInterval, if not nil, overrides the sync interval of the under-store mount.
	SyncInterval *time.Duration
	Locations    bool
	Access       bool
	Purpose      pb.Purpose
	Bulk         bool   // see pb.GetStatus
	Range        uint64 // see pb.GetStatus
}

// SyncFields returns the sync_interval and sync_override fields of a request.
func (o *StatOptions) SyncFields() (interval int64, override bool) {
	if o.SyncInterval == nil {
		return 0, false
	}
	return int64(*o.SyncInterval), true
}

// Stat returns the status of path. It uses the metadata cache only if o is nil.
func (c *View) Stat(ctx context.Context, path dfs.Path, o *StatOptions) (*dfs.FileStatus, error) {
	if !c.usesCache(path, o) {
		return c.getStatus(ctx, o, &pb.GetStatus{Path: string(path), Bulk: c.Bulk})
	}

	return c.Conn.Cache.Stat(ctx, c, path, c.need(CurrentAbsence))
}

// Need says which answers of a metadata cache must reflect what the under store has now, unless the
// leader has found bulk work.
type Need uint8

// The needs of a lookup.
const (
	WithinInterval Need = iota // none
	CurrentAbsence             // that a name is missing
	Current                    // those about files and missing names, as for an open
	AtLeader                   // all; the leader's answer renews the cached one
)

func (c *View) need(outsideBulk Need) Need {
	if c.Bulk {
		return WithinInterval
	}
	return outsideBulk
}

// StatFor is Stat with the given need. It ignores c.Bulk.
func (c *View) StatFor(ctx context.Context, path dfs.Path, need Need) (*dfs.FileStatus, error) {
	if c.usesCache(path, nil) {
		return c.Conn.Cache.Stat(ctx, c, path, need)
	}
	return c.getStatus(ctx, nil, &pb.GetStatus{Path: string(path), Bulk: need == WithinInterval})
}

// CachedStatus returns the status of path if the metadata cache has it, and otherwise nil.
func (c *View) CachedStatus(path dfs.Path) *dfs.FileStatus {
	if !c.usesCache(path, nil) {
		return nil
	}
	return c.Conn.Cache.Cached(c, path)
}

// Follow is like Stat, but has the master follow a symbolic link in the last component.
func (c *View) Follow(ctx context.Context, path dfs.Path, o *StatOptions) (*dfs.FileStatus, error) {
	if c.usesCache(path, o) {
		if s, err := c.Conn.Cache.Stat(ctx, c, path, c.need(Current)); err != nil || s.Type != dfs.TypeSymlink {
			return s, err
		}
	}
	return c.getStatus(ctx, o, &pb.GetStatus{Path: string(path), Bulk: c.Bulk, Follow: true})
}

func (c *View) usesCache(path dfs.Path, o *StatOptions) bool {
	return o == nil && c.Conn.Config.MetadataCache && c.ReadCaller.Consistency == pb.Consistency_LINEARIZABLE &&
		!c.InSnapshot(path)
}

// getStatus adds the options o, which may be nil, to get and sends it.
func (c *View) getStatus(ctx context.Context, o *StatOptions, get *pb.GetStatus) (*dfs.FileStatus, error) {
	path := dfs.Path(get.Path)
	get.TrustListing = c.Conn.Config.TrustListings || c.Conn.Config.MetadataCache
	if o != nil {
		get.Bulk, get.Range = get.Bulk || o.Bulk, o.Range
		get.Locations, get.Access = o.Locations, o.Access
		get.Purpose = o.Purpose
		get.SyncInterval, get.SyncOverride = o.SyncFields()
	}

	result, err := c.Read(ctx, &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: get}}, routeFor(get.Locations))
	if err != nil {
		return nil, dfs.Wrap(err, "stat", string(path))
	}
	return StatusOf(result, "stat", path)
}

// routeFor keeps a request that waits for workers from delaying the other requests of a batch.
func routeFor(asksWorkers bool) Route {
	if asksWorkers {
		return Unary
	}
	return Batched
}

// Locate returns the locations of a file's blocks. The file is given by path, or by inode and
// version. While workers are still registering with a new leader, a request by inode waits for
// them, whereas a request by path returns the locations known so far.
func (c *View) Locate(ctx context.Context, l *pb.LocateBlocks) ([]dfs.BlockLocation, error) {
	result, err := c.Read(ctx, &pb.Operation{Kind: &pb.Operation_LocateBlocks{LocateBlocks: l}}, Unary)
	if err != nil {
		return nil, dfs.Wrap(err, "locate blocks of", l.Path)
	}

	blocks := make([]dfs.BlockLocation, len(result.Blocks))
	for i, b := range result.Blocks {
		blocks[i].Index = b.Index
		blocks[i].Uncertain = b.Uncertain
		for _, id := range b.Workers {
			blocks[i].Workers = append(blocks[i].Workers, dfs.WorkerID(id))
		}
	}
	return blocks, nil
}

// StatusOf returns the status in result, or an error if there is none.
func StatusOf(result *pb.Result, op string, path dfs.Path) (*dfs.FileStatus, error) {
	if result.Status == nil {
		return nil, dfs.Errorf(dfs.Unknown, op, string(path), "the master's response has no status: see its log")
	}
	return rpc.StatusFromProto(result.Status), nil
}

// List returns the result of list, which it may modify, and the entries in that.
func (c *View) List(ctx context.Context, list *pb.ListStatus) (*pb.Result, []*dfs.FileStatus, error) {
	for {
		result, entries, err := c.listOnce(ctx, list)
		if err != nil || !strings.HasPrefix(result.NextToken, "/") {
			return result, entries, err
		}

		list.StartAfter = result.NextToken // The under store is still being listed.
	}
}

func (c *View) listOnce(ctx context.Context, list *pb.ListStatus) (*pb.Result, []*dfs.FileStatus, error) {
	dir := dfs.Path(list.Path)
	if c.usesCache(dir, nil) && !list.Locations && !list.Access {
		return c.Conn.Cache.List(ctx, c, list)
	}

	result, err := c.Read(ctx, &pb.Operation{Kind: &pb.Operation_ListStatus{ListStatus: list}}, Unary)
	return result, EntriesOf(result, dir), err
}

// EntriesOf returns the entries in a listing of dir. A master may send only their names.
func EntriesOf(result *pb.Result, dir dfs.Path) []*dfs.FileStatus {
	entries := make([]*dfs.FileStatus, len(result.GetEntries()))
	for i, e := range result.GetEntries() {
		entries[i] = rpc.StatusFromProto(e)
		if !strings.HasPrefix(e.Path, "/") {
			entries[i].Path = dir.Join(e.Path)
		}
	}
	return entries
}
