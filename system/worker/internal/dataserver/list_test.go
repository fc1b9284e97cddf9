package dataserver_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// put writes a file directly to the under store.
func (c *cluster) put(path string, content []byte) {
	c.Helper()
	w, err := c.ufs.Create(c.Context(), path, ufs.CreateOptions{})
	if err == nil {
		_, err = w.Write(content)
	}
	if err == nil {
		_, err = w.Commit(c.Context(), ufs.CommitOptions{Mode: 0o644})
	}
	if err != nil {
		c.Fatal(err)
	}
}

// TestListUnderStore checks that a large directory is listed completely and in order across pages,
// and the errors for missing and invalid paths.
func TestListUnderStore(t *testing.T) { testenv.Virtual(t, testListUnderStore) }

func testListUnderStore(t *testing.T) {
	c := start(t, 10*mib)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	const files = 2300
	for i := range files {
		c.put(fmt.Sprintf("d/%05d", i), []byte("four"))
	}

	met, q := 0, &proto.ListUnderStoreRequest{Path: "d", Children: true}
	for more, pages := true, 0; more; pages++ {
		response, err := c.client.Stub.ListUnderStore(ctx, q)
		if err != nil || pages > 3 {
			t.Fatalf("page %d: %v", pages, rpc.FromStatus(err))
		}

		for _, e := range response.Entries {
			if e.Name != fmt.Sprintf("%05d", met) || e.Size != 4 || e.Directory || e.Fingerprint == "" {
				t.Fatalf("entry %d is %v", met, e)
			}
			met, q.StartAfter = met+1, e.Name
		}
		more = response.Truncated
	}

	if met != files {
		t.Errorf("%d files, want %d", met, files)
	}

	for path, want := range map[string]struct {
		children bool
		kind     dfs.Kind
	}{"none": {true, dfs.NotFound}, "d/none": {false, dfs.NotFound}, "../x": {false, dfs.InvalidArgument}} {
		if _, err := c.client.Stub.ListUnderStore(ctx,
			&proto.ListUnderStoreRequest{Path: path, Children: want.children}); !dfs.IsKind(rpc.FromStatus(err),
			want.kind) {
			t.Errorf("%s: %v, want %v", path, rpc.FromStatus(err), want.kind)
		}
	}

	if response, err := c.client.Stub.ListUnderStore(ctx, &proto.ListUnderStoreRequest{Path: "d"}); err != nil ||
		len(response.Entries) != 1 || !response.Entries[0].Directory {
		t.Errorf("the directory itself: %v, %v", response, err)
	}
}

// TestCompare checks the Check RPC's comparison of the cache with the under store. It must compare
// only cached pages, count those that differ, and drop the file only on request. It must never drop
// a file that is unpersisted or whose fingerprint is stale.
func TestCompare(t *testing.T) { testenv.Virtual(t, testCompare) }

func testCompare(t *testing.T) {
	c := start(t, 100*mib)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	const length = 5*mib + 321
	content := random(length)
	ref := file(1, length)
	c.put(ref.UfsPath, content)
	ref.Persisted = true

	if r, err := c.client.Stub.Prefetch(ctx,
		&proto.PrefetchRequest{
			Ranges: []*proto.PrefetchRange{{File: ref, Offset: 0, Length: 2 * mib}},
		}); err != nil || r.Results[0].Error != nil {
		t.Fatal(r, err)
	}

	if r, err := c.client.Stub.Prefetch(ctx,
		&proto.PrefetchRequest{
			Ranges: []*proto.PrefetchRange{{File: ref, Offset: 5 * mib, Length: mib}},
		}); err != nil || r.Results[0].Error != nil {
		t.Fatal(r, err)
	}

	compare := func(what string, drop bool, compared, different int64) {
		t.Helper()
		r, err := c.client.Stub.Check(ctx, &proto.CheckRequest{File: ref, Compare: true, Drop: drop})
		if err != nil || r.ComparedBytes != compared || r.DifferentPages != different || r.BadPages != 0 {
			t.Errorf("%s: %v, %v", what, r, rpc.FromStatus(err))
		}
	}

	const held = 2*mib + 321
	compare("unchanged", true, held, 0)
	content[3*mib]++ // This page is not cached.
	c.put(ref.UfsPath, content)
	compare("uncached page changed", true, held, 0)
	content[mib]++
	content[length-1]++
	c.put(ref.UfsPath, content)
	compare("two cached pages changed", false, held, 2)
	e, err := c.ufs.Stat(t.Context(), ref.UfsPath)
	if err != nil {
		t.Fatal(err)
	}

	ref.Fingerprint = e.Fingerprint + "x"
	if _, err := c.client.Stub.Check(ctx,
		&proto.CheckRequest{File: ref, Compare: true, Drop: true}); !dfs.IsKind(rpc.FromStatus(err), dfs.Stale) {
		t.Errorf("stale fingerprint: %v", rpc.FromStatus(err))
	}

	ref.Fingerprint = ""
	compare("still cached", true, held, 2)
	compare("dropped", true, 0, 0)
	ref.Persisted = false
	if _, err := c.client.Stub.Check(ctx, &proto.CheckRequest{File: ref, Compare: true, Drop: true}); !dfs.IsKind(
		rpc.FromStatus(err), dfs.InvalidArgument) {
		t.Errorf("unpersisted file: %v", rpc.FromStatus(err))
	}
}
