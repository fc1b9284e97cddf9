//go:build e2e

package costs

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// waitTimeout limits each wait for a condition.
const waitTimeout = 2 * time.Minute

// dataSet is the bucket at /listed, whose directories have 1,000 entries each.
var dataSet = remotestore.DataSet{Files: 1000 * 1000, Directories: 1000, FileBytes: smallBytes}

// cluster is a store, a master, a worker and a FUSE mount, each in a process of its own.
type cluster struct {
	*testing.T
	store *remotestore.Store
	nodes *testcluster.Cluster
	disks *diskWatcher

	// The measured clients.
	mount     *testcluster.Node
	daemonPID int
	client    *client.Client

	// These prepare the files, so that the measured clients have never seen them.
	bucket *minio.Client
	setup  *client.Client

	stored, listed int // the directories of each bucket that have been used
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{T: t}
	c.startStore()

	dir, err := filepath.EvalSymlinks(t.TempDir())
	c.must(err)

	cfg := testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "10GiB", Metrics: true,
		Env: []string{
			// The store cannot tell the requests of this check from the others.
			"FOREBAY_MASTER_HEALTH_INTERVAL=0s",
			// These are for readAllocations, which always costs the same if the profile is empty.
			"FOREBAY_MASTER_HTTP_PROFILES=true", "FOREBAY_WORKER_HTTP_PROFILES=true", "GODEBUG=memprofilerate=0",
		},
	}

	c.disks = watchDisks(t, dir)
	c.must(c.disks.watch(func() (err error) {
		c.nodes, err = testcluster.Start(cfg)
		return err
	}))
	t.Cleanup(func() { c.nodes.Close() })

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()

	c.must(c.nodes.Ready(ctx))
	c.setup, err = c.nodes.Client(nil)
	c.must(err)
	t.Cleanup(func() { c.setup.Close() })

	c.mountBucket(remotestore.StoredBucket)
	c.mountBucket("listed")
	c.warmUp()
	return c
}

// warmUp changes the store until the master and the worker have both tested which conditions it
// enforces. Before that, they send an additional HEAD with each change. The first large write opens
// further connections.
func (c *cluster) warmUp() {
	c.must(c.setup.WriteFile(c.Context(), "/"+remotestore.StoredBucket+"/warm-up", zeros[:shorterBytes]))
	for i := range 40 {
		name := fmt.Sprintf("/%s/warm-up-%d", remotestore.StoredBucket, i)
		c.must(c.setup.WriteFile(c.Context(), name, zeros[:smallBytes]))
		c.must(c.setup.Rename(c.Context(), name, name+".new"))
	}
}

// startClients starts a new FUSE mount and a new Go client. The caller must call stop.
func (c *cluster) startClients() (stop func()) {
	ctx, cancel := context.WithTimeout(c.Context(), waitTimeout)
	defer cancel()

	c.must(c.disks.watch(func() (err error) {
		c.mount, err = c.nodes.Mount(ctx, "mount", "--restart", "--http-profiles")
		return err
	}))
	c.Cleanup(c.mount.Unmount) // in case the caller does not get stop

	var err error
	c.daemonPID, err = c.mount.DaemonPID()
	c.must(err)

	c.client, err = c.nodes.Client(nil)
	c.must(err)

	return func() {
		c.client.Close()
		os.Chdir("/") // See mounted.enter.
		c.mount.Unmount()
	}
}

// running returns the master, the worker and the current mount.
func (c *cluster) running() []*testcluster.Node {
	return slices.DeleteFunc(c.nodes.Nodes(""), func(n *testcluster.Node) bool { return !n.Running() })
}

func (c *cluster) must(err error) {
	if err != nil {
		c.Helper()
		c.Fatal(err)
	}
}

func (c *cluster) startStore() {
	var err error
	c.store, err = remotestore.Start(c.TempDir())
	c.must(err)
	c.Cleanup(c.store.Close)
	c.must(c.store.Compute(dataSet))

	c.bucket, err = minio.New(strings.TrimPrefix(c.store.Endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(remotestore.AccessKey, remotestore.SecretKey, ""), Region: remotestore.Region,
	})
	c.must(err)
	c.must(c.bucket.MakeBucket(c.Context(), remotestore.StoredBucket, minio.MakeBucketOptions{}))
}

