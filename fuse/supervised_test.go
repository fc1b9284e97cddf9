//go:build e2e

package fuse

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/server"
	"github.com/forebay/forebay/fuse/supervisor"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// supervisorHelper is the environment variable that makes the test binary act as a supervisor or
// its daemon. The test process itself cannot be the supervisor. A daemon forked from it would close
// inherited descriptors of files on the mount, and block on FLUSH requests that only that daemon
// could serve.
const supervisorHelper = "FOREBAY_TEST_SUPERVISOR"

// daemonConfig configures the helper processes.
type daemonConfig struct {
	Masters        []string
	Point, Staging string
	Root           dfs.Path
	Profile        Profile
	Passthrough    bool
	ShortTTL       bool // the kernel caches nothing without a lease
	Timeout        time.Duration
	StagingBytes   int64
}

func init() {
	var plan daemonConfig
	if json.Unmarshal([]byte(os.Getenv(supervisorHelper)), &plan) != nil {
		return
	}

	link, err := supervisor.Inherit(os.Environ())
	if err == nil && link == nil {
		err = supervise()
	} else if err == nil {
		err = plan.serve(link)
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func supervise() (err error) {
	var k supervisor.Supervisor
	for range 1000 {
		cmd := exec.Command(os.Args[0])
		cmd.Stdin = os.Stdin
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		wait, failed := k.Start(cmd)
		if failed != nil {
			return failed
		}

		if err = wait(); err == nil {
			break
		}
	}
	return err
}

// serve runs the daemon. It mounts the file system, prints its PID (or 0 if the kernel is too old),
// and then executes commands from stdin.
func (p daemonConfig) serve(link *supervisor.Link) error {
	c, err := hostclient.On(host.NewReal(), client.Config{
		Masters: p.Masters, Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
		MetadataCache: true, Timeout: p.Timeout,
	})
	if err != nil {
		return err
	}

	o := Options{Supervisor: link, Root: p.Root, Profile: p.Profile, StagingDir: p.Staging, Log: slog.Default()}
	o.StagingBytes = p.StagingBytes
	if p.ShortTTL {
		o.ttl = time.Nanosecond // With noTTL, names would not be cached even under a lease.
	}
	if p.Passthrough {
		o = alwaysPassthrough(o)
	}

	m, err := Mount(c, p.Point, o)
	if err != nil {
		return err
	}

	if !m.conn.Supports(fuse.CAP_HAS_RESEND) || (p.Passthrough && m.Passthrough() != nil) {
		fmt.Println(0)
	} else {
		fmt.Println(os.Getpid())
	}

	go func() {
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			fmt.Println(runCommand(m, in.Text()))
		}
	}()

	m.Wait()
	return nil
}

func runCommand(m *Mounted, command string) int {
	if command == "stat-calls" {
		return int(m.client.Stats().MetadataCacheMisses + m.client.Stats().MetadataCacheHits)
	}

	f := testFSOf(m)
	switch command {
	case "backing-files":
		f.m.backingFiles.ClearRetryDelays()
		return len(slices.DeleteFunc(f.Files.ActiveFiles(), func(file *content.File) (none bool) {
			file.Inspect(func(i content.Info) { none = i.Backing == nil })
			return none
		}))
	case "invalidate":
		f.Recovery.Invalidate()
	case "hang": // blocks the unlink of the open file f, by keeping its lock
		locked := make(chan struct{})
		go f.Files.Of(f.Inodes.At(inode.Dentry{Parent: rootNode, Name: "f"})).Inspect(func(content.Info) {
			close(locked)
			select {}
		})
		<-locked
	case "notify":
		go func() {
			for {
				f.Kernel.DropEntry(rootNode, "none")
			}
		}()
	case "die-in-overwrite":
		f.Files.OnSave = func(info content.Info, save func()) {
			save()
			if info.BackingBehind {
				_, _ = info.Backing.WriteAt([]byte("torn"), 0)
				_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
				select {}
			}
		}
	}
	return 0
}

// supervisedMount is a mount whose daemon the test can kill.
type supervisedMount struct {
	*testing.T
	daemonConfig
	c                 *client.Client
	pid               int
	commands, replies *os.File
}

// mountSupervised starts a supervisor and a daemon that mount a new directory, named after the
// test.
func mountSupervised(t *testing.T, c *client.Client, plan daemonConfig) *supervisedMount {
	if testing.Short() {
		t.Skip("slow: mounts through the kernel")
	}
	if os.Geteuid() != 0 || syscall.Access("/dev/fuse", 6) != nil {
		testenv.Missing(t, "requires root and /dev/fuse")
	}

	plan.Point = t.TempDir()
	plan.Staging = t.TempDir()
	plan.Root = dfs.Path("/" + t.Name())
	text, err := json.Marshal(plan)
	ok(t, err, c.Mkdir(t.Context(), string(plan.Root), client.WithParents()))
	in, commands, err := os.Pipe()
	ok(t, err)
	replies, out, err := os.Pipe()
	ok(t, err)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), supervisorHelper+"="+string(text))
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = t.Output()
	ok(t, cmd.Start(), in.Close(), out.Close())

	abort := func() { _ = syscall.Unmount(plan.Point, syscall.MNT_FORCE|syscall.MNT_DETACH) }
	watchdog := time.AfterFunc(3*time.Minute, abort) // the test's timeout cannot interrupt a blocked request
	t.Cleanup(func() {
		watchdog.Stop()
		abort()
		ok(t, cmd.Wait(), commands.Close(), replies.Close())
	})

	m := &supervisedMount{T: t, daemonConfig: plan, c: c, commands: commands, replies: replies}
	m.pid = m.readReply()
	if m.pid == 0 {
		testenv.Missing(t, "requires Linux 6.9")
	}
	return m
}

