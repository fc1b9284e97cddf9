// Package testenv has the helpers that tests of all packages share: it provides virtual time
// and an in-memory network, builds programs, checks prerequisites, and waits for conditions. Of
// Forebay it imports only package sockets, so that it adds nothing to the build of a test. For
// clusters, see packages nodetest and testcluster.
package testenv

import (
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"
)

// Missing ends a test that lacks a program or a privilege. It skips the test, unless CI is "true":
// then it fails, because a skipped test would look like a passed one.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("cannot run this test: "+format, args...)
	}
	t.Skipf(format, args...)
}

// NeedRoot calls Missing unless the test runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Missing(t, "it needs root")
	}
}

// NeedFUSE calls Missing unless the test can open /dev/fuse.
func NeedFUSE(t testing.TB) {
	t.Helper()
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		Missing(t, "it needs FUSE: %v", err)
	}
	_ = device.Close() // Nothing was written.
}

// NeedPrograms calls Missing unless all of the programs are on the PATH.
func NeedPrograms(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			Missing(t, "%s is not installed", name)
		}
	}
}

// Timeout is the limit of Until and Eventually.
const Timeout = 30 * time.Second

// Until waits until done returns true. It fails the test after Timeout.
func Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	UntilWithin(t, Timeout, what, done)
}

// UntilWithin is like Until with another limit.
func UntilWithin(t testing.TB, limit time.Duration, what string, done func() bool) {
	t.Helper()
	EventuallyWithin(t, limit, what, func() error {
		if !done() {
			return errors.New("the condition is still false")
		}
		return nil
	})
}

// Eventually calls try until it succeeds. After Timeout, it fails the test with the last error.
func Eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	EventuallyWithin(t, Timeout, what, try)
}

// EventuallyWithin is like Eventually with another limit.
func EventuallyWithin(t testing.TB, limit time.Duration, what string, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		waited := time.Since(began)
		if waited > limit {
			t.Fatalf("timed out after %v: %s: %v", limit, what, err)
		}
		time.Sleep(min(time.Millisecond+waited/20, 200*time.Millisecond))
	}
}
