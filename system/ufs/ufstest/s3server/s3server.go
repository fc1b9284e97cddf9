// Package s3server runs real S3 servers, versitygw or MinIO, for tests and benchmarks.
package s3server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// The server's credentials.
const (
	AccessKey = "forebay-test"
	SecretKey = "forebay-test-secret"
)

// Server is a running versitygw server. Each bucket is a subdirectory of Dir.
type Server struct {
	Address string // host:port
	Dir     string
	PID     int
	buckets atomic.Int64
}

// Start starts a server that stops when the test ends. If the binary is missing, it skips the test,
// or fails it if CI is "true" or FOREBAY_REQUIRE_S3 is "1".
func Start(t testing.TB) *Server {
	t.Helper()
	binary := Find()
	if binary == "" {
		const reason = "versitygw was not found: run `make test`, which installs it in .bin, or set " +
			"FOREBAY_VERSITYGW to its path"
		if os.Getenv("CI") == "true" || os.Getenv("FOREBAY_REQUIRE_S3") == "1" {
			t.Fatal(reason)
		}
		t.Skip(reason)
	}
	s, stop, err := Run(binary, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return s
}

// KeepAlive is a flag for Run that keeps connections open between requests, as S3 does. Use it only
// for read benchmarks: versitygw then misparses the bytes that follow an empty object's body as the
// next request.
const KeepAlive = "--keep-alive"

// Run starts the server binary on dir and waits until it accepts connections. Call stop to kill it.
func Run(binary, dir string, flags ...string) (s *Server, stop func(), err error) {
	s = &Server{Dir: filepath.Join(dir, "buckets")}
	if s.Address, err = freeAddress(); err != nil {
		return nil, nil, err
	}
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return nil, nil, err
	}
	log, err := os.Create(filepath.Join(dir, "versitygw.log"))
	if err != nil {
		return nil, nil, err
	}
	cmd := exec.Command(binary,
		slices.Concat([]string{"--port", s.Address, "--access", AccessKey, "--secret", SecretKey, "--quiet"}, flags,
			[]string{"posix", s.Dir})...)
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // Do not outlive this process.
	if err := cmd.Start(); err != nil {
		return nil, nil, errors.Join(err, log.Close())
	}
	s.PID = cmd.Process.Pid
	stop = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_ = log.Close()
	}
	if err := s.waitReady(log.Name()); err != nil {
		stop()
		return nil, nil, err
	}
	return s, stop, nil
}

func (s *Server) waitReady(log string) error {
	for range 200 {
		conn, err := net.DialTimeout("tcp", s.Address, time.Second)
		if err == nil {
			return conn.Close()
		}
		time.Sleep(50 * time.Millisecond)
	}
	text, _ := os.ReadFile(log)
	return fmt.Errorf("versitygw does not answer at %s after 10 s:\n%s", s.Address, text)
}

// Bucket creates a new bucket and returns its name.
func (s *Server) Bucket(t testing.TB) string {
	t.Helper()
	name := fmt.Sprintf("bucket-%d", s.buckets.Add(1))
	if err := os.Mkdir(filepath.Join(s.Dir, name), 0o755); err != nil {
		t.Fatal(err)
	}
	return name
}

// Options returns the under-store mount options for the server.
func (s *Server) Options() map[string]string {
	return map[string]string{
		"endpoint": "http://" + s.Address, "access_key": AccessKey, "secret_key": SecretKey, "path_style": "true",
	}
}

// Find returns the path of the versitygw binary, or "". It searches FOREBAY_VERSITYGW, PATH, and
// .bin in the current directory and its parents.
func Find() string {
	if path := os.Getenv("FOREBAY_VERSITYGW"); path != "" {
		return path
	}
	if path, err := exec.LookPath("versitygw"); err == nil {
		return path
	}
	dir, err := os.Getwd()
	for err == nil && dir != "/" {
		if found, _ := filepath.Glob(filepath.Join(dir, ".bin", "versitygw*")); len(found) > 0 {
			return found[len(found)-1] // the newest version
		}
		dir = filepath.Dir(dir)
	}
	return ""
}

func freeAddress() (string, error) {
	var config net.ListenConfig
	l, err := config.Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}
