//go:build e2e

package testcluster_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// These tests run real processes on full and read-only disks.

// mountTmpfs mounts a small tmpfs on dir, or skips the test if that is not permitted.
func mountTmpfs(t *testing.T, dir string, megabytes int) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}

	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%dm", megabytes)); err != nil {
		testenv.Missing(t, "a full disk needs the right to mount a small file system: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
}

// TestFullDiskOfAWorker checks that a write to a full disk fails with the reason and that
// acknowledged files survive.
func TestFullDiskOfAWorker(t *testing.T) {
	dir := t.TempDir()
	tiers := filepath.Join(dir, "tiers")
	mountTmpfs(t, tiers, 24)
	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		t.Fatal(err)
	}

	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "1GiB", RootURI: under, TierDir: tiers,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ready(t, c)
	cl := connect(t, c)
	ctx := context.Background()
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<18) // 4 MiB
	acked := 0
	for i := range 12 {
		err = cl.WriteFile(ctx, fmt.Sprintf("/f%d", i), data, client.WithWriteType(dfs.WriteMustCache))
		if err != nil {
			break
		}
		acked++
	}

	if err == nil {
		t.Fatal("48 MiB fit on a disk of 24 MiB")
	}
	if k := dfs.KindOf(err); k != dfs.NoSpace {
		t.Errorf("a full disk: %v", err)
	}

	for i := range acked {
		if got, err := cl.ReadFile(ctx, fmt.Sprintf("/f%d", i)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("acknowledged file %d: %d bytes, %v", i, len(got), err)
		}
	}

	for i := range acked {
		if err := cl.Remove(ctx, fmt.Sprintf("/f%d", i), client.RemoveOptions{}); err != nil {
			t.Error(err)
		}
	}

	testenv.Eventually(t, "write after freeing space", func() error {
		return cl.WriteFile(ctx, "/again", data, client.WithWriteType(dfs.WriteMustCache), client.WithOverwrite())
	})
	noPanics(t, c)
}

// TestFullDiskOfAMaster checks that a master with a full disk rejects mutations with the reason,
// recovers once there is space, and loses nothing that it acknowledged.
func TestFullDiskOfAMaster(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "disk")
	mountTmpfs(t, dir, 200)
	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "16MiB",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ready(t, c)
	cl := connect(t, c)
	ctx := context.Background()
	mkdir := func(i int) error {
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		// Long names fill the journal faster.
		return cl.Mkdir(short, fmt.Sprintf("/%06d-%s", i, strings.Repeat("n", 200)))
	}

	if err := cl.Mkdir(ctx, "/removable"); err != nil {
		t.Fatal(err)
	}

	ballast := filepath.Join(dir, "ballast")
	f, err := os.Create(ballast)
	if err != nil {
		t.Fatal(err)
	}

	chunk := make([]byte, 1<<20)
	for {
		if _, err := f.Write(chunk); err != nil {
			break
		}
	}

	_ = f.Close()
	acked, refused := []int{}, 0
	var refusal error

	// Mutations succeed until the master has noticed, because the journal preallocates space.
	for i := 0; i < 400_000 && refused < 1; i += 2000 {
		g := host.NewGroup(host.NewReal(), 0)
		errs := make([]error, 2000)
		for j := range errs {
			_ = g.Go(ctx, "mkdir", func() error { errs[j] = mkdir(i + j); return nil })
		}

		_ = g.Wait(ctx)
		failed := false
		for j, err := range errs {
			if err == nil {
				acked = append(acked, i+j)
			} else {
				failed, refusal = true, err
			}
		}

		if failed {
			refused++
		}
		if !c.Nodes("master")[0].Running() {
			break
		}
	}

	if refusal == nil && c.Nodes("master")[0].Running() {
		t.Fatal("the disk is full and every change is acknowledged")
	}

	t.Logf("%d acknowledged; then: %.400v; the master runs: %v", len(acked), refusal, c.Nodes("master")[0].Running())
	if refusal != nil && !strings.Contains(refusal.Error(), "no space") {
		t.Errorf("the error does not give the reason: %v", refusal)
	}

	// The master still leads, and has room in its journal for removals.
	if err := cl.Remove(ctx, "/removable", client.RemoveOptions{}); err != nil {
		t.Errorf("a removal on the full disk: %v", err)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}

	if n := c.Nodes("master")[0]; !n.Running() {
		t.Errorf("the master ended on a full disk:\n%s", n.Log(15))
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}

	deadline := time.Now().Add(60 * time.Second)
	for i := 1_000_000; mkdir(i) != nil; i++ {
		if time.Now().After(deadline) {
			t.Fatalf("mutations still fail after freeing space:\n%s", c.Nodes("master")[0].Log(10))
		}
		time.Sleep(100 * time.Millisecond)
	}

	names := map[string]bool{}
	for s, err := range cl.List(ctx, "/") {
		if err != nil {
			t.Fatal(err)
		}
		names[s.Name] = true
	}

	for _, i := range acked {
		if !names[fmt.Sprintf("%06d-%s", i, strings.Repeat("n", 200))] {
			t.Fatalf("acknowledged directory %d is lost", i)
		}
	}
	noPanics(t, c)
}

