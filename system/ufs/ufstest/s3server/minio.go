package s3server

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/testenv"
)

// MinIO is a running MinIO server with a built-in key for server-side encryption.
type MinIO struct {
	server Server
	// Client accesses the server directly, as another program would.
	Client *minio.Client
}

// StartMinIO starts the MinIO binary that FOREBAY_MINIO names and stops it when the test ends. It
// skips the test if the variable is unset.
func StartMinIO(t testing.TB) *MinIO {
	t.Helper()
	binary := os.Getenv("FOREBAY_MINIO")
	if binary == "" {
		testenv.Missing(t, "needs a MinIO server: run 'make test-minio', or set FOREBAY_MINIO to its binary")
	}

	address, err := freeAddress()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "minio.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = log.Close() }()

	cmd := exec.Command(binary, "server", "--quiet", "--address", address, "--certs-dir", filepath.Join(dir, "certs"),
		filepath.Join(dir, "data"))
	cmd.Env = append(os.Environ(), "MINIO_ROOT_USER="+AccessKey, "MINIO_ROOT_PASSWORD="+SecretKey,
		"MINIO_BROWSER=off", "MINIO_UPDATE=off",
		"MINIO_CI_CD=1", "MINIO_KMS_SECRET_KEY=test-key:Zm9yZWJheS10ZXN0LWtleS0zMi1ieXRlcy1sb25nISE=")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})

	for deadline := time.Now().Add(time.Minute); !healthy(address); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			text, _ := os.ReadFile(log.Name())
			t.Fatalf("MinIO is not ready at %s after a minute:\n%s", address, text)
		}
	}

	m := &MinIO{server: Server{Address: address}}
	m.Client, err = minio.New(address,
		&minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, "")})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func healthy(address string) bool {
	response, err := http.Get("http://" + address + "/minio/health/cluster")
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// Bucket creates a new bucket with versioning enabled and returns its name.
func (m *MinIO) Bucket(t testing.TB) string {
	t.Helper()
	name := fmt.Sprintf("bucket-%d", m.server.buckets.Add(1))
	err := m.Client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{})
	if err == nil {
		err = m.Client.EnableVersioning(t.Context(), name)
	}
	if err != nil {
		t.Fatal(err)
	}
	return name
}

// Options returns the mount options for the server.
func (m *MinIO) Options() map[string]string { return m.server.Options() }
