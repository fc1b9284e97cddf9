//go:build e2e

package main

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// outageCluster is a cluster with short timeouts and a bucket at /bucket.
type outageCluster struct {
	*testing.T
	nodes *testcluster.Cluster
	store *s3fake.Server
}

// outageTimeout is the client timeout of an outageCluster. Its outages last three times as long.
const outageTimeout = 5 * time.Second

func startOutageCluster(t *testing.T) *outageCluster {
	testenv.NeedFUSE(t)
	c := &outageCluster{T: t, store: s3fake.Start(t)}

	var err error
	c.nodes, err = testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: t.TempDir(), Masters: 1, Workers: 1, Capacity: "1GiB",
		Env: []string{"FOREBAY_CLIENT_TIMEOUT=" + outageTimeout.String()},
	})
	c.must(err)
	t.Cleanup(func() { _ = c.nodes.Close() })
	c.must(c.nodes.Ready(t.Context()))

	args := []string{"-m", c.nodes.Masters()[0], "fs", "mount", "/bucket", "s3://bucket", "--sync", "1s"}
	for name, value := range c.store.Options() {
		args = append(args, "-O", name+"="+value)
	}
	if out, err := exec.Command(testenv.Forebay(t), args...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return c
}

func (c *outageCluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

// mount returns a FUSE mount, and the bucket's directory in it.
func (c *outageCluster) mount(name string, args ...string) (*testcluster.Node, string) {
	m, err := c.nodes.Mount(c.Context(), name, args...)
	c.must(err)
	c.Cleanup(m.Unmount)
	return m, filepath.Join(m.Point(), "bucket")
}

// writer is a program that copies its input to a file. The test itself must not have a file open on
// the mount, because each program that any test starts would flush it.
type writer struct {
	cmd   *exec.Cmd
	input io.WriteCloser
}

// startWriter returns when the program has opened the file and read the first data.
func (c *outageCluster) startWriter(path string, first []byte) *writer {
	w := &writer{cmd: exec.Command("tee", path)}
	output, err := w.cmd.StdoutPipe()
	c.must(err)
	w.input, err = w.cmd.StdinPipe()
	c.must(err, w.cmd.Start())

	go func() { _, _ = w.input.Write(first) }()
	_, err = io.CopyN(io.Discard, output, int64(len(first)))
	c.must(err)
	go func() { _, _ = io.Copy(io.Discard, output) }()
	return w
}

func (w *writer) finish(rest []byte) error {
	_, err := w.input.Write(rest)
	return errors.Join(err, w.input.Close(), w.cmd.Wait())
}

func runProgram(args ...string) error {
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return nil
}

func (c *outageCluster) has(key, want string) bool {
	got, found := c.store.Get(key)
	return found && got == want
}

// TestMountOutlivesStore makes a store fail in several ways for longer than the client's timeout.
// The calls of a hard mount must wait and then succeed, without a storm of requests, and without
// delaying what needs no store.
func TestMountOutlivesStore(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(over <-chan struct{}) *s3fake.Failure{
		"hangs up":   func(<-chan struct{}) *s3fake.Failure { return &s3fake.Failure{HangUp: true} },
		"slows down": func(<-chan struct{}) *s3fake.Failure { return &s3fake.Failure{Status: 503, Code: "SlowDown"} },
		"hangs":      func(over <-chan struct{}) *s3fake.Failure { <-over; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testMountOutlivesStore(startOutageCluster(t), fail)
		})
	}
}