// TestFullDisksOfAllMasters checks that masters whose disks are full refuse new files at once, go
// on reading and removing beyond the end of a log segment and across a restart, and recover.
func TestFullDisksOfAllMasters(t *testing.T) {
	dir, under := t.TempDir(), t.TempDir()
	disks := []string{filepath.Join(dir, "m1"), filepath.Join(dir, "m2"), filepath.Join(dir, "m3")}
	for _, disk := range disks {
		mountTmpfs(t, disk, 160)
	}

	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 3, Workers: 1, Capacity: "16MiB", RootURI: under,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ready(t, c)
	cl := connect(t, c)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()

	for _, name := range []string{"/kept", "/first", "/second"} {
		if err := cl.WriteFile(ctx, name, []byte("data")); err != nil {
			t.Fatal(err)
		}
	}

	for _, disk := range disks {
		fillDisk(t, disk)
	}

	made := 0
	testenv.Eventually(t, "a refusal", func() error {
		made++
		short, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()

		err := cl.Mkdir(short, fmt.Sprint("/dir", made))
		if dfs.IsKind(err, dfs.DeadlineExceeded) {
			t.Fatalf("the refusal is retried: %v", err)
		}
		if !dfs.IsKind(err, dfs.NoSpace) {
			return fmt.Errorf("mkdir: %w", err)
		}
		return nil
	})

	// Reads write to the journal too, because they load metadata. Links fill it quickly.
	target := strings.Repeat("t", 4000)
	loaded := 0
	for err = nil; err == nil; loaded++ {
		name := fmt.Sprint("links", loaded)
		if err := os.Mkdir(filepath.Join(under, name), 0o755); err != nil || loaded > 1000 {
			t.Fatalf("after %d directories: %v", loaded, err)
		}
		for i := range 100 {
			if err := os.Symlink(target, filepath.Join(under, name, fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
		}

		for _, err = range cl.List(ctx, "/"+name, client.WithSyncInterval(0)) {
			if err != nil {
				break
			}
		}
	}

	if !dfs.IsKind(err, dfs.NoSpace) || loaded*100*len(target) < 64<<20 {
		t.Fatalf("after loading %d directories: %v", loaded, err)
	}

	check := func(removable string) {
		t.Helper()
		if got, err := cl.ReadFile(ctx, "/kept"); err != nil || string(got) != "data" {
			t.Fatalf("a read on full disks: %q, %v", got, err)
		}
		if err := cl.Remove(ctx, removable, client.RemoveOptions{}); err != nil {
			t.Fatalf("a removal on full disks: %v", err)
		}
	}

	check("/first")
	for _, n := range c.Nodes("master") {
		n.Kill()
	}
	for _, n := range c.Nodes("master") {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	check("/second")

	for _, disk := range disks {
		if err := syscall.Mount("", disk, "", syscall.MS_REMOUNT, "size=400m"); err != nil {
			t.Fatal(err)
		}
	}
	testenv.Eventually(t, "a change after the disks got space", func() error { return cl.Mkdir(ctx, "/after") })
	noPanics(t, c)
}

// readOnly remounts a file system read-only.
func readOnly(t *testing.T, dir string) {
	t.Helper()
	if err := syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatalf("make %s read-only (something has a file open for writing?): %v", dir, err)
	}
}

// writable undoes readOnly.
func writable(t *testing.T, dir string) {
	t.Helper()
	if err := syscall.Mount("", dir, "", syscall.MS_REMOUNT, ""); err != nil {
		t.Fatal(err)
	}
}

// mountImage mounts an ext4 image on dir. fail aborts the file system, as the kernel does after
// disk errors, and repair runs fsck and mounts it again.
func mountImage(t *testing.T, dir string, megabytes int) (fail, repair func()) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "image")

	command := func(name string, args ...string) error {
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s %v: %w: %s", name, args, err, out)
		}
		return nil
	}

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	must(os.MkdirAll(dir, 0o755))
	must(os.WriteFile(file, nil, 0o600))
	must(os.Truncate(file, int64(megabytes)<<20))
	err := command("mkfs.ext4", "-q", file)
	if err == nil {
		err = command("mount", "-o", "loop", file, dir)
	}
	if err != nil {
		testenv.Missing(t, "a failing disk needs ext4, loop devices and the right to mount: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })

	fail = func() { must(command("mount", "-o", "remount,abort", dir)) }
	repair = func() {
		must(command("umount", dir))
		_ = command("e2fsck", "-p", file) // It exits nonzero after a repair.
		must(command("mount", "-o", "loop", file, dir))
	}
	return fail, repair
}

// TestReadOnlyDiskOfAWorker checks that a worker whose disk turns read-only still serves cached and
// uncached files, rejects writes with the reason, and accepts them after a repair.
func TestReadOnlyDiskOfAWorker(t *testing.T) {
	dir := t.TempDir()
	tiers, under := filepath.Join(dir, "tiers"), filepath.Join(dir, "under")
	fail, repair := mountImage(t, tiers, 96)
	if err := os.Mkdir(under, 0o755); err != nil {
		t.Fatal(err)
	}

	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<17) // 2 MiB
	if err := os.WriteFile(filepath.Join(under, "cold"), data, 0o644); err != nil {
		t.Fatal(err)
	}

	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "48MiB", RootURI: under, TierDir: tiers,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ready(t, c)
	cl := connect(t, c)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	if err := cl.WriteFile(ctx, "/warm", data, client.WithWriteType(dfs.WriteMustCache)); err != nil {
		t.Fatal(err)
	}

	fail()
	err = cl.WriteFile(ctx, "/refused", data, client.WithWriteType(dfs.WriteMustCache))
	if err == nil {
		t.Fatal("a write to a read-only disk was acknowledged")
	}
	if !strings.Contains(err.Error(), "read-only") {
		t.Errorf("the error does not give the reason: %v", err)
	}

	for _, p := range []dfs.Path{"/warm", "/cold"} {
		if got, err := cl.ReadFile(ctx, string(p)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %s with a read-only cache: %d bytes, %v", p, len(got), err)
		}
	}

	noPanics(t, c)
	worker := c.Nodes("worker")[0]
	worker.Kill()
	repair()
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}

	testenv.Eventually(t, "write to the repaired disk", func() error {
		return cl.WriteFile(ctx, "/again", data, client.WithWriteType(dfs.WriteMustCache), client.WithOverwrite())
	})
	noPanics(t, c)
}

