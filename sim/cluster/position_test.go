package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
)

// TestPositionsOverFailovers checks that every kind of mutation returns the position of its entry
// in the journal, and that these positions keep increasing across failovers. A rejected mutation
// must return position zero.
func TestPositionsOverFailovers(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 3, Workers: 1})
	var reported atomic.Uint64
	var last uint64
	grown := func(what string, err error) {
		if err != nil || reported.Load() <= last {
			t.Errorf("%s returned position %#x after %#x: %v", what, reported.Load(), last, err)
		}
		last = reported.Load()
	}

	for range 3 {
		b.step("change", func(ctx context.Context) error {
			ctx = hostclient.WithJournalPosition(ctx, &reported)
			grown("mkdir", b.client.Mkdir(ctx, "/a"))
			grown("chmod", b.client.SetAttr(ctx, "/a", client.Attributes{Mode: new(uint32(0o700))}))
			grown("setxattr", b.client.SetXattr(ctx, "/a", "user.a", []byte("1"), client.XattrAny))
			grown("rename", b.client.Rename(ctx, "/a", "/b"))
			grown("remove", b.client.Remove(ctx, "/b", client.RemoveOptions{}))
			if err := b.client.Rename(ctx, "/a", "/b"); !dfs.IsKind(err, dfs.NotFound) || reported.Load() != 0 {
				t.Errorf("a rejected mutation returned position %#x: %v", reported.Load(), err)
			}
			return nil
		})

		leader := b.c.Leader()
		b.c.CrashMaster(leader)
		b.advance(3 * time.Second)
		b.restart(leader)
	}
}