// mountBucket mounts a bucket under its own name. Its sync interval outlasts the test, so that a
// slow machine revalidates no more than a fast one.
func (c *cluster) mountBucket(name string) {
	c.must(admin.For(c.setup).Mount(c.Context(), admin.Mount{
		Path: dfs.Path("/" + name), URI: "s3://" + name, SyncInterval: time.Hour,
		ReadOnly: name != remotestore.StoredBucket,
		Options: map[string]string{
			"endpoint": c.store.Endpoint, "region": remotestore.Region, "path_style": "true",
			"access_key": remotestore.AccessKey, "secret_key": remotestore.SecretKey,
		},
	}))
}

// measure returns the cost of one call of operation, including the work that continues after it has
// returned. The allocations of the servers include those of one readAllocations, and those of their
// periodic work during elapsed.
func (c *cluster) measure(operation func() error) (cost counts, elapsed time.Duration) {
	var first, last runtime.MemStats
	c.awaitIdle()
	before := c.readCounters()
	c.readAllocations(before)

	began := time.Now()
	runtime.ReadMemStats(&first)
	err := operation()
	runtime.ReadMemStats(&last)
	c.must(err)

	c.awaitIdle()
	elapsed = time.Since(began)
	cost = counts{item{allocations, goClientProcess}: float64(last.Mallocs - first.Mallocs)}
	c.readAllocations(cost)
	cost.add(c.readCounters(), 1)
	cost.add(before, -1)
	return cost, elapsed
}

// awaitIdle waits until the work that an operation has started is done, such as the RELEASE that
// follows close(2). A thread that waits for a CPU or a disk is not asleep, so this holds under any
// load. It does not wait for timers.
func (c *cluster) awaitIdle() {
	testenv.UntilWithin(c, waitTimeout, "all processes are idle", func() bool {
		// Work can move from a thread that is yet to be examined to one that has been.
		wasIdle := c.isIdle()
		return wasIdle && c.isIdle()
	})
}

func (c *cluster) isIdle() bool {
	pids := []int{c.store.PID, c.daemonPID}
	for _, n := range c.running() {
		pids = append(pids, n.PID())
	}

	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		for _, name := range threads {
			if stat, err := os.ReadFile(name); err == nil && !bytes.Contains(stat, []byte(") S ")) {
				return false
			}
		}
	}
	return !c.disks.busy()
}

var (
	requestSeries  = regexp.MustCompile(`^forebay_(\w+)_requests_total\{operation="([^"]+)"`)
	requestColumns = map[string]column{
		"fuse": fuseRequests, "master": leaderCalls, "master_rpc": leaderCalls, "worker": workerCalls,
	}
)

// readCounters returns the totals so far of all columns but the allocations.
func (c *cluster) readCounters() counts {
	totals := counts{}
	for _, n := range c.running() {
		metrics, err := harness.Scrape(c.Context(), n.HTTP)
		c.must(err)

		totals[item{journalEntries, "entries"}] += metrics["forebay_master_commit_index"]
		for series, value := range metrics {
			if match := requestSeries.FindStringSubmatch(series); match != nil {
				if column, ok := requestColumns[match[1]]; ok {
					totals[item{column, match[2]}] += value
				}
			}
		}
	}

	store, err := c.store.Counts()
	c.must(err)

	for name, n := range map[string]int64{
		"GET": store.Gets, "HEAD": store.Heads, "LIST": store.Lists, "DELETE": store.Deletes,
		"PUT or POST": store.Requests - store.Gets - store.Heads - store.Lists - store.Deletes,
	} {
		totals[item{storeRequests, name}] = float64(n)
	}

	c.disks.addTo(totals)
	return totals
}

// readAllocations adds each process's allocations so far to totals. It takes them from the heap
// profile, because the metric of the Go runtime lags by thousands.
func (c *cluster) readAllocations(totals counts) {
	for _, n := range c.running() {
		profile, err := harness.HTTPGet(c.Context(), n.HTTP, "/debug/pprof/heap?debug=1")
		c.must(err)

		var mallocs float64
		_, rest, _ := strings.Cut(string(profile), "\n# Mallocs = ")
		_, err = fmt.Sscan(rest, &mallocs)
		c.must(err)

		totals[item{allocations, n.Role}] = mallocs
	}
}
