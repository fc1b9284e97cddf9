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

// DefaultHotReads is the number of reads per second that one replica serves before a hot file gets
// another replica.
const DefaultHotReads = 100

// Parameters of hot-file tracking.
const (
	decayTime      = 10 * time.Second // time constant of the decaying read count
	cooldown       = 30 * time.Second // how long demand must stay low before replicas are removed
	maxTracked     = 1024             // maximum number of tracked files; the least read are forgotten first
	minTrackedRate = 0.1              // reads per second below which a file with one replica is forgotten
)

// Hotness tracks the most-read files of the cluster and decides how many replicas each should have.
// It is soft state, which a new leader rebuilds from worker reports. It is not safe for concurrent
// use.
//
// A file gains replicas as soon as its read rate requires them. To avoid flapping, a file with n
// replicas loses some only after its rate has stayed, for the cooldown period, below half of what
// n-1 replicas can serve.
type Hotness struct {
	files map[dfs.InodeID]*trackedFile
}

// trackedFile is the state of one file. At a steady rate, reads converges to the rate times
// decayTime.
type trackedFile struct {
	last      *proto.FileReads
	reads     float64 // decays exponentially
	at        time.Time
	replicas  int32
	coolSince time.Time // when fewer replicas became sufficient, or zero
}

// HotFile describes a tracked file.
type HotFile struct {
	*proto.FileReads
	Replicas int32 // current number of replicas
	// PerSecond is the read rate.
	PerSecond float64
}

// decay advances the read count to now.
func (w *trackedFile) decay(now time.Time) {
	w.reads *= math.Exp(-max(now.Sub(w.at), 0).Seconds() / decayTime.Seconds())
	w.at = now
}

// Add records one worker's read counts. It ignores an untracked file if maxTracked files are
// already tracked and all of them have extra replicas.
func (h *Hotness) Add(now time.Time, files []*proto.FileReads) {
	for _, f := range files {
		id := dfs.InodeID(f.Inode)
		w := h.files[id]
		if w == nil {
			if len(h.files) >= maxTracked && !h.forgetCoolest(now) {
				continue
			}
			if h.files == nil {
				h.files = map[dfs.InodeID]*trackedFile{}
			}
			w = &trackedFile{at: now, replicas: 1}
			h.files[id] = w
		}

		w.decay(now)
		w.reads += float64(max(f.Reads, 0))
		w.last = f
	}
}

// forgetCoolest stops tracking the least-read files, and reports whether another file can now be
// tracked. It removes up to maxTracked/2 files at once, to amortize the sort. Files with extra
// replicas stay tracked, so that their replicas can be removed later.
func (h *Hotness) forgetCoolest(now time.Time) bool {
	var cool []dfs.InodeID
	for id, w := range h.files {
		w.decay(now)
		if w.replicas == 1 {
			cool = append(cool, id)
		}
	}

	slices.SortFunc(cool, func(a, b dfs.InodeID) int {
		return cmp.Or(cmp.Compare(h.files[a].reads, h.files[b].reads), cmp.Compare(a, b))
	})

	for _, id := range cool[:min(len(cool), maxTracked/2)] {
		delete(h.files, id)
	}
	return len(h.files) < maxTracked
}

// Len returns the number of tracked files.
func (h *Hotness) Len() int { return len(h.files) }

// Replicas returns the number of replicas of each file that has more than one.
func (h *Hotness) Replicas() map[dfs.InodeID]int32 {
	out := map[dfs.InodeID]int32{}
	for id, w := range h.files {
		if w.replicas > 1 {
			out[id] = w.replicas
		}
	}
	return out
}

// Update recomputes the replica counts, and returns the files whose count changed, in inode order.
// The rule function returns a file's maximum number of replicas and the reads per second that one
// replica should serve. It is called only for files that have extra replicas or at least minRate
// reads per second.
func (h *Hotness) Update(
	now time.Time, minRate float64, rule func(HotFile) (limit int32, each float64),
) (changed []HotFile) {
	for _, id := range slices.Sorted(maps.Keys(h.files)) {
		w := h.files[id]
		w.decay(now)

		warm := HotFile{w.last, w.replicas, w.reads / decayTime.Seconds()}
		if w.replicas == 1 && warm.PerSecond < minRate {
			if warm.PerSecond < minTrackedRate {
				delete(h.files, id)
			}
			continue
		}

		limit, each := rule(warm)
		if want := w.want(now, warm.PerSecond, max(limit, 1), each); want != w.replicas {
			w.replicas = want
			w.coolSince = time.Time{}
			warm.Replicas = want
			changed = append(changed, warm)
		}
	}
	return changed
}

// want returns the new replica count. Increases are immediate, and decreases wait for cooldown.
func (w *trackedFile) want(now time.Time, perSecond float64, limit int32, each float64) int32 {
	needed := int32(min(math.Ceil(perSecond/max(each, 1)), float64(limit)))
	needed = max(needed, 1)
	switch {
	case needed > w.replicas || w.replicas > limit: // Demand has risen, or the policy has changed.
		return needed
	case w.replicas == 1 || perSecond > each*float64(w.replicas-1)/2:
		w.coolSince = time.Time{}
		return w.replicas
	case w.coolSince.IsZero():
		w.coolSince = now
	}

	if now.Sub(w.coolSince) < cooldown {
		return w.replicas
	}
	return needed
}

// HotRule returns the maximum number of replicas that the policies allow for a hot file, and the
// reads per second that one replica should serve.
func HotRule(all []*proto.Policy, s *dfs.FileStatus, now time.Time) (limit int32, each float64) {
	want := Decide(all, s, now)
	return CapReplicas(max(want.GetHotReplicas(), 1), s.ReplicationMax), float64(cmp.Or(want.HotReads, DefaultHotReads))
}

// MinHotReads returns the lowest read rate at which any policy adds replicas, or +Inf if none does.
func MinHotReads(all []*proto.Policy) float64 {
	minRate := math.Inf(1)
	for _, p := range all {
		if p.GetHotReplicas() > 1 {
			minRate = min(minRate, float64(cmp.Or(p.HotReads, DefaultHotReads)))
		}
	}
	return minRate
}
