package dataserver_test

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/tier"
	"github.com/forebay/forebay/system/worker/workertest"
)

// TestShortCircuitReadsPromote checks that short-circuit reads promote a small file and demote the
// cold file that filled the fast tier.
func TestShortCircuitReadsPromote(t *testing.T) { testenv.Virtual(t, testShortCircuitReadsPromote) }

func testShortCircuitReadsPromote(t *testing.T) {
	h := workertest.NewNode()
	store, err := blockstore.Open(t.Context(), h, blockstore.Config{ScrubBytesPerSecond: -1, Tiers: []tier.Config{
		{Name: "MEM", Dir: "/mem", CapacityBytes: mib + 32<<10, High: 1, Low: 1},
		{Name: "SSD", Dir: "/ssd", CapacityBytes: 64 * mib}}})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()

	fetcher := fetch.New(h, fetch.Config{Store: store})
	defer fetcher.Close()

	server := dataserver.New(h, dataserver.Config{Store: store, Fetcher: fetcher})
	cold, hot := file(1, mib), file(2, 100_000)
	for want, f := range []*proto.FileRef{cold, hot} {
		f.Persisted = true
		if ref, _ := fetch.Ref(f); !store.Fill(t.Context(), ref, 0, random(f.Length)) || store.TierOf(ref, 0) != want {
			t.Fatalf("file %d is not on tier %d", f.Inode, want)
		}
	}

	isOn := func(f *proto.FileRef, dir string) bool {
		ref, _ := fetch.Ref(f)
		extent, _ := store.Locate(ref, 0)
		return strings.HasPrefix(extent.Path, dir)
	}

	workertest.WaitFor(t, "the hot file to be promoted", func() bool {
		_, err := server.ReportLocalReads(t.Context(), &proto.ReportLocalReadsRequest{
			Bytes: hot.Length,
			Files: []*proto.LocalFileReads{
				{File: hot, Bytes: hot.Length, Ranges: []*proto.Range{{Length: hot.Length}}},
			},
		})
		return err == nil && isOn(hot, "/mem")
	})
	workertest.WaitFor(t, "the cold file to be demoted", func() bool { return isOn(cold, "/ssd") })
}
