package master

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// remove deletes an object as another program would.
func (b *distantBucket) remove(key string) {
	b.objects = slices.DeleteFunc(b.objects, func(o objectstore.Object) bool { return o.Key == key })
}

// replace gives the object of the path p another length.
func (d *dataSet) replace(p string, size int64) {
	d.bucket.remove(p[len("/b/"):])
	d.bucket.put(p[len("/b/"):], size)
}

func (d *dataSet) wantLength(what string, op *proto.Operation, want int64) {
	d.t.Helper()
	if got := d.must(op).Status.Length; got != want {
		d.t.Errorf("%s has %d bytes, want %d", what, got, want)
	}
}

func names(res *proto.Result) (all []string) {
	for _, e := range res.Entries {
		all = append(all, dfs.Path(e.Path).Name())
	}
	return all
}

// TestCheckpointBesideEpoch checks that an epoch hides no change outside its tree, and none from a
// listing.
func TestCheckpointBesideEpoch(t *testing.T) {
	withDataSet(t, 20, 500, dfs.SyncAuto, func(d *dataSet) {
		d.replace("/b/run/shard", 1)
		d.load()
		for step := int64(2); step < 10; step++ {
			d.bucket.requests()
			d.read(1000, 0)
			d.wantRequests("the epoch", 50)

			d.replace("/b/run/shard", step)
			d.wantLength("the shard", opStat("/b/run/shard"), step)
		}

		d.replace("/b/set/d00003/new", 1)
		if n := len(d.must(opList("/b/set/d00003")).Entries); n != 501 {
			t.Errorf("the listing has %d entries", n)
		}
	})
}

// TestChangeRefreshesDirectory checks that bulk work sees the files that precede a marker.
func TestChangeRefreshesDirectory(t *testing.T) {
	withDataSet(t, 20, 500, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		d.read(1000, 0)

		d.replace(d.paths[0], 2)
		d.replace("/b/set/d00000/_SUCCESS", 1)
		d.wantLength("before the marker is seen, the file", opStat(d.paths[0]), 1)
		d.must(opStat("/b/set/d00000/_SUCCESS"))
		d.wantLength("the file", opStat(d.paths[0]), 2)
	})
}

// TestConcurrentOpensShareRequests checks what a thousand nodes pay for one model.
func TestConcurrentOpensShareRequests(t *testing.T) {
	withDataSet(t, 1, 1, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		d.replace(d.paths[0], 2)
		for _, res := range d.batch(slices.Repeat([]*proto.Operation{opStat(d.paths[0])}, 1000)...) {
			if res.Status.GetLength() != 2 {
				t.Fatalf("an open got %v", res)
			}
		}
		d.wantRequests("the opens", 15)
	})
}

// TestRangesAreOneOpen checks which ranged reads ask the store.
func TestRangesAreOneOpen(t *testing.T) {
	withDataSet(t, 1, 1, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		for i, step := range []struct {
			pause time.Duration
			id    uint64
			asks  int
		}{
			{0, dfs.RangesFollow, 1}, {0, 7, 0}, {time.Second, 8, 0}, {time.Second, 9, 0},
			{0, 7, 1}, {0, 8, 0}, // The first range begins another open.
			{0, 8, 1}, // So does a program that polls for more bytes.
			{3 * time.Second, 9, 1}, {0, 0, 1}, {0, dfs.RangesFollow, 1},
		} {
			d.sleep(step.pause)
			op := opStat(d.paths[0])
			op.GetGetStatus().Range = step.id
			d.must(op)
			if heads, lists := d.bucket.requests(); heads+lists != step.asks {
				t.Errorf("read %d cost %d requests, want %d", i, heads+lists, step.asks)
			}
		}
	})
}

// TestWalkIsOneCall checks that neither another client nor a second walk gets what a walk has had
// listed ahead.
func TestWalkIsOneCall(t *testing.T) {
	withDataSet(t, 40, 1, dfs.SyncAuto, func(d *dataSet) {
		for _, dir := range d.must(opWalk("/b/set")).Entries[:20] {
			d.must(opWalk(dir.Path))
		}

		d.replace("/b/set/d00021/new", 1)
		d.replace("/b/set/d00019/new", 1)
		for _, op := range []*proto.Operation{opList("/b/set/d00021"), opWalk("/b/set/d00019")} {
			if got := names(d.must(op)); !slices.Contains(got, "new") {
				t.Errorf("%v lists %v", op, got)
			}
		}
	})
}

// TestChangeEndsWalk checks a program that lists each of several directories after another program
// has written there.
func TestChangeEndsWalk(t *testing.T) {
	withDataSet(t, 20, 1, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		for _, dir := range d.must(opWalk("/b/set")).Entries {
			d.replace(dir.Path+"/new", 1)
			if got := names(d.must(opWalk(dir.Path))); !slices.Contains(got, "new") {
				t.Errorf("%s lists %v", dir.Path, got)
			}
		}
	})
}

// TestPollingIsNoBulkWork checks a barrier that waits for the markers of many ranks.
func TestPollingIsNoBulkWork(t *testing.T) {
	withDataSet(t, 1, 1, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		poll := func() (found int) {
			for rank := range 64 {
				op := opStat(fmt.Sprint("/b/set/d00000/done", rank))
				op.GetGetStatus().TrustListing = true
				if _, err := d.do(op); err == nil {
					found++
				}
			}
			d.sleep(20 * time.Millisecond)
			return found
		}

		for range 10 {
			poll()
		}
		d.replace("/b/set/d00000/done40", 1)
		for round := 0; poll() == 0; round++ {
			if round == 10 {
				t.Fatal("the marker is not found")
			}
		}
	})
}

