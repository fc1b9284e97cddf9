//go:build e2e

package node

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/worker/workertest"
)

// site starts and stops the processes of a cluster individually, as an operator does.
type site struct {
	*testing.T
	*Cluster // used only for its configurations
}

func newSite(t *testing.T, masters int) site {
	s := site{t, &Cluster{Dir: t.TempDir(), h: host.NewReal(),
		layout: layout{Masters: masters, Port: basePort(t), Capacity: "64MiB"}}}
	s.must(os.Mkdir(s.path("under"), 0o755))
	s.must(pki.CreateSecretsKey(s.path(pki.SecretsKeyFile)))
	return s
}

func (s site) path(name string) string { return filepath.Join(s.Dir, name) }

func (s site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s site) stop(process stoppable) {
	// Use a short timeout, to avoid waiting for clients' open streams.
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = process.Stop(ctx)
}

func (s site) tryMaster(cfg *config.Config) (*Master, error) {
	cfg.Security.Exported = []string{"/"} // The parent of t.TempDir is private.
	m, err := StartMaster(s.h, cfg, slog.New(slog.DiscardHandler), drivers.Drivers{})
	if err == nil {
		s.Cleanup(func() { s.stop(m) })
	}
	return m, err
}

func (s site) master(i int) *Master {
	s.Helper()
	m, err := s.tryMaster(s.masterConfig(i))
	s.must(err)
	return m
}

func (s site) tryWorker(i int, change func(*config.Worker)) (*Worker, error) {
	cfg, err := s.workerConfig(i)
	s.must(err)
	cfg.Worker.Heartbeat, cfg.Executor.Tasks = 20*time.Millisecond, 0
	if change != nil {
		change(&cfg.Worker)
	}

	w, err := StartWorker(s.h, cfg, slog.New(slog.DiscardHandler), drivers.Drivers{})
	if err == nil {
		s.Cleanup(func() { s.stop(w) })
	}
	return w, err
}

func (s site) worker(i int) *Worker {
	s.Helper()
	w, err := s.tryWorker(i, nil)
	s.must(err)
	return w
}

func (s site) client() *client.Client {
	c, err := hostclient.On(s.h, client.Config{Masters: s.Masters(), Identity: dfs.Identity{User: "root"}})
	s.must(err)
	s.Cleanup(func() { _ = c.Close() })
	return c
}

func (s site) awaitWorkers(m *Master, n int) {
	s.Helper()
	workertest.WaitFor(s.T, "workers to register", func() bool {
		return m.Serving() && m.master.RootMounted() && m.master.RegisteredWorkers() >= n
	})
}

// awaitProblem waits until m reports a problem that contains all of parts.
func (s site) awaitProblem(m *Master, parts ...string) {
	s.Helper()
	workertest.WaitFor(s.T, fmt.Sprintf("a problem with %q", parts), func() bool {
		report, err := m.master.Report(s.Context(), &proto.ReportRequest{Probe: true})
		s.must(err)
		for _, p := range report.Problems {
			if containsAll(p, parts...) {
				return true
			}
		}
		return false
	})
}

func containsAll(text string, parts ...string) bool {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return false
		}
	}
	return true
}

func (s site) wantError(err error, parts ...string) {
	s.Helper()
	if err == nil || !containsAll(err.Error(), parts...) {
		s.Fatalf("got error %v, want one that contains %q", err, parts)
	}
}

func (s site) write(c *client.Client, path dfs.Path, content string) {
	s.Helper()
	s.must(c.WriteFile(s.Context(), string(path), []byte(content), client.WithWriteType(dfs.WriteMustCache),
		client.WithOverwrite()))
}

func (s site) wantContent(c *client.Client, path dfs.Path, want string) {
	s.Helper()
	if got, err := c.ReadFile(s.Context(), string(path)); err != nil || !bytes.Equal(got, []byte(want)) {
		s.Fatalf("%s reads %q, %v; want %q", path, got, err, want)
	}
}

func (s site) copyDir(from, to string) {
	s.Helper()
	s.must(os.CopyFS(s.path(to), os.DirFS(s.path(from))))
}

func (s site) brief() context.Context {
	ctx, cancel := context.WithTimeout(s.Context(), time.Second)
	s.Cleanup(cancel)
	return ctx
}

// TestWipedMaster erases the master's state and starts a new cluster at the same address. It checks
// that a worker and a client of the old cluster exchange no data with the new one, which reuses the
// same inode IDs for other files.
func TestWipedMaster(t *testing.T) { testenv.Virtual(t, testWipedMaster) }