func (m *supervisedMount) readReply() (n int) {
	m.Helper()
	ok(m.T, m.replies.SetReadDeadline(time.Now().Add(30*time.Second)))
	_, err := fmt.Fscanln(m.replies, &n)
	ok(m.T, err)
	return n
}

func (m *supervisedMount) command(what string) int {
	m.Helper()
	writeString(m.T, m.commands, what+"\n")
	return m.readReply()
}

// kill kills the daemon and waits until the next one serves.
func (m *supervisedMount) kill() {
	m.Helper()
	ok(m.T, syscall.Kill(m.pid, syscall.SIGKILL))
	m.pid = m.readReply()
}

func (m *supervisedMount) at(name string) string { return filepath.Join(m.Point, name) }

func (m *supervisedMount) reader(name string) *os.File {
	m.Helper()
	return (&passthroughTest{T: m.T, here: m.Point}).open(name, os.O_RDONLY)
}

// checkRead drops the page cache and checks the content of an open file.
func (m *supervisedMount) checkRead(f *os.File, want string) {
	m.Helper()
	ok(m.T, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	(&passthroughTest{T: m.T}).checkRead(filepath.Base(f.Name()), f, []byte(want))
}

func (m *supervisedMount) checkCluster(name, want string) {
	m.Helper()
	checkClusterFile(m.T, m.c, m.Root.Join(name), want)
}

// filesSurvive checks that unflushed writes to linked and unlinked files survive crashes, and stay
// invisible to other clients until close.
func filesSurvive(m *supervisedMount) {
	t := m.T
	writeFile(t, m.at("read"), "to be read")
	writeFile(t, m.at("removed"), "has no name")
	reader, removed := m.reader("read"), m.reader("removed")
	writers := []*os.File{
		openRW(t, m.at("w"), os.O_CREATE), openRW(t, m.at("a"), os.O_CREATE|os.O_APPEND),
		openRW(t, m.Point, unix.O_TMPFILE),
	}
	ok(t, os.Remove(m.at("removed")), os.Rename(m.at("w"), m.at("moved")))

	for i := 1; i <= 3; i++ {
		for _, w := range writers {
			writeString(t, w, "more")
		}
		m.kill()
		m.checkRead(reader, "to be read")
		m.checkRead(removed, "has no name")
		for _, w := range writers {
			m.checkRead(w, strings.Repeat("more", i))
		}
		m.checkCluster("moved", "")
	}

	ok(t, unix.Linkat(int(writers[2].Fd()), "", unix.AT_FDCWD, m.at("named"), unix.AT_EMPTY_PATH))
	for i, name := range []string{"moved", "a", "named"} {
		ok(t, writers[i].Close())
		m.checkCluster(name, "moremoremore")
	}
}

// directoriesSurvive checks that a listing of a renamed directory misses no entry across a crash
// while its entries are being removed.
func directoriesSurvive(m *supervisedMount) {
	const files = 120
	ok(m.T, os.MkdirAll(m.at("a/d"), 0o755))

	for i := range files {
		ok(m.T, os.Symlink("x", m.at(fmt.Sprintf("a/d/%0200d", i))))
	}

	dir := m.reader("a/d")
	ok(m.T, os.Rename(m.at("a"), m.at("b")))

	for i := range files {
		names, err := dir.Readdirnames(1)
		ok(m.T, err)
		ok(m.T, unix.Unlinkat(int(dir.Fd()), names[0], 0))
		if i == files/2 {
			m.kill()
		}
	}
	ok(m.T, os.Remove(m.at("b/d")))
}

// locksEnd checks that after a daemon crash, a handle that held a file lock gets EIO and its writes
// are kept in the staging directory. A handle that had already unlocked is unaffected.
func locksEnd(m *supervisedMount) {
	t := m.T
	writeFile(t, m.at("held"), "old")
	writeFile(t, m.at("free"), "old")
	held, free := openFile(t, m.at("held")), openFile(t, m.at("free"))
	ok(t, unix.Flock(int(held.Fd()), unix.LOCK_EX), setLock(free, unix.F_SETLK, unix.F_WRLCK, 1, 1),
		setLock(free, unix.F_SETLK, unix.F_UNLCK, 0, 0))
	writeString(t, held, "new")
	m.kill()
	_, err := held.WriteString("more")
	wantErr(t, "write", err, unix.EIO)
	wantErr(t, "close", held.Close(), unix.EIO)
	checkContent(t, m.at("held"), "old")
	if kept, _ := filepath.Glob(m.Staging + "/unsent-*"); len(kept) != 1 {
		t.Errorf("preserved files: %v", kept)
	}

	writeString(t, free, "new")
	ok(t, free.Close())
	m.checkCluster("free", "new")
}

// newFilesEnd checks that a new file that has dropped staged bytes is removed after a crash, and
// that one that stays empty is still persisted.
func newFilesEnd(m *supervisedMount) {
	t := m.T
	empty, large := openRW(t, m.at("empty"), os.O_CREATE), openRW(t, m.at("large"), os.O_CREATE|os.O_TRUNC)
	writeAt(t, large, randomBytes(1, 6*mib), 0)
	m.kill()
	wantErr(t, "close", large.Close(), unix.EIO)
	ok(t, empty.Close())

	testenv.Until(t, "one file is removed, and the other queued", func() bool {
		_, gone := os.Stat(m.at("large"))
		s, err := m.c.Stat(t.Context(), string(m.Root.Join("empty")))
		return os.IsNotExist(gone) && err == nil && s.Persist != dfs.NotPersisted
	})
}

// killedInNotify checks that the mount recovers if the killed daemon cannot exit, because one of
// its threads is blocked in the kernel while invalidating a dentry.
func killedInNotify(m *supervisedMount) {
	writeFile(m.T, m.at("f"), "")
	openRW(m.T, m.at("f"), 0)
	m.command("hang")
	removed := make(chan error, 1)
	go func() { removed <- unix.Unlink(m.at("f")) }()
	m.command("notify")

	waits := 0
	testenv.Until(m.T, "a thread waits", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", m.pid))
		for _, thread := range threads {
			if text, _ := os.ReadFile(thread); bytes.Contains(text, []byte(") D ")) {
				waits++
			}
		}
		return waits > 5
	})

	m.kill()
	ok(m.T, <-removed)
}

