package master

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// opWalk is opList for a client whose walks the leader may recognize.
func opWalk(p string) *proto.Operation {
	op := opList(p)
	op.GetListStatus().Walker = 1
	return op
}

// walk lists the tree at p in order, with a pause after each directory. It returns their number.
func (d *dataSet) walk(p string, pause time.Duration) (dirs int) {
	entries := d.must(opWalk(p)).Entries
	d.sleep(pause)
	for _, e := range entries {
		if e.Length == 0 {
			dirs += d.walk(e.Path, pause)
		}
	}
	return dirs + 1
}

// TestWalksAreListedAhead checks that a walk lists each directory once, and several at a time.
func TestWalksAreListedAhead(t *testing.T) {
	for _, c := range []struct{ outer, inner, speedup int }{{1, 100, 6}, {10, 10, 3}} {
		withDataSet(t, 0, 0, dfs.SyncAuto, func(d *dataSet) {
			for i := range c.outer * c.inner * 900 {
				d.bucket.put(fmt.Sprintf("set/%02d/%03d/%06d", i/900/c.inner, i/900, i), 1)
			}

			began := d.h.Now()
			dirs := d.walk("/b/set", 0)
			if took := d.h.Now().Sub(began); took > time.Duration(dirs/c.speedup)*bucketLatency {
				t.Errorf("%v: %d directories took %v", c, dirs, took)
			}
			d.wantRequests(fmt.Sprint(c), dirs+4) // The root is looked up too.
		})
	}
}

// TestListingsAheadAreNotWasted checks clients that are slow, or that list only some directories.
func TestListingsAheadAreNotWasted(t *testing.T) {
	withDataSet(t, 60, 600, time.Minute, func(d *dataSet) {
		d.must(opWalk("/b/set"))
		d.bucket.requests()
		for _, n := range []int{7, 30, 31, 3, 50, 20} {
			d.must(opWalk(fmt.Sprintf("/b/set/d%05d", n)))
		}
		d.sleep(2 * time.Minute)
		d.wantRequests("six directories", 6)

		dirs := d.walk("/b/set", 9*time.Second)
		d.wantRequests("a slow walk", dirs)
	})
}

// TestReadsJoinListing checks that lookups send no requests while their directory is being listed.
func TestReadsJoinListing(t *testing.T) {
	withDataSet(t, 1, 20_000, time.Minute, func(d *dataSet) {
		d.must(opWalk("/b/set"))
		d.bucket.requests()
		d.bucket.latency = 200 * time.Millisecond

		answers := []host.Event{d.start(opWalk("/b/set/d00000"))}
		for _, i := range d.rng.Perm(len(d.paths))[:30] {
			d.sleep(100 * time.Millisecond)
			answers = append(answers, d.start(opStat(d.paths[i])))
		}

		d.sleep(10 * time.Second)
		for _, answered := range answers {
			if !answered.IsSet() {
				t.Fatal("a request is still waiting")
			}
		}
		d.wantRequests("20 pages and a probe of the slow store", 21)
	})
}

// TestSiblingsAreListedAtOnce checks that a job over many directories revalidates most of them
// without lookups.
func TestSiblingsAreListedAtOnce(t *testing.T) {
	withDataSet(t, 100, 600, time.Minute, func(d *dataSet) {
		d.load()
		d.sleep(2 * time.Minute)
		d.read(2000, 0)
		if heads, lists := d.bucket.requests(); heads > 200 || lists > 100 {
			t.Errorf("%d HEAD and %d LIST requests for 100 pages", heads, lists)
		}
	})
}

// TestNewLeaderKeepsSyncTimes checks that a new leader starts warm, and still keeps the interval.
func TestNewLeaderKeepsSyncTimes(t *testing.T) {
	withDataSet(t, 10, 100, time.Minute, func(d *dataSet) {
		d.load()
		d.bucket.put(d.paths[0][len("/b/"):], 2)
		d.sleep(5 * time.Second)

		d.newEpoch()
		d.read(len(d.paths), 0)
		d.walk("/b/set", 0)
		d.wantRequests("after a failover", 0)

		d.sleep(55 * time.Second)
		d.newEpoch()
		if s := d.must(opStat(d.paths[0])).Status; s.Length != 2 {
			t.Error("a change is unseen after the interval")
		}
	})
}
