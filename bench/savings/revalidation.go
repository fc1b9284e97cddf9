package savings

import (
	"path"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/trace"
)

// revalidationFormula describes type revalidation for the report. docs/guide/savings.md repeats it.
const revalidationFormula = "Revalidation is estimated for each sync interval. A directory in which k objects are " +
	"used, and whose listing has p pages of 1,000 objects, costs min(k, 4p) HEADs, and p LISTs if k > 4p or it is " +
	"listed. If listing the whole bucket as one such directory takes fewer requests than their sum, that counts " +
	"instead. A HEAD of an object that Forebay has not seen yet adds a LIST, and each request for a missing object " +
	"costs both. With auto, every listing is paid for, and so is each lookup after a pause of 100 ms, within 10 s " +
	"of a write in its directory, or in a log of fewer than 150 objects. A tree of up to 2,000 objects is " +
	"listed again after a pause."

const (
	pageEntries = 1000
	// lookupsPerPage is the number of lookups after which the leader prefers a page of a listing.
	lookupsPerPage = 4
	// With dfs.SyncAuto, a lookup is no bulk work after a pause, soon after a write in its directory,
	// or among few objects.
	bulkPause      = 100 * time.Millisecond
	settleTime     = 10 * time.Second
	minBulkObjects = 150
	// Fewer directories are each a tree of their own. A small tree is listed again after a pause.
	minBulkDirectories = 8
	smallTreeObjects   = 2000
	// These are the approximate sizes of the XML of a listing, and of each of its entries.
	pageBytes, entryBytes = 300, 300
)

// revalidation estimates the requests that keep metadata current, by revalidationFormula.
type revalidation struct {
	plan     *trace.Plan
	interval time.Duration // of the mount

	objects     []objectState // by their index in the plan
	directories map[string]*directoryState
	bucket      directoryState // all objects together

	period int // counts the sync intervals, from 1
	end    time.Duration
	used   []*directoryState // in this period
	total  Traffic
}

type objectState struct {
	dir    *directoryState
	period int // of its last use, or 0
}

type directoryState struct {
	entries int64
	loaded  bool // a listing has shown all its objects
	work    bulkState

	// These describe the period of its last use.
	period          int
	lookups, unseen int64
	listed          bool
}

// bulkState describes the lookups in a tree.
type bulkState struct {
	until   time.Duration // when they will have paused
	paused  bool          // the last one came after a pause
	settled time.Duration // settleTime after the last write
}

func newRevalidation(plan *trace.Plan, interval time.Duration) *revalidation {
	r := &revalidation{
		plan: plan, interval: interval, directories: map[string]*directoryState{}, bucket: directoryState{listed: true},
	}
	for _, f := range plan.Files {
		d := r.directory(path.Dir(f.Name))
		r.objects = append(r.objects, objectState{dir: d})
		if f.Initial || f.Changed {
			d.entries++
			r.bucket.entries++
		}
	}
	return r
}

func (r *revalidation) directory(name string) *directoryState {
	if r.directories[name] == nil {
		r.directories[name] = &directoryState{}
	}
	return r.directories[name]
}

// add counts the next operation of the trace.
func (r *revalidation) add(o trace.Operation) {
	if r.period == 0 || (o.Time >= r.end && !dfs.NeverSyncs(r.interval)) {
		r.endPeriod()
		r.end = o.Time + r.interval
		if r.interval == dfs.SyncAuto { // The log shows no change by another program.
			r.end = o.Time + min(max(o.Time, dfs.MinAutoSync), dfs.MaxAutoSync)
		}
	}

	switch object := &r.objects[o.Object]; o.Op {
	case trace.Missing:
		if !dfs.NeverSyncs(r.interval) || object.period == 0 {
			r.total.Add(Traffic{Heads: 1, Lists: 1, Bytes: pageBytes})
		}
		object.period = r.period
	case trace.Read, trace.Stat:
		if r.interval == dfs.SyncAuto && !r.inBulk(object.dir, o.Time) {
			r.check(object)
		} else {
			r.lookUp(object)
		}
	case trace.Write, trace.Append:
		object.dir.work.settled = o.Time + settleTime
		object.period = r.period
	case trace.List, trace.ListTree:
		for _, name := range r.plan.Listed(o) {
			d := r.use(r.directory(name))
			if d.listed && r.interval == dfs.SyncAuto { // endPeriod counts the first listing.
				r.total.Add(d.listing())
			}
			d.listed = true
		}
	default:
	}
}

// inBulk reports whether a lookup in d is bulk work, and counts the listing that this may need.
func (r *revalidation) inBulk(d *directoryState, now time.Duration) bool {
	tree := &r.bucket
	if len(r.directories) < minBulkDirectories {
		tree = d
	}

	resumed := tree.work.paused
	tree.work.paused = now >= tree.work.until
	tree.work.until = now + bulkPause
	if tree.work.paused || now < d.work.settled || len(r.objects) < minBulkObjects {
		return false
	}

	if resumed && tree.entries <= smallTreeObjects {
		r.total.Add(tree.listing())
	}
	return true
}

// check counts a lookup that no listing answers.
func (r *revalidation) check(object *objectState) {
	r.total.Add(Traffic{Heads: 1})
	if object.period == 0 && !object.dir.loaded && !r.bucket.loaded {
		r.total.Add(Traffic{Lists: 1, Bytes: pageBytes})
	}
	object.period = r.period
}

func (r *revalidation) lookUp(object *objectState) {
	if object.period == r.period {
		return
	}

	d := r.use(object.dir)
	d.lookups++
	if object.period == 0 && !d.loaded && !r.bucket.loaded {
		d.unseen++
	}
	object.period = r.period
}

// use adds a directory to the current period, and returns it.
func (r *revalidation) use(d *directoryState) *directoryState {
	if d.period != r.period {
		*d = directoryState{entries: d.entries, loaded: d.loaded, work: d.work, period: r.period}
		r.used = append(r.used, d)
	}
	return d
}

// endPeriod adds the requests of the current period to the total, and starts the next one.
func (r *revalidation) endPeriod() {
	var sum Traffic
	r.bucket.lookups = 0
	r.bucket.unseen = 0
	for _, d := range r.used {
		sum.Add(d.requests())
		d.loaded = d.loaded || d.needsListing()
		r.bucket.lookups += d.lookups
		r.bucket.unseen += d.unseen
	}

	if together := r.bucket.requests(); sum.Requests() > together.Requests() {
		sum = together
		r.bucket.loaded = true
	}

	r.total.Add(sum)
	r.used = r.used[:0]
	r.period++
}

func (d *directoryState) pages() int64 { return max(divideUp(d.entries, pageEntries), 1) }

func (d *directoryState) listing() Traffic {
	return Traffic{Lists: d.pages(), Bytes: d.pages()*pageBytes + d.entries*entryBytes}
}

func (d *directoryState) needsListing() bool {
	return d.listed || d.lookups > lookupsPerPage*d.pages()
}

// requests returns what a directory costs in the period of its last use.
func (d *directoryState) requests() Traffic {
	heads := min(d.lookups, lookupsPerPage*d.pages())
	t := Traffic{Heads: heads, Lists: min(d.unseen, heads)}
	if d.needsListing() {
		t.Lists += d.pages()
		t.Bytes = d.entries * entryBytes
	}

	t.Bytes += t.Lists * pageBytes
	return t
}

// finish returns the requests of the whole trace.
func (r *revalidation) finish() Traffic {
	r.endPeriod()
	return r.total
}
