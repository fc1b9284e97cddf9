package job

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// DefaultHotReads is how many reads a second one worker is to serve of a hot file before another one helps it.
const DefaultHotReads = 100

// Times and bounds of heat.
const (
	heatMemory = 10 * time.Second // a read counts for about as long
	heatPause  = 30 * time.Second // that a file must be cooler before it loses copies
	maxHeat    = 1024             // files that are watched; the coolest are forgotten
	minHeat    = 0.1              // reads a second, below which a file without further copies is forgotten
)

// Heat is what is known of the files that are read most in all of the cluster, and how many workers shall serve each. It is the leader's
// memory: the next one learns it anew within heatMemory. Like Scheduler it knows no clock and is for one caller at a time.
//
// A file gets more copies as soon as those that it has are asked for too much. It loses them only when half of what the fewer ones could
// serve was not asked for during heatPause: copies that came and went with each wave would cost more than they serve.
type Heat struct {
	files map[dfs.InodeID]*warmth
}

// warmth is one watched file. At a steady rate the fading sum of its reads stands at the rate times heatMemory, which is
// why a rate is had by dividing by that.
type warmth struct {
	last   *proto.FileHeat
	reads  float64 // fading: heatMemory's worth
	at     time.Time
	copies int32
	cooler time.Time // since when fewer copies would do; zero: they would not
}

// Warm is a file as Look asks about it.
type Warm struct {
	*proto.FileHeat
	Copies int32 // that serve it
	// PerSecond is how often it is read.
	PerSecond float64
}

// fade brings the count to now.
func (w *warmth) fade(now time.Time) {
	w.reads *= math.Exp(-max(now.Sub(w.at), 0).Seconds() / heatMemory.Seconds())
	w.at = now
}

// Add takes in what one worker has counted.
// A file that is new while all places are taken by files with further copies is not counted: it is told of again while
// it is read.
func (h *Heat) Add(now time.Time, files []*proto.FileHeat) {
	for _, f := range files {
		id := dfs.InodeID(f.Inode)
		w := h.files[id]
		if w == nil {
			if len(h.files) >= maxHeat && !h.forgetCoolest(now) {
				continue
			}
			if h.files == nil {
				h.files = map[dfs.InodeID]*warmth{}
			}
			w = &warmth{at: now, copies: 1}
			h.files[id] = w
		}
		w.fade(now)
		w.reads += float64(max(f.Reads, 0))
		w.last = f
	}
}

// forgetCoolest makes room for others: half of the places at once, since thousands of workers may tell of new files every second. Files
// with further copies stay, so that these are taken back.
func (h *Heat) forgetCoolest(now time.Time) bool {
	var cool []dfs.InodeID
	for id, w := range h.files {
		if w.fade(now); w.copies == 1 {
			cool = append(cool, id)
		}
	}
	slices.SortFunc(cool, func(a, b dfs.InodeID) int {
		return cmp.Or(cmp.Compare(h.files[a].reads, h.files[b].reads), cmp.Compare(a, b))
	})
	for _, id := range cool[:min(len(cool), maxHeat/2)] {
		delete(h.files, id)
	}
	return len(h.files) < maxHeat
}

// Len is how many files are watched.
func (h *Heat) Len() int { return len(h.files) }

// Served is by how many workers each file is served that is not served as always.
func (h *Heat) Served() map[dfs.InodeID]int32 {
	out := map[dfs.InodeID]int32{}
	for id, w := range h.files {
		if w.copies > 1 {
			out[id] = w.copies
		}
	}
	return out
}

// Look decides anew how many copies each file shall have. rule says how many it may have at most, and how many reads a second each is to
// serve; it is asked about those alone that have further copies, or are read at least least times a second. What has changed is returned, in the order of inodes, with the new number.
func (h *Heat) Look(now time.Time, least float64, rule func(Warm) (most int32, each float64)) (changed []Warm) {
	for _, id := range slices.Sorted(maps.Keys(h.files)) {
		w := h.files[id]
		w.fade(now)
		warm := Warm{w.last, w.copies, w.reads / heatMemory.Seconds()}
		if w.copies == 1 && warm.PerSecond < least {
			if warm.PerSecond < minHeat {
				delete(h.files, id)
			}
			continue
		}
		most, each := rule(warm)
		if want := w.want(now, warm.PerSecond, max(most, 1), each); want != w.copies {
			w.copies, w.cooler, warm.Copies = want, time.Time{}, want
			changed = append(changed, warm)
		}
	}
	return changed
}

// want is how many copies a file shall have from now on.
// Up goes at once, and down after heatPause, in one step to what is needed then. One look at which the file is busy
// again begins the pause anew.
func (w *warmth) want(now time.Time, perSecond float64, most int32, each float64) int32 {
	needed := int32(min(math.Ceil(perSecond/max(each, 1)), float64(most)))
	needed = max(needed, 1)
	switch {
	case needed > w.copies || w.copies > most: // at once: it is asked for, or the policy has changed
		return needed
	case w.copies == 1 || perSecond > each*float64(w.copies-1)/2:
		w.cooler = time.Time{}
		return w.copies
	case w.cooler.IsZero():
		w.cooler = now
	}
	if now.Sub(w.cooler) < heatPause {
		return w.copies
	}
	return needed
}

// HotRule is what the policies say of a file that is read much: by how many workers it may be served, and how many reads a second are for
// each. 1: it is served as always.
func HotRule(all []*proto.Policy, s *dfs.FileStatus, now time.Time) (most int32, each float64) {
	want := Decide(all, s, now)
	return AtMost(max(want.GetHotReplicas(), 1), s.ReplicationMax), float64(cmp.Or(want.HotReads, DefaultHotReads))
}

// LeastHotReads is the rate below which no policy wants further copies: without end when none speaks of heat.
func LeastHotReads(all []*proto.Policy) float64 {
	least := math.Inf(1)
	for _, p := range all {
		if p.GetHotReplicas() > 1 {
			least = min(least, float64(cmp.Or(p.HotReads, DefaultHotReads)))
		}
	}
	return least
}