func testWipedMaster(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newSite(t, 1)
	m := s.master(0)
	w := s.worker(0)
	old := s.client()
	s.awaitWorkers(m, 1)
	s.write(old, "/a", "old")
	status, err := old.Stat(s.Context(), "/a")
	s.must(err)
	oldID := m.master.Cluster().ID.String()
	s.stop(m)
	s.must(os.RemoveAll(s.path("m1")))
	m = s.master(0)
	s.awaitWorkers(m, 0)
	newID := m.master.Cluster().ID.String()
	s.awaitProblem(m, "refused", oldID, newID, "empty worker.dir")

	s.wantError(old.Mkdir(s.brief(), "/d"), oldID, newID)
	fresh := s.client()
	if _, err := fresh.Stat(s.Context(), "/d"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the old client's directory in the new cluster: %v", err)
	}

	pool := rpc.NewPinnedPool(s.h, fuseclient.For(fresh).ClusterPin())
	defer pool.Close()

	conn, err := pool.Get(w.Address())
	s.must(err)
	data := workertest.Client{TB: t, Stub: proto.NewDataClient(conn)}
	ref := &proto.FileRef{Inode: uint64(status.ID), Version: status.Version, Length: 3, BlockSize: status.BlockSize}
	_, _, err = data.Download(&proto.ReadRequest{File: ref, Length: 3}, true)
	s.wantError(err, oldID, newID)
	_, err = data.Stub.OpenLocal(s.brief(), &proto.OpenLocalRequest{File: ref})
	s.wantError(rpc.FromStatus(err), oldID, newID)
	_, err = data.Upload(&proto.WriteHeader{File: ref}, 0, []byte("new"), 3, true, nil)
	s.wantError(err, oldID, newID)

	// Removing cluster.id is not enough, because the tier records the old cluster too.
	s.stop(w)
	s.must(os.Remove(s.path("w1/cluster.id")))
	w = s.worker(0)
	workertest.WaitFor(t, "a refusal", func() bool { return w.worker.Rejection() != nil })
	s.stop(w)
	s.must(os.Remove(s.path("w1/ssd/tier.id")))
	_, err = s.tryWorker(0, nil)
	s.wantError(err, "holds blocks but no tier.id")

	s.must(os.RemoveAll(s.path("w1")))
	s.worker(0)
	s.awaitWorkers(m, 1)
	s.write(fresh, "/b", "new")
	s.wantContent(fresh, "/b", "new")

	f, err := old.OpenStatus(s.brief(), status)
	if err == nil {
		defer f.Close()
		if n, _ := f.ReadAt(make([]byte, 3), 0); n > 0 {
			t.Error("the old client read from the new cluster's worker")
		}
	}
}

// TestMasterRolledBack checks that a master whose directories were replaced by an older copy
// refuses a worker that has seen newer state, and admits the worker once the newer directories are
// restored.
func TestMasterRolledBack(t *testing.T) { testenv.Virtual(t, testMasterRolledBack) }

func testMasterRolledBack(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newSite(t, 1)
	m := s.master(0)
	w := s.worker(0)
	s.awaitWorkers(m, 1)
	s.stop(m)
	s.copyDir("m1", "older")
	m = s.master(0)
	s.awaitWorkers(m, 1)
	s.write(s.client(), "/a", "newer")
	s.stop(m)
	s.stop(w)
	s.must(os.Rename(s.path("m1"), s.path("newer")))
	s.must(os.Rename(s.path("older"), s.path("m1")))
	m = s.master(0)
	s.worker(0)
	s.awaitProblem(m, "refused", "older copy")
	s.stop(m)
	s.must(os.RemoveAll(s.path("m1")))
	s.must(os.Rename(s.path("newer"), s.path("m1")))
	s.awaitWorkers(s.master(0), 1)
	s.wantContent(s.client(), "/a", "newer")
}

// TestUnnoticedRollback checks that a worker that knows nothing of a rollback serves none of the
// discarded contents under the IDs and versions that the master then allocates.
func TestUnnoticedRollback(t *testing.T) { testenv.Virtual(t, testUnnoticedRollback) }

