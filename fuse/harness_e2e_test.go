//go:build e2e

package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/host"
	processes "github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/testenv"
)

const overflowID = identity.OverflowID

// noTTL keeps the kernel from caching names and attributes. A tiny TTL would not, because the
// kernel rounds it up to clock ticks of several milliseconds.
const noTTL = -1

// mount mounts the cluster and returns the mount point. It skips the test if FUSE is unavailable.
func mount(t testing.TB, c *client.Client, o Options) string {
	t.Helper()
	return mounted(t, c, o).point
}

// mounted is like mount, but returns the Mounted.
func mounted(t testing.TB, c *client.Client, o Options) *Mounted {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: mounts through the kernel")
	}

	testenv.NeedFUSE(t)
	if o.StagingDir == "" {
		o.StagingDir = t.TempDir()
	}
	if o.Log == nil {
		o.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}

	o.recoveryMemory = make([]byte, 8<<20) // so that every test checks the recovery records
	point := t.TempDir()
	m, err := Mount(c, point, o)
	if errors.Is(err, syscall.EPERM) {
		testenv.Missing(t, "mounting is not permitted: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	if os.Getenv("FOREBAY_TEST_LEASES") == "all" {
		// Cache leases normally require a supervisor, so they are opt-in here.
		m.startLeases(false)
	}
	t.Cleanup(func() {
		if err := m.Unmount(); err != nil {
			t.Error(err)
			_ = syscall.Unmount(point, syscall.MNT_DETACH) // a failed test may leave files open
			return
		}
		m.Wait()
		checkRecords(t, m)
	})
	return m
}

// shellIn returns a shell command that runs in dir. The shell changes directory itself, because
// exec.Cmd.Dir can deadlock the mount; see Mount.
func shellIn(ctx context.Context, dir, line string) *exec.Cmd {
	return exec.CommandContext(ctx, "/bin/sh", "-c", "cd \"$0\" || exit\n"+line, dir)
}

// withoutPacking configures a cluster in which files of any size can use passthrough.
var withoutPacking = processes.UpConfig{Masters: 1, NoPacking: true}

// clusterFor is like cluster, but packs no files if o asks for passthrough of small ones.
func clusterFor(t testing.TB, o Options) *client.Client {
	t.Helper()
	c, _ := clusterWith(t, processes.UpConfig{Masters: 1, NoPacking: o.PassthroughMinBytes > 0}, 1)
	return c[0]
}

func (f *testFS) infoOf(n *inode.Node) (info content.Info) {
	f.Files.Of(n).Inspect(func(i content.Info) { info = i })
	return info
}

// openRW opens a file for reading and writing until the test ends.
func openRW(t *testing.T, path string, flags int) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR|flags, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// writeString writes at the file's current offset.
func writeString(t *testing.T, f *os.File, text string) {
	t.Helper()
	_, err := f.WriteString(text)
	ok(t, err)
}

// checkContent fails the test unless the file holds want.
func checkContent(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s holds %q: %v; want %q", filepath.Base(path), got, err, want)
	}
}

// wantErr fails the test unless err is want.
func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func openFile(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// patterned returns size bytes that repeat a 16-byte tag made of the file and version numbers.
func patterned(file, version, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%07d/%07d;", file, version), size/16+1)[:size]
}

// dropPages evicts a file from the page cache.
func dropPages(t *testing.T, path string) {
	t.Helper()
	f, err := os.Open(path)
	ok(t, err)
	ok(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	ok(t, f.Close())
}

// unconnected returns a client for tests that never reach a cluster.
func unconnected(t testing.TB) *client.Client {
	c, err := hostclient.On(host.NewReal(), client.Config{Masters: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}
