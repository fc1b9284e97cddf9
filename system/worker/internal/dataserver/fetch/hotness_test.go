package fetch

import (
	"bytes"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// onTwoTiers runs test in virtual time, on a store with two tiers and the given promotion rate.
// File 1 is pinned and fills the fast tier. File 2 has four blocks on the slow tier, and each call
// of pass reads all of them.
func onTwoTiers(t *testing.T, rate int64, test func(s *blockstore.Store, pass func(dfs.ReadType))) {
	const page = dfs.PageSizeBytes
	v := hosttest.NewVirtual(1)
	ctx := t.Context()
	data := func(at int64) []byte { return bytes.Repeat([]byte{byte(at/page + 1)}, page) }
	err := v.Run(func() {
		s, err := blockstore.Open(ctx, v,
			blockstore.Config{ScrubBytesPerSecond: -1, PromoteBytesPerSecond: rate, Tiers: []tier.Config{
				{Name: "MEM", Dir: "/mem", CapacityBytes: 4 * page, High: 1, Low: 1},
				{Name: "SSD", Dir: "/ssd", CapacityBytes: 64 * page}}})
		if err != nil {
			t.Error(err)
			return
		}
		defer s.Close()

		var file *proto.FileRef
		for inode := uint64(1); inode <= 2; inode++ {
			file = &proto.FileRef{
				Inode: inode, Version: 1, Length: 4 * page, BlockSize: page, Persisted: true, Pinned: inode == 1,
			}
			ref, _ := Ref(file)
			for at := int64(0); at < file.Length; at += page {
				s.Fill(ctx, ref, at, data(at))
			}
		}

		f := New(v, Config{Store: s})
		defer f.Close()

		test(s, func(readType dfs.ReadType) {
			asked := v.Now()
			err := f.Read(ctx, Request{File: file, Length: file.Length, ReadType: readType, CachedOnly: true}, func(
				p Piece,
			) error {
				if !bytes.Equal(p.Data, data(p.Offset)) || v.Now().After(asked) {
					t.Errorf("the page at %d is wrong, or late by %v", p.Offset, v.Now().Sub(asked))
				}
				asked = v.Now().Add(time.Millisecond)
				return v.Sleep(ctx, time.Millisecond)
			})
			if err != nil {
				t.Error(err)
			}
		})
	})
	if err != nil {
		t.Error(err)
	}
}

// TestHotBlocksMoveUp checks which read types and repetitions promote blocks, and that promotion is
// rate limited.
func TestHotBlocksMoveUp(t *testing.T) {
	for name, tt := range map[string]struct {
		readType           dfs.ReadType
		passes, rate, want int64
	}{
		"twice":                       {dfs.ReadCache, 2, 0, 0},
		"three times":                 {dfs.ReadCache, 3, 0, 4},
		"NO_CACHE":                    {dfs.ReadNoCache, 5, 0, 0},
		"CACHE_PROMOTE":               {dfs.ReadCachePromote, 1, 0, 4},
		"rate limited":                {dfs.ReadCache, 5, 3 << 20, 3},
		"CACHE_PROMOTE, rate limited": {dfs.ReadCachePromote, 5, 1 << 20, 1},
		"turned off":                  {dfs.ReadCachePromote, 5, -1, 0},
	} {
		onTwoTiers(t, tt.rate, func(s *blockstore.Store, pass func(dfs.ReadType)) {
			s.Free(1, 0)
			for range tt.passes {
				pass(tt.readType)
			}
			pass(dfs.ReadNoCache) // Verify the data of promoted blocks.
			if got := s.Counters.PromotedBlocks.Load(); got != tt.want {
				t.Errorf("%s: %d blocks moved up, want %d", name, got, tt.want)
			}
		})
	}
}

// TestPromotionWithoutSpace checks that readers of hot blocks are not delayed when the fast tier
// has nothing to evict.
func TestPromotionWithoutSpace(t *testing.T) {
	onTwoTiers(t, 0, func(s *blockstore.Store, pass func(dfs.ReadType)) {
		for range 30 {
			pass(dfs.ReadCache)
		}
		if got := s.Counters.PromotedBlocks.Load(); got != 0 {
			t.Errorf("%d blocks displaced pinned ones", got)
		}
	})
}
