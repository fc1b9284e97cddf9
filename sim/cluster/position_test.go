package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestPositionsOverFailovers checks that every kind of mutation returns a journal position, that
// positions increase across failovers, and that a rejected mutation resets the position to zero.
func TestPositionsOverFailovers(t *testing.T) {
	b := newBed(t, 1, Config{Masters: 3, Workers: 1})
	var told atomic.Uint64
	var last uint64
	grown := func(what string, err error) {
		if err != nil || told.Load() <= last {
			t.Errorf("%s returned position %#x after %#x: %v", what, told.Load(), last, err)
		}
		last = told.Load()
	}
	for range 3 {
		b.step("change", func(ctx context.Context) error {
			ctx = client.NotingPosition(ctx, &told)
			grown("mkdir", b.k.Mkdir(ctx, "/a"))
			grown("chmod", b.k.SetAttr(ctx, "/a", client.Attributes{Mode: new(uint32(0o700))}))
			grown("setxattr", b.k.SetXattr(ctx, "/a", "user.a", []byte("1"), client.XattrAny))
			grown("rename", b.k.Rename(ctx, "/a", "/b"))
			grown("remove", b.k.Remove(ctx, "/b", client.RemoveOptions{}))
			if err := b.k.Rename(ctx, "/a", "/b"); !dfs.IsKind(err, dfs.NotFound) || told.Load() != 0 {
				t.Errorf("a rejected mutation returned position %#x: %v", told.Load(), err)
			}
			return nil
		})
		leader := b.c.Leader()
		b.c.CrashMaster(leader)
		b.pass(3 * time.Second)
		b.restart(leader)
	}
}