// remounted checks that an invalid recovery state leads to a new mount, and that old descriptors
// fail.
func remounted(m *supervisedMount) {
	writeFile(m.T, m.at("f"), "closed")
	f := openFile(m.T, m.at("f"))
	m.command("invalidate")
	m.kill()
	_, err := f.WriteString("x")
	wantErr(m.T, "write", err, unix.ENOTCONN)
	f = openFile(m.T, m.at("f"))
	m.kill()
	m.checkRead(f, "closed")
}

// versionsStay checks that a handle gets no bytes of a newer version after a crash.
func versionsStay(m *supervisedMount) {
	first := patterned(1, 1, 100_000)
	for _, name := range []string{"same", "changed"} {
		ok(m.T, m.c.WriteFile(m.Context(), string(m.Root.Join(name)), first))
	}

	same, changed := m.reader("same"), m.reader("changed")
	m.checkRead(changed, string(first))
	m.kill()
	m.checkRead(same, string(first))
	ok(m.T, m.c.WriteFile(m.Context(), string(m.Root.Join("next")), patterned(1, 2, len(first))),
		m.c.Rename(m.Context(), string(m.Root.Join("next")), string(m.Root.Join("changed"))))
	ok(m.T, unix.Fadvise(int(changed.Fd()), 0, 0, unix.FADV_DONTNEED))
	if got, err := io.ReadAll(changed); !bytes.HasPrefix(first, got) || (err != nil && !errors.Is(err, unix.ESTALE)) {
		m.Errorf("read %.16q: %v", got, err)
	}
}

