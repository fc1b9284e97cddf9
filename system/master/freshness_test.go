package master

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// distantBucket is a read-only bucket whose requests take virtual time and are counted.
type distantBucket struct {
	objectstore.Bucket
	h       host.Host
	latency time.Duration
	hung    string // requests below this prefix get no answer, unless it is empty
	// refuses, if not nil, reports whether a HEAD or a LIST of a key is forbidden.
	refuses func(request, key string) bool

	mu           sync.Mutex
	objects      []objectstore.Object // sorted by key
	heads, lists int
}

const bucketLatency = 30 * time.Millisecond

func (b *distantBucket) find(key string) (int, bool) {
	return slices.BinarySearchFunc(b.objects, key, func(o objectstore.Object, key string) int {
		return strings.Compare(o.Key, key)
	})
}

// put creates or replaces an object, as another program would.
func (b *distantBucket) put(key string, size int64) {
	b.mu.Lock()
	defer b.mu.Unlock()

	o := objectstore.Object{Key: key, Size: size, Version: fmt.Sprint(size), ModTime: time.Unix(1, 0)}
	if i, found := b.find(key); found {
		b.objects[i] = o
	} else {
		b.objects = slices.Insert(b.objects, i, o)
	}
}

// requests returns the counts since its last call.
func (b *distantBucket) requests() (heads, lists int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	heads, lists = b.heads, b.lists
	b.heads, b.lists = 0, 0
	return heads, lists
}

func (b *distantBucket) delay(ctx context.Context, key string) error {
	if b.hung != "" && strings.HasPrefix(key, b.hung) {
		return b.h.Sleep(ctx, time.Hour)
	}
	_ = b.h.Sleep(ctx, b.latency)
	return nil
}

