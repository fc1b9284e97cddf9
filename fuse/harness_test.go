package fuse

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/general"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	processes "github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/rpc"
)

// cluster starts an embedded cluster and returns a client.
func cluster(t testing.TB) *client.Client {
	t.Helper()
	c, _ := clusterOf(t, 1, 1)
	return c[0]
}

// clusterOf starts an embedded cluster and returns independent clients, as on separate machines.
func clusterOf(t testing.TB, masters, clients int) (all []*client.Client, addresses []string) {
	t.Helper()
	return clusterWith(t, processes.UpConfig{Masters: masters}, clients)
}

func clusterWith(t testing.TB, cfg processes.UpConfig, clients int) (all []*client.Client, addresses []string) {
	t.Helper()
	cfg.Dir = t.TempDir()
	cfg.Workers = 1
	cfg.Capacity = "512MiB"

	h := host.NewReal()
	c := nodetest.Start(t, cfg)
	for range clients {
		cl, err := hostclient.New(hostclient.Config{
			Host: h, Coalescer: rpc.CoalescerConfig{Linger: rpc.DefaultLinger},
			Config: client.Config{
				Masters: c.Masters(), Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
				Timeout: 20 * time.Second, MetadataCache: true,
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cl.Close() })
		all = append(all, cl)
	}
	return all, c.Masters()
}

const rootNode = inode.RootID

// testFS gives tests access to the internals of a general-profile file system.
type testFS struct {
	*general.FS
	m *Mounted
	c *client.Client
}

func testFSOf(m *Mounted) *testFS {
	fs := m.fs.(*general.FS)
	return &testFS{fs, m, fs.Client}
}

// assemble returns a Mounted that is not attached to a kernel, with a recovery state.
func assemble(t testing.TB, c *client.Client, o Options) *Mounted {
	t.Helper()
	o.StagingDir = t.TempDir()
	o.StagingBytes = max(o.StagingBytes, 1<<20)
	o.recoveryMemory = make([]byte, 1<<20)
	o.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	o, err := o.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	return newMounted(c, o)
}

// unmounted returns a file system whose request handlers the test calls directly.
func unmounted(t testing.TB, c *client.Client) *testFS { return testFSOf(assemble(t, c, Options{})) }

// isolated is like unmounted, with a root directory of the test's own.
func isolated(t *testing.T, c *client.Client) *testFS {
	ok(t, c.Mkdir(t.Context(), "/"+t.Name(), client.WithParents()))
	return testFSOf(assemble(t, c, Options{Root: dfs.Path("/" + t.Name())}))
}

// restarted simulates a daemon restart. It returns a new file system, restored from the given
// snapshot of the recovery state, that uses the same staging directory and cluster as f.
func (f *testFS) restarted(t *testing.T, snapshot []byte) *testFS {
	t.Helper()
	o := f.m.options
	o.recoveryMemory = snapshot
	m := newMounted(f.c, o)
	records, err := m.state.Recover()
	ok(t, err)
	finish, err := m.fs.Restore(records)
	ok(t, err)
	finish()
	return testFSOf(m)
}

func inodesOf(m *Mounted) *inode.Table { return m.metadata.Inodes }

// checkRecords fails the test if a node was modified without saving its recovery record.
func checkRecords(t testing.TB, m *Mounted) {
	t.Helper()
	if err := inodesOf(m).CheckRecords(); err != nil {
		t.Error(err)
	}
}

// nodeAt returns the node of a name in the root directory, or nil.
func (f *testFS) nodeAt(name string) *inode.Node {
	return f.Inodes.At(inode.Dentry{Parent: rootNode, Name: name})
}

func (f *testFS) fsync(fh uint64) fuse.Status { return f.Fsync(nil, &fuse.FsyncIn{Fh: fh}) }

func (f *testFS) getAttr(id uint64, out *fuse.AttrOut) fuse.Status {
	return f.GetAttr(nil, &fuse.GetAttrIn{InHeader: fuse.InHeader{NodeId: id}}, out)
}

// withDeniedClient runs do while all flushes fail with PermissionDenied.
func (f *testFS) withDeniedClient(do func()) {
	own := *f.c
	*f.c = *f.c.As(dfs.Identity{User: "stranger", Groups: []string{"strangers"}})
	defer func() { *f.c = own }()
	do()
}

const snapshotV1 = "/set/.snapshot/v1"

// snapshotCluster returns a cluster that has snapshotV1, and its store's directory.
func snapshotCluster(t *testing.T) (c *client.Client, under string) {
	c, under = nodetest.Embedded(t)
	ok(t, os.MkdirAll(under+"/set/dir", 0o755), os.Symlink("dir/a", under+"/set/link"))
	writeFile(t, under+"/set/dir/a", "old")
	writeFile(t, under+"/set/empty", "")
	createSnapshot(t, c, "/set", "v1", admin.SnapshotOptions{Mode: new(uint32(0o444))})
	return c, under
}

func createSnapshot(t *testing.T, c *client.Client, dir dfs.Path, name string, o admin.SnapshotOptions) {
	t.Helper()
	_, err := admin.For(c).CreateSnapshot(t.Context(), dir, name, o)
	ok(t, err)
}

const mib = 1 << 20

func randomBytes(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// writeFile writes a file through the kernel.
func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

func wantStatus(t *testing.T, want fuse.Status, got ...fuse.Status) {
	t.Helper()
	for i, status := range got {
		if status != want {
			t.Fatalf("status %d is %v, want %v", i, status, want)
		}
	}
}

func (f *testFS) checkRead(t *testing.T, fh uint64, want string) {
	t.Helper()
	if got, status := f.read(fh); got != want || status != fuse.OK {
		t.Errorf("read %q: %v; want %q", got, status, want)
	}
}

// checkCluster fails the test unless the named file holds want in the cluster.
func (f *testFS) checkCluster(t *testing.T, name, want string) {
	t.Helper()
	checkClusterFile(t, f.c, f.Root.Join(name), want)
}

func checkClusterFile(t *testing.T, c *client.Client, path dfs.Path, want string) {
	t.Helper()
	if got, err := c.ReadFile(t.Context(), string(path)); err != nil || string(got) != want {
		t.Errorf("the cluster has %q at %s: %v; want %q", got, path, err, want)
	}
}

// create creates and opens a file in the root directory.
func (f *testFS) create(t testing.TB, name string, flags uint32) *fuse.CreateOut {
	t.Helper()
	out := &fuse.CreateOut{}
	in := &fuse.CreateIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o644, Flags: flags}
	if status := f.Create(nil, in, name, out); status != fuse.OK {
		t.Fatalf("create %s: %v", name, status)
	}
	return out
}

func (f *testFS) write(fh uint64, offset int, data string) fuse.Status {
	_, status := f.Write(nil, &fuse.WriteIn{Fh: fh, Offset: uint64(offset)}, []byte(data))
	return status
}

func (f *testFS) read(fh uint64) (string, fuse.Status) {
	r, status := f.Read(nil, &fuse.ReadIn{Fh: fh}, make([]byte, 100))
	if status != fuse.OK {
		return "", status
	}
	got, status := r.Bytes(nil)
	return string(got), status
}

// checkIdle fails the test if any handle or staging file is left.
func (f *testFS) checkIdle(t testing.TB) {
	t.Helper()
	if used := f.Files.Staging.Used(); used != 0 {
		t.Errorf("%d staging bytes are in use", used)
	}

	f.Close()
	// A daemon that a test has "crashed" keeps the files of its session and its claims.
	if left, _ := filepath.Glob(filepath.Join(f.Files.Staging.Path, "[d-rt-z]*")); len(left) > 0 {
		t.Errorf("the staging directory holds %v", left)
	}
	if f.Handles.Len() > 0 {
		t.Errorf("%d handles are open", f.Handles.Len())
	}
	if err := f.Inodes.CheckIndexes(); err != nil {
		t.Error(err)
	}
}

// openNode opens a node read-only.
func (f *testFS) openNode(id uint64) (*fuse.OpenOut, fuse.Status) {
	out := &fuse.OpenOut{}
	status := f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: id}}, out)
	return out, status
}