// TestReadOnlyDiskOfAMaster checks that a master whose disk turns read-only rejects mutations with
// the reason, and has all acknowledged data after a repair.
func TestReadOnlyDiskOfAMaster(t *testing.T) {
	dir := t.TempDir()
	disk := filepath.Join(dir, "m1")
	fail, repair := mountImage(t, disk, 256)
	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "16MiB",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ready(t, c)
	cl := connect(t, c)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	mkdir := func(i int) error {
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return cl.Mkdir(short, fmt.Sprintf("/d%d", i))
	}

	for i := range 50 {
		if err := mkdir(i); err != nil {
			t.Fatal(err)
		}
	}

	fail()
	master := c.Nodes("master")[0]
	if err := mkdir(50); err == nil {
		t.Error("a change on a read-only disk was acknowledged")
	} else if output := err.Error() + master.Log(20); !strings.Contains(output, "read-only") {
		t.Errorf("neither the error nor the log gives the reason: %v\n%s", err, master.Log(20))
	}

	short, cancelStat := context.WithTimeout(ctx, 3*time.Second)
	defer cancelStat()

	if _, err := cl.Stat(short, "/d7"); err != nil && !strings.Contains(err.Error(), "read-only") {
		t.Errorf("the only master stepped down without giving the reason: %v", err)
	}

	noPanics(t, c)
	master.Kill()
	repair()
	if err := master.Start(); err != nil {
		t.Fatal(err)
	}

	ready(t, c)
	for i := range 50 {
		if _, err := cl.Stat(ctx, fmt.Sprintf("/d%d", i)); err != nil {
			t.Errorf("acknowledged directory %d: %v", i, err)
		}
	}

	testenv.Eventually(t, "change on the repaired disk", func() error { return mkdir(60) })
	noPanics(t, c)
}