func (b *distantBucket) Head(ctx context.Context, key string) (objectstore.Object, error) {
	if err := b.delay(ctx, key); err != nil {
		return objectstore.Object{}, err
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	b.heads++
	if b.refuses != nil && b.refuses("HEAD", key) {
		return objectstore.Object{}, dfs.Errorf(dfs.PermissionDenied, "head", key, "access denied")
	}
	if i, found := b.find(key); found {
		return b.objects[i], nil
	}
	return objectstore.Object{}, dfs.Errorf(dfs.NotFound, "head", key, "no such key")
}

func (b *distantBucket) List(ctx context.Context, q objectstore.Query) (page objectstore.Page, _ error) {
	if err := b.delay(ctx, q.Prefix); err != nil {
		return page, err
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	b.lists++
	if b.refuses != nil && b.refuses("LIST", q.Prefix) {
		return page, dfs.Errorf(dfs.PermissionDenied, "list", q.Prefix, "access denied")
	}

	i, _ := b.find(max(q.Prefix, q.StartAfter+"\x00", q.Token))
	for n := 0; i < len(b.objects) && strings.HasPrefix(b.objects[i].Key, q.Prefix); n++ {
		o := b.objects[i]
		if n == q.Limit {
			page.Next = o.Key
			break
		}

		if dir, _, below := strings.Cut(o.Key[len(q.Prefix):], "/"); below && q.Delimited {
			page.Prefixes = append(page.Prefixes, q.Prefix+dir+"/")
			i, _ = b.find(q.Prefix + dir + "0")
		} else {
			page.Objects = append(page.Objects, o)
			i++
		}
	}
	return page, nil
}

func (b *distantBucket) Classify(err error) (dfs.Kind, string, bool) {
	return dfs.KindOf(err), "", true
}
func (b *distantBucket) Close() {}

// dataSet is a bucket with dirs*files objects of one byte, mounted at /b.
type dataSet struct {
	*rig
	bucket *distantBucket
	paths  []string
	rng    *rand.Rand
}

func withDataSet(t *testing.T, dirs, files int, interval time.Duration, body func(*dataSet)) {
	t.Helper()
	d := &dataSet{bucket: &distantBucket{latency: bucketLatency}, rng: rand.New(rand.NewPCG(1, 2))}
	for i := range dirs * files {
		key := fmt.Sprintf("set/d%05d/f%07d", i/files, i)
		d.bucket.put(key, 1)
		d.paths = append(d.paths, "/b/"+key)
	}

	onVirtualTime(t, func(r *rig) {
		d.rig, d.bucket.h = r, r.h
		mount := opMount("/b", "s3://b", true)
		mount.GetMount().SyncInterval = int64(interval)
		r.must(mount)
		d.bucket.requests()
		body(d)
	}, func(c *Config) {
		c.OpenStore = func(ctx context.Context, _ dfs.Path, _ string, _ map[string]string) (ufs.Store, error) {
			return objectstore.Open(ctx, c.Host, d.bucket, objectstore.Config{URI: "s3://b", FlatListing: true})
		}
	})
}

// load lists the whole bucket.
func (d *dataSet) load() {
	load := &proto.Load{Path: "/b", Recursive: true}
	for more := true; more; more = len(load.Cursor) > 0 {
		load.Cursor = d.must(&proto.Operation{Kind: &proto.Operation_Load{Load: load}}).Cursor
	}
	d.bucket.requests()
}

// read looks up n different files in random order, and returns how many of the lookups waited.
func (d *dataSet) read(n int, pause time.Duration) (waited int) {
	for _, i := range d.rng.Perm(len(d.paths))[:n] {
		began := d.h.Now()
		d.must(opStat(d.paths[i]))
		if d.h.Now().Sub(began) >= bucketLatency {
			waited++
		}
		d.sleep(pause)
	}
	return waited
}

func (d *dataSet) wantRequests(what string, most int) {
	if heads, lists := d.bucket.requests(); heads+lists > most {
		d.t.Errorf("%s: %d HEAD and %d LIST requests, want at most %d in all", what, heads, lists, most)
	}
}

// TestEpochsAreRevalidatedInBulk checks the cost of a first epoch without a listing, and of one
// after the interval, for several shapes of a data set.
func TestEpochsAreRevalidatedInBulk(t *testing.T) {
	for _, c := range []struct{ dirs, files, first, later int }{
		{10, 300, 80, 40}, {100, 30, 80, 40}, {3000, 1, 80, 40}, {1, 6000, 100, 40}, {3, 1500, 180, 90},
	} {
		withDataSet(t, c.dirs, c.files, dfs.SyncAuto, func(d *dataSet) {
			d.read(len(d.paths), 0)
			d.wantRequests(fmt.Sprint(c, " first"), c.first)

			d.load()
			d.sleep(dfs.MaxAutoSync + time.Second)
			d.wantRequests(fmt.Sprint(c, " idle"), 0)

			index := d.m.state.AppliedIndex()
			began := d.h.Now()
			d.read(len(d.paths), 0)
			d.wantRequests(fmt.Sprint(c, " later"), c.later)
			if now := d.m.state.AppliedIndex(); now > index+uint64(d.h.Now().Sub(began)/scanInterval) {
				t.Errorf("%v: unchanged listings wrote %d journal entries besides their times", c, now-index)
			}
		})
	}
}

// TestSparseReads checks that a few reads of a large tree cost one request each.
func TestSparseReads(t *testing.T) {
	for _, c := range []struct{ dirs, files int }{{40, 1000}, {1, 40_000}} {
		withDataSet(t, c.dirs, c.files, time.Minute, func(d *dataSet) {
			d.load()
			d.sleep(2 * time.Minute)

			d.read(1, 0)
			if heads, lists := d.bucket.requests(); heads != 1 || lists != 0 {
				t.Errorf("%v: one known file cost %d HEAD and %d LIST requests", c, heads, lists)
			}

			d.read(100, 0)
			d.wantRequests(fmt.Sprint(c), 100)
		})
	}
}

// TestReadersDoNotWait checks that metadata in use is refreshed before it expires, and that an
// explicit interval stays a bound however long the directory has been unchanged.
func TestReadersDoNotWait(t *testing.T) {
	withDataSet(t, 4, 500, 20*time.Second, func(d *dataSet) {
		d.load()
		for epoch := range 6 {
			if waited := d.read(2000, 10*time.Millisecond); waited > 0 {
				t.Errorf("epoch %d: %d reads waited for the store", epoch, waited)
			}
		}
		d.wantRequests("12,000 reads", 120)

		d.bucket.put(d.paths[0][len("/b/"):], 2)
		d.sleep(20 * time.Second)
		if s := d.must(opStat(d.paths[0])).Status; s.Length != 2 {
			t.Error("a change is unseen after the interval")
		}
	})
}

// TestDefaultIntervalGrows checks that the interval of bulk work grows up to its limit while a
// directory is unchanged, and falls back after a change.
func TestDefaultIntervalGrows(t *testing.T) {
	withDataSet(t, 1, 10, dfs.SyncAuto, func(d *dataSet) {
		dir := "/b/set/d00000"
		seenAfter := func(name string) time.Duration {
			list := opList(dir)
			list.GetListStatus().Bulk = true
			before := len(d.must(list).Entries)
			d.bucket.put(dir[len("/b/"):]+"/"+name, 1)
			began := d.h.Now()
			for len(d.must(list).Entries) == before {
				d.sleep(time.Second)
			}
			return d.h.Now().Sub(began)
		}

		if took := seenAfter("a"); took > dfs.MinAutoSync {
			t.Errorf("a new directory was stale for %v", took)
		}

		d.sleep(2 * dfs.MaxAutoSync)
		if took := seenAfter("b"); took < 5*time.Minute || took > dfs.MaxAutoSync {
			t.Errorf("an old directory was stale for %v", took)
		}
		if took := seenAfter("c"); took > dfs.MinAutoSync {
			t.Errorf("a directory that had changed was stale for %v", took)
		}
	})
}

// TestWalksAreFlat checks that listing a tree one directory at a time costs few requests.
func TestWalksAreFlat(t *testing.T) {
	for _, interval := range []time.Duration{dfs.SyncAuto, dfs.SyncNever, 0} {
		withDataSet(t, 200, 3, interval, func(d *dataSet) {
			for _, what := range []string{"unknown", "due"} {
				files := 0
				began := d.h.Now()
				for _, dir := range d.must(opWalk("/b/set")).Entries {
					list := opWalk(dir.Path)
					if interval == 0 {
						list.GetListStatus().WalkNs = int64(d.h.Now().Sub(began))
					}
					files += len(d.must(list).Entries)
				}

				if files != 600 {
					t.Errorf("%s: %d files", what, files)
				}

				d.wantRequests(what, 10)
				d.sleep(dfs.MaxAutoSync + time.Second)
			}
		})
	}
}

// TestListingFromTheMiddle checks that a listing which begins after some name syncs its directory.
func TestListingFromTheMiddle(t *testing.T) {
	withDataSet(t, 1, 10, dfs.SyncAuto, func(d *dataSet) {
		list := opList("/b/set/d00000")
		list.GetListStatus().StartAfter = "f0000003"
		list.GetListStatus().FirstPage = true
		if n := len(d.must(list).Entries); n != 6 {
			t.Errorf("%d entries", n)
		}
	})
}

// TestOperationsAgreeOnFreshness checks that every operation finds an entry that another program
// has just created, unless the mount never syncs or the caller trusts listings.
func TestOperationsAgreeOnFreshness(t *testing.T) {
	type op = proto.Operation
	const p = "/b/set/d00000/new"
	trusting := opStat(p)
	trusting.GetGetStatus().TrustListing = true
	trusting.GetGetStatus().Bulk = true

	for name, request := range map[string]*op{
		"trusting": trusting, "stat": opStat(p), "list": opList(p), "remove": opRemove(p, false),
		"rename":  opRename(p, p+"2"),
		"pin":     {Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: p, Pinned: new(true)}}},
		"free":    {Kind: &proto.Operation_Free{Free: &proto.Free{Path: p}}},
		"persist": {Kind: &proto.Operation_Persist{Persist: &proto.Persist{Path: p}}},
		"usage":   {Kind: &proto.Operation_GetUsage{GetUsage: &proto.GetUsage{Path: p}}},
		"locate":  {Kind: &proto.Operation_LocateBlocks{LocateBlocks: &proto.LocateBlocks{Path: p}}},
	} {
		for _, interval := range []time.Duration{dfs.SyncAuto, dfs.SyncNever} {
			withDataSet(t, 1, 1, interval, func(d *dataSet) {
				d.load()
				d.bucket.put(p[len("/b/"):], 1)

				_, err := d.do(request)
				n, _, _, _ := d.m.state.Peek(p)
				found := n != nil && !dfs.IsKind(err, dfs.NotFound) // The mount is read-only.
				if want := interval == dfs.SyncAuto && name != "trusting"; found != want {
					t.Errorf("%s with the interval %v: %v", name, interval, err)
				}
			})
		}
	}
}

