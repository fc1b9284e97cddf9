//go:build e2e

package fuse

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// twoMounts returns two clients and the paths of one file on their mounts.
func twoMounts(t *testing.T) (c []*client.Client, a, b string) {
	t.Helper()
	c, _ = clusterOf(t, 1, 2)
	a, b = filepath.Join(mount(t, c[0], Options{}), "f"), filepath.Join(mount(t, c[1], Options{}), "f")
	writeFile(t, a, "0")
	return c, a, b
}

func setLock(f *os.File, command int, kind int16, start, length int64) error {
	return unix.FcntlFlock(f.Fd(), command, &unix.Flock_t{Type: kind, Start: start, Len: length})
}

// TestLocksOfTwoMounts checks that flock and fcntl locks exclude across mounts, that waiters are
// woken, and that close releases locks.
func TestLocksOfTwoMounts(t *testing.T) {
	_, a, b := twoMounts(t)
	fa, fb := openFile(t, a), openFile(t, b)

	wantErr(t, "flock", unix.Flock(int(fa.Fd()), unix.LOCK_EX), nil)
	wantErr(t, "flock of the other mount", unix.Flock(int(fb.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EAGAIN)
	wantErr(t, "fcntl, which is another kind", setLock(fb, unix.F_SETLK, unix.F_WRLCK, 0, 10), nil)
	wantErr(t, "fcntl of the same bytes", setLock(fa, unix.F_SETLK, unix.F_RDLCK, 9, 1), unix.EAGAIN)
	wantErr(t, "fcntl write lock on other bytes", setLock(fa, unix.F_SETLK, unix.F_WRLCK, 10, 0), unix.EAGAIN)
	wantErr(t, "fcntl read lock on other bytes", setLock(fa, unix.F_SETLK, unix.F_RDLCK, 10, 0), nil)
	holder := unix.Flock_t{Type: unix.F_RDLCK}
	if err := unix.FcntlFlock(fa.Fd(), unix.F_GETLK, &holder); err != nil || holder.Type != unix.F_WRLCK ||
		holder.Start != 0 || holder.Len != 10 || int(holder.Pid) != os.Getpid() {
		t.Errorf("F_GETLK: %+v, %v", holder, err)
	}

	wantErr(t, "flock, shared now", unix.Flock(int(fa.Fd()), unix.LOCK_SH), nil)
	wantErr(t, "flock, shared by both", unix.Flock(int(fb.Fd()), unix.LOCK_SH|unix.LOCK_NB), nil)

	for what, wait := range map[string]struct{ wait, free func() error }{
		"flock": {func() error { return unix.Flock(int(fb.Fd()), unix.LOCK_EX) }, func() error {
			return unix.Flock(int(fa.Fd()), unix.LOCK_UN)
		}},
		"fcntl": {func() error { return setLock(fb, unix.F_SETLKW, unix.F_WRLCK, 5, 10) }, func() error {
			return setLock(fa, unix.F_SETLK, unix.F_UNLCK, 10, 0)
		}},
	} {
		got := make(chan error, 1)
		go func() { got <- wait.wait() }()

		select {
		case err := <-got:
			t.Errorf("%s does not wait: %v", what, err)
			continue
		case <-time.After(50 * time.Millisecond):
		}

		freed := time.Now()
		wantErr(t, what+" is freed", wait.free(), nil)

		select {
		case err := <-got:
			wantErr(t, what+" that waited", err, nil)
			t.Logf("%s came %v after it was free", what, time.Since(freed))
		case <-time.After(10 * time.Second):
			t.Fatalf("%s waits for ever", what)
		}
	}

	ok(t, fb.Close())
	wantErr(t, "flock after the other's close", unix.Flock(int(fa.Fd()), unix.LOCK_EX), nil)
	wantErr(t, "fcntl after the other's close", setLock(fa, unix.F_SETLK, unix.F_WRLCK, 0, 0), nil)
}

// TestLockedCounter checks that no increment is lost when two mounts update an open file under
// flock.
func TestLockedCounter(t *testing.T) {
	_, a, b := twoMounts(t)
	const each = 30
	var all sync.WaitGroup
	for _, path := range []string{a, b, a, b} {
		f := openFile(t, path)
		all.Go(func() {
			for range each {
				text := make([]byte, 10)
				err := unix.Flock(int(f.Fd()), unix.LOCK_EX)
				n, _ := f.ReadAt(text, 0)
				count, failed := strconv.Atoi(string(text[:n]))
				_, wrote := f.WriteAt([]byte(strconv.Itoa(count+1)), 0)
				if err := errors.Join(err, failed, wrote, unix.Flock(int(f.Fd()), unix.LOCK_UN)); err != nil {
					t.Error(err)
				}
			}
		})
	}

	all.Wait()
	f := openFile(t, a)
	ok(t, unix.Flock(int(f.Fd()), unix.LOCK_SH))
	text := make([]byte, 10)
	if n, _ := f.ReadAt(text, 0); string(text[:n]) != strconv.Itoa(4*each) {
		t.Errorf("after %d changes it holds %s", 4*each, text[:n])
	}
}

// TestByteRangeLocks checks that no update is lost when two mounts write separate ranges under
// fcntl locks.
func TestByteRangeLocks(t *testing.T) {
	_, a, b := twoMounts(t)
	writeFile(t, a, "........")

	const each = 20
	var all sync.WaitGroup
	for i, path := range []string{a, b, a, b} {
		f := openFile(t, path)
		all.Go(func() {
			at, got := int64(2*i), make([]byte, 1)
			for n := range each {
				err := setLock(f, unix.F_OFD_SETLKW, unix.F_WRLCK, at, 2)
				_, read := f.ReadAt(got, at)
				if want := byte('a' + n - 1); n > 0 && got[0] != want {
					t.Errorf("range %d holds %q, want %q", i, got, want)
				}
				_, wrote := f.WriteAt([]byte{byte('a' + n)}, at)
				if err := errors.Join(err, read, wrote, setLock(f, unix.F_OFD_SETLK, unix.F_UNLCK, at, 2)); err != nil {
					t.Error(err)
				}
			}
		})
	}

	all.Wait()
	f := openFile(t, a)
	ok(t, setLock(f, unix.F_OFD_SETLKW, unix.F_RDLCK, 0, 0))
	got := make([]byte, 8)
	if _, err := f.ReadAt(got, 0); string(got) != "t.t.t.t." {
		t.Errorf("in the end it holds %q: %v", got, err)
	}
}

// TestUncontendedLocksAreLocal checks that only a mount's first lock of a file needs an RPC, and
// that another mount can still lock the file afterwards.
func TestUncontendedLocksAreLocal(t *testing.T) {
	c, a, b := twoMounts(t)
	one, two := openFile(t, a), openFile(t, a)
	asked := c[0].Stats().LockRequests

	for i := range 500 {
		ok(t, setLock(one, unix.F_SETLK, unix.F_RDLCK, 1<<30, 1))
		ok(t, setLock(one, unix.F_SETLK, unix.F_WRLCK, 1<<30+1, 510))
		ok(t, setLock(one, unix.F_SETLK, unix.F_UNLCK, 0, 0))
		ok(t, unix.Flock(int(two.Fd()), unix.LOCK_EX))
		if i%50 == 0 { // a refused lock takes a few milliseconds
			wantErr(t, "flock through another descriptor",
				unix.Flock(int(one.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EAGAIN)
		}

		ok(t, unix.Flock(int(two.Fd()), unix.LOCK_UN))
		if t.Failed() {
			return
		}
	}

	if got := c[0].Stats().LockRequests - asked; got != 1 {
		t.Errorf("%d lock RPCs were sent", got)
	}

	other := openFile(t, b)
	_, err := one.WriteAt([]byte("1"), 0) // not flushed
	ok(t, err)

	// Locking through the second mount makes the first mount give up its right to grant the file's
	// locks locally.
	ok(t, unix.Flock(int(other.Fd()), unix.LOCK_EX|unix.LOCK_NB))
	text := make([]byte, 5)
	if n, _ := other.ReadAt(text, 0); string(text[:n]) != "1" {
		t.Errorf("the new lock holder reads %q", text[:n])
	}
	wantErr(t, "flock of the first mount", unix.Flock(int(one.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EAGAIN)
}

// TestLocksOfUnlinkedFiles checks that locks work on a file that has been removed.
func TestLocksOfUnlinkedFiles(t *testing.T) {
	_, a, _ := twoMounts(t)
	one, two := openFile(t, a), openFile(t, a)
	ok(t, unix.Flock(int(one.Fd()), unix.LOCK_SH))
	ok(t, os.Remove(a))
	ok(t, unix.Flock(int(one.Fd()), unix.LOCK_EX))
	wantErr(t, "another descriptor", unix.Flock(int(two.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EAGAIN)
	ok(t, unix.Flock(int(one.Fd()), unix.LOCK_UN))
	ok(t, unix.Flock(int(two.Fd()), unix.LOCK_EX|unix.LOCK_NB))
}

// lockHelper is the environment variable that turns the test binary into a helper process. The
// helper waits for a lock on the file that the variable names, and prints its progress.
const lockHelper = "FOREBAY_TEST_LOCKS"

func init() {
	path := os.Getenv(lockHelper)
	if path == "" {
		return
	}

	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		panic(err)
	}

	_, _ = os.Stdout.WriteString("waits\n")
	if err := setLock(f, unix.F_SETLKW, unix.F_WRLCK, 0, 0); err != nil {
		panic(err)
	}

	_, _ = os.Stdout.WriteString("got it\n")
	time.Sleep(time.Hour) // until it is killed; without cgo, the runtime ends a process that blocks forever
	_ = f.Close()
	os.Exit(1)
}

// TestKilledWhileWaiting checks that a process can be killed while it waits for a lock, and that a
// killed holder's lock is released.
func TestKilledWhileWaiting(t *testing.T) {
	_, a, b := twoMounts(t)
	f := openFile(t, a)
	ok(t, setLock(f, unix.F_SETLK, unix.F_WRLCK, 0, 0))

	start := func(path string) (*exec.Cmd, func() string) {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), lockHelper+"="+path)
		out, err := cmd.StdoutPipe()
		ok(t, err)
		ok(t, cmd.Start())
		return cmd, func() string {
			line := make([]byte, 20)
			n, _ := out.Read(line)
			return strings.TrimSpace(string(line[:n]))
		}
	}

	for _, path := range []string{a, b} {
		waits, readLine := start(path)
		if got := readLine(); got != "waits" {
			t.Fatalf("it holds %q", got)
		}

		time.Sleep(100 * time.Millisecond) // Give the helper time to block in fcntl.
		ok(t, waits.Process.Kill())
		ended := make(chan error, 1)
		go func() { ended <- waits.Wait() }()

		select {
		case <-ended:
		case <-time.After(10 * time.Second):
			t.Fatal("a program that waits for a lock cannot be killed")
		}
	}

	ok(t, setLock(f, unix.F_SETLK, unix.F_UNLCK, 0, 0))
	holder, readLine := start(b)
	if got := readLine() + readLine(); !strings.Contains(got, "got it") {
		t.Fatalf("it holds %q", got)
	}

	wantErr(t, "a lock of a program on the other mount", setLock(f, unix.F_SETLK, unix.F_WRLCK, 0, 0), unix.EAGAIN)
	ok(t, holder.Process.Kill())
	_ = holder.Wait()
	ok(t, setLock(f, unix.F_SETLKW, unix.F_WRLCK, 0, 0))
}

// TestDeadlock checks that when two lock owners wait for each other, the later request gets EDEADLK
// and the earlier one then succeeds.
func TestDeadlock(t *testing.T) {
	_, a, _ := twoMounts(t)
	one, two := openFile(t, a), openFile(t, a)
	lock := func(f *os.File, command int, start int64) error { return setLock(f, command, unix.F_WRLCK, start, 1) }
	ok(t, lock(one, unix.F_OFD_SETLK, 0))
	ok(t, lock(two, unix.F_OFD_SETLK, 1))

	type outcome struct {
		of  *os.File
		err error
	}
	got := make(chan outcome, 2)
	for start, f := range []*os.File{two, one} {
		go func() { got <- outcome{f, lock(f, unix.F_OFD_SETLKW, int64(start))} }()
	}

	later := <-got
	wantErr(t, "the request that completes the cycle", later.err, unix.EDEADLK)
	ok(t, later.of.Close())
	ok(t, (<-got).err)
}

// A partition has two mounts of a cluster with a short session timeout, of which the one at here
// can be cut off from the master.
type partition struct {
	link        proxy
	c           *client.Client // that of here
	here, there string
	staging     string // that of here
}

const shortSession = 2 * time.Second

func newPartition(t *testing.T) *partition {
	cluster, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: t.TempDir(), Masters: 1, Workers: 1, Capacity: "256MiB", RootURI: t.TempDir(),
		MasterArgs: []string{"--set", "master.session.timeout=" + shortSession.String()},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ok(t, cluster.Close()) })
	ok(t, cluster.Ready(t.Context()))

	connect := func(address string) *client.Client {
		c, err := cluster.Client(func(cfg *hostclient.Config) {
			cfg.Masters = []string{address}
			cfg.KeepAlive = shortSession / 8
			cfg.MetadataCache = true
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}

	p := &partition{staging: t.TempDir()}
	p.c = connect(p.link.to(t, cluster.Masters()[0]))
	p.here = mount(t, p.c, Options{StagingDir: p.staging})
	p.there = mount(t, connect(cluster.Masters()[0]), Options{})
	return p
}

// cutOff calls meanwhile while the mount at here is cut off, and its sessions have expired.
func (p *partition) cutOff(meanwhile func()) {
	p.link.Lock()
	defer p.link.Unlock()
	time.Sleep(2 * shortSession)
	meanwhile()
}

// lockThere locks a file on the other mount, writes text if there is any, and closes the file.
func (p *partition) lockThere(t *testing.T, name, text string) {
	f := openFile(t, filepath.Join(p.there, name))
	ok(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
	_, err := f.WriteAt([]byte(text), 0)
	ok(t, err, f.Close())
}

// TestReclaimedLocks checks that the locks and writes of a mount outlast its sessions if no other
// mount takes the locks, and that the locks then exclude other mounts again.
func TestReclaimedLocks(t *testing.T) {
	p := newPartition(t)
	writeFile(t, filepath.Join(p.here, "old"), "")
	large := strings.Repeat("x", 20<<20) // Its upload has begun before the partition.
	texts := map[string]string{"old": "a", "new": "b", "large": large, "removed": "c"}
	files := map[string]*os.File{}
	for name, text := range texts {
		f, err := os.OpenFile(filepath.Join(p.here, name), os.O_RDWR|os.O_CREATE, 0o644)
		ok(t, err)
		ok(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
		_, err = f.WriteString(text)
		ok(t, err)
		files[name] = f
	}
	ok(t, os.Remove(filepath.Join(p.here, "removed")))

	p.cutOff(func() {})
	for name, f := range files {
		_, err := f.WriteString("!")
		wantErr(t, "write to "+name, err, nil)
	}

	other := openFile(t, filepath.Join(p.there, "old"))
	wantErr(t, "another mount's lock", unix.Flock(int(other.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EAGAIN)
	ok(t, other.Close())

	for name, f := range files {
		wantErr(t, "close "+name, f.Close(), nil)
		if got, err := os.ReadFile(filepath.Join(p.there, name)); name != "removed" && string(got) != texts[name]+"!" {
			t.Errorf("%s has %d bytes, want %d: %v", name, len(got), len(texts[name])+1, err)
		}
	}
}

// TestLostLocks checks that a handle whose lock another mount has had returns EIO, even for cached
// pages, and that its writes are not flushed. Other handles and new opens work.
func TestLostLocks(t *testing.T) {
	p := newPartition(t)
	path := filepath.Join(p.here, "f")
	for _, name := range []string{"f", "read", "kept"} {
		writeFile(t, filepath.Join(p.here, name), "old")
	}

	locked, kept := openFile(t, path), openFile(t, filepath.Join(p.here, "kept"))
	reader := openFile(t, filepath.Join(p.here, "read"))
	ok(t, unix.Flock(int(locked.Fd()), unix.LOCK_EX), unix.Flock(int(kept.Fd()), unix.LOCK_EX))
	ok(t, unix.Flock(int(reader.Fd()), unix.LOCK_SH))
	_, err := locked.WriteAt([]byte("new"), 0)
	ok(t, err)
	_, err = reader.ReadAt(make([]byte, 3), 0)
	ok(t, err)

	p.cutOff(func() {
		p.lockThere(t, "f", "")
		p.lockThere(t, "read", "")
	})

	_, err = locked.WriteAt([]byte("new"), 0)
	wantErr(t, "write under a lost lock", err, unix.EIO)
	_, err = reader.ReadAt(make([]byte, 3), 0)
	wantErr(t, "read under a lost lock", err, unix.EIO)
	wantErr(t, "fsync", locked.Sync(), unix.EIO)
	wantErr(t, "lock", unix.Flock(int(locked.Fd()), unix.LOCK_EX), unix.EIO)
	_, err = kept.WriteAt([]byte("new"), 0)
	wantErr(t, "write under a lock that no other mount took", err, nil)
	wantErr(t, "close", locked.Close(), unix.EIO)

	// Retry, because the kernel sends RELEASE after close has returned.
	for end := time.Now().Add(10 * time.Second); ; {
		again := openFile(t, path)
		text := make([]byte, 5)
		n, _ := again.ReadAt(text, 0)
		if err := errors.Join(unix.Flock(int(again.Fd()), unix.LOCK_EX|unix.LOCK_NB), again.Close()); err == nil &&
			string(text[:n]) == "old" {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("after reopening, it holds %q or cannot be locked", text[:n])
		}
	}

	if got := p.c.Stats().LocksLost; got != 2 {
		t.Errorf("the locks of %d files were lost, want 2", got)
	}
}

// TestWhenLocksEnd checks that fcntl locks are released when the process closes any descriptor of
// the file, and that flock and OFD locks are released only when the last duplicate of the locking
// descriptor is closed.
func TestWhenLocksEnd(t *testing.T) {
	_, a, b := twoMounts(t)
	other := openFile(t, b)
	free := func(what string, want bool) {
		t.Helper()
		end := time.Now().Add(5 * time.Second)
		for { // Retry, because the kernel sends RELEASE after close has returned.
			err := errors.Join(unix.Flock(int(other.Fd()), unix.LOCK_EX|unix.LOCK_NB),
				setLock(other, unix.F_SETLK, unix.F_WRLCK, 0, 0))
			ok(t, unix.Flock(int(other.Fd()), unix.LOCK_UN), setLock(other, unix.F_SETLK, unix.F_UNLCK, 0, 0))
			if (err == nil && !want) || (err != nil && !errors.Is(err, unix.EAGAIN)) {
				t.Errorf("%s: %v", what, err)
			}
			if err == nil || !want {
				return
			}
			if time.Now().After(end) {
				t.Errorf("%s: the lock is still held", what)
				return
			}
		}
	}

	duplicate := func(f *os.File) int {
		fd, err := unix.Dup(int(f.Fd()))
		ok(t, err)
		return fd
	}

	f := openFile(t, a)
	fd := duplicate(f)
	ok(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
	free("flock", false)
	ok(t, f.Close())
	free("flock, of which a copy is open", false)
	ok(t, unix.Close(fd))
	free("flock, closed", true)

	f = openFile(t, a)
	fd = duplicate(f)
	ok(t, setLock(f, unix.F_OFD_SETLK, unix.F_WRLCK, 0, 0))
	ok(t, unix.Close(fd))
	free("a lock of a description, of which a copy is closed", false)
	ok(t, f.Close())
	free("a lock of a description, closed", true)

	f = openFile(t, a)
	ok(t, setLock(f, unix.F_SETLK, unix.F_WRLCK, 0, 0))
	free("fcntl", false)
	reader, err := os.Open(a)
	ok(t, err, reader.Close())
	free("fcntl, once another descriptor is closed", true)

	reader, err = os.Open(a)
	ok(t, err, setLock(reader, unix.F_SETLK, unix.F_RDLCK, 0, 0))
	free("fcntl of a reader", false)
	ok(t, reader.Close())
	free("fcntl of a reader, closed", true)
}

// TestLocalLocks checks that with LocalLocks, a lock excludes other users of the same mount but not
// of other mounts, and needs no RPC.
func TestLocalLocks(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	a, b := filepath.Join(mount(t, c[0], Options{LocalLocks: true}), "f"), filepath.Join(mount(t, c[1], Options{}), "f")
	writeFile(t, a, "")
	one := openFile(t, a)
	two := openFile(t, a)
	other := openFile(t, b)
	ok(t, unix.Flock(int(one.Fd()), unix.LOCK_EX))
	wantErr(t, "a program of the same mount", unix.Flock(int(two.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EAGAIN)
	ok(t, unix.Flock(int(other.Fd()), unix.LOCK_EX|unix.LOCK_NB))
	if got := c[0].Stats().LockRequests; got != 0 {
		t.Errorf("%d lock RPCs were sent", got)
	}
}

// TestLocalLocksAfterRemoteChange checks that a new version offers no way around a local lock.
func TestLocalLocksAfterRemoteChange(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, there := mount(t, c[0], Options{LocalLocks: true})+"/f", mount(t, c[1], Options{})+"/f"
	writeFile(t, here, "old")
	holder := openFile(t, here)
	ok(t, unix.Flock(int(holder.Fd()), unix.LOCK_EX))

	writeFile(t, there, "new")
	wantErr(t, "open beside the old version", os.WriteFile(here, nil, 0), unix.EBUSY)
	ok(t, holder.Close())
	checkContent(t, here, "new")
}

// TestUnflushedUnderLostLocks checks that changes made under a lost lock never overwrite another
// mount's writes, and are flushed if there were none. If the application has unlocked the file,
// that happens before another mount gets the lock.
func TestUnflushedUnderLostLocks(t *testing.T) {
	p := newPartition(t)
	here := p.here
	there := p.there
	staging := p.staging
	for _, test := range []struct {
		name    string
		unlocks bool
		// Another mount writes without a lock before the partition, or with one during
		// it if the changes are preserved, and otherwise after it.
		writesBefore, writesAfter bool
		preserved                 bool
	}{
		{name: "held", writesAfter: true, preserved: true},
		{name: "unlocked", unlocks: true, writesBefore: true, writesAfter: true, preserved: true},
		{name: "handed-over", unlocks: true, writesAfter: true},
		{name: "alone", unlocks: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			path := filepath.Join(here, test.name)
			writeFile(t, path, "old")
			writer, reader := openFile(t, path), openFile(t, path)
			ok(t, unix.Flock(int(writer.Fd()), unix.LOCK_EX))
			_, err := writer.WriteAt([]byte("one"), 0)
			ok(t, err)
			if test.unlocks {
				ok(t, unix.Flock(int(writer.Fd()), unix.LOCK_UN))
			}

			if test.writesBefore {
				writeFile(t, filepath.Join(there, test.name), "new")
			}

			want := "one"
			write := func() {
				want = "two"
				p.lockThere(t, test.name, want)
			}

			if test.preserved {
				p.cutOff(write)
			} else {
				p.cutOff(func() {})
				ok(t, unix.Flock(int(reader.Fd()), unix.LOCK_SH), unix.Flock(int(reader.Fd()), unix.LOCK_UN))
			}
			if test.writesAfter && !test.preserved {
				write()
			}

			if test.preserved {
				if err := reader.Sync(); err != nil {
					// The mount may have set the changes aside already. Then fsync has nothing to
					// flush and succeeds.
					wantErr(t, "fsync through another descriptor", err, unix.EIO)
				}

				wantErr(t, "the writer's next lock", unix.Flock(int(writer.Fd()), unix.LOCK_EX), unix.EIO)
				wantErr(t, "the writer's close", writer.Close(), unix.EIO)
			}

			ok(t, unix.Flock(int(reader.Fd()), unix.LOCK_SH))
			text := make([]byte, 5)
			if n, _ := reader.ReadAt(text, 0); string(text[:n]) != want {
				t.Errorf("the other descriptor reads %q, want %q", text[:n], want)
			}

			ok(t, reader.Close())
			if got, err := os.ReadFile(path); string(got) != want {
				t.Errorf("it holds %q, want %q: %v", got, want, err)
			}

			kept, _ := filepath.Glob(filepath.Join(staging, "unsent-*-"+test.name+".*"))
			if len(kept) > 0 != test.preserved {
				t.Errorf("preserved files: %v", kept)
			}
		})
	}
}