// passthroughSurvives checks that a passthrough file keeps its content when the daemon is killed
// after an open, after an append, after a write through mmap, and while a newer version is being
// copied into the backing file.
func passthroughSurvives(m *supervisedMount) {
	t := m.T
	want := strings.Repeat("data", 1<<10)
	writeFile(t, m.at("f"), want)
	var reader *os.File
	testenv.Until(m.T, "it uses passthrough", func() bool {
		reader = m.reader("f")
		return m.command("backing-files") == 1 || reader.Close() != nil
	})
	m.kill()
	checkContent(t, m.at("f"), want)
	writer := openRW(t, m.at("f"), os.O_APPEND)
	writeString(t, writer, "tail")
	m.kill()
	m.checkRead(reader, want+"tail")
	ok(t, writer.Sync())
	m.checkCluster("f", want+"tail")
	mapped := mapFile(t, writer, 4, unix.PROT_WRITE)
	mapped.write(0, "head")
	want = "head" + want[4:] + "tail"
	m.kill()
	mapped.unmap()
	ok(t, writer.Sync())
	m.checkCluster("f", want)
	want = strings.Repeat("next", 1<<10)
	ok(t, m.c.WriteFile(t.Context(), string(m.Root.Join("f")), []byte(want), client.WithOverwrite()))
	m.command("die-in-overwrite")
	ok(t, unix.Flock(int(reader.Fd()), unix.LOCK_SH))
	m.pid = m.readReply()
	m.checkRead(reader, want)
	checkContent(t, m.at("f"), want)
}

// killedAtWork checks that busy applications see no errors and no repeated operations across
// crashes.
func killedAtWork(m *supervisedMount) {
	const deaths = 20
	var programs sync.WaitGroup
	var stop atomic.Bool
	var turns atomic.Int64
	end := func() { stop.Store(true); programs.Wait() }
	defer end()

	repeat := func(do func(i int) error) {
		programs.Go(func() {
			for i := 0; !stop.Load(); i++ {
				if err := do(i); err != nil {
					m.Error(err)
					stop.Store(true)
				}
			}
		})
	}

	log := openRW(m.T, m.at("log"), os.O_CREATE|os.O_APPEND)
	lines := &strings.Builder{}
	repeat(func(i int) error {
		_, err := fmt.Fprintln(io.MultiWriter(log, lines), i)
		return err
	})

	for p := range 3 {
		repeat(func(i int) error {
			defer turns.Add(1)
			return lifeOfFile(m.at(fmt.Sprintf("%d-%d", p, i)), patterned(p, i, 50_000))
		})
	}

	for range deaths {
		before := turns.Load()
		testenv.Until(m.T, "the applications make progress", func() bool {
			return turns.Load() > before+1 || stop.Load()
		})
		m.kill()
	}

	end()
	m.checkRead(log, lines.String())
}

// killedInCopy checks that large writes succeed when the daemon is repeatedly killed just after it
// starts, while the kernel is copying those writes into its buffers.
func killedInCopy(m *supervisedMount) {
	const deaths = 50
	var programs sync.WaitGroup
	var stop atomic.Bool
	defer programs.Wait()
	defer stop.Store(true)

	for p := range 6 {
		f := openRW(m.T, m.at(fmt.Sprint(p)), os.O_CREATE)
		content := patterned(p, 0, server.MaxTransferBytes)
		programs.Go(func() {
			for !stop.Load() {
				if _, err := f.WriteAt(content, 0); err != nil {
					m.Error(err)
					return
				}
			}
		})
	}

	for range deaths {
		m.kill()
	}
}

// lifeOfFile runs a sequence of calls that fails if any of them is skipped or repeated.
func lifeOfFile(dir string, content []byte) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}

	f, err := os.OpenFile(dir+"/a", os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o444)
	if err != nil {
		return err
	}

	_, err = f.Write(content)
	if err := errors.Join(err, os.Rename(dir+"/a", dir+"/b"), f.Close()); err != nil {
		return err
	}
	if got, err := os.ReadFile(dir + "/b"); err != nil || !bytes.Equal(got, content) {
		return fmt.Errorf("%s has %d other bytes: %w", dir, len(got), err)
	}
	return errors.Join(os.Remove(dir+"/b"), os.Remove(dir))
}
