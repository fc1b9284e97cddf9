//go:build e2e

package testcluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// requireFUSE skips the test if FUSE is not available.
func requireFUSE(t *testing.T) {
	t.Helper()
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		testenv.Missing(t, "FUSE is not available: %v", err)
	}
	_ = f.Close()
}

// daemonPID returns the PID of a mount's FUSE daemon.
func daemonPID(t *testing.T, mount *testcluster.Node) int {
	t.Helper()
	pid, err := mount.DaemonPID()
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// mountWorkload writes and reads files in a FUSE mount. Throughout, it keeps open a directory, a
// file for reading, and a log file with unflushed appends.
type mountWorkload struct {
	dir         *os.Root
	reader, log *os.File
	lines       bytes.Buffer // expected content of the log
	steps       atomic.Int64
}

func contentOf(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "file %08d ", i), 5000) }

func (s *mountWorkload) open(point string) (err error) {
	s.dir, err = os.OpenRoot(point)
	if err != nil {
		return err
	}

	if err := s.dir.WriteFile("held", contentOf(-1), 0o644); err != nil {
		return err
	}

	s.reader, err = s.dir.OpenFile("held", os.O_RDONLY|syscall.O_DIRECT, 0)
	if err != nil {
		// O_DIRECT sends every read to the daemon.
		return err
	}

	s.log, err = s.dir.OpenFile("log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	return err
}

func (s *mountWorkload) close() error {
	return errors.Join(s.log.Close(), s.reader.Close(), s.dir.Close())
}

func (s *mountWorkload) step(i int) error {
	if err := errors.Join(s.dir.WriteFile("new", contentOf(i), 0o644),
		s.dir.Rename("new", strconv.Itoa(i))); err != nil {
		return err
	}
	got := make([]byte, len(contentOf(-1)))
	if _, err := s.reader.ReadAt(got, 0); err != nil || !bytes.Equal(got, contentOf(-1)) {
		return fmt.Errorf("the open file has the wrong content: %w", err)
	}
	_, err := fmt.Fprintln(io.MultiWriter(s.log, &s.lines), i)
	return errors.Join(err, s.check(i/2))
}

func (s *mountWorkload) check(i int) error {
	got, err := s.dir.ReadFile(strconv.Itoa(i))
	if err == nil && !bytes.Equal(got, contentOf(i)) {
		return fmt.Errorf("file %d has the wrong content (%d bytes)", i, len(got))
	}
	return err
}

// requireRestartableFUSE skips the test if the kernel cannot keep a FUSE mount across a daemon
// restart.
func requireRestartableFUSE(t *testing.T) {
	t.Helper()
	requireFUSE(t)
	var major, minor int
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	if _, _ = fmt.Sscanf(string(release), "%d.%d", &major, &minor); major*100+minor < 609 {
		testenv.Missing(t, "requires Linux 6.9, have %s", release)
	}
}

// TestMountSurvives checks that no system call fails and no data is lost when the leader, a worker
// and the FUSE daemon are each killed twice during a workload.
func TestMountSurvives(t *testing.T) {
	requireRestartableFUSE(t)
	c, _ := start(t, 3, 2)
	ready(t, c)
	m, err := c.Mount(t.Context(), "mnt", "--restart")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Unmount)

	var s mountWorkload
	if err := s.open(m.Point()); err != nil {
		t.Fatal(err)
	}
	defer s.close()

	var stop atomic.Bool
	var program sync.WaitGroup
	end := func() { stop.Store(true); program.Wait() }
	defer end()

	program.Go(func() {
		for ; !stop.Load(); s.steps.Add(1) {
			if err := s.step(int(s.steps.Load())); err != nil {
				t.Errorf("%v; the mount's log:\n%s", err, m.Log(10))
				return
			}
		}
	})

	checkProgress := func(after string) {
		t.Helper()
		before := s.steps.Load()
		testenv.Eventually(t, "write files after "+after, func() error {
			if t.Failed() {
				t.Fatalf("the failure occurred after %s", after)
			}
			if n := s.steps.Load() - before; n < 10 {
				return fmt.Errorf("only %d files were written; the mount's log:\n%s", n, m.Log(10))
			}
			return nil
		})
	}

	checkProgress("the start")
	for range 2 {
		leader := c.Leader(t.Context())
		leader.Kill()
		checkProgress("the leader's death")
		restart(t, leader)
		if err := syscall.Kill(daemonPID(t, m), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}

		checkProgress("the mount's death")
		worker := c.Nodes("worker")[0]
		worker.Kill()
		checkProgress("a worker's death")
		restart(t, worker)
	}

	end()
	for i := range int(s.steps.Load()) {
		err = errors.Join(err, s.check(i))
	}

	if err := errors.Join(err, s.close()); err != nil {
		t.Error(err)
	}
	if got, err := connect(t, c).ReadFile(t.Context(), "/log"); err != nil || !bytes.Equal(got, s.lines.Bytes()) {
		t.Errorf("the log has %d bytes, which are not the %d that were written: %v", len(got), s.lines.Len(), err)
	}

	m.Stop()
	if mounts, err := os.ReadFile("/proc/self/mounts"); err != nil || bytes.Contains(mounts, []byte(m.Point())) {
		t.Errorf("it stays mounted: %v\n%s\n%s", err, mounts, m.Log(10))
	}
}

