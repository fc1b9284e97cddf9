//go:build integration

package drivers_test

import (
	"crypto/rand"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/notification"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/storeserver"
)

// cluster is a cluster of real processes.
type cluster struct {
	*testcluster.Cluster
	binary string
}

// forebay runs a command that must succeed. It adds the options of s, unless that is nil.
func (c cluster) forebay(t *testing.T, s *server, args ...string) string {
	t.Helper()
	if s != nil {
		for name, value := range s.Options {
			args = append(args, "-O", name+"="+value)
		}
	}
	return output(t, []string{"FOREBAY_MASTERS=" + strings.Join(c.Masters(), ",")},
		append([]string{c.binary}, args...)...)
}

// fuse returns the mount point of a new FUSE mount, or skips the test.
func (c cluster) fuse(t *testing.T) string {
	if _, err := os.Stat("/dev/fuse"); err != nil {
		testenv.Missing(t, "it needs /dev/fuse")
	}
	mount, err := c.Mount(t.Context(), filepath.Base(t.Name()))
	must(t, err)
	t.Cleanup(mount.Unmount)
	return mount.Point()
}

// testCluster runs the tests that need a cluster, as far as their servers are there.
func testCluster(t *testing.T, b *table, servers map[string]*server) {
	c := cluster{binary: testenv.Forebay(t)}
	var err error
	c.Cluster, err = testcluster.Start(testcluster.Config{
		Binary: c.binary, Dir: t.TempDir(), Masters: 1, Workers: 1, Capacity: "1GiB", RootURI: t.TempDir(),
	})
	must(t, err)
	defer c.Close()

	must(t, c.Ready(t.Context()))
	for _, scheme := range storeserver.Schemes {
		if s := servers[scheme]; s != nil {
			b.run(t, "UfsTest-"+scheme, s, "", func(t *testing.T) {
				uri := s.newURI(t)
				c.forebay(t, s, "ufs", "test", uri, "--size", "8MiB")
				if names(t,
					s.open(t, uri, nil), "") != "" {
					t.Error("the test has left files")
				}
			})
			b.run(t, "Mounted-"+scheme, s, "", func(t *testing.T) { c.testMounted(t, s) })
		}
	}

	if hdfs := servers["hdfs"]; hdfs != nil {
		b.run(t, "OpenFiles", hdfs, "", func(t *testing.T) { c.testOpenFiles(t, hdfs) })
		b.run(t, "DirectoryGroup", hdfs, "", func(t *testing.T) { c.testDirectoryGroup(t, hdfs) })
	}

	c.testRing(t, b, servers)
	if hdfs, s3 := servers["hdfs"], servers["s3"]; hdfs != nil && s3 != nil {
		b.run(t, "MigrateToS3", hdfs, "", func(t *testing.T) { c.testMigrate(t, hdfs, s3) })
	}
	if s3 := servers["s3"]; s3 != nil {
		b.run(t, "Notifications", s3, "", c.testNotifications)
	}
}

