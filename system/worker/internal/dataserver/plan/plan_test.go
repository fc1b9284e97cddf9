package plan

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// emptyCache is a cache that keeps nothing.
type emptyCache struct{}

func (emptyCache) CapacityBytes() int64          { return 1 << 30 }
func (emptyCache) SetNextUse(dfs.BlockID, int64) {}
func (emptyCache) SetFinished(dfs.BlockID)       {}

// TestPlansPerUser checks that a user with many plans leaves plans and half the window to another.
func TestPlansPerUser(t *testing.T) { testenv.Virtual(t, testPlansPerUser) }

func testPlansPerUser(t *testing.T) {
	fetch := func(context.Context, *proto.FileRef, int64, int64) (int64, error) { return 0, nil }
	p := New(host.NewReal(), emptyCache{}, fetch)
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
