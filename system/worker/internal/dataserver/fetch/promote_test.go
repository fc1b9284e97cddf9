package fetch

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// TestPromotionConcurrency checks that at most two promotions run at a time, and that the others
// are skipped without blocking the reader.
func TestPromotionConcurrency(t *testing.T) {
	const page = dfs.PageSizeBytes
	v := hosttest.NewVirtual(1)
	err := v.Run(func() {
		store, err := blockstore.Open(context.Background(), v,
			blockstore.Config{ScrubBytesPerSecond: -1, FillWait: time.Millisecond, Tiers: []tier.Config{
				{Name: "MEM", Dir: "/mem", CapacityBytes: 4.5 * page, High: 1, Low: 1},
				{Name: "SSD", Dir: "/ssd", CapacityBytes: 64 * page}}})
		if err != nil {
			t.Error(err)
			return
		}
		defer store.Close()

		refOf := func(inode dfs.InodeID) *blockstore.Ref {
			return &blockstore.Ref{
				File: dfs.FileVersion{Inode: inode, Version: 1}, Length: 4 * page, BlockSize: page, Persisted: true,
			}
		}

		for inode := dfs.InodeID(1); inode <= 2; inode++ { // File 1 fills the fast tier.
			for at := int64(0); at < 4*page; at += page {
				if !store.Fill(context.Background(), refOf(inode), at, make([]byte, page)) {
					t.Errorf("page %d of file %d was not cached", at/page, inode)
				}
			}
		}

		store.Free(1, 0)
		f := New(v, Config{Store: store})
		defer f.Close()

		fast := func() (n int) {
			for at := int64(0); at < 4*page; at += page {
				if store.TierOf(refOf(2), at) == 0 {
					n++
				}
			}
			return n
		}

		for _, want := range []int{2, 4, 4} {
			began := v.Now()
			for at := int64(0); at < 4*page; at += page {
				if store.TierOf(refOf(2), at) > 0 {
					f.promote(*refOf(2), at)
				}
			}

			if !v.Now().Equal(began) {
				t.Error("the reader waited")
			}

			_ = v.Sleep(context.Background(), time.Second)
			if got := fast(); got != want {
				t.Errorf("%d blocks are on the fast tier, want %d", got, want)
			}
		}
	})
	if err != nil {
		t.Error(err)
	}
}
