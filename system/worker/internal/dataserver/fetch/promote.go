package fetch

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// RecordHit records a read of cached bytes at offset. It promotes the block if the read type
// requests that or the block has become hot. NO_CACHE reads are ignored.
func (f *Fetcher) RecordHit(ref *blockstore.Ref, readType dfs.ReadType, offset, bytes int64) {
	asked := readType == dfs.ReadCachePromote && f.c.Store.TierOf(ref, offset) > 0
	if asked || (readType == dfs.ReadCache && f.c.Store.RecordRead(ref, offset, bytes)) {
		f.promote(*ref, offset)
	}
}

// promote promotes the block at offset in the background. If too many promotions are running it
// does nothing, and a later read tries again.
func (f *Fetcher) promote(ref blockstore.Ref, offset int64) {
	if !f.promotionSlots.TryAcquire(1) {
		return
	}

	err := f.group.Go(f.ctx, "promote", func() error {
		defer f.promotionSlots.Release(1)
		f.c.Store.Promote(&ref, offset)
		return nil
	})
	if err != nil {
		f.promotionSlots.Release(1)
	}
}
