package fuse

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// keptHelper has this program be a keeper, or the process that it keeps. The test's own process
// cannot be the keeper: a child closes its copies of the test's files as it starts, and would wait
// for the mount that it is to serve.
const keptHelper = "FOREBAY_TEST_KEEPER"

// keptPlan is what the helpers are to mount.
type keptPlan struct {
	Masters        []string
	Point, Staging string
	Root           dfs.Path
	Profile        Profile
	Lends          bool
	Brief          bool // the kernel believes nothing without a promise
	Timeout        time.Duration
}

func init() {
	var plan keptPlan
	if json.Unmarshal([]byte(os.Getenv(keptHelper)), &plan) != nil {
		return
	}
	kept, err := Inherit(os.Environ())
	if err == nil && kept == nil {
		err = keepServing()
	} else if err == nil {
		err = plan.serve(kept)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func keepServing() (err error) {
	var k Keeper
	for range 1000 {
		cmd := exec.Command(os.Args[0])
		cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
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

// serve tells its process's number when it serves, or 0 if the kernel is too old, and then obeys
// the test.
func (p keptPlan) serve(kept *Kept) error {
	c, err := client.New(client.Config{
		Host: host.NewReal(), Masters: p.Masters, Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
		MetadataCache: p.Profile != Dataset,
		Timeout:       p.Timeout,
	})
	if err != nil {
		return err
	}
	o := Options{Kept: kept, Root: p.Root, Profile: p.Profile, StagingDir: p.Staging, Log: slog.Default()}
	if p.Brief {
		o.valid = time.Nanosecond
	}
	if p.Lends {
		o = lendAll(o)
	}
	m, err := Mount(c, p.Point, o)
	if err != nil {
		return err
	}
	if m.server.KernelSettings().Flags64()&fuse.CAP_HAS_RESEND == 0 || p.Lends && m.asks != nil {
		fmt.Println(0)
	} else {
		fmt.Println(os.Getpid())
	}
	go func() {
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			fmt.Println(obey(m.f, in.Text()))
		}
	}()
	m.Wait()
	return nil
}

func obey(f *fileSystem, order string) int {
	switch order {
	case "loans":
		f.loans.mu.Lock()
		defer f.loans.mu.Unlock()
		clear(f.loans.refused)
		return len(f.loans.lent)
	case "statuses":
		return int(f.c.Stats().MetadataCacheMisses + f.c.Stats().MetadataCacheHits)
	case "void":
		f.ledger.void()
	case "hang": // whoever removes a name
		f.renames.Lock()
	case "notify":
		go func() {
			for f.server.EntryNotify(rootNode, "none") != fuse.EBADF {
			}
		}()
	case "tear": // as replace does when it dies half way
		c := &f.loans.nodes()[0].content
		c.mu.Lock()
		c.loan.torn = true
		c.mu.note()
		_, _ = c.local.WriteAt([]byte("torn"), 0)
	}
	return 0
}

// mortal is a mount whose process a test can kill.
type mortal struct {
	*testing.T
	keptPlan
	c            *client.Client
	pid          int
	orders, says *os.File
}

// mountMortal mounts a directory of the test's own.
func mountMortal(t *testing.T, c *client.Client, plan keptPlan) *mortal {
	if os.Geteuid() != 0 || syscall.Access("/dev/fuse", 6) != nil {
		t.Skip("it takes root and /dev/fuse")
	}
	plan.Point, plan.Staging, plan.Root = t.TempDir(), t.TempDir(), dfs.Path("/"+t.Name())
	text, err := json.Marshal(plan)
	ok(t, err, c.Mkdir(t.Context(), string(plan.Root), client.WithParents()))
	in, orders, err := os.Pipe()
	ok(t, err)
	says, out, err := os.Pipe()
	ok(t, err)
	cmd := exec.Command(os.Args[0])
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = append(os.Environ(), keptHelper+"="+string(text)), in, out, t.Output()
	ok(t, cmd.Start(), in.Close(), out.Close())
	abort := func() { _ = syscall.Unmount(plan.Point, syscall.MNT_FORCE|syscall.MNT_DETACH) }
	watchdog := time.AfterFunc(3*time.Minute, abort) // no timeout ends a test that waits for a mount
	t.Cleanup(func() {
		watchdog.Stop()
		abort()
		ok(t, cmd.Wait(), orders.Close(), says.Close())
	})
	m := &mortal{T: t, keptPlan: plan, c: c, orders: orders, says: says}
	if m.pid = m.hear(); m.pid == 0 {
		t.Skip("it takes Linux 6.9")
	}
	return m
}

func (m *mortal) hear() (n int) {
	m.Helper()
	ok(m.T, m.says.SetReadDeadline(time.Now().Add(30*time.Second)))
	_, err := fmt.Fscanln(m.says, &n)
	ok(m.T, err)
	return n
}

func (m *mortal) order(what string) int {
	m.Helper()
	say(m.T, m.orders, what+"\n")
	return m.hear()
}

// kill returns when the next process serves.
func (m *mortal) kill() {
	m.Helper()
	ok(m.T, syscall.Kill(m.pid, syscall.SIGKILL))
	m.pid = m.hear()
}

// TestNotStuck: a process that lives is never given a successor, also when it is stopped.
func TestNotStuck(t *testing.T) {
	cmd := exec.Command("sleep", "60")
	ok(t, cmd.Start())
	ok(t, cmd.Process.Signal(syscall.SIGSTOP))
	if stuck(os.Getpid()) || stuck(cmd.Process.Pid) {
		t.Error("it is taken for dead")
	}
	ok(t, cmd.Process.Kill())
	_ = cmd.Wait()
}

// TestKeeperHolds: the keeper has what it was told to hold and not to drop, and a process whose
// keeper is gone leaves no ledger to go on with.
func TestKeeperHolds(t *testing.T) {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	var k Keeper
	ok(t, err, k.begin())
	defer k.Drop()
	kept := &Kept{socket: os.NewFile(uintptr(pair[1]), "keeper"), ledger: ledgerIn(make([]byte, 1<<10))}
	defer kept.socket.Close()
	for key := range int32(3) {
		ok(t, kept.hold(key, k.ledger))
	}
	kept.drop(1)
	ok(t, syscall.Shutdown(pair[0], syscall.SHUT_RD))
	k.listen(pair[0])
	ok(t, syscall.Close(pair[0]))
	if !k.Holds() || k.missed || len(k.held) != 2 || k.held[2] == nil {
		t.Errorf("%+v", k)
	}
	wantErr(t, "hold", kept.hold(3, k.ledger), syscall.EPIPE)
	_, err = kept.ledger.recover()
	wantErr(t, "recover", err, errLedger)
}
