// Package nodetest provides test helpers that build the Forebay binaries and run an in-process
// cluster.
package nodetest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
)

// Binary builds the forebay command and returns its path. With -short, it skips the test.
func Binary(t testing.TB) string {
	t.Helper()
	return build(t, "forebay")
}

// Lab builds the forebay-lab command and returns its path. The binary is built without the race
// detector, so it runs large simulations about ten times faster than a test built with -race.
func Lab(t testing.TB) string {
	t.Helper()
	return build(t, "forebay-lab")
}

func build(t testing.TB, name string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: builds and runs", name)
	}
	binary := filepath.Join(t.TempDir(), name)
	// Unlike go build, go run caches the executable, so only the first test has to link it.
	if out, err := exec.Command("go", "run", "-exec", "cp", "github.com/forebay/forebay/cmd/"+name,
		binary).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, out)
	}
	return binary
}

// Stopped reports whether a process is stopped or has a pending SIGSTOP.
func Stopped(t testing.TB, pid int) bool {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, state, _ := strings.Cut(string(text), "\nState:\t")
	_, waiting, _ := strings.Cut(string(text), "\nShdPnd:\t")
	signals, err := strconv.ParseUint(waiting[:16], 16, 64)
	if err != nil {
		t.Fatal(err)
	}
	return state[0] == 'T' || signals&(1<<(syscall.SIGSTOP-1)) != 0
}

// ports is the number of ports that an embedded cluster may use.
const ports = 81

// Embedded runs a master and a worker in this process until the test ends. It returns a client for
// the user root and the directory that is mounted at /.
func Embedded(t testing.TB) (c *client.Client, under string) {
	t.Helper()
	cluster, under := Cluster(t)
	c, err := hostclient.On(host.NewReal(), client.Config{
		Masters:  cluster.Masters(),
		Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // runs before the cluster stops
	return c, under
}

// Cluster is like Embedded but returns the cluster, for tests that create their own clients or stop
// it early.
func Cluster(t testing.TB) (cluster *node.Cluster, under string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, dir := host.NewReal(), t.TempDir()
	var err error
	for range 5 { // Another process may take a port before the cluster starts.
		var port int
		if port, err = hosttest.FreePorts(ports); err != nil {
			t.Fatal(err)
		}
		if cluster, err = node.StartCluster(h,
			node.UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: port, Capacity: "256MiB"}); err == nil {
			break
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := cluster.Stop(stop); err != nil {
			t.Error(err)
		}
	})
	if err := cluster.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	return cluster, filepath.Join(dir, "under")
}

// Tree writes files below dir, creating directories as needed.
func Tree(t testing.TB, dir string, files map[string][]byte) {
	t.Helper()
	for name, data := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