// TestMountCrashLoop checks that the supervisor remounts after repeated daemon crashes instead of
// blocking applications indefinitely.
func TestMountCrashLoop(t *testing.T) {
	requireRestartableFUSE(t)
	c, _ := start(t, 1, 1)
	ready(t, c)
	m, err := c.Mount(t.Context(), "mnt", "--restart")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Unmount)

	for mounts := 1; ; mounts++ {
		testenv.Eventually(t, "serve", func() error {
			if log := m.Log(100); strings.Count(log, "is mounted at") < mounts {
				return errors.New(log)
			}
			return nil
		})

		if err := os.WriteFile(filepath.Join(m.Point(), strconv.Itoa(mounts)), nil, 0o644); err != nil || mounts > 10 {
			t.Fatalf("process %d: %v\n%s", mounts, err, m.Log(100))
		}
		if strings.Contains(m.Log(100), "remounting") {
			return
		}
		if err := syscall.Kill(daemonPID(t, m), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
}

// TestMountHelper checks that the binary works as a mount(8) helper, returning once the mount
// serves and reporting errors to the caller.
func TestMountHelper(t *testing.T) {
	requireFUSE(t)
	c, dir := start(t, 1, 1)
	ready(t, c)
	helper, point := filepath.Join(dir, "mount.fuse.forebay"), filepath.Join(dir, "point")
	if err := errors.Join(os.Symlink(testenv.Forebay(t), helper), os.Mkdir(point, 0o755)); err != nil {
		t.Fatal(err)
	}

	mount := func(source, options string) (string, error) {
		out, err := exec.Command(helper, source, point, "-o",
			options+",staging_dir="+filepath.Join(dir, "staging")).CombinedOutput()
		return string(out), err
	}

	masters := strings.Join(c.Masters(), ",")
	if out, err := mount(masters+"/none", "rw"); err == nil || !strings.Contains(out, "/none") {
		t.Errorf("a directory that is not there: %v: %s", err, out)
	}
	if out, err := mount(masters+"/", "_netdev"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Cleanup(func() { _ = syscall.Unmount(point, syscall.MNT_DETACH) })

	if err := os.WriteFile(filepath.Join(point, "f"), []byte("x"), 0o644); err != nil {
		t.Error(err)
	}
	if got, err := connect(t, c).ReadFile(t.Context(), "/f"); err != nil || string(got) != "x" {
		t.Errorf("the cluster has %q: %v", got, err)
	}

	fstab := filepath.Join(dir, "fstab")
	if err := os.WriteFile(fstab, []byte(masters+"/ "+point+" fuse.forebay _netdev 0 0\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mount", "-a", "-T", fstab).CombinedOutput(); err != nil {
		t.Errorf("mount -a does not recognize the mount: %v: %s", err, out)
	}
	if out, err := mount(masters+"/", "rw"); err == nil || !strings.Contains(out, "umount") {
		t.Errorf("mounted twice: %v: %s", err, out)
	}
	if err := syscall.Unmount(point, 0); err != nil {
		t.Error(err)
	}
}

// TestBackgroundMount checks that "mount --background" returns once the mount serves requests, and
// that it reports a mount that fails to start.
func TestBackgroundMount(t *testing.T) {
	requireFUSE(t)
	testenv.NeedRoot(t)
	c, dir := start(t, 1, 1)
	point := t.TempDir()
	args := []string{"mount", point, "--background", "--staging-dir", t.TempDir()}
	if _, stderr, code := forebay(t, c, append(args, "--root", "/missing")...); code == 0 ||
		!strings.Contains(stderr, "/missing") {
		t.Errorf("mounting a missing directory: exit code %d: %s", code, stderr)
	}
	if _, stderr, code := forebay(t, c, args...); code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	defer syscall.Unmount(point, syscall.MNT_DETACH) // The supervisor then exits.

	if err := os.WriteFile(filepath.Join(point, "f"), []byte("hello"), 0o644); err != nil {
		t.Fatal(err)
	}

	testenv.Eventually(t, "the file reaches the under store", func() error {
		_, err := os.Stat(filepath.Join(dir, "under", "f"))
		return err
	})
}
