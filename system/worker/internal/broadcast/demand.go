package broadcast

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
)

// Demand is counted by page and in bytes, because many readers of one block need not want the same
// data. In a shuffled epoch each reads other records, and copies would only waste the cache.
//
// A page is hot if, within demandWindow, minReaders clients have asked for as many copies of it,
// and sending so many copies of its whole file would be a substantial load.
const (
	demandWindow = 10 * time.Second
	minReaders   = 3

	// A substantial load is at least minLoadBytes, and the worker's traffic divided by
	// trafficShare. Traffic that is spread evenly over many small files gains nothing from copies.
	minLoadBytes = 12 << 20
	trafficShare = 16
	// requestBytes is the least that a file weighs, which stands for the cost of a request.
	requestBytes = 16 << 10
)

// demand counts recent reads. It is not safe for concurrent use.
type demand struct {
	pages flow.RecentMap[pageID, pageDemand]

	// The weight of all reads in the window that began at since, and in the one before.
	since             time.Time
	current, previous int64
}

type pageID struct {
	file  dfs.FileVersion
	start int64
}

// pageDemand describes the reads of a page in the window that began at since.
type pageDemand struct {
	since   time.Time
	bytes   int64
	readers [minReaders]uint64 // the IDs of the first ones, and then zeros
	hotAt   time.Time          // when it was last found hot, in any window
}

// add counts a read, and returns when its page was last found hot, or the zero time.
func (d *demand) add(now time.Time, read Read) (hotAt time.Time) {
	start, _ := read.File.PageSpan(read.Offset)
	id := pageID{read.File.File, start}
	p := d.pages.Get(id)
	if now.Sub(p.since).Abs() > demandWindow {
		p = pageDemand{since: now, hotAt: p.hotAt}
	}

	p.bytes += read.Bytes
	if free := slices.Index(p.readers[:], 0); free >= 0 && !slices.Contains(p.readers[:], read.Reader.Id) {
		p.readers[free] = read.Reader.Id
	}

	traffic := d.addTraffic(now, max(read.Bytes, requestBytes))
	copies := p.bytes / min(read.File.Length, dfs.PageSizeBytes)
	shared := p.readers[minReaders-1] != 0 && copies >= minReaders
	if shared && max(read.File.Length, requestBytes) >= max(minLoadBytes, traffic/trafficShare)/copies {
		p.hotAt = now
	}

	d.pages.Put(id, p)
	return p.hotAt
}

// addTraffic adds bytes to the worker's traffic, and returns the traffic of about one window.
func (d *demand) addTraffic(now time.Time, bytes int64) int64 {
	if age := now.Sub(d.since).Abs(); age > demandWindow {
		d.previous, d.current = d.current, 0
		d.since = now
		if age > 2*demandWindow {
			d.previous = 0
		}
	}

	d.current += bytes
	return max(d.previous, d.current)
}