// TestTakenNamesAreSynced checks that an operation that needs a free name is not refused for an
// entry that another program removed more than an interval ago.
func TestTakenNamesAreSynced(t *testing.T) {
	const source, taken = "/b/set/d00000/f0000000", "/b/set/d00000/f0000001"
	rename := opRename(source, taken)
	rename.GetRename().NoReplace = true
	mkdir := opMkdir(taken)
	mkdir.GetMakeDirectory().Recursive = false

	for name, request := range map[string]*proto.Operation{
		"create": opCreate(taken, dfs.WriteThrough), "mkdir": mkdir, "rename": rename,
	} {
		withDataSet(t, 1, 2, 0, func(d *dataSet) {
			d.load()
			d.bucket.objects = d.bucket.objects[:1]

			_, err := d.do(request) // The mount is read-only.
			if n, _, _, _ := d.m.state.Peek(taken); n != nil || dfs.IsKind(err, dfs.AlreadyExists) {
				t.Errorf("%s used the removed entry: %v", name, err)
			}
		})
	}
}

// TestBusyStoreIsNoOutage checks that a read which has to queue for the store still gets a current
// answer, and that a miss costs no requests for its missing ancestors.
func TestBusyStoreIsNoOutage(t *testing.T) {
	withDataSet(t, 1, 1, dfs.SyncAuto, func(d *dataSet) {
		d.load()
		d.bucket.latency = 900 * time.Millisecond
		d.bucket.put("set/d00000/commit", 1)

		const misses = 250
		var ops []*proto.Operation
		for i := range misses {
			ops = append(ops, opStat(fmt.Sprintf("/b/set/d00000/z/%d/0/0", i)))
		}

		if err := d.batch(append(ops, opStat("/b/set/d00000/commit"))...)[misses].Error; err != nil {
			t.Errorf("a new object is missing: %v", err)
		}
		d.wantRequests("the misses", 2*misses+10)
	})
}

