//go:build e2e

package system

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestDependenciesStayLight checks that packages do not link large libraries that they do not use.
// Each such import also slows the build of every test that uses the package.
func TestDependenciesStayLight(t *testing.T) {
	cloud := []string{"/aws/", "/Azure/", "cloud.google.com/", "google.golang.org/api", "/minio-go", "/ncw/swift",
		"/colinmarc/hdfs", "/versity/", "/gofiber/"}
	servers := []string{"cockroachdb/", "getsentry/", "hashicorp/raft", "minio/", "go-fuse"}

	for _, tt := range []struct {
		packages string // arguments of go list
		banned   []string
	}{
		{"./client ./client/admin ./client/filelock", slices.Concat(cloud, servers)},
		{"-test ./master/...", cloud},
		{"-test ./worker/...", cloud},
		{"-test ../sim/...", cloud},
	} {
		out, err := exec.Command("go", strings.Fields("list -deps "+tt.packages)...).Output()
		if err != nil || !strings.Contains(string(out), "google.golang.org/grpc") {
			t.Fatalf("go list %s: %v\n%s", tt.packages, err, out)
		}

		for _, banned := range tt.banned {
			if strings.Contains(string(out), banned) {
				t.Errorf("go list -deps %s includes %s", tt.packages, banned)
			}
		}
	}
}
