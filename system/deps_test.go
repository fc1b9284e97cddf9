package system

import (
	"os/exec"
	"strings"
	"testing"
)

// TestClientIsLight checks that a program that uses the client does not link server dependencies.
func TestClientIsLight(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "./client", "./client/admin", "./client/filelock").Output()
	if err != nil || !strings.Contains(string(out), "google.golang.org/grpc") {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	for dep := range strings.Lines(string(out)) {
		for _, banned := range []string{"cockroachdb/", "getsentry/", "hashicorp/raft", "minio/", "go-fuse"} {
			if strings.Contains(dep, banned) {
				t.Errorf("the client depends on %s", strings.TrimSpace(dep))
			}
		}
	}
}
