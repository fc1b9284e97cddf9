//go:build e2e

package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// TestAuditFile checks that the log keeps its newest records in a bounded number of files, and
// reports records that it cannot write.
func TestAuditFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "audit")
	f, err := openAuditFile(filepath.Join(dir, "m.log"), 4)
	if err != nil {
		t.Fatal(err)
	}

	for i := 10; i < 40; i++ {
		fmt.Fprintln(f, i)
		f.Flush()
	}

	files, _ := os.ReadDir(dir)
	newest, _ := os.ReadFile(f.path)
	oldest, _ := os.ReadFile(f.path + ".9")
	if len(files) != auditFiles || string(newest) != "39\n" || string(oldest) != "30\n" || f.Err() != nil {
		t.Errorf("%d files, from %q to %q: %v", len(files), oldest, newest, f.Err())
	}

	if err := errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)); err != nil {
		t.Fatal(err)
	}

	fmt.Fprintln(f, "lost")
	f.Flush()
	if f.Err() == nil {
		t.Error("a lost record is not reported")
	}
}