func testMountOutlivesStore(c *outageCluster, fail func(over <-chan struct{}) *s3fake.Failure) {
	large := make([]byte, 80<<20) // more than a client can send again
	_, _ = rand.Read(large)
	for _, key := range []string{"cached", "read/f", "rename/f", "remove/f", "mkdir/f", "small/f", "large/f"} {
		c.store.Put(key, key)
	}

	m, dir := c.mount("hard", "--staging-size", "32MiB")
	at := func(name string) string { return filepath.Join(dir, name) }
	_, err := os.ReadFile(at("cached"))
	c.must(err, runProgram("ls", at("read"), at("rename"), at("remove"), at("mkdir"), at("small"), at("large")))

	source := filepath.Join(c.TempDir(), "large")
	c.must(os.WriteFile(source, large, 0o644))
	begun := c.startWriter(at("large/begun"), large[:40<<20])

	var ended atomic.Bool
	over := make(chan struct{})
	end := sync.OnceFunc(func() {
		ended.Store(true)
		close(over)
		c.store.Fail(nil)
	})
	c.store.Fail(func(*http.Request) *s3fake.Failure { return fail(over) })

	calls := map[string]func() error{
		"small write": func() error {
			time.Sleep(2 * time.Second) // By then, the large files have filled the staging space.
			return runProgram("cp", at("cached"), at("small/new"))
		},
		"large write": func() error { return runProgram("cp", source, at("large/new")) },
		"begun write": func() error { return begun.finish(large[40<<20:]) },
		"rename":      func() error { return os.Rename(at("rename/f"), at("rename/g")) },
		"remove":      func() error { return os.Remove(at("remove/f")) },
		"mkdir":       func() error { return os.Mkdir(at("mkdir/new"), 0o755) },
		"read":        func() error { _, err := os.ReadFile(at("read/f")); return err },
	}

	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer end()

	for name, call := range calls {
		waiting.Go(func() {
			if err := call(); err != nil || !ended.Load() {
				c.Errorf("the %s has returned %v; the outage has ended: %v", name, err, ended.Load())
			}
		})
	}

	killed := exec.Command("cat", at("read/f"))
	c.must(killed.Start())
	time.Sleep(outageTimeout)
	c.must(killed.Process.Kill())
	_ = killed.Wait() // It returns only if the mount has released the process.

	_, err = os.ReadDir(m.Point())
	c.must(err)
	if got, err := os.ReadFile(at("cached")); err != nil || string(got) != "cached" {
		c.Errorf("a cached file reads %q, %v", got, err)
	}

	c.store.Requests()
	began := time.Now()
	time.Sleep(2 * outageTimeout)
	// The master and the worker each probe once a second, and minio-go sends a request twice. Each
	// part that the outage has interrupted is retried too, and their number is a matter of chance.
	isPart := func(request string) bool { return strings.HasPrefix(request, "PUT large/begun?partNumber") }
	requests := slices.DeleteFunc(c.store.Requests(), isPart)
	if float64(len(requests)) > 10+4*time.Since(began).Seconds() {
		c.Errorf("%d requests in %v: %v", len(requests), time.Since(began), requests)
	}

	end()
	waiting.Wait()

	stored := c.has("small/new", "cached") && c.has("large/new", string(large)) && c.has("large/begun", string(large))
	if !stored || !c.has("rename/g", "rename/f") || c.has("remove/f", "remove/f") || !c.has("mkdir/new/", "") {
		c.Errorf("the bucket has %v", c.store.Keys())
	}
}

// TestUnsentFilesAreSent checks that a soft mount uploads what an outage has left unsent, also
// after a restart, unless another program has written the file since.
func TestUnsentFilesAreSent(t *testing.T) {
	t.Parallel()
	c := startOutageCluster(t)
	c.store.Put("edited", "old")
	c.store.Put("contested", "old")

	m, dir := c.mount("soft", "--soft")
	names := []string{"new", "edited", "contested", "taken"}
	unsent := func() int {
		files, _ := filepath.Glob(filepath.Join(m.Dir(), "staging", "destination-*"))
		return len(files)
	}

	for round, restart := range []bool{false, true} {
		content := strings.Repeat("mine", round+1)
		_, err := os.ReadDir(dir)
		c.must(err)

		var writers []*writer
		for _, name := range names {
			writers = append(writers, c.startWriter(filepath.Join(dir, name), []byte(content)))
		}

		c.store.Fail(func(*http.Request) *s3fake.Failure { return &s3fake.Failure{HangUp: true} })
		_, _ = os.Stat(filepath.Join(dir, "missing"))
		var closing sync.WaitGroup
		for _, w := range writers {
			closing.Go(func() {
				if w.finish(nil) == nil {
					c.Errorf("%v has succeeded without a store", w.cmd.Args)
				}
			})
		}

		closing.Wait()
		testenv.UntilWithin(t, 2*time.Minute, "the files are unsent", func() bool { return unsent() == len(names) })

		_, err = os.ReadDir(dir)
		c.must(err)

		if restart {
			m.Unmount()
		}
		c.store.Put("contested", "theirs"+content)
		c.store.Put("taken", "theirs"+content)
		c.store.Fail(nil)
		if restart {
			m, _ = c.mount("soft", "--soft")
		}

		testenv.UntilWithin(t, time.Minute, "all files are dealt with", func() bool { return unsent() == 0 })
		if !c.has("new", content) || !c.has("edited", content) {
			t.Fatalf("the unsent files are not in the bucket:\n%s", m.Log(20))
		}
		if !c.has("contested", "theirs"+content) || !c.has("taken", "theirs"+content) {
			t.Fatal("an unsent file has replaced another program's")
		}

		testenv.UntilWithin(t, time.Minute, "the mount shows the file", func() bool {
			got, _ := os.ReadFile(filepath.Join(dir, "new"))
			return bytes.Equal(got, []byte(content))
		})
	}

	if kept, _ := filepath.Glob(filepath.Join(m.Dir(), "staging", "unsent-*")); len(kept) != 4 {
		t.Errorf("the staging directory has %v, want the files that could not be sent", kept)
	}
}

