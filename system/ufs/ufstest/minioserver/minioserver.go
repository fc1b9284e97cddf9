// Package minioserver runs a MinIO server on loopback, for tests and experiments. It never installs
// one. Tests use it through package s3server.
package minioserver

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/forebay/forebay/system/host/hosttest"
)

// Server is a running MinIO server with a built-in key for server-side encryption.
type Server struct {
	Address string // HOST:PORT
	cmd     *exec.Cmd
}

// Start runs binary with its data and log in dir, and waits until it serves. The caller must stop
// the server.
func Start(binary, dir, accessKey, secretKey string) (*Server, error) {
	port, err := hosttest.FreePorts(1)
	if err != nil {
		return nil, err
	}

	log, err := os.Create(filepath.Join(dir, "minio.log"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()

	address := fmt.Sprintf("127.0.0.1:%d", port)
	cmd := exec.Command(binary, "server", "--quiet", "--address", address, "--certs-dir", filepath.Join(dir, "certs"),
		filepath.Join(dir, "data"))
	cmd.Env = append(os.Environ(), "MINIO_ROOT_USER="+accessKey, "MINIO_ROOT_PASSWORD="+secretKey,
		"MINIO_BROWSER=off", "MINIO_UPDATE=off",
		"MINIO_CI_CD=1", "MINIO_KMS_SECRET_KEY=test-key:Zm9yZWJheS10ZXN0LWtleS0zMi1ieXRlcy1sb25nISE=")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	s := &Server{Address: address, cmd: cmd}
	for deadline := time.Now().Add(time.Minute); !s.healthy(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Stop()
			text, _ := os.ReadFile(log.Name())
			return nil, fmt.Errorf("MinIO is not ready at %s after a minute:\n%s", address, text)
		}
	}
	return s, nil
}

func (s *Server) healthy() bool {
	response, err := http.Get("http://" + s.Address + "/minio/health/cluster")
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// Stop kills the server, and waits for it.
func (s *Server) Stop() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
}
