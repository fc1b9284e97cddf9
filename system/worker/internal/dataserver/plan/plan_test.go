package plan

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// emptyCache is a cache that keeps nothing.
type emptyCache struct{}

func (emptyCache) CapacityBytes() int64          { return 1 << 30 }
func (emptyCache) SetNextUse(dfs.BlockID, int64) {}
func (emptyCache) SetFinished(dfs.BlockID)       {}

type idleFetcher struct{}

func (idleFetcher) Prefetch(context.Context, fetch.Range) (int64, error) { return 0, nil }
func (idleFetcher) Backlogged(dfs.MountID) bool                          { return false }

// TestPlansPerUser checks that a user with many plans leaves plans and half the window to another.
func TestPlansPerUser(t *testing.T) { testenv.Virtual(t, testPlansPerUser) }

func testPlansPerUser(t *testing.T) {
	p := New(host.NewReal(), emptyCache{}, idleFetcher{})
	defer p.Close()

	announce := func(user string, id uint64) error {
		blocks := []*proto.PlannedBlock{{File: &proto.FileRef{Inode: id, Length: 1, BlockSize: 1}}}
		_, err := p.Update(user, &proto.UpdatePlanRequest{Plan: id, Blocks: blocks})
		return err
	}

	id := uint64(0)
	for announce("ann", id) == nil {
		id++
	}
	if err := announce("bob", id); err != nil {
		t.Fatal(err)
	}
	if share := p.shareBytes(p.plans[id], 1); share != p.cache.CapacityBytes()/2 {
		t.Errorf("the second user's share is %d bytes", share)
	}

	p.Close()
	if len(p.plansByUser)+len(p.blocksByUser) > 0 {
		t.Errorf("ended plans still count: %v, %v", p.plansByUser, p.blocksByUser)
	}
}
