package metacache

import (
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/rpc"
)

const (
	// maxAge limits how long a directory is cached, so that its block tokens are replaced before
	// they expire.
	maxAge = 45 * time.Minute
	// maxPartEntries bounds the cost of an insertion. It is twice the default of pageEntries.
	maxPartEntries = 2000

	// Estimates of the memory that is not in a dfs.CompactStatus.
	directoryBytes = 640
	partBytes      = 64
	entryBytes     = 40
)

// directory is what one identity knows about a directory, under one cache lease. Its times are ages
// of the directory. Cache.mu guards it.
type directory struct {
	path    dfs.Path
	who     *rpc.Caller
	index   int // in Cache.list
	created time.Time
	bytes   int // of the parts

	self  entry  // the directory's own status
	parts []part // sorted, and covering all names

	// The leader's last listing of the under store confirms all entries until listingEnd. From
	// refreshTime on, it wants to hear that they are still in use.
	refreshTime, listingEnd time.Duration
	demand

	onlyInBulk bool  // see pb.CacheLease
	bulk       *Span // from Cache.bulk; nil unless the directory belongs to bulk work, and has not changed since
}

// part holds the entries whose names follow after, up to the next part's.
type part struct {
	after   string
	fill    fill
	entries []entry // sorted by name
}

// fill says which entries a part has.
type fill uint8

const (
	partial  fill = iota // those that were looked up
	listed               // those of a page, but the directory may have gained others
	complete             // all of them, so any other name does not exist
)

// entry is a name. If it has no status, only the leader knows whether it exists.
type entry struct {
	status dfs.CompactStatus
	// endMillis is the age until which the status holds without the directory's listing.
	endMillis uint32
	round     uint8 // see demand
	unused    bool  // it came with a page, and has not been asked for
}

func newEntry(s dfs.CompactStatus, end time.Duration) entry {
	return entry{status: s, endMillis: uint32(max(end, 0).Milliseconds())}
}

func (e *entry) end() time.Duration { return time.Duration(e.endMillis) * time.Millisecond }

func (e *entry) bytes() int { return entryBytes + e.status.Bytes() }

// age returns the time since d was created, or maxAge if that is unknown. It takes the later of the
// monotonic and the wall clock; see Span.Holds.
func (d *directory) age(now time.Time) time.Duration {
	steady, date := now.Sub(d.created), now.Round(0).Sub(d.created.Round(0))
	if steady < 0 || date < 0 {
		return maxAge
	}
	return max(steady, date)
}

// endOf returns the age at which a time ends that is measured from sent.
func (d *directory) endOf(sent time.Time, nanos int64) time.Duration {
	return min(sent.Sub(d.created)+min(time.Duration(nanos), maxAge), maxAge)
}

// partIndex returns the index of the part that covers name.
func (d *directory) partIndex(name string) int {
	i, _ := slices.BinarySearchFunc(d.parts, name, func(p part, name string) int {
		return strings.Compare(p.after, name)
	})
	return max(i-1, 0)
}

func (p *part) search(name string) (int, bool) {
	return slices.BinarySearchFunc(p.entries, name, func(e entry, name string) int {
		return strings.Compare(e.status.Name(), name)
	})
}

// find returns the entry with the given name, or nil. In that case, absent reports whether the name
// does not exist.
func (d *directory) find(name string) (_ *entry, absent bool) {
	p := &d.parts[d.partIndex(name)]
	if i, found := p.search(name); found {
		return &p.entries[i], false
	}
	return nil, p.fill == complete
}

// put adds or replaces an entry.
func (d *directory) put(e entry) {
	name := e.status.Name()
	p := &d.parts[d.partIndex(name)]
	d.bytes += e.bytes()
	i, found := p.search(name)
	if found {
		d.bytes -= p.entries[i].bytes()
		p.entries[i] = e
		return
	}

	p.entries = slices.Insert(p.entries, i, e)
	if len(p.entries) > maxPartEntries {
		d.split(p.entries[len(p.entries)/2].status.Name())
	}
}

// remove removes the entry with the given name, if there is one.
func (d *directory) remove(name string) {
	p := &d.parts[d.partIndex(name)]
	if i, found := p.search(name); found {
		d.bytes -= p.entries[i].bytes()
		p.entries = slices.Delete(p.entries, i, i+1)
	}
}

// invalidate forgets the status or the absence of a name.
func (d *directory) invalidate(name string) {
	d.bulk = nil
	if d.parts[d.partIndex(name)].fill == complete {
		d.put(entry{status: dfs.NameOnly(name)})
	} else {
		d.remove(name)
	}
}

// split returns the index of the part that starts after the given name, which it makes if
// necessary.
func (d *directory) split(after string) int {
	i := d.partIndex(after)
	switch {
	case after == "":
		return 0
	case i+1 < len(d.parts) && d.parts[i+1].after == after:
		return i + 1
	}

	p := &d.parts[i]
	n, found := p.search(after)
	if found {
		n++
	}

	next := part{after: after, fill: p.fill, entries: slices.Clone(p.entries[n:])}
	p.entries = slices.Clone(p.entries[:n])
	d.parts = slices.Insert(d.parts, i+1, next)
	d.bytes += partBytes
	return i + 1
}

// putPage replaces the entries in the range of page, which ends with last unless that is empty.
func (d *directory) putPage(page part, last string) {
	refilled := d.parts[d.partIndex(page.after+"\x00")].fill != partial
	for i := range page.entries {
		e := &page.entries[i]
		e.unused = !refilled
		if old, _ := d.find(e.status.Name()); old != nil && old.status == e.status {
			*e = *old // A FUSE mount may share its memory.
		}
	}

	from := d.split(page.after)
	to := 0
	if last == "" {
		to = len(d.parts)
	} else {
		to = d.split(last)
	}

	for _, p := range d.parts[from:to] {
		d.bytes -= p.bytes()
	}
	d.parts = slices.Replace(d.parts, from, to, page)
	d.bytes += page.bytes()
}

func (p *part) bytes() int {
	total := partBytes
	for i := range p.entries {
		total += p.entries[i].bytes()
	}
	return total
}

// evictPart forgets the entries of one part.
func (d *directory) evictPart(i int) {
	d.bytes -= d.parts[i].bytes()
	if i > 0 && d.parts[i-1].fill == partial {
		d.parts = slices.Delete(d.parts, i, i+1)
		return
	}
	d.parts[i] = part{after: d.parts[i].after}
	d.bytes += partBytes
}

// forgetEntries forgets everything but the directory's own status.
func (d *directory) forgetEntries() {
	d.parts, d.bytes = make([]part, 1), partBytes
	d.bulk = nil
	d.demand = demand{credit: firstCredit, fetched: d.fetched}
}

// forgetAbsence forgets which names do not exist.
func (d *directory) forgetAbsence() {
	d.bulk = nil
	for i := range d.parts {
		d.parts[i].fill = min(d.parts[i].fill, listed)
	}
}