func testUnnoticedRollback(t *testing.T) {
	s := newSite(t, 1)
	m := s.master(0)
	w := s.worker(0)
	s.awaitWorkers(m, 1)
	s.must(os.WriteFile(s.path("under/changed"), []byte("zero"), 0o644))
	s.wantContent(s.client(), "/changed", "zero")
	s.stop(m)
	s.stop(w)
	s.copyDir("m1", "older")

	for _, content := range []string{"once", "more"} {
		s.must(os.RemoveAll(s.path("m1")))
		s.copyDir("older", "m1")
		s.must(os.Remove(s.path("w1/cluster.seen")))
		m = s.master(0)
		w = s.worker(0)
		s.awaitWorkers(m, 1)

		c := s.client()
		for _, name := range []string{"/changed", "/new"} {
			s.must(os.WriteFile(s.path("next"), []byte(content), 0o644))
			s.must(os.Rename(s.path("next"), s.path("under"+name)))
			_, err := c.Stat(s.Context(), name, client.WithSyncInterval(0))
			s.must(err)
			s.wantContent(c, dfs.Path(name), content)
		}
		s.stop(m)
		s.stop(w)
	}
}

// TestPositionSavedWithinTerm checks that a worker saves the masters' progress without a clean stop
// or a new leader, so that it detects a rollback after a crash too.
func TestPositionSavedWithinTerm(t *testing.T) { testenv.Virtual(t, testPositionSavedWithinTerm) }

func testPositionSavedWithinTerm(t *testing.T) {
	s := newSite(t, 1)
	m := s.master(0)
	s.worker(0)
	s.awaitWorkers(m, 1)

	saved := func() string {
		text, err := os.ReadFile(s.path("w1/cluster.seen"))
		s.must(err)
		return string(text)
	}

	before := saved()
	s.write(s.client(), "/a", "newer")
	workertest.WaitFor(t, "a later position", func() bool { return saved() != before })
}

// TestWorkerDirectories checks that two workers cannot share a worker ID or a tier directory.
func TestWorkerDirectories(t *testing.T) { testenv.Virtual(t, testWorkerDirectories) }

func testWorkerDirectories(t *testing.T) {
	s := newSite(t, 1)
	m := s.master(0)
	w := s.worker(0)
	c := s.client()
	s.awaitWorkers(m, 1)
	s.write(c, "/a", "content")
	firstTier := func(c *config.Worker) { c.Tiers[0].Dir = s.path("w1/ssd") }
	_, err := s.tryWorker(1, firstTier)
	s.wantError(err, "w1/ssd", "in use")

	s.must(os.RemoveAll(s.path("w2")))
	s.stop(w) // A running worker renames files during the copy.
	s.copyDir("w1", "w2")
	w = s.worker(0)
	s.awaitWorkers(m, 1)
	s.wantContent(c, "/a", "content")

	clone := s.worker(1)
	s.awaitProblem(m, "refused", clone.Address(), w.Address(), "same worker ID")
	s.wantContent(c, "/a", "content")
	s.stop(clone)
	s.stop(w)

	_, err = s.tryWorker(0, func(c *config.Worker) {
		c.Tiers = append(c.Tiers, config.Tier{Name: "HDD", Dir: s.path("w2/ssd"), Capacity: 1 << 20})
	})
	s.wantError(err, "w2/ssd", "a copy")
	s.must(os.RemoveAll(s.path("w2")))
	_, err = s.tryWorker(1, firstTier)
	s.wantError(err, "belongs to "+string(w.worker.ID()))
}

// TestStateIsPrivate checks that state files are accessible only to their owner, even in
// directories that were created world-readable.
func TestStateIsPrivate(t *testing.T) { testenv.Virtual(t, testStateIsPrivate) }

