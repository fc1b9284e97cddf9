package blockstore

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// scrubLoop verifies all cached pages repeatedly, pausing for a minute between rounds. The rate is
// counted in pages, so short pages take as long as full ones. After a read error it skips to the
// next file.
func (s *Store) scrubLoop() {
	ticker := host.NewTicker(s.h, time.Duration(float64(time.Second)*dfs.PageSizeBytes/float64(s.config.ScrubBytesPerSecond)))
	var last dfs.FileVersion
	for s.ctx.Err() == nil {
		f, indexes := s.nextFile(last)
		if f == nil {
			last = dfs.FileVersion{}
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

// nextFile returns the first file after id and the indexes of its blocks, or nil.
func (s *Store) nextFile(id dfs.FileVersion) (next *file, indexes []uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files.ascend(id, func(f *file) bool {
		if f.id != id {
			next, indexes = f, f.indexes()
		}
		return next == nil
	})
	return next, indexes
}
