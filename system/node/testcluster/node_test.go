//go:build e2e

package testcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/testenv"
)

// These tests run a shell script in place of the forebay binary.

// stub writes a script that records its PID and then runs rest.
func stub(t *testing.T, rest string) (binary, dir string) {
	t.Helper()
	dir = t.TempDir()
	binary = filepath.Join(dir, "stub")
	text := fmt.Sprintf("#!/bin/sh\necho \"started $1\"\necho \"$$\" > '%s/'\"$(basename \"$3\" .yaml)\".pid\n%s\n",
		dir, rest)
	if err := os.WriteFile(binary, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
	return binary, dir
}

const sleeps = "exec sleep 1000"

// startStubs starts a cluster of stubs and waits until each has recorded its PID.
func startStubs(t *testing.T, rest string, masters, workers int) *Cluster {
	t.Helper()
	binary, dir := stub(t, rest)
	c, err := Start(Config{Binary: binary, Dir: dir, Masters: masters, Workers: workers, Capacity: "1MiB"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })

	for _, n := range c.Nodes("") {
		n.pid(t)
	}
	return c
}

// pid waits until the stub script has written its PID file, and returns the PID. It renames the
// file, so that the next call waits for the next run.
func (n *Node) pid(t *testing.T) int {
	t.Helper()
	path := filepath.Join(n.cluster.cfg.Dir, n.Name+".pid")
	for range 2000 {
		b, err := os.ReadFile(path)
		if text, whole := strings.CutSuffix(string(b), "\n"); err == nil && whole {
			pid, err := strconv.Atoi(text)
			if err != nil {
				t.Fatal(err)
			}
			_ = os.Rename(path, path+".seen")
			return pid
		}
		time.Sleep(5 * time.Millisecond)
	}

	t.Fatalf("%s does not start:\n%s", n.Name, n.Log(10))
	return 0
}

// exists reports whether a process exists, even as a zombie.
func exists(pid int) bool { return syscall.Kill(pid, 0) == nil }

// TestRestarts checks that a node can be killed, stopped and restarted, and that its log covers all
// runs.
func TestRestarts(t *testing.T) {
	binary, dir := stub(t, sleeps)
	c, err := Start(Config{Binary: binary, Dir: dir, Masters: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	n := c.Nodes("")[0]
	for life, end := range []func(){n.Kill, n.Stop, func() { _ = c.Close() }} {
		pid := n.pid(t)
		if !n.Running() || n.exited() || !exists(pid) {
			t.Fatalf("run %d: the process is not running", life)
		}

		end()
		if n.Running() || n.exited() || exists(pid) || n.CPU() != 0 {
			t.Errorf("run %d: the process is still running, or counts as having exited unexpectedly", life)
		}

		end() // A second call does nothing.
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}

	n.pid(t)
	if log := n.Log(100); strings.Count(log, "started master") != 4 {
		t.Errorf("the log of four runs:\n%s", log)
	}
}

// TestStopIsClean checks that Stop lets a process run its signal handler and Kill does not.
func TestStopIsClean(t *testing.T) {
	c := startStubs(t, "trap 'echo clean exit; exit 0' TERM\necho ready\nwhile :; do sleep 0.01; done", 2, 0)
	for _, n := range c.Nodes("") {
		testenv.Until(t, "the handler is installed", func() bool { return n.Log(1) == "ready" })
	}

	stopped, killed := c.Nodes("")[0], c.Nodes("")[1]
	stopped.Stop()
	killed.Kill()
	if log := stopped.Log(1); log != "clean exit" {
		t.Errorf("the log of what was stopped ends with %q", log)
	}
	if log := killed.Log(1); log != "ready" {
		t.Errorf("the log of what was killed ends with %q", log)
	}
}

// TestReadyNotices checks that Ready reports an unexpected exit with the log, ignores killed nodes,
// and names the log directory on timeout.
func TestReadyNotices(t *testing.T) {
	c := startStubs(t, "case $1 in worker) echo 'no disk'; exit 4;; esac\n"+sleeps, 1, 1)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	if err := c.Ready(ctx); err == nil || !strings.Contains(err.Error(), "w1 exited unexpectedly") ||
		!strings.Contains(err.Error(), "no disk") {
		t.Errorf("%v", err)
	}

	c.Nodes("worker")[0].Kill()
	soon, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()

	if err := c.Ready(soon); err == nil || strings.Contains(err.Error(), "unexpectedly") ||
		!strings.Contains(err.Error(), c.cfg.Dir) {
		t.Errorf("a killed worker: %v", err)
	}
	if c.Leader(soon) != nil {
		t.Error("a stub was reported as the leader")
	}
}

// TestStartUndoes checks that a failed Start kills the processes that it has started.
func TestStartUndoes(t *testing.T) {
	binary, dir := stub(t, sleeps)
	if err := os.Mkdir(filepath.Join(dir, "w1.log"), 0o755); err != nil {
		// A directory at the log's path makes starting w1 fail.
		t.Fatal(err)
	}

	c, err := Start(Config{Binary: binary, Dir: dir, Masters: 3, Workers: 1, Capacity: "1MiB"})
	if err == nil || c != nil || !strings.Contains(err.Error(), "w1.log") {
		t.Fatalf("%v, %v", c, err)
	}

	for _, name := range []string{"m1", "m2", "m3"} {
		if b, err := os.ReadFile(filepath.Join(dir, name+".pid")); err == nil {
			// The stub may have been killed before it recorded its PID.
			if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil && exists(pid) {
				t.Errorf("%s is still running as %d", name, pid)
			}
		}
	}

	if _, err := Start(Config{Binary: binary + ".none", Dir: t.TempDir(), Masters: 1}); err == nil ||
		!strings.Contains(err.Error(), "start m1") {
		t.Errorf("no binary: %v", err)
	}
}

// TestConfigure checks that every configuration file is valid and private, has distinct ports and
// directories, and lists all masters.
func TestConfigure(t *testing.T) {
	c := startStubs(t, sleeps, 3, 2)
	if got := len(c.Nodes("")); got != 5 || len(c.Nodes("master")) != 3 || len(c.Nodes("worker")) != 2 ||
		len(c.Nodes("bogus")) != 0 {
		t.Fatalf("%d nodes", got)
	}

	seen := map[string]string{}
	own := func(node, what string) {
		if other, taken := seen[what]; taken || what == "" {
			t.Errorf("%s and %s have %q", node, other, what)
		}
		seen[what] = node
	}

	for _, n := range c.Nodes("") {
		info, err := os.Stat(n.config)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", n.Name, info.Mode(), err)
		}

		loaded, err := config.Load(config.Sources{File: n.config})
		if err != nil {
			t.Fatal(err)
		}

		m, w := loaded.Config.Master, loaded.Config.Worker
		if n.Role == "worker" {
			own(n.Name, w.Address)
			own(n.Name, w.Dir)
			if fmt.Sprint(w.Masters) != fmt.Sprint(c.Masters()) || w.Address != n.Address {
				t.Errorf("%s at %s has the masters %v", n.Name, w.Address, w.Masters)
			}
			continue
		}

		for _, what := range []string{m.ID, m.Address, m.Journal.Address, m.Journal.Dir, m.Metadata.Dir} {
			own(n.Name, what)
		}

		if len(m.Peers) != 3 || m.Address != n.Address {
			t.Errorf("%s at %s has peers %v", n.Name, m.Address, m.Peers)
		}
	}
}

// TestCPUGrows checks that ProcessCPU and OwnCPU roughly agree on this process's work.
func TestCPUGrows(t *testing.T) {
	own := OwnCPU()
	proc := ProcessCPU(os.Getpid())
	for sum := 0; OwnCPU()-own < 200*time.Millisecond; sum++ {
	}
	if d := ProcessCPU(os.Getpid()) - proc; d < 150*time.Millisecond {
		t.Errorf("work of 200 ms is %v in /proc", d)
	}
}