// TestSlowListing checks that a listing outlasts its requests, and is not begun again by each.
func TestSlowListing(t *testing.T) {
	for _, interval := range []time.Duration{dfs.SyncAuto, 0, time.Second, dfs.SyncNever} {
		withDataSet(t, 1, 30_000, interval, func(d *dataSet) {
			d.bucket.latency = 2 * time.Second
			op := opList("/b/set/d00000")
			res := d.must(op)
			emptyPages := 0
			for ; len(res.Entries) == 0 && res.NextToken != ""; emptyPages++ {
				op.GetListStatus().StartAfter = res.NextToken
				res = d.must(op)
			}

			if emptyPages == 0 || len(res.Entries) == 0 || res.Entries[0].Path != d.paths[0] {
				t.Errorf("interval %v: %d empty pages, then %d entries", interval, emptyPages, len(res.Entries))
			}
			if _, lists := d.bucket.requests(); lists > 45 { // Probes of the store take the rest.
				t.Errorf("with the interval %v, 30 pages took %d requests", interval, lists)
			}
		})
	}
}

// TestRefusalIsNoOutage checks that known metadata does not stand in for a refused key.
func TestRefusalIsNoOutage(t *testing.T) {
	for _, interval := range []time.Duration{dfs.SyncAuto, time.Second} {
		withDataSet(t, 1, 1, interval, func(d *dataSet) {
			d.load()
			d.sleep(2 * time.Second)
			d.bucket.refuses = func(string, string) bool { return true }

			for _, op := range []*proto.Operation{opStat(d.paths[0]), opStat(d.paths[0] + "x"), opList("/b/set")} {
				if _, err := d.do(op); !dfs.IsKind(err, dfs.PermissionDenied) {
					t.Errorf("%v with the interval %v: %v", op, interval, err)
				}
			}
		})
	}
}

// TestListingWaitsForHungStore checks that known files are still served, and that a listing tells
// its client to wait.
func TestListingWaitsForHungStore(t *testing.T) {
	withDataSet(t, 1, 1, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		d.bucket.latency = time.Hour

		d.must(opStat(d.paths[0]))
		if _, err := d.do(opList("/b/set")); !dfs.IsKind(err, dfs.StoreUnavailable) {
			t.Errorf("the listing: %v", err)
		}
	})
}

// TestKnownDirectoryIsListedInRanges checks that the ranges run in parallel, and miss no change at
// their bounds.
func TestKnownDirectoryIsListedInRanges(t *testing.T) {
	withDataSet(t, 1, 20_000, dfs.SyncAuto, func(d *dataSet) {
		const dir = "/b/set/d00000"
		d.load()
		began := d.h.Now()
		d.must(opList(dir))
		if took := d.h.Now().Sub(began); took > 3*bucketLatency {
			t.Errorf("20 pages took %v", took)
		}
		d.wantRequests("the listing", 23)

		want := map[string]bool{dir + "/a": true, dir + "/z/x": true}
		for i := 940; i < 960; i++ {
			want[d.paths[i]] = false
			want[d.paths[i+950]+".new"] = true
			want[d.paths[i+1900]+"d/x"] = true
		}
		for i := range 1500 { // This range outgrows its page.
			want[fmt.Sprint(d.paths[5000], "-", i)] = true
		}

		for p, exists := range want {
			d.bucket.remove(p[len("/b/"):])
			if exists {
				d.replace(p, 1)
			}
		}

		d.must(opList(dir))
		for p, exists := range want {
			if dfs.Path(p).Name() == "x" {
				p = string(dfs.Path(p).Parent())
			}
			if n, _, _, _ := d.m.state.Peek(dfs.Path(p)); (n != nil) != exists {
				t.Errorf("%s exists: %v", p, n != nil)
			}
		}
	})
}

// TestPartialSync checks that a prefix or a start key costs one page, finds the changes in its
// part, and takes no other entry for gone.
func TestPartialSync(t *testing.T) {
	withDataSet(t, 1, 5000, dfs.SyncAuto, func(d *dataSet) {
		const dir = "/b/set/d00000"
		d.load()
		d.bucket.remove(d.paths[2501][len("/b/"):])
		d.bucket.remove(d.paths[4999][len("/b/"):])
		d.replace(d.paths[2502]+"x", 1)

		for _, c := range []struct{ after, prefix, until, has, lacks string }{
			{"f000250", "f000250", "", "f0002502x", "f0002501"},
			{"f0004990", "", "", "f0004998", "f0004999"},
			{"f0000009", "", "f0001009", "f0001009", "f0000009"},
		} {
			op := opList(dir)
			list := op.GetListStatus()
			list.StartAfter = c.after
			list.SyncPrefix = c.prefix
			list.PartialSync = true
			list.FirstPage = true
			list.Limit = 1000

			res := d.must(op)
			got := names(res)
			if !slices.Contains(got, c.has) || slices.Contains(got, c.lacks) || string(res.SyncedUntil) != c.until {
				t.Errorf("%+v: %d entries, until %q", c, len(got), res.SyncedUntil)
			}
			d.wantRequests(fmt.Sprint(c), 1)
		}

		usage := &proto.Operation{Kind: &proto.Operation_GetUsage{GetUsage: &proto.GetUsage{Path: dir}}}
		if files := d.must(usage).Usage[0].Files; files != 4999 {
			t.Errorf("%d files are left", files)
		}
	})
}