func testStateIsPrivate(t *testing.T) {
	s := newSite(t, 1)
	dirs := []string{"m1/journal", "m1/metadata", "w1", "w1/ssd"}
	for _, dir := range dirs {
		s.must(os.MkdirAll(s.path(dir), 0o755))
	}

	m := s.master(0)
	s.worker(0)
	s.awaitWorkers(m, 1)
	s.write(s.client(), "/a", "secret")
	_, err := m.master.Checkpoint(s.Context(), &proto.CheckpointRequest{})
	s.must(err)

	for _, dir := range dirs {
		s.must(filepath.WalkDir(s.path(dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			// Only w1 keeps its world-readable mode, because it was not empty when the worker
			// started.
			shared := path == s.path("w1")
			if info, err := d.Info(); err == nil && (info.Mode().Perm()&0o077 != 0) != shared {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			return nil
		}))
	}
}

// TestInodeStoreOfAnotherCluster checks that a master refuses a journal and an inode store that do
// not belong together.
func TestInodeStoreOfAnotherCluster(t *testing.T) {
	testenv.Virtual(t, testInodeStoreOfAnotherCluster)
}

func testInodeStoreOfAnotherCluster(t *testing.T) {
	s := newSite(t, 1)
	var ids []string
	for _, name := range []string{"first", "second"} {
		m := s.master(0)
		s.awaitWorkers(m, 0)
		ids = append(ids, m.master.Cluster().ID.String())
		s.stop(m)
		s.must(os.Rename(s.path("m1"), s.path(name)))
	}

	cfg := s.masterConfig(0)
	cfg.Master.Journal.Dir, cfg.Master.Metadata.Dir = s.path("second/journal"), s.path("first/metadata")
	_, err := s.tryMaster(cfg)
	s.wantError(err, ids...)
}

// TestRestoreTwice restores the same backup twice. It checks that the worker keeps the blocks of
// files in the backup, and that the restores do not give one version number to two contents.
func TestRestoreTwice(t *testing.T) { testenv.Virtual(t, testRestoreTwice) }

func testRestoreTwice(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newSite(t, 1)
	m := s.master(0)
	w := s.worker(0)
	c := s.client()
	s.awaitWorkers(m, 1)
	s.write(c, "/kept", "kept")
	s.write(c, "/f", "zero")
	conn, err := s.h.Dial(m.Address())
	s.must(err)
	defer conn.Close()

	stream, err := proto.NewAdminClient(conn).Backup(s.Context(), &proto.BackupRequest{})
	s.must(err)

	var backup []byte
	for chunk, err := stream.Recv(); err == nil; chunk, err = stream.Recv() {
		backup = append(backup, chunk.Data...)
	}

	firstRecord, err := os.ReadFile(s.path("w1/cluster.id"))
	s.must(err)

	var versions []dfs.FileVersion
	for _, content := range []string{"once", "more"} {
		before := m.master.Cluster()
		s.stop(m)
		s.must(os.RemoveAll(s.path("m1")))
		_, err := RestoreMaster(s.h, s.masterConfig(0), bytes.NewReader(backup))
		s.must(err)
		m = s.master(0)
		s.awaitWorkers(m, 1)
		if now := w.worker.Cluster(); now.ID != before.ID || now.Generation <= before.Generation {
			t.Fatalf("cluster %v after %v", now, before)
		}

		s.wantContent(c, "/kept", "kept")
		s.write(c, "/f", content)
		s.wantContent(c, "/f", content)
		status, err := c.Stat(s.Context(), "/f")
		s.must(err)
		versions = append(versions, status.File())
	}

	if versions[0] == versions[1] {
		t.Errorf("both restores have allocated %v", versions[0])
	}

	// Replacing the worker's cluster.id file with an older copy must not make the worker drop
	// blocks written since the last restore.
	s.stop(w)
	s.must(os.WriteFile(s.path("w1/cluster.id"), firstRecord, 0o600))
	w = s.worker(0)
	if got, want := w.worker.Cluster(), m.master.Cluster(); got != want {
		t.Fatalf("the worker belongs to %v, want %v", got, want)
	}
	s.wantContent(c, "/f", "more")
}

// TestRecoverMaster checks that data that only a worker holds survives the loss of two masters of
// three.
func TestRecoverMaster(t *testing.T) { testenv.Virtual(t, testRecoverMaster) }

func testRecoverMaster(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newSite(t, 3)
	masters := []*Master{s.master(0), s.master(1), s.master(2)}
	s.worker(0)
	c := s.client()

	workertest.WaitFor(t, "the cluster", func() bool {
		return slices.ContainsFunc(masters, func(m *Master) bool {
			return m.Serving() && m.master.RootMounted() && m.master.RegisteredWorkers() == 1
		})
	})

	s.write(c, "/a", "before")
	survivor := -1
	workertest.WaitFor(t, "a leader", func() bool {
		survivor = slices.IndexFunc(masters, (*Master).Serving)
		return survivor >= 0
	})

	for _, m := range masters {
		s.stop(m)
	}

	_, err := RecoverMaster(s.h, s.masterConfig(survivor))
	s.must(err)
	s.awaitWorkers(s.master(survivor), 1)
	s.wantContent(c, "/a", "before")
	s.write(c, "/b", "after")
}

// TestAdvertise checks that processes that listen on all interfaces are known by the advertised
// name.
func TestAdvertise(t *testing.T) { testenv.Virtual(t, testAdvertise) }

func testAdvertise(t *testing.T) {
	s := newSite(t, 1)
	cfg := s.masterConfig(0)
	c := &cfg.Master
	wildcard := func(address string) string { return strings.Replace(address, "127.0.0.1", "0.0.0.0", 1) }
	c.Peers, c.Address, c.Journal.Address = nil, wildcard(c.Address), wildcard(c.Journal.Address)
	c.Advertise, c.Journal.Advertise, cfg.Security.Insecure = "localhost", "localhost", true
	m, err := s.tryMaster(cfg)
	s.must(err)
	cfg, err = s.workerConfig(0)
	s.must(err)
	cfg.Worker.Address = wildcard(cfg.Worker.Address)
	cfg.Worker.Advertise = "localhost"
	cfg.Security.Insecure = true
	w, err := StartWorker(s.h, cfg, slog.New(slog.DiscardHandler), drivers.Drivers{})
	s.must(err)
	t.Cleanup(func() { _ = w.Stop(context.Background()) })

	s.awaitWorkers(m, 1)
	report, err := m.master.Report(s.Context(), &proto.ReportRequest{})
	s.must(err)
	quorum, err := m.master.Membership(s.Context(), &proto.MembershipRequest{})
	s.must(err)

	for _, address := range []string{report.Leader, report.Workers[0].Address, quorum.Members[0].Address} {
		if !strings.HasPrefix(address, "localhost:") {
			t.Errorf("%s is advertised", address)
		}
	}
	s.write(s.client(), "/a", "content")

	machine, err := os.Hostname()
	s.must(err)

	// The columns are the four arguments of advertisedAddress and the expected result.
	for _, row := range [][5]string{
		{"", "name:1", "10.0.0.1:1", "", "name:1"},
		{"", "name:0", "10.0.0.1:7", "peer:2", "name:7"},
		{"", "0.0.0.0:1", "[::]:1", "", machine + ":1"},
		{"", ":1", "[::]:1", "peer:2", "peer:2"},
		{"nat:9", ":1", "[::]:1", "peer:2", "nat:9"},
		{"fd00::1", "[::]:1", "[::]:1", "", "[fd00::1]:1"},
	} {
		if got, err := advertisedAddress(row[0], row[1], row[2], row[3]); err != nil || got != row[4] {
			t.Errorf("%q: got %q, %v", row, got, err)
		}
	}
}

// fullDisk is a host whose disk reports no free space while full is set.
type fullDisk struct {
	host.Host
	full *atomic.Bool
}

type fullFS struct {
	vfs.FS
	full *atomic.Bool
}

func (h fullDisk) FileSystem() host.FileSystem { return fullFS{disk.Of(h.Host), h.full} }

func (fs fullFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if fs.full.Load() {
		return vfs.DiskUsage{TotalBytes: 1 << 30, UsedBytes: 1 << 30}, nil
	}
	return fs.FS.GetDiskUsage(path)
}

// TestFullDiskFailsReadiness checks that /readyz fails for as long as the disk is full.
func TestFullDiskFailsReadiness(t *testing.T) { testenv.Virtual(t, testFullDiskFailsReadiness) }

func testFullDiskFailsReadiness(t *testing.T) {
	s := newSite(t, 1)
	var full atomic.Bool
	s.h = fullDisk{s.h, &full}
	m := s.master(0)
	s.awaitWorkers(m, 0)

	for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
		full.Store(want != http.StatusOK)
		testenv.Until(t, fmt.Sprint("the status is ", want), func() bool {
			response, err := testenv.HTTPClient().Get("http://" + m.monitor.http.Addr() + "/readyz")
			s.must(err)
			_ = response.Body.Close()
			return response.StatusCode == want
		})
	}
}

// TestDeadWorkerOutlivesLeader checks that a restarted master still reports a worker as missing
// that died before the restart.
func TestDeadWorkerOutlivesLeader(t *testing.T) { testenv.Virtual(t, testDeadWorkerOutlivesLeader) }

func testDeadWorkerOutlivesLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	s := newSite(t, 1)
	cfg := s.masterConfig(0)
	cfg.Master.Worker.Lost.Timeout = 2 * time.Second
	m, err := s.tryMaster(cfg)
	s.must(err)
	w := s.worker(0)
	s.awaitWorkers(m, 1)
	s.stop(w)
	s.awaitProblem(m, string(w.worker.ID()), "was lost")
	s.stop(m)
	m, err = s.tryMaster(cfg)
	s.must(err)
	s.awaitProblem(m, string(w.worker.ID()), "has not registered")
}