// TestHungDirectory checks that known files are served if only their part of the store hangs, that
// doctor reports it, and that the rest stays fresh.
func TestHungDirectory(t *testing.T) {
	withDataSet(t, 2, 3, time.Minute, func(d *dataSet) {
		d.load()
		d.sleep(2 * time.Minute)
		d.bucket.hung = "set/d00000"
		d.bucket.put("set/d00000/f0000000", 2)
		d.bucket.put("set/d00001/f0000003", 2)

		start := d.h.Now()
		for _, p := range d.paths[:3] {
			d.must(opStat(p))
		}
		if waited := d.h.Now().Sub(start); waited > 15*time.Second {
			t.Errorf("three reads have waited for %v", waited)
		}

		if s := d.must(opStat(d.paths[3])).Status; s.Length != 2 {
			t.Errorf("a file in another directory is stale: %v", s)
		}
		checked, err := d.m.CheckStores(context.Background(), nil)
		if err != nil || len(checked.Problems) != 1 || !strings.Contains(checked.Problems[0], "/b/set/d00000") {
			t.Errorf("the check returns %v, %v", checked, err)
		}

		d.bucket.hung = ""
		d.sleep(time.Minute)
		if s := d.must(opStat(d.paths[0])).Status; s.Length != 2 {
			t.Errorf("a file is stale after the hang: %v", s)
		}
	})
}

// TestSlowListingKeepsTheBound checks that an explicit interval holds for a directory that takes
// long to list.
func TestSlowListingKeepsTheBound(t *testing.T) {
	withDataSet(t, 1, 6000, 10*time.Second, func(d *dataSet) {
		d.load()
		d.bucket.latency = 900 * time.Millisecond
		d.bucket.put("set/d00000/a", 1)
		d.sleep(10 * time.Second)

		if first := d.must(opList("/b/set/d00000")).Entries[0]; !strings.HasSuffix(first.Path, "a") {
			t.Errorf("the listing begins with %s", first.Path)
		}
	})
}

// TestNeverKeepsKnownFiles checks that a walk of a mount that never syncs changes no known entry.
func TestNeverKeepsKnownFiles(t *testing.T) {
	withDataSet(t, 20, 3, dfs.SyncNever, func(d *dataSet) {
		d.must(opList("/b/set/d00000"))
		d.must(opStat("/b/set/d00019/f0000057"))
		for _, key := range []string{"set/d00000/f0000000", "set/d00000/new", "set/d00019/f0000057"} {
			d.bucket.put(key, 2)
		}

		for _, dir := range d.must(opList("/b/set")).Entries {
			for _, file := range d.must(opList(dir.Path)).Entries {
				if file.Length != 1 {
					t.Errorf("%s was synced again", file.Path)
				}
			}
		}
	})
}

// TestRevalidationAdvice checks that doctor names a mount only if its reads mostly wait for the
// store.
func TestRevalidationAdvice(t *testing.T) {
	for interval, want := range map[time.Duration]int{0: 1, dfs.SyncAuto: 0} {
		withDataSet(t, 1, 200, interval, func(d *dataSet) {
			d.load()
			d.sleep(dfs.MaxAutoSync + time.Second)
			d.read(200, 0)

			checked, err := d.m.CheckStores(context.Background(), nil)
			if err != nil || len(checked.Advice) != want {
				t.Errorf("interval %v: %v, %v", interval, checked, err)
			}
		})
	}
}
