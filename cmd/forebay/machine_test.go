//go:build e2e && linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

const commandTimeout = 2 * time.Minute

// machine runs shell commands in a mount namespace of their own, so that a failed test leaves no
// mount behind. There, every user may open /dev/fuse, as on most distributions. The command
// forebay is this test binary.
type machine struct {
	t         *testing.T
	dir       string // the working directory and $HOME
	namespace int    // the ID of a process in the namespace
	uid       int
	environ   []string
	timeout   time.Duration // of each script that run runs
}

// newMachine returns a machine whose commands run as uid, with only the variables that they need.
func newMachine(t *testing.T, uid int) *machine {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedFUSE(t)
	testenv.NeedPrograms(t, "unshare", "nsenter", "fusermount3", "bash")

	base, err := os.MkdirTemp("", "forebay-test") // Other users cannot enter t.TempDir.
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(base)) })

	self, err := os.Executable()
	must(t, err)

	// The namespace starts with copies of other tests' FUSE mounts, which would keep them alive.
	holder := exec.Command("unshare", "--mount", "sh", "-ec", `umount -a -l -c -t fuse.forebay || true
		chmod 755 .; mkdir bin; install -d -o $1 home; mount -t tmpfs tmpfs bin
		mknod -m 666 bin/fuse c 10 229; mount --bind bin/fuse /dev/fuse
		touch bin/forebay; mount --bind "$0" bin/forebay
		echo ready; exec cat`, self, strconv.Itoa(uid))

	holder.Dir = base
	holder.Stderr = os.Stderr
	in, err := holder.StdinPipe()
	must(t, err)
	out, err := holder.StdoutPipe()
	must(t, err)
	must(t, holder.Start())

	m := &machine{t: t, dir: filepath.Join(base, "home"), namespace: holder.Process.Pid, uid: uid}
	m.environ = []string{"PATH=" + base + "/bin:" + os.Getenv("PATH"), "HOME=" + m.dir, asForebay + "=1"}
	m.timeout = commandTimeout
	t.Cleanup(func() {
		m.signal(syscall.SIGKILL, m.processes()...)
		_ = in.Close()
		_ = holder.Wait()
		m.awaitNoProcess()
	})

	_, err = bufio.NewReader(out).ReadString('\n')
	must(t, err)
	return m
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// as returns the same machine for another user.
func (m *machine) as(uid int) *machine {
	other := *m
	other.uid = uid
	return &other
}

// with returns the same machine with more variables.
func (m *machine) with(variables ...string) *machine {
	other := *m
	other.environ = slices.Concat(m.environ, variables)
	return &other
}

// within returns the same machine with another timeout for scripts.
func (m *machine) within(timeout time.Duration) *machine {
	other := *m
	other.timeout = timeout
	return &other
}

func (m *machine) command(ctx context.Context, script string) *exec.Cmd {
	id := strconv.Itoa(m.uid)
	cmd := exec.CommandContext(ctx, "nsenter", "--mount", "--target", strconv.Itoa(m.namespace), "--setuid", id,
		"--setgid", id, "bash", "-e", "-o", "pipefail", "-c", "cd "+m.dir+"\n"+script)
	cmd.Env = m.environ
	cmd.WaitDelay = time.Second
	return cmd
}

// run runs a script, and returns its output and its exit code.
func (m *machine) run(script string) (string, int) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), m.timeout)
	defer cancel()

	cmd := m.command(ctx, script)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// ok runs a script that must succeed and print all of parts, and returns its output.
func (m *machine) ok(script string, parts ...string) string {
	m.t.Helper()
	out, code := m.run(script)
	if code != 0 || !containsAll(out, parts) {
		m.t.Fatalf("%s: exit code %d, want 0 and %q:\n%s", script, code, parts, out)
	}
	return out
}

// fails runs a script that must fail and print all of parts, and returns its output.
func (m *machine) fails(script string, parts ...string) string {
	m.t.Helper()
	out, code := m.run(script)
	if code == 0 || !containsAll(out, parts) {
		m.t.Fatalf("%s: exit code %d, want a failure and %q:\n%s", script, code, parts, out)
	}
	return out
}

func containsAll(text string, parts []string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}

// process is a command that runs until it is stopped.
type process struct {
	*exec.Cmd
	t   *testing.T
	log string
}

// start starts a command, and waits until it has printed ready.
func (m *machine) start(line, ready string) *process {
	m.t.Helper()
	log, err := os.CreateTemp(m.t.TempDir(), "output")
	must(m.t, err)
	defer log.Close()

	p := &process{Cmd: m.command(context.Background(), "exec "+line), t: m.t, log: log.Name()}
	p.Stdout = log
	p.Stderr = log
	must(m.t, p.Start())

	testenv.EventuallyWithin(m.t, time.Minute, line, func() error {
		if out := p.output(); !strings.Contains(out, ready) {
			return fmt.Errorf("it has not printed %q:\n%s", ready, out)
		}
		return nil
	})
	return p
}

func (p *process) output() string {
	text, err := os.ReadFile(p.log)
	must(p.t, err)
	return string(text)
}

// wait waits for the process to exit, and returns its exit code.
func (p *process) wait() int {
	stuck := time.AfterFunc(commandTimeout, func() { _ = p.Process.Kill() })
	defer stuck.Stop()

	_ = p.Wait() // The caller checks the code.
	return p.ProcessState.ExitCode()
}

// processes returns the IDs of the processes that the machine's commands have started.
func (m *machine) processes() (pids []int) {
	paths, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, path := range paths {
		if environ, _ := os.ReadFile(path); bytes.Contains(environ, []byte("HOME="+m.dir+"\x00")) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			pids = append(pids, pid)
		}
	}
	return pids
}

func (m *machine) signal(s syscall.Signal, pids ...int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, s) // The process may have exited.
	}
}

func (m *machine) awaitNoProcess() {
	m.t.Helper()
	testenv.Until(m.t, "all processes have exited", func() bool { return len(m.processes()) == 0 })
}

// awaitNothingLeft waits until no process runs, and checks that no FUSE mount is left.
func (m *machine) awaitNothingLeft() {
	m.t.Helper()
	m.awaitNoProcess()
	m.fails("grep fuse.forebay /proc/self/mounts")
}
