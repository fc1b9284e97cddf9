package raftjournal

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestLeaderWithHungDiskIsReplaced checks that the other members take over while the leader's syncs
// do not return, and that the old leader follows them afterwards.
func TestLeaderWithHungDiskIsReplaced(t *testing.T) {
	t.Parallel()
	var disks sync.Map // a *sync.RWMutex for each member, which is locked while its disk hangs
	c, _ := startMembers(t, 3, func(config *Config) {
		disk := new(sync.RWMutex)
		disks.Store(config.ID, disk)
		config.Timing.Stall, config.SegmentBytes = 2*time.Second, 64<<10
		config.Host = diskHost{host.NewReal(), onSync(vfs.NewMem(), func() error {
			disk.RLock()
			defer disk.RUnlock()
			return nil
		})}
	})

	members := c.running[:3]
	commitOnLeader(t, members, "before")
	at := stableLeader(t, members)
	old := members[at]
	disk, _ := disks.Load(old.config.ID)
	disk.(*sync.RWMutex).Lock()
	resume := sync.OnceFunc(disk.(*sync.RWMutex).Unlock)
	defer resume()

	if err := propose(t, old, "during"); !dfs.IsKind(err, dfs.NotLeader) {
		t.Fatalf("a proposal on the hung disk returned %v, want NotLeader", err)
	}

	index := commitOnLeader(t, slices.Delete(slices.Clone(members), at, at+1), "elsewhere")
	testenv.Until(t, "the old leader has noticed the stall", func() bool { return old.Status().Unfit() != nil })

	resume()
	testenv.Until(t, "the old leader has caught up and is fit", func() bool {
		status := old.Status()
		return status.AppliedIndex >= index && status.Unfit() == nil
	})
}