// testMounted changes files in a mounted store, and reads them without the cache.
func (c cluster) testMounted(t *testing.T, s *server) {
	uri := s.newURI(t)
	dir := "/" + filepath.Base(t.Name())
	mount, isBucket := []string{"fs", "mount", dir, uri}, !strings.HasPrefix(uri, "hdfs:")
	if isBucket {
		mount = append(mount, "-O", "owner=ann", "-O", "file_mode=640")
	}

	c.forebay(t, s, mount...)
	at := c.fuse(t) + dir
	must(t, os.MkdirAll(at+"/a/empty", 0o755))

	for _, content := range []string{"first", "second"} {
		must(t, os.WriteFile(at+"/a/f", []byte(content), 0o644))
	}

	must(t, os.WriteFile(at+"/gone", []byte("x"), 0o644))
	c.forebay(t, nil, "fs", "put", "--write-type", "ASYNC_THROUGH", writeFile(t, "later"), dir+"/a/async")
	must(t, os.Rename(at+"/a/f", at+"/a/g"))
	must(t, os.Rename(at+"/a", at+"/b"))
	must(t, os.Remove(at+"/gone"))
	testenv.UntilWithin(t, 3*time.Minute, "the file is persisted", func() bool {
		return exec.Command(c.binary, "--master", c.Masters()[0], "fs", "persist", "--status", dir).Run() == nil
	})
	c.forebay(t, nil, "fs", "free", "-r", dir)
	c.forebay(t, nil, "fs", "mount", "update", dir, "--sync", "0s")

	for _, command := range [][]string{{"rm", dir + "/unseen"}, {"mv", dir + "/unseen", dir + "/seen"}} {
		ufstest.Put(t.Context(), t, s.open(t, uri, nil), "unseen", []byte("theirs"))
		c.forebay(t, nil, append([]string{"fs"}, command...)...)
	}

	if line := c.forebay(t, nil, "fs", "ls", dir+"/seen"); isBucket &&
		!regexp.MustCompile(`-rw-r-----.* ann `).MatchString(line) {
		t.Errorf("another program's object is shown as %s", line)
	}

	want := map[string]string{"b/": "", "b/empty/": "", "b/g": "second", "b/async": "later", "seen": "theirs"}
	for where, got := range map[string]map[string]string{
		"the mount": readTree(t, at), "the store": readTree(t, s.fetch(t, uri)),
	} {
		if !maps.Equal(got, want) {
			t.Errorf("%s has %q", where, got)
		}
	}
}

// readTree returns the content of each file below dir. A directory's name ends with a slash.
func readTree(t *testing.T, dir string) map[string]string {
	tree := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if name, inside := strings.CutPrefix(path, dir+"/"); err == nil && inside && d.IsDir() {
			tree[name+"/"] = ""
		} else if err == nil && inside {
			var content []byte
			content, err = os.ReadFile(path)
			tree[name] = string(content)
		}
		return err
	}))
	return tree
}

// realTree returns a copy of the source of Go's package encoding, with a few awkward files added.
func realTree(t *testing.T) string {
	dir := t.TempDir()
	must(t,
		os.CopyFS(dir,
			os.DirFS(filepath.Join(strings.TrimSpace(output(t, nil, "go", "env", "GOROOT")), "src/encoding"))))
	must(t, os.Mkdir(dir+"/empty directory", 0o755))
	large := make([]byte, 17<<20)
	_, _ = rand.Read(large)

	for name, content := range map[string][]byte{"empty": nil, "json.txt": {1}, "a+b %20 日本?#&": {2}, "large": large} {
		must(t, os.WriteFile(dir+"/"+name, content, 0o644))
	}
	return dir
}

// testRing copies a tree from a directory through all stores and back. Each copy is read from its
// store, not from the cache.
func (c cluster) testRing(t *testing.T, b *table, servers map[string]*server) {
	source := realTree(t)
	last := t.TempDir()
	from := "/source"
	want := readTree(t, source)
	c.forebay(t, nil, "fs", "mount", from, source)

	hop := func(t *testing.T, s *server, uri, to string) {
		c.forebay(t, s, "fs", "mount", to, uri)
		c.forebay(t, nil, "fs", "cp", "-rT", from, to+"/tree", "--verify")
		from = to + "/tree"
		c.forebay(t, nil, "fs", "free", "-r", from)
	}

	for _, scheme := range storeserver.Schemes {
		if s := servers[scheme]; s != nil {
			b.run(t, "Ring-"+scheme, s, "", func(t *testing.T) {
				uri := s.newURI(t)
				hop(t, s, uri, "/"+scheme)
				if !maps.Equal(readTree(t, s.fetch(t, uri+"/tree")), want) {
					t.Error("the store's own client finds another tree")
				}
			})
		}
	}

	hop(t, nil, last, "/last")
	if !maps.Equal(readTree(t, last+"/tree"), want) {
		t.Error("the tree has changed on its way")
	}
}

