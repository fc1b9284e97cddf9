package kernelcache

import (
	"math"
	"testing"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestOnlyLeasedNodesAreInvalidated checks which nodes each scope of invalidation reaches.
func TestOnlyLeasedNodesAreInvalidated(t *testing.T) {
	testenv.Virtual(t, testOnlyLeasedNodesAreInvalidated)
}

func testOnlyLeasedNodesAreInvalidated(t *testing.T) {
	inodes := inode.NewTable(host.NewReal(), dfs.Root, nil)
	tr := NewTracker(host.NewReal(), inodes)
	add := func(parent uint64, name string, leasedUntil uint32) uint64 {
		n := inodes.Enter(inode.Entry{Dentry: inode.Dentry{Parent: parent, Name: name}, Inode: 9, Dir: true})
		n.LeasedUntil.Store(leasedUntil)
		return n.ID
	}

	const leased = math.MaxUint32
	dir := add(inode.RootID, "d", leased)
	add(dir, "unleased", 0)
	add(add(dir, "child", leased), "grandchild", leased)
	add(inode.RootID, "other", leased)

	for scope, want := range map[fuseclient.Scope]int{fuseclient.Entry: 1, fuseclient.Children: 2, fuseclient.Tree: 3} {
		tr.invalidate("/d", scope)
		if names, attributes := len(tr.names.drain()), len(tr.attributes.drain()); names != want || attributes != want {
			t.Errorf("scope %d: %d names and %d attributes, want %d", scope, names, attributes, want)
		}
	}
}

// TestInvalidationIsRepeated checks that an invalidation can be sent twice.
func TestInvalidationIsRepeated(t *testing.T) { testenv.Virtual(t, testInvalidationIsRepeated) }

func testInvalidationIsRepeated(t *testing.T) {
	d, sent := &queue{}, make(chan uint64, 2)
	d.init(host.NewReal())
	d.start(t.Context(), func(id uint64, _ inode.Dentry) { sent <- id })
	d.add(7, notice{repeat: true})

	for range 2 {
		select {
		case <-sent:
		case <-time.After(20 * time.Second):
			t.Fatal("the invalidation was not sent twice")
		}
	}
}

// TestOnlyRecentNodesAreRepeated checks that a node is invalidated twice only if its reply may be
// in flight.
func TestOnlyRecentNodesAreRepeated(t *testing.T) { testenv.Virtual(t, testOnlyRecentNodesAreRepeated) }

func testOnlyRecentNodesAreRepeated(t *testing.T) {
	inodes := inode.NewTable(host.NewReal(), dfs.Root, nil)
	tr := NewTracker(host.NewReal(), inodes)
	n := inodes.Enter(inode.Entry{Dentry: inode.Dentry{Parent: inode.RootID, Name: "f"}, Inode: 9})
	n.LeasedUntil.Store(uint32(maxTimeout/time.Second) + replySeconds)

	for _, want := range []bool{true, false} {
		time.Sleep(replySeconds * time.Second)
		tr.invalidate("/f", fuseclient.Entry)
		if x, queued := tr.names.drain()[n.ID]; !queued || x.repeat != want {
			t.Errorf("after %d s: queued %v, repeated %v", tr.seconds(), queued, x.repeat)
		}
	}
}
