package blockstore_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/eviction"
)

func blockAt(r *blockstore.Ref, offset int64) dfs.BlockID {
	return dfs.BlockID{File: r.File, Index: uint32(offset / r.BlockSize)}
}

// extraRig is a store in virtual time, whose watermarks are at 76 and 102 blocks.
type extraRig struct {
	*testing.T
	h      *hosttest.Virtual
	s      *blockstore.Store
	config blockstore.Config
	inodes dfs.InodeID
}

const extraBlock = 4096

func runExtraRig(t *testing.T, name, policy string, test func(*extraRig)) {
	t.Run(name, func(t *testing.T) {
		r := &extraRig{T: t, h: hosttest.NewVirtual(1), config: tiers(1)}
		r.config.Policy = policy
		must(t, r.h.Run(func() {
			r.restart()
			test(r)
			r.s.Close()
		}))
	})
}

func (r *extraRig) sleep(d time.Duration) { must(r.T, r.h.Sleep(r.Context(), d)) }

func (r *extraRig) restart() {
	if r.s != nil {
		r.sleep(time.Millisecond)
		r.s.Close()
	}
	var err error
	r.s, err = blockstore.Open(r.Context(), r.h, r.config)
	must(r.T, err)
}

// add caches a new file. Extra copies are of pinned files, which must make no difference.
func (r *extraRig) add(length int64, extra bool) *blockstore.Ref {
	r.inodes++
	f := ref(r.inodes, length, extraBlock)
	f.Name = "team/file"
	f.Extra, f.Pinned = extra, extra

	for at := int64(0); at < length; at += extraBlock {
		if !r.s.Fill(r.Context(), f, at, content(r.inodes, at, min(extraBlock, length-at))) {
			r.Errorf("the fill of %v at %d was refused", f.File, at)
		}
		r.sleep(time.Millisecond)
	}
	return f
}

func (r *extraRig) wantBlocks(what string, f *blockstore.Ref, least, most int) {
	r.Helper()
	n := 0
	for at := int64(0); at < f.Length; at += extraBlock {
		n += btoi(r.s.Has(f, at))
	}
	if n < least || n > most {
		r.Errorf("%s: %d blocks are cached, want %d to %d", what, n, least, most)
	}
}

// TestExtraCopiesAreExpendable checks with each policy that extra copies displace idle data, that
// most of them leave before data in use, and that only idle ones yield to prefetching.
func TestExtraCopiesAreExpendable(t *testing.T) {
	for _, policy := range eviction.Names() {
		runExtraRig(t, policy, policy, func(r *extraRig) {
			r.add(200*extraBlock, false)
			r.sleep(2 * time.Minute)
			model, small := r.add(50*extraBlock, true), r.add(100, true)
			r.wantBlocks("beside idle data", model, 50, 50)
			r.wantBlocks("a packed file beside idle data", small, 1, 1)

			r.add(200*extraBlock, false)
			r.wantBlocks("beside data in use", model, 7, 12)

			r.sleep(2 * time.Minute)
			r.add(40*extraBlock, false)
			r.wantBlocks("idle", model, 0, 0)
			r.wantBlocks("an idle packed file", small, 0, 0)
		})

		runExtraRig(t, policy+" prefetch", policy, func(r *extraRig) {
			model := r.add(70*extraBlock, true)
			prefetch := func() bool {
				_, ok := r.s.AdmitSpeculative(ref(99, 20*extraBlock, extraBlock), 19*extraBlock)
				return ok
			}
			if prefetch() {
				r.Error("a prefetch has displaced extra copies in use")
			}

			r.sleep(2 * time.Minute)
			r.s.MarkRead(model, 0)
			if !prefetch() || !r.s.Has(model, 0) {
				r.Error("a prefetch must displace the idle copies, and only those")
			}
		})
	}
}

// TestFloodOfExtraCopies checks that extra copies displace idle data, an eighth of the data in use,
// and then each other, in the whole cache and in a share of 38 blocks.
func TestFloodOfExtraCopies(t *testing.T) {
	for _, tc := range []struct {
		limit  float64
		unused time.Duration
		kept   int
	}{{0, 2 * time.Minute, 0}, {0.5, 2 * time.Minute, 0}, {0, 0, 63}, {0.5, 0, 32}} {
		runExtraRig(t, fmt.Sprint(tc), "lru", func(r *extraRig) {
			if tc.limit > 0 {
				r.s.SetShares(&proto.ShareTable{Version: 1, Entries: []*proto.ShareTable_Entry{
					{Id: 7, Max: tc.limit, Roots: []*proto.ShareTable_Root{{UfsPath: "team"}}},
				}})
			}

			own := r.add(100*extraBlock, false)
			r.sleep(tc.unused)
			old := r.add(10*extraBlock, true)
			r.sleep(time.Second)
			r.add(300*extraBlock, true)
			r.sleep(time.Second)
			r.wantBlocks("the newest copy", r.add(4*extraBlock, true), 4, 4)
			r.wantBlocks("the oldest copy", old, 0, 0)
			r.wantBlocks("ordinary data", own, tc.kept, tc.kept*3/2)
		})
	}
}

// TestSetExtra checks that only an ordinary copy is a pinned replica, also after a restart.
func TestSetExtra(t *testing.T) {
	for name, length := range map[string]int64{"packed": 100, "block": extraBlock} {
		runExtraRig(t, name, "epoch", func(r *extraRig) {
			f := r.add(length, true)
			for _, extra := range []bool{true, false, true} {
				r.s.SetExtra(blockAt(f, 0), extra)
				for range 2 {
					shares, _ := r.s.Shares()
					got := [...]bool{
						r.s.IsExtra(blockAt(f, 0)), len(r.s.CachedBlocks(f.File).Blocks) == 0,
						shares[0].PinnedBytes == 0, r.s.UnevictableBytes()[0] == 0,
					}
					if got != [...]bool{extra, extra, extra, extra} {
						r.Errorf("extra, unlisted, unpinned and evictable are %v, want all %v", got, extra)
					}
					r.restart()
				}
			}

			r.s.SetExtra(blockAt(f, 0), false)
			r.s.DropExtra(f.File)
			r.add(150*extraBlock, false)
			r.wantBlocks("pinned", f, 1, 1)

			r.s.SetExtra(blockAt(f, 0), true)
			r.add(30*extraBlock, false)
			r.wantBlocks("handed over", f, 0, 0)
		})
	}
}
