// Package s3server runs real S3 servers, versitygw or MinIO, for tests.
package s3server

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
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

// Start starts a server that stops when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	s, stop, err := run(testenv.Versitygw(t), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return s
}

// run starts the server binary on dir and waits until it accepts connections. Call stop to kill it.
func run(binary, dir string) (s *Server, stop func(), err error) {
	s = &Server{Dir: filepath.Join(dir, "buckets")}
	s.Address, err = freeAddress()
	if err != nil {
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
		"--port", s.Address, "--access", AccessKey, "--secret", SecretKey, "--quiet", "posix", s.Dir)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Dir = dir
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

func freeAddress() (string, error) {
	port, err := hosttest.FreePorts(1)
	return fmt.Sprintf("127.0.0.1:%d", port), err
}
