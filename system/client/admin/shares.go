package admin

import (
	"context"
	"errors"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Share describes a cache share. Its sizes are sums over the live workers.
type Share struct {
	ID   uint64 `json:"id"`   // the label of its metrics
	Path string `json:"path"` // empty for the data outside all shares

	GuaranteedPercent float64 `json:"guaranteedPercent"`
	GuaranteedBytes   int64   `json:"guaranteedBytes"`
	MaxPercent        float64 `json:"maxPercent"` // 0 means no limit
	MaxBytes          int64   `json:"maxBytes"`

	UsedBytes        int64 `json:"usedBytes"`
	PinnedBytes      int64 `json:"pinnedBytes"`
	UnpersistedBytes int64 `json:"unpersistedBytes"`
	// Exhausted means that pinned and unpersisted files fill the share on some worker.
	Exhausted bool `json:"exhausted"`

	// The reads are those since each worker started. HitRatio is absent if there were none.
	HitBytes  int64    `json:"hitBytes"`
	MissBytes int64    `json:"missBytes"`
	HitRatio  *float64 `json:"hitRatio,omitempty"`
}

// SetShare changes those limits of a directory's cache share that are not nil. A limit of 0 means
// none. Only the superuser may call it. It returns NoSpace if the guarantees would exceed 100%.
func (c *Client) SetShare(ctx context.Context, path dfs.Path, guaranteedPercent, maxPercent *float64) error {
	_, err := c.view.Mutate(ctx, "set cache share of", string(path), &pb.Operation{Kind: &pb.Operation_SetShare{
		SetShare: &pb.SetShare{Path: string(path), GuaranteedPercent: guaranteedPercent, MaxPercent: maxPercent},
	}}, session.Batched)
	return err
}

// CopyShare gives the directory to the share of from, which has the given limits. If the cache has
// no room for the guarantee twice, from loses its share.
func (c *Client) CopyShare(ctx context.Context, from, to dfs.Path, guaranteedPercent, maxPercent float64) error {
	set := func(dir dfs.Path) error { return c.SetShare(ctx, dir, &guaranteedPercent, &maxPercent) }
	if err := set(to); !dfs.IsKind(err, dfs.NoSpace) {
		return err
	}

	if err := c.SetShare(ctx, from, new(0.0), new(0.0)); err != nil {
		return err
	}
	if err := set(to); err != nil {
		ctx = context.WithoutCancel(ctx) // The client's own timeout still applies.
		return errors.Join(err, set(from))
	}
	return nil
}

// Shares returns the cache shares of the directories that the caller may list, by path. If the
// cluster has any share, an entry for the data outside all shares follows.
func (c *Client) Shares(ctx context.Context) ([]Share, error) {
	list := &pb.Operation{Kind: &pb.Operation_ListShares{ListShares: &pb.ListShares{}}}
	result, err := c.view.Read(ctx, list, session.Unary)
	if err != nil {
		return nil, dfs.Wrap(err, "list cache shares", "")
	}

	shares := make([]Share, len(result.Shares))
	for i, s := range result.Shares {
		u := s.Usage
		shares[i] = Share{
			ID: u.GetId(), Path: s.Path, GuaranteedPercent: s.GuaranteedPercent, MaxPercent: s.MaxPercent,
			GuaranteedBytes: u.GetGuaranteedBytes(), MaxBytes: u.GetMaxBytes(), UsedBytes: u.GetUsedBytes(),
			PinnedBytes: u.GetPinnedBytes(), UnpersistedBytes: u.GetUnpersistedBytes(), Exhausted: u.GetExhausted(),
			HitBytes: u.GetHitBytes(), MissBytes: u.GetMissBytes(),
		}
		if read := u.GetHitBytes() + u.GetMissBytes(); read > 0 {
			shares[i].HitRatio = new(float64(u.HitBytes) / float64(read))
		}
	}
	return shares, nil
}
