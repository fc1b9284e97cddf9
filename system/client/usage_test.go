package client_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestKnownUsageUpTo checks that the count of a tree that takes two requests can end after one.
func TestKnownUsageUpTo(t *testing.T) { testenv.Virtual(t, testKnownUsageUpTo) }

func testKnownUsageUpTo(t *testing.T) {
	const branches, depth = 84, 51
	c := newCluster(t, 0)
	for i := range branches {
		c.ok(c.client.Mkdir(c.ctx, fmt.Sprint("/t/", i, strings.Repeat("/d", depth-1)), client.WithParents()))
	}

	ann := admin.For(c.client.As(dfs.Identity{User: "ann"}))
	part, err := ann.KnownUsageUpTo(c.ctx, "/t", 100)
	if err != nil || part.Next == "" || part.Directories < 100 || part.Directories >= branches*depth {
		t.Errorf("up to 100 entries: %v, %v", part, err)
	}

	all, err := ann.KnownUsage(c.ctx, "/t")
	if err != nil || all.Next != "" || all.Directories != branches*depth {
		t.Errorf("the whole tree: %v, %v", all, err)
	}
}
