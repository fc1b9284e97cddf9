package s3server

import (
	"fmt"
	"os"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/minioserver"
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

	server, err := minioserver.Start(binary, t.TempDir(), AccessKey, SecretKey)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)

	m := &MinIO{server: Server{Address: server.Address}}
	m.Client, err = minio.New(server.Address,
		&minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, "")})
	if err != nil {
		t.Fatal(err)
	}
	return m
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
