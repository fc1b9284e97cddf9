package blockstore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// CheckResult is the result of Check. Pages and Bytes include the bad pages.
type CheckResult struct{ Pages, BadPages, Bytes int64 }

// Check verifies the checksums of all cached pages of a file version and drops the bad ones. It
// skips blocks that are being written, moved or dropped. If an unpersisted page cannot be read,
// Check returns the disk error along with the results so far.
func (s *Store) Check(ctx context.Context, id dfs.FileVersion) (r CheckResult, err error) {
	s.index.mu.Lock()
	f, ok := s.index.files.get(id)
	var indexes []uint32
	if ok {
		indexes = f.indexes()
	}
	s.index.mu.Unlock()

	for _, index := range indexes {
		if err := s.checkBlock(ctx, f, index, nil, &r); err != nil {
			return r, err
		}
	}

	err = s.checkPacked(func() (packedFile, bool) { return s.index.findPacked(id) }, &r)
	return r, err
}

// checkBlock verifies the pages of one block. If ticker is not nil, checkBlock waits for a tick
// after each page. The block is referenced only while a page is being verified, so the check does
// not delay eviction.
func (s *Store) checkBlock(ctx context.Context, f *file, index uint32, ticker *host.Ticker, r *CheckResult) error {
	s.index.mu.Lock()
	var pages []int
	if b := f.blocks.get(index); b != nil {
		pages = b.pageList()
	}
	s.index.mu.Unlock()

	for _, page := range pages {
		if err := ctx.Err(); err != nil {
			return dfs.Wrap(err, "check", f.id.String())
		}
		if err := s.checkPage(ctx, f, index, page, r); err != nil {
			return err
		}

		if ticker != nil {
			if err := ticker.Wait(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPage verifies one page if it is still cached. It does not count as an access for eviction.
func (s *Store) checkPage(ctx context.Context, f *file, index uint32, page int, r *CheckResult) error {
	s.index.mu.Lock()
	b := f.blocks.get(index)
	if b == nil || f.busy[index] != nil || !b.has(page) {
		s.index.mu.Unlock()
		return nil
	}

	b.refs++
	stored := b.pageInfo(f.geometry, page)
	s.index.mu.Unlock()
	defer s.disk.releaseBlock(f, b)

	buffer := scratch.Get().(*[]byte)
	defer scratch.Put(buffer)

	bytes := stored.end - stored.start
	r.Pages++
	r.Bytes += bytes
	_, err := s.disk.readVerified(ctx, blockHandle{f, b}, stored, stored.start, (*buffer)[:bytes])
	if s.shouldDrop(blockHandle{f, b}, err) {
		r.BadPages++
		_ = s.dropPage(ctx, blockHandle{f, b}, page, &Ref{File: f.id}) // dropPage logs and counts the loss.
		return nil
	}
	return err
}

// scrubLoop verifies all cached pages repeatedly, pausing for a minute between rounds. The rate
// limit counts pages and not bytes, so a short page takes as long as a full one. After a read
// error, scrubLoop skips to the next file.
func (s *Store) scrubLoop() {
	ticker := host.NewTicker(s.h,
		time.Duration(float64(time.Second)*dfs.PageSizeBytes/float64(s.config.ScrubBytesPerSecond)))
	var last dfs.FileVersion
	for s.ctx.Err() == nil {
		f, indexes := s.index.nextFile(last)
		if f == nil {
			last = dfs.FileVersion{}
			s.scrubPacked(ticker)
			if s.h.Sleep(s.ctx, time.Minute) != nil {
				return
			}
			continue
		}

		last = f.id
		for _, index := range indexes {
			var r CheckResult
			if s.checkBlock(s.ctx, f, index, ticker, &r) != nil {
				break
			}
			s.Counters.ScrubbedPages.Add(r.Pages)
		}
	}
}

// minScrubBytes is what a packed file counts for at least in the scrubber's rate.
const minScrubBytes = 32 << 10

// scrubPacked verifies all packed files once, and waits for a tick after each page's worth.
func (s *Store) scrubPacked(ticker *host.Ticker) {
	s.index.mu.Lock()
	last := s.index.entries.Last()
	s.index.mu.Unlock()

	bytes := int64(0)
	for slot := slots.Slot(1); slot <= last && s.ctx.Err() == nil; slot++ {
		var r CheckResult
		_ = s.checkPacked(func() (packedFile, bool) { return s.index.packedAt(slot) }, &r) // The next round retries.
		s.Counters.ScrubbedPages.Add(r.Pages)

		bytes += max(r.Bytes, r.Pages*minScrubBytes)
		if bytes >= dfs.PageSizeBytes {
			bytes -= dfs.PageSizeBytes
			_ = ticker.Wait(s.ctx)
		}
	}
}