// TestUnsentFileYieldsToFailedRemoval checks that a removal gives up an unsent file, even if the
// outage makes it fail.
func TestUnsentFileYieldsToFailedRemoval(t *testing.T) {
	t.Parallel()
	c := startOutageCluster(t)
	c.store.Put("f", "old")

	m, dir := c.mount("soft", "--soft")
	isQueued := func() bool {
		files, _ := filepath.Glob(filepath.Join(m.Dir(), "staging", "destination-*"))
		return len(files) > 0
	}

	w := c.startWriter(filepath.Join(dir, "f"), []byte("new"))
	c.store.Fail(func(*http.Request) *s3fake.Failure { return &s3fake.Failure{HangUp: true} })
	if w.finish(nil) == nil {
		t.Fatal("a write has succeeded without a store")
	}
	testenv.UntilWithin(t, 2*time.Minute, "the file is unsent", isQueued)

	if runProgram("unlink", filepath.Join(dir, "f")) == nil || isQueued() {
		t.Errorf("the removal has succeeded, or the file is still to be sent:\n%s", m.Log(20))
	}
}

// TestUnsentFileYieldsToNewerWrite checks that an unsent file does not get in the way of a program
// that is writing the same file again when the store returns.
func TestUnsentFileYieldsToNewerWrite(t *testing.T) {
	t.Parallel()
	c := startOutageCluster(t)
	c.store.Put("f", "old")

	m, dir := c.mount("soft", "--soft")
	count := func(pattern string) int {
		files, _ := filepath.Glob(filepath.Join(m.Dir(), "staging", pattern))
		return len(files)
	}

	first := c.startWriter(filepath.Join(dir, "f"), []byte("first"))
	c.store.Fail(func(*http.Request) *s3fake.Failure { return &s3fake.Failure{HangUp: true} })
	if first.finish(nil) == nil {
		t.Fatal("a write has succeeded without a store")
	}
	testenv.UntilWithin(t, 2*time.Minute, "the file is unsent", func() bool { return count("destination-*") == 1 })

	second := c.startWriter(filepath.Join(dir, "f"), []byte("second"))
	c.store.Fail(nil)
	testenv.UntilWithin(t, time.Minute, "the file is dealt with", func() bool { return count("destination-*") == 0 })
	c.must(second.finish(nil))
	if !c.has("f", "second") || count("unsent-*") != 1 {
		t.Errorf("the newer write has not won:\n%s", m.Log(20))
	}
}

// TestAppendSurvivesLostReply checks that an append whose reply is lost succeeds, and happens once.
func TestAppendSurvivesLostReply(t *testing.T) {
	t.Parallel()
	c := startOutageCluster(t)
	c.store.Put("log", "one\n")
	_, dir := c.mount("hard")

	var lost atomic.Bool
	c.store.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/log") && !lost.Swap(true) {
			return &s3fake.Failure{After: true, HangUp: true}
		}
		return nil
	})

	c.must(runProgram("sh", "-c", `echo two | tee -a "$0"`, filepath.Join(dir, "log")))
	if got, _ := c.store.Get("log"); got != "one\ntwo\n" || !lost.Load() {
		t.Errorf("the object has %q; a reply was lost: %v", got, lost.Load())
	}
}
