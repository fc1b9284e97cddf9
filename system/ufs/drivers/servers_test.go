//go:build integration

package drivers_test

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/ufs/ufstest/storeserver"
)

// server is a running store.
type server struct {
	*storeserver.Server
	stores atomic.Int64
}

// start starts a server that runs until the test ends. Its uploads have the smallest parts.
func start(t *testing.T, cfg storeserver.Config) (*server, error) {
	cfg.Dir = t.TempDir()
	s, err := storeserver.Start(t.Context(), cfg)
	if err != nil {
		return nil, err
	}
	t.Cleanup(s.Close)
	if cfg.Scheme != "hdfs" {
		s.Options["part_size"] = fmt.Sprint(objectstore.MinPartBytes)
	}
	return &server{Server: s}, nil
}

// newURI returns the URI of a new, empty store.
func (s *server) newURI(t *testing.T) string {
	name := fmt.Sprint("store ", s.stores.Add(1))
	must(t, s.open(t, s.Root, nil).Mkdir(t.Context(), name, ufs.Attributes{Mode: 0o777}))
	return s.Root + "/" + name
}

// with returns the server's options, changed by others. An empty value removes an option.
func (s *server) with(others map[string]string) map[string]string {
	options := maps.Clone(s.Options)
	maps.Copy(options, others)
	maps.DeleteFunc(options, func(_, value string) bool { return value == "" })
	return options
}

func (s *server) open(t *testing.T, uri string, others map[string]string) ufs.Store {
	t.Helper()
	store, err := drivers.Open(t.Context(), host.NewReal(), uri, s.with(others))
	must(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return store
}

// expireTokens makes TempAuth forget its tokens.
func (s *server) expireTokens(t *testing.T) {
	conn, err := net.Dial("tcp", s.Memcached)
	must(t, err)
	defer conn.Close()
	fmt.Fprint(conn, "flush_all\r\n")
	_, err = io.ReadFull(conn, make([]byte, len("OK\r\n")))
	must(t, err)
}

// output runs a command that must succeed.
func output(t *testing.T, env []string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

// hadoop runs a command of Hadoop's shell.
func (s *server) hadoop(t *testing.T, args ...string) string {
	t.Helper()
	return output(t, []string{"LC_ALL=C.UTF-8"}, append([]string{"java", "-XX:TieredStopAtLevel=1", "-cp",
		s.Options["conf_dir"] + ":" + storeserver.Installed("hadoop/*"),
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow", // or Java prints warnings
		"org.apache.hadoop.fs.FsShell", "-fs", s.Root}, args...)...)
}

// fetch downloads the tree at uri with the store's own client, and returns the new directory.
func (s *server) fetch(t *testing.T, uri string) string {
	dir := filepath.Join(t.TempDir(), "tree")
	if path, isHDFS := strings.CutPrefix(uri, "hdfs://cluster"); isHDFS {
		s.hadoop(t, "-get", cmp.Or(path, "/"), dir)
		return dir
	}

	args := []string{storeserver.Installed("python/bin/python"), "testdata/fetch.py", uri, dir}
	for name, value := range s.Options {
		args = append(args, name+"="+value)
	}

	output(t, nil, args...)
	return dir
}
