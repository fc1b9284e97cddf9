//go:build integration

package sdk_test

import (
	"bytes"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

const datasetFiles = 150

// dataset is the prefix set/ of a bucket, which the test changes as another program would.
type dataset struct {
	*fixture
	server   *s3server.MinIO
	bucket   string
	original outcomes
	bytes    float64
}

func datasetName(i int) string { return fmt.Sprintf("class %d/%03d+.bin", i%4, i) }

// newDataset fills a bucket. If it is versioned, half of the objects predate the versioning.
func newDataset(f *fixture, server *s3server.MinIO, versioned bool) *dataset {
	d := &dataset{fixture: f, server: server, bucket: fmt.Sprint("versioned-", versioned), original: outcomes{}}
	f.ok(server.Client.MakeBucket(f.Context(), d.bucket, minio.MakeBucketOptions{}))

	for i := range datasetFiles {
		if versioned && i == datasetFiles/2 {
			f.ok(d.server.Client.EnableVersioning(f.Context(), d.bucket))
		}

		data := d.put(i, "old")
		d.original[datasetName(i)] = outcomeOf(data, nil)
		d.bytes += float64(len(data))
	}
	return d
}

// put writes a file. The first three have several pages.
func (d *dataset) put(i int, text string) []byte {
	repeats := 10 * i
	if i < 3 {
		repeats = 600_000
	}

	data := bytes.Repeat(fmt.Append(nil, text, i), repeats)
	_, err := d.server.Client.PutObject(d.Context(), d.bucket, "set/"+datasetName(i), bytes.NewReader(data),
		int64(len(data)), minio.PutObjectOptions{})
	d.ok(err)
	return data
}

// change overwrites a third of the objects with data of the same length, deletes another third, and
// adds one. It returns what a snapshot without protection must then give.
func (d *dataset) change() outcomes {
	want := maps.Clone(d.original)
	for i := 0; i < datasetFiles; i += 3 {
		d.put(i, "new")
		d.ok(d.server.Client.RemoveObject(d.Context(), d.bucket, "set/"+datasetName(i+1), minio.RemoveObjectOptions{}))
		want[datasetName(i)], want[datasetName(i+1)] = "error: ", "error: "
	}

	d.put(datasetFiles, "new")
	return want
}

func (d *dataset) mount(f *fixture, at dfs.Path, prefix string, readOnly bool) {
	options := d.server.Options()
	options[ufs.OptionOwner] = "nobody"
	f.ok(admin.For(f.root).Mount(f.Context(), admin.Mount{
		Path: at, URI: "s3://" + d.bucket + prefix, Options: options, ReadOnly: readOnly, SyncInterval: dfs.SyncAuto,
	}))
}

// tryCLI runs forebay as the superuser.
func (f *fixture) tryCLI(args ...string) (string, error) {
	command := append(f.cluster.CLI(), args...)
	out, err := exec.CommandContext(f.Context(), command[0], command[1:]...).CombinedOutput()
	return string(out), err
}

func (f *fixture) cli(args ...string) string {
	out, err := f.tryCLI(args...)
	if err != nil {
		f.Fatalf("forebay %v: %v\n%s", args, err, out)
	}
	return out
}

func (f *fixture) counter(role, name string) float64 {
	totals, err := f.counters(f.Context(), role)
	f.ok(err)
	return totals[name]
}

func (f *fixture) expectTree(r treeReader, root string, want outcomes) {
	got := r.read(root)
	for name, outcome := range want {
		if len(got) != len(want) || !strings.HasPrefix(got[name], outcome) {
			f.Errorf("%s finds %d files in %s; for %s it gets %q, want %q",
				r.name, len(got), root, name, got[name], outcome)
			return
		}
	}
}

// expectCold empties the cache and reads a snapshot of d, which must not cost the masters a request
// per file.
func (d *dataset) expectCold(r treeReader, root string) {
	_, err := admin.For(d.root).RunJob(d.Context(), &proto.JobSpec{Kind: job.Free, Paths: []string{root}, Force: true})
	d.ok(err)

	began := time.Now()
	fetched, requests := d.counter("worker", "worker_fetched_bytes"), d.counter("master", "master_requests")
	d.expectTree(r, root, d.original)
	fetched = d.counter("worker", "worker_fetched_bytes") - fetched
	requests = d.counter("master", "master_requests") - requests

	d.Logf("%-20s %s: %.0f bytes from the store, %.0f requests to the masters", r.name, root, fetched, requests)

	const backgroundPerSecond = 3 // All the other clients keep confirming their grants.
	if fetched < d.bytes || requests >= datasetFiles/2+backgroundPerSecond*time.Since(began).Seconds() {
		d.Errorf("%s has read cached data, or asked the masters too often", r.name)
	}
}

func TestDatasetSnapshots(t *testing.T) {
	testenv.NeedFUSE(t)
	server := s3server.StartMinIO(t)
	f := start(t, "test-snapshots", server.Options()["endpoint"], "s3://")
	versioned, plain := newDataset(f, server, true), newDataset(f, server, false)
	versioned.mount(f, "/versioned", "", false)
	plain.mount(f, "/plain", "", false)

	const root = "/versioned/set/.snapshot/v1"
	created := f.cli("snapshot", "create", "/versioned/set", "v1", "--mode", "0444")
	detecting := f.cli("snapshot", "create", "/plain/set", "v1", "--mode", "0444")
	f.cli("snapshot", "create", "/plain/set", "copy", "--mode", "0444", "--copy-to", "/plain")
	if strings.Contains(created, "--copy-to") || !strings.Contains(detecting, "--copy-to") {
		t.Error("only the bucket without versions should get the advice to copy")
	}

	versioned.change()
	detected := plain.change()
	f.cli("snapshot", "verify", "/versioned/set", "v1")
	if out, err := f.tryCLI("snapshot", "verify", "/plain/set", "v1"); strings.Count(out, ".bin") < 100 || err == nil {
		t.Errorf("verify does not name all changed files: %v\n%s", err, out)
	}

	readers := f.interfaces()
	for _, r := range readers {
		versioned.expectCold(r, root)
		f.expectTree(r, "/plain/set/.snapshot/v1", detected)
	}
	plain.expectCold(readers[0], "/plain/set/.snapshot/copy")
	versioned.expectCold(treeReader{"CLI", f.readWithCLI}, root)

	t.Run("new cluster", func(t *testing.T) {
		other := start(t, "test-snapshots", server.Options()["endpoint"], "s3://")
		versioned.mount(other, "/elsewhere", "/set", true)
		other.expectTree(treeReader{"Go", other.readWithGo}, "/elsewhere/.snapshot/v1", versioned.original)

		shown := other.cli("snapshot", "show", "/elsewhere", "v1")
		if digestPattern.FindString(shown) != digestPattern.FindString(created) {
			t.Errorf("another cluster shows:\n%s\nThe creator has shown:\n%s", shown, created)
		}
	})

	versioned.expectIndependence(readers, root)
}

var digestPattern = regexp.MustCompile(`sha256:[0-9a-f]{64}`)

func (f *fixture) readWithCLI(root string) outcomes {
	dir := filepath.Join(f.TempDir(), "copy")
	f.cli("fs", "get", "-r", root, dir)
	return f.readLocal(dir)
}

// expectIndependence checks that running clients outlast the loss of their tokens. The Go client
// and the mounts must then outlast the loss of all masters for longer than a lease.
func (d *dataset) expectIndependence(readers []treeReader, root string) {
	readAll := func() {
		for _, r := range readers {
			d.expectTree(r, root, d.original)
		}
	}

	readForALease := func() {
		for began := time.Now(); time.Since(began) < snapshot.Lease && !d.Failed(); {
			readAll()
		}
		readAll()
	}

	// A mount may serve all of these reads from the kernel's cache. It then gets its new token only
	// when it confirms its grant, once in each lease.
	d.Log("replacing the keys")
	d.ok(d.rotate(d.Context()))
	readForALease()

	d.Log("killing the masters")
	readers = slices.DeleteFunc(readers, func(r treeReader) bool {
		return r.name != "Go" && !strings.HasPrefix(r.name, "FUSE")
	})
	for _, master := range d.cluster.Nodes("master") {
		master.Kill()
	}

	readForALease()
}
