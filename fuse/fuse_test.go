package fuse

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	processes "github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/rpc"
)

// portsOfCluster is more than an embedded cluster of one master and one worker takes from its first
// port on.
const portsOfCluster = 62

// cluster starts a cluster in this process, and gives a client of it, as mounts have them.
func cluster(t testing.TB) *client.Client {
	t.Helper()
	c, _ := clusterOf(t, 1, 1)
	return c[0]
}

// clusterOf is a cluster with so many masters, and so many clients: mounts of several machines
// share none.
func clusterOf(t testing.TB, masters, clients int) (all []*client.Client, addresses []string) {
	t.Helper()
	port, err := hosttest.FreePorts(portsOfCluster)
	if err != nil {
		t.Fatal(err)
	}
	h := host.NewReal()
	c, err := processes.StartCluster(h,
		processes.UpConfig{Dir: t.TempDir(), Masters: masters, Workers: 1, Port: port, Capacity: "512MiB"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		if err := c.Stop(ctx); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	if err := c.Ready(context.Background()); err != nil {
		t.Fatal(err)
	}
	for range clients {
		cl, err := client.New(client.Config{
			Host: h, Masters: c.Masters(), Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
			Timeout: 20 * time.Second, MetadataCache: true,
			Coalescer: rpc.CoalescerConfig{Linger: rpc.DefaultLinger},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cl.Close() })
		all = append(all, cl)
	}
	return all, c.Masters()
}

// mount mounts the cluster, or skips the test where the machine has no FUSE.
func mount(t testing.TB, c *client.Client, o Options) string {
	t.Helper()
	return mounted(t, c, o).point
}

// mounted is mount for tests that look into what serves.
func mounted(t testing.TB, c *client.Client, o Options) *Mounted {
	t.Helper()
	if f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil {
		t.Skipf("this machine lets nobody mount: %v", err)
	} else {
		_ = f.Close()
	}
	if o.StagingDir == "" {
		o.StagingDir = t.TempDir()
	}
	if o.Log == nil {
		o.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	made := o.made
	o.made = func(f *fileSystem) { // so that every test is one of what is written down
		f.keepIn(ledgerIn(make([]byte, 8<<20)))
		if made != nil {
			made(f)
		}
	}
	point := t.TempDir()
	m, err := Mount(c, point, o)
	if errors.Is(err, syscall.EPERM) {
		t.Skipf("this machine does not let us mount: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	if os.Getenv("FOREBAY_TEST_TRUST") == "all" { // not by default, since there is no keeper: see trust
		m.f.startTrust(m.ended)
	}
	t.Cleanup(func() {
		if err := m.Unmount(); err != nil {
			t.Error(err)
			// A test that has failed leaves files open, and is to say why.
			_ = syscall.Unmount(point, syscall.MNT_DETACH)
			return
		}
		m.Wait()
		m.f.checkLedger(t)
	})
	return m
}

// notYet are go-fuse's cases that no file system passes, or that take too long.
var notYet = map[string]string{
	"FcntlFlockLocksFile": "a process's locks do not exclude each other: ext4 fails it, too",
	"OpenSymlinkRace":     "a thousand turns take a minute: TestReplacedWhileOpened takes fewer",
}

// TestPosix runs go-fuse's own cases of what programs expect from a file system.
func TestPosix(t *testing.T) {
	point := mount(t, cluster(t), Options{})
	for name, test := range posixtest.All {
		t.Run(name, func(t *testing.T) {
			if why := notYet[name]; why != "" {
				t.Skip(why)
			}
			dir := filepath.Join(point, name)
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			test(t, dir)
		})
	}
}

// TestWritten: what was closed is in the cluster, byte for byte.
func TestWritten(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	want := bytes.Repeat([]byte("0123456789abcdef"), 300_000)
	if err := os.WriteFile(filepath.Join(point, "f"), want, 0o640); err != nil {
		t.Fatal(err)
	}
	got, err := c.ReadFile(t.Context(), "/f")
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the cluster has %d bytes of %d: %v", len(got), len(want), err)
	}
}

// TestCloseToOpen: who opens a file after another mount's close sees what that wrote, also while an
// older handle is open here.
func TestCloseToOpen(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	a, b := filepath.Join(mount(t, c[0], Options{}), "f"), filepath.Join(mount(t, c[1], Options{}), "f")
	held, err := os.Create(a)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	if _, err := held.WriteString("first"); err != nil {
		t.Fatal(err)
	}
	if err := held.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(b, []byte("other"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(a); err != nil || string(got) != "other" {
		t.Errorf("read %q: %v", got, err)
	}
}
