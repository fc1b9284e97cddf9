//go:build e2e

package gateway_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestS3ListingsAreCurrent checks listings with any prefix, start key and page size, of directories
// with several pages, while another program changes the bucket before each.
func TestS3ListingsAreCurrent(t *testing.T) {
	f := start(t, 1)
	store := s3fake.Start(t)
	f.ok(admin.For(f.root).Mount(f.ctx, admin.Mount{
		Path: "/remote", URI: "s3://bucket", Shared: true, SyncInterval: dfs.SyncAuto, Options: store.Options(),
	}))
	f.ok(f.root.SetAttr(f.ctx, "/remote", client.Attributes{Mode: new(uint32(0o777))}))
	c := f.alice.s3(f.gateway)

	rng := rand.New(rand.NewPCG(1, 2))
	word := func(n int) (s string) {
		for range n {
			s += []string{"a", "b", "-", "!", "0", "é"}[rng.IntN(6)]
		}
		return s
	}

	set := map[string]bool{}
	add := func() { // Only the names of files end with "f".
		key := []string{"", "", "a/", word(1+rng.IntN(3)) + "/"}[rng.IntN(4)] + word(1+rng.IntN(7)) + "f"
		set[key] = true
		store.Put(key, "x")
	}
	for range 6000 {
		add()
	}

	for round := range 60 {
		for _, key := range slices.Sorted(maps.Keys(set)) {
			if rng.IntN(300) == 0 {
				store.Delete(key)
				delete(set, key)
				add()
			}
		}

		prefix := []string{"", "a/"}[rng.IntN(2)] + word(rng.IntN(3))
		delimiter := []string{"", "/", "/", "-"}[rng.IntN(4)]
		after := []string{"", word(3), prefix + word(2), "a/" + word(2)}[rng.IntN(4)]
		in := &s3.ListObjectsV2Input{
			Bucket: new("remote"), Prefix: &prefix, Delimiter: &delimiter, StartAfter: &after,
			MaxKeys: new([]int32{300, 1000}[rng.IntN(2)]),
		}

		var got []string
		for pages := s3.NewListObjectsV2Paginator(c, in); pages.HasMorePages(); {
			page, err := pages.NextPage(f.ctx)
			f.ok(err)
			for _, o := range page.Contents {
				got = append(got, *o.Key)
			}
			for _, p := range page.CommonPrefixes {
				got = append(got, *p.Prefix)
			}
		}

		slices.Sort(got)
		if want := listingOf(set, prefix, delimiter, after); !slices.Equal(got, want) {
			t.Fatalf("round %d, prefix %q, delimiter %q, after %q: %d entries, want %d",
				round, prefix, delimiter, after, len(got), len(want))
		}
	}

	// A known object becomes a prefix.
	store.Put("table", "x")
	f.ok(errorOf(get(f.ctx, c, "remote", "table")))
	store.Delete("table")
	store.Put("table/part", "x")
	page, err := c.ListObjectsV2(f.ctx, &s3.ListObjectsV2Input{Bucket: new("remote"), Prefix: new("table/")})
	f.ok(err)
	if len(page.Contents) != 1 {
		t.Errorf("the new prefix has %d keys", len(page.Contents))
	}
}

// listingOf returns the sorted keys and common prefixes that a listing of the given keys has.
func listingOf(keys map[string]bool, prefix, delimiter, after string) []string {
	listed := map[string]bool{}
	for key := range keys {
		rest, ok := strings.CutPrefix(key, prefix)
		if i := strings.Index(rest, delimiter); ok && delimiter != "" && i >= 0 {
			key = prefix + rest[:i+len(delimiter)]
		}
		if ok && key > after {
			listed[key] = true
		}
	}
	return slices.Sorted(maps.Keys(listed))
}
