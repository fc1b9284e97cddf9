package mountreads

import (
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"
)

// TestMappedFault checks that SIGBUS is a failed read and does not end the process.
func TestMappedFault(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "empty"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	debug.SetPanicOnFault(true)
	d := &descriptor{fd: int(f.Fd())}
	if _, err := d.copyMapped(nil, 8192); !errors.Is(err, errFault) {
		t.Errorf("reading beyond the end returned %v", err)
	}
}
