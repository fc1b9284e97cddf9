//go:build e2e

package main

import (
	"bytes"
	"crypto/rand"
	"errors"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

var outage = flag.Duration("outage", 0,
	"how long TestMountsOutliveMasters keeps the masters down, with the default timeouts; 0 shortens both")

// TestMountsOutliveMasters kills all masters for longer than the client's timeout. An open file
// must stay readable, other calls must wait unless the mount is soft, and a waiting program must be
// killable.
func TestMountsOutliveMasters(t *testing.T) {
	testenv.NeedFUSE(t)
	t.Parallel()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	store := t.TempDir()
	want := make([]byte, 32<<20)
	_, _ = rand.Read(want)
	for _, name := range []string{"open", "later", "killed"} {
		check(os.WriteFile(filepath.Join(store, name), want, 0o644))
	}

	cfg := testcluster.Config{
		Binary: testenv.Forebay(t), Dir: t.TempDir(), Masters: 3, Workers: 1, Capacity: "1GiB",
		RootURI: "file://" + store,
	}
	down := *outage
	if down == 0 {
		down, cfg.Env = 12*time.Second, []string{"FOREBAY_CLIENT_TIMEOUT=5s"}
	}

	c, err := testcluster.Start(cfg)
	check(err)
	t.Cleanup(func() { _ = c.Close() })
	check(c.Ready(t.Context()))

	mount := func(name string, args ...string) string {
		m, err := c.Mount(t.Context(), name, args...)
		check(err)
		t.Cleanup(m.Unmount)
		return m.Point()
	}

	soft := mount("soft", "--soft")
	_, err = os.ReadFile(filepath.Join(soft, "open")) // The other mounts first read during the outage.
	check(err)

	hard := []string{mount("general"), mount("dataset", "--profile", "dataset")}
	var open []*os.File
	for _, dir := range hard {
		f, err := os.Open(filepath.Join(dir, "open"))
		check(err)
		defer f.Close()
		open = append(open, f)
	}

	for _, master := range c.Nodes("master") {
		master.Kill()
	}
	over := time.After(down)

	read := func(r io.Reader) error {
		got, err := io.ReadAll(r)
		if err == nil && !bytes.Equal(got, want) {
			return errors.New("read the wrong bytes")
		}
		return err
	}

	waiting := make(chan error, len(hard))
	for _, dir := range hard {
		go func() {
			f, err := os.Open(filepath.Join(dir, "later"))
			if err == nil {
				err = errors.Join(read(f), f.Close())
			}
			waiting <- err
		}()
	}

	killed := exec.Command("cat", filepath.Join(hard[0], "killed"))
	check(killed.Start())
	if _, err := os.Stat(filepath.Join(soft, "later")); err == nil {
		t.Error("the soft mount found a file without any master")
	}
	check(killed.Process.Kill())
	_ = killed.Wait() // It returns only if the mount has released the process.

	<-over
	for _, f := range open {
		check(read(f))
	}
	if len(waiting) > 0 {
		t.Fatalf("an open returned %v during the outage", <-waiting)
	}

	for _, master := range c.Nodes("master") {
		check(master.Start())
	}
	for range hard {
		check(<-waiting)
	}
}
