//go:build integration

package lab

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

var (
	checkOut  = flag.String("out", "", "directory for the histories and reports of TestContents")
	checkArgs = flag.String("check", "--duration 12s", "further flags of check run for TestContents")
	readsArgs = flag.String("reads", "--duration 12s --min-reads 5000", "further flags of check reads for TestContents")
)

// TestContents is make lincheck-contents. Each store is spared only what it cannot do itself, as
// listed in docs/guide/guarantees.md.
func TestContents(t *testing.T) {
	testenv.NeedFUSE(t)
	t.Setenv("AWS_ACCESS_KEY_ID", s3server.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", s3server.SecretKey)
	binary := testenv.Forebay(t)

	t.Run("minio", func(t *testing.T) {
		// MinIO ignores If-Match on DELETE, and lets If-Match pass if the object is absent.
		checkContents(t, "--forebay", binary, "--store", startMinIO(t),
			"--deletes", "unconditional", "--lenient-if-match")
	})

	t.Run("versitygw", func(t *testing.T) {
		server := s3server.Start(t)
		store := fmt.Sprintf("s3://%s?name=store&endpoint=%s", server.Bucket(t), server.AtomicEndpoint(t))

		// Check the store first, so that its faults are not taken for Forebay's.
		t.Run("alone", func(t *testing.T) {
			runCheck(t, []string{"run", "--target", store, "--workloads", "mixed", "--duration", "6s", "--seed", "1"})
		})
		checkContents(t, "--forebay", binary, "--store", store, "--deletes", "conditional")
	})

	t.Run("directory", func(t *testing.T) {
		// A directory has no compare-and-swap against a program that takes no lock.
		checkContents(t, "--forebay", binary, "--store", t.TempDir()+"?name=store&read-only=swap,append,mixed")
	})

	// A cluster that has its store to itself is linearizable with every write type.
	t.Run("write-types", func(t *testing.T) {
		dir := t.TempDir()
		c, err := testcluster.Start(testcluster.Config{
			Binary: binary, Dir: dir, Masters: 1, Workers: 2, Capacity: "1GiB", RootURI: t.TempDir(),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		if err := c.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}

		pause := fmt.Sprintf("kill -STOP %d; sleep 0.5; kill -CONT %[1]d", c.Nodes("worker")[0].PID())
		args := []string{"--fault-command", pause}
		for _, name := range []string{"CACHE_THROUGH", "THROUGH", "ASYNC_THROUGH", "MUST_CACHE"} {
			args = append(args, "--target",
				fmt.Sprintf("forebay://%s/?metadata-cache&name=%s&write-type=%[2]s", c.Masters()[0], name))
		}
		checkContents(t, args...)
	})

	t.Run("mount-reads", func(t *testing.T) {
		reads := append([]string{"reads", "--forebay", binary}, strings.Fields(*readsArgs)...)
		t.Run("bucket", func(t *testing.T) { runCheck(t, append(reads, "--store", startMinIO(t))) })
		t.Run("directory", func(t *testing.T) { runCheck(t, append(reads, "--store", t.TempDir())) })
	})
}

// startMinIO starts a MinIO server, and returns the target of an empty bucket.
func startMinIO(t *testing.T) string {
	t.Helper()
	server := s3server.StartMinIO(t)
	if err := server.Client.MakeBucket(t.Context(), "bucket", minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
	return "s3://bucket?name=store&endpoint=" + server.Options()["endpoint"]
}

// checkContents runs check run, and fails the test unless the history is linearizable.
func checkContents(t *testing.T, args ...string) {
	t.Helper()
	common := []string{"run", "--groups", "2", "--min-operations", "100"}
	runCheck(t, slices.Concat(common, args, strings.Fields(*checkArgs)))
}

// runCheck runs the subcommand of check that args begin with, and fails the test if it fails.
func runCheck(t *testing.T, args []string) {
	t.Helper()
	out := filepath.Join(cmp.Or(*checkOut, t.TempDir()), strings.TrimPrefix(t.Name(), "TestContents/"))
	if err := os.RemoveAll(out); err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command(testenv.Lab(t), slices.Concat([]string{"check", args[0], "--out", out}, args[1:])...)
	cmd.Stdout = t.Output()
	cmd.Stderr = t.Output()
	if err := cmd.Run(); err != nil {
		t.Errorf("forebay-lab check %s: %v", args[0], err)
	}
}
