package host

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestReadFileAt checks that ReadFileAt behaves like io.ReaderAt, including at the end of the file.
func TestReadFileAt(t *testing.T) { testenv.Virtual(t, testReadFileAt) }

func testReadFileAt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, []byte("0123456789"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		offset int64
		size   int
		want   string
		err    error
	}{{0, 10, "0123456789", nil}, {3, 4, "3456", nil}, {8, 4, "89", io.EOF}, {10, 1, "", io.EOF}, {99, 1, "", io.EOF},
		{5, 0, "", nil}} {
		p := make([]byte, tt.size)
		if n, err := NewReal().ReadFileAt(path, p, tt.offset); string(p[:n]) != tt.want || !errors.Is(err, tt.err) {
			t.Errorf("%d bytes at %d: %q, %v", tt.size, tt.offset, p[:n], err)
		}
	}

	if _, err := NewReal().ReadFileAt(path+"x", make([]byte, 1), 0); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a file that is not there: %v", err)
	}
}
