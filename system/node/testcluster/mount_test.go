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
)

// mountable skips the test where the machine has no FUSE.
func mountable(t *testing.T) {
	t.Helper()
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("this machine lets nobody mount: %v", err)
	}
	_ = f.Close()
}

// servant is the process that serves a mount on behalf of the command.
func servant(t *testing.T, mount *testcluster.Node) int {
	t.Helper()
	pid, err := mount.Servant()
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// survivor is a program that writes and reads files, and keeps a directory, a file to read and an unsent log open all the time.
type survivor struct {
	dir         *os.Root
	reader, log *os.File
	lines       bytes.Buffer // what the log must have
	turns       atomic.Int64
}

func contentOf(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "file %08d ", i), 5000) }

func (s *survivor) open(point string) (err error) {
	if s.dir, err = os.OpenRoot(point); err != nil {
		return err
	}
	if err := s.dir.WriteFile("held", contentOf(-1), 0o644); err != nil {
		return err
	}
	if s.reader, err = s.dir.OpenFile("held", os.O_RDONLY|syscall.O_DIRECT, 0); err != nil { // each read is the mount's
		return err
	}
	s.log, err = s.dir.OpenFile("log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	return err
}

func (s *survivor) close() error { return errors.Join(s.log.Close(), s.reader.Close(), s.dir.Close()) }

func (s *survivor) turn(i int) error {
	if err := errors.Join(s.dir.WriteFile("new", contentOf(i), 0o644), s.dir.Rename("new", strconv.Itoa(i))); err != nil {
		return err
	}
	got := make([]byte, len(contentOf(-1)))
	if _, err := s.reader.ReadAt(got, 0); err != nil || !bytes.Equal(got, contentOf(-1)) {
		return fmt.Errorf("the file that is open has other bytes: %w", err)
	}
	_, err := fmt.Fprintln(io.MultiWriter(s.log, &s.lines), i)
	return errors.Join(err, s.check(i/2))
}

func (s *survivor) check(i int) error {
	got, err := s.dir.ReadFile(strconv.Itoa(i))
	if err == nil && !bytes.Equal(got, contentOf(i)) {
		return fmt.Errorf("file %d has %d other bytes", i, len(got))
	}
	return err
}

// resumable skips the test where a mount ends with its process.
func resumable(t *testing.T) {
	t.Helper()
	mountable(t)
	var major, minor int
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	if _, _ = fmt.Sscanf(string(release), "%d.%d", &major, &minor); major*100+minor < 609 {
		t.Skipf("it takes Linux 6.9, and this is %s", release)
	}
}

// TestMountSurvives: while a program works through a mount, the leading master, a worker and the mount's own process are killed, twice each.
// No call fails, and every file has its bytes.
func TestMountSurvives(t *testing.T) {
	resumable(t)
	c, _ := start(t, 3, 2)
	ready(t, c)
	m, err := c.Mount(t.Context(), "mnt", "--restart")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Unmount)
	var s survivor
	if err := s.open(m.Point()); err != nil {
		t.Fatal(err)
	}
	defer s.close()
	var stop atomic.Bool
	var program sync.WaitGroup
	end := func() { stop.Store(true); program.Wait() }
	defer end()
	program.Go(func() {
		for ; !stop.Load(); s.turns.Add(1) {
			if err := s.turn(int(s.turns.Load())); err != nil {
				t.Errorf("%v; the mount says:\n%s", err, m.Log(10))
				return
			}
		}
	})
	goesOn := func(after string) {
		t.Helper()
		before := s.turns.Load()
		eventually(t, "write files after "+after, func() error {
			if t.Failed() {
				t.Fatalf("that was after %s", after)
			}
			if n := s.turns.Load() - before; n < 10 {
				return fmt.Errorf("%d files are written; the mount says:\n%s", n, m.Log(10))
			}
			return nil
		})
	}
	goesOn("the start")
	for range 2 {
		leader := c.Leader(t.Context())
		leader.Kill()
		goesOn("the leader's death")
		restart(t, leader)
		if err := syscall.Kill(servant(t, m), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		goesOn("the mount's death")
		worker := c.Nodes("worker")[0]
		worker.Kill()
		goesOn("a worker's death")
		restart(t, worker)
	}
	end()
	for i := range int(s.turns.Load()) {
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

// TestMountGivesUp: when one process after the other dies, programs are not kept waiting for ever: the mount is made anew.
func TestMountGivesUp(t *testing.T) {
	resumable(t)
	c, _ := start(t, 1, 1)
	ready(t, c)
	m, err := c.Mount(t.Context(), "mnt", "--restart")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Unmount)
	for mounts := 1; ; mounts++ {
		eventually(t, "serve", func() error {
			if log := m.Log(100); strings.Count(log, "is mounted at") < mounts {
				return errors.New(log)
			}
			return nil
		})
		if err := os.WriteFile(filepath.Join(m.Point(), strconv.Itoa(mounts)), nil, 0o644); err != nil || mounts > 10 {
			t.Fatalf("process %d: %v\n%s", mounts, err, m.Log(100))
		}
		if strings.Contains(m.Log(100), "it is mounted again") {
			return
		}
		if err := syscall.Kill(servant(t, m), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
}

// TestMountHelper: mount(8) finds the program by its name. It returns when the mount serves, and what went wrong is told to whoever asked.
func TestMountHelper(t *testing.T) {
	mountable(t)
	c, dir := start(t, 1, 1)
	ready(t, c)
	helper, point := filepath.Join(dir, "mount.fuse.forebay"), filepath.Join(dir, "point")
	if err := errors.Join(os.Symlink(binary, helper), os.Mkdir(point, 0o755)); err != nil {
		t.Fatal(err)
	}
	mount := func(source, options string) (string, error) {
		out, err := exec.Command(helper, source, point, "-o", options+",staging_dir="+filepath.Join(dir, "staging")).CombinedOutput()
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
	if out, err := mount(masters+"/", "rw"); err == nil || !strings.Contains(out, "umount") {
		t.Errorf("mounted twice: %v: %s", err, out)
	}
	if err := syscall.Unmount(point, 0); err != nil {
		t.Error(err)
	}
}