// startExpectingFailure runs a node that must exit with an error, and returns its output.
func startExpectingFailure(t *testing.T, role, config string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, testenv.Forebay(t), role, "--config", config)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "XDG_STATE_HOME="+filepath.Join(filepath.Dir(config), "home")) // as in Node.Start
	out, err := cmd.CombinedOutput()
	if err == nil || ctx.Err() != nil {
		t.Fatalf("the %s started, or hangs: %v\n%s", role, err, out)
	}
	return string(out)
}

// TestReadOnlyDiskAtStart checks that a node on a read-only disk exits with the reason, and starts
// with all its data once the disk is writable.
func TestReadOnlyDiskAtStart(t *testing.T) {
	for _, role := range []string{"master", "worker"} {
		t.Run(role, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "disk")
			mountTmpfs(t, dir, 200)
			c, err := testcluster.Start(testcluster.Config{
				Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 1, Capacity: "16MiB",
			})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()

			ready(t, c)
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
			defer cancel()

			if err := connect(t, c).Mkdir(ctx, "/kept"); err != nil {
				t.Fatal(err)
			}

			for _, n := range append(c.Nodes("master"), c.Nodes("worker")...) {
				n.Kill()
			}

			readOnly(t, dir)
			n := c.Nodes(role)[0]

			// Capture the output directly, because the node's usual log file is on the read-only
			// disk.
			out := startExpectingFailure(t, role, filepath.Join(dir, n.Name+".yaml"))
			if !strings.Contains(out, "read-only") || !strings.Contains(out, dir) {
				t.Errorf("a %s on a read-only disk says:\n%s", role, out)
			}

			writable(t, dir)
			for _, n := range append(c.Nodes("master"), c.Nodes("worker")...) {
				if err := n.Start(); err != nil {
					t.Fatal(err)
				}
			}

			ready(t, c)
			if _, err := connect(t, c).Stat(ctx, "/kept"); err != nil {
				t.Errorf("what was acknowledged before: %v", err)
			}
			noPanics(t, c)
		})
	}
}
