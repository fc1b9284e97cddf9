//go:build e2e

package supervisor

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// TestNotStuck checks that a running or stopped process does not count as stuck.
func TestNotStuck(t *testing.T) {
	cmd := exec.Command("sleep", "60")
	ok(t, cmd.Start())
	ok(t, cmd.Process.Signal(syscall.SIGSTOP))
	if isStuck(os.Getpid()) || isStuck(cmd.Process.Pid) {
		t.Error("a live process counts as stuck")
	}
	ok(t, cmd.Process.Kill())
	_ = cmd.Wait()
}

func TestNotifyReady(t *testing.T) {
	l, err := listenForReady()
	if err != nil {
		t.Fatal(err)
	}

	environ := append(os.Environ(), l.variable())
	NotifyReady(environ)
	<-l.notified

	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	NotifyReady(environ) // A restarted daemon must not block.
}
