package oracle

import (
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Freshness checks what readers see of files that only another program changes, directly in the
// under store. A result must be what the store had at some time between a given Moment and the
// check. The caller chooses that Moment, and with it the guarantee.
type Freshness struct {
	Log *Log

	times []time.Duration // of all changes
	files map[dfs.Path][]fileChange
}

// Moment is a point in the history of a Freshness: the number of changes before it. Unlike a time,
// it orders a change and a call at the same instant.
type Moment int

// Missing is the length of a file that does not exist.
const Missing int64 = -1

type fileChange struct {
	from   Moment
	length int64
}

// Now returns the Moment after the last change.
func (o *Freshness) Now() Moment { return Moment(len(o.times)) }

// Ago returns the Moment that was current d ago.
func (o *Freshness) Ago(d time.Duration) Moment {
	changes, _ := slices.BinarySearch(o.times, o.Log.Now()-d)
	return Moment(changes)
}

// Write records a write of p, and returns the content to store. Its length identifies the write.
func (o *Freshness) Write(p dfs.Path) Content {
	length := int64(len(o.files[p]) + 1)
	o.record(p, length)
	return Content{Name: p, Size: length}
}

// Remove records the removal of p.
func (o *Freshness) Remove(p dfs.Path) { o.record(p, Missing) }

func (o *Freshness) record(p dfs.Path, length int64) {
	if o.files == nil {
		o.files = map[dfs.Path][]fileChange{}
	}
	o.times = append(o.times, o.Log.Now())
	o.files[p] = append(o.files[p], fileChange{o.Now(), length})
}

// lengthsSince returns the lengths that p has had since a Moment, oldest first.
func (o *Freshness) lengthsSince(p dfs.Path, since Moment) []int64 {
	lengths := []int64{Missing}
	for _, c := range o.files[p] {
		if c.from <= since {
			lengths = lengths[:0]
		}
		lengths = append(lengths, c.length)
	}
	return lengths
}

// CheckOpen checks the length that an open of p has found, which may be Missing. call describes it.
func (o *Freshness) CheckOpen(call string, p dfs.Path, since Moment, length int64) {
	if want := o.lengthsSince(p, since); !slices.Contains(want, length) {
		o.Log.Report("freshness", "%s: %s has the length %d, want one of %v (%d is missing)",
			call, p, length, want, Missing)
	}
}

// CheckListing checks the names in dir, which has no subdirectories. A listing is not atomic, so
// each name is checked on its own.
func (o *Freshness) CheckListing(call string, dir dfs.Path, since Moment, names []string) {
	listed := map[dfs.Path]bool{}
	for p := range o.files {
		if p.Parent() == dir {
			listed[p] = false
		}
	}
	for _, name := range names {
		listed[dir.Join(name)] = true
	}

	for _, p := range slices.Sorted(maps.Keys(listed)) {
		agrees := func(length int64) bool { return listed[p] == (length != Missing) }
		if !slices.ContainsFunc(o.lengthsSince(p, since), agrees) {
			o.Log.Report("freshness", "%s: %s lists %v, which is wrong about %s", call, dir, names, p.Name())
		}
	}
}