// testMigrate moves a mount from HDFS to S3 while its files are read through FUSE.
func (c cluster) testMigrate(t *testing.T, hdfs, s3 *server) {
	source := realTree(t)
	target := s3.newURI(t)
	want := readTree(t, source)
	hdfs.hadoop(t, "-put", source, "/warehouse")
	c.forebay(t, hdfs, "fs", "mount", "/warehouse", hdfs.Root+"/warehouse")
	dir := c.fuse(t) + "/warehouse/"
	var reads atomic.Int64
	var stop atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop.Store(true)

	for range 2 {
		readers.Go(func() {
			for !stop.Load() && !t.Failed() {
				for name, content := range want {
					if got, err := os.ReadFile(dir + name); !strings.HasSuffix(name, "/") &&
						(err != nil || string(got) != content) {
						t.Errorf("%s has %d bytes, want %d: %v", name, len(got), len(content), err)
					}
					reads.Add(1)
				}
			}
		})
	}

	testenv.UntilWithin(t, 3*time.Minute, "files are read", func() bool { return reads.Load() > 20 })
	c.forebay(t, s3, "fs", "migrate", "/warehouse", target, "--verify")
	during := reads.Load()
	testenv.UntilWithin(t, 3*time.Minute, "all files are read again", func() bool {
		return t.Failed() || reads.Load() > during+4*int64(len(want))
	})
	t.Logf("%d reads", reads.Load())
	if !maps.Equal(readTree(t, s3.fetch(t, target)), want) {
		t.Error("S3 has another tree")
	}
}

// testNotifications changes objects in a MinIO that notifies a gateway. The mount never syncs by
// itself.
func (c cluster) testNotifications(t *testing.T) {
	ctx := t.Context()
	gateway, err := c.Gateway(ctx, "gateway")
	must(t, err)
	token := strings.TrimSpace(c.forebay(t, nil, "auth", "token", "create", "minio"))
	s, err := start(t, storeserver.Config{Scheme: "s3", Env: []string{
		"MINIO_NOTIFY_WEBHOOK_ENABLE_forebay=on", "MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN_forebay=" + token,
		"MINIO_NOTIFY_WEBHOOK_ENDPOINT_forebay=http://" + gateway.REST + "/api/v1/notifications",
	}})
	must(t, err)
	direct := s.MinIO()
	queue := notification.NewConfig(notification.NewArn("minio", "sqs", "", "forebay", "webhook"))
	all := notification.Configuration{}
	queue.AddEvents(notification.ObjectCreatedAll, notification.ObjectRemovedAll)
	all.AddQueue(queue)
	testenv.UntilWithin(t, 3*time.Minute, "MinIO has loaded its webhook", func() bool {
		return direct.SetBucketNotification(ctx, "bucket", all) == nil
	})
	c.forebay(t, s, "fs", "mount", "--sync", "never", "/pushed", "s3://bucket/data")
	dir := c.fuse(t) + "/pushed/"
	slowest := time.Duration(0)
	const name = "new dir/a+b é"
	readTree(t, filepath.Clean(dir))

	for _, content := range []string{"created", "changed", "longer than before", ""} {
		if content == "" {
			must(t, direct.RemoveObject(ctx, "bucket", "data/"+name, minio.RemoveObjectOptions{}))
		} else {
			_, err := direct.PutObject(ctx, "bucket", "data/"+name, strings.NewReader(content), int64(len(content)),
				minio.PutObjectOptions{})
			must(t, err)
		}

		changed := time.Now()
		testenv.UntilWithin(t, 3*time.Minute, "the mount shows "+content, func() bool {
			got, _ := os.ReadFile(dir + name)
			entries, _ := os.ReadDir(dir)
			return string(got) == content && len(entries) == min(len(content), 1)
		})
		slowest = max(slowest, time.Since(changed))
	}
	t.Logf("the slowest change was visible after %v", slowest)
}
