package staging

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/testenv"
)

// fillableFile writes only half of the bytes while its disk is full.
type fillableFile struct {
	disk.ScratchFile
	full *bool
}

func (f fillableFile) WriteAt(p []byte, offset int64) (int, error) {
	if !*f.full {
		return f.ScratchFile.WriteAt(p, offset)
	}
	n, _ := f.ScratchFile.WriteAt(p[:len(p)/2], offset)
	return n, syscall.ENOSPC
}

// newSharedCopy returns an empty copy on a disk that is full while *full is set.
func newSharedCopy(t *testing.T, full *bool, yield func(int64), memoryBytes int64) Content {
	t.Helper()
	d := New(host.NewReal(), t.TempDir(), 1<<30, nil)
	t.Cleanup(d.Close)
	d.ShareDisk(yield, memoryBytes)

	c, err := d.NewCopy(0)
	if err != nil {
		t.Fatal(err)
	}

	f := c.file.ScratchFile.(*overflowFile)
	f.ScratchFile = fillableFile{f.ScratchFile, full}
	return Content{Copy: c}
}

// TestCacheYieldsFirst checks that a write uses no memory if the cache can make room.
func TestCacheYieldsFirst(t *testing.T) { testenv.Virtual(t, testCacheYieldsFirst) }

func testCacheYieldsFirst(t *testing.T) {
	full := true
	content := newSharedCopy(t, &full, func(int64) { full = false }, 1<<20)
	defer content.Copy.Release()

	if _, err := content.WriteAt([]byte("data"), 0); err != nil || !content.Copy.IsOnDisk() {
		t.Errorf("on disk: %v, %v", content.Copy.IsOnDisk(), err)
	}
}

// TestOverflow compares a copy with a model, while its disk is full half of the time.
func TestOverflow(t *testing.T) { testenv.Virtual(t, testOverflow) }

func testOverflow(t *testing.T) {
	full := false
	content := newSharedCopy(t, &full, func(int64) {}, 2<<20)
	c := content.Copy
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)

	var model []byte
	resize := func(length int) {
		model = append(model, make([]byte, max(length-len(model), 0))...)
		model = model[:length]
	}

	for step := range 500 {
		full = random.IntN(2) == 0
		start := random.IntN(8 * pageBytes)
		end := start + 1 + random.IntN(3*pageBytes)

		var err error
		switch choice := random.IntN(8); {
		case choice == 0:
			resize(start)
			err = content.Truncate(int64(start))
		case choice == 1 && end <= len(model):
			clear(model[start:end])
			err = content.Zero(int64(start), int64(end))
		default:
			resize(max(end, len(model)))
			_, _ = source.Read(model[start:end])
			_, err = content.WriteAt(model[start:end], int64(start))
		}

		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}

		got, err := io.ReadAll(io.NewSectionReader(c, 0, c.Length()))
		if err != nil || !bytes.Equal(got, model) {
			t.Fatalf("step %d: the copy differs from the model: %v", step, err)
		}
	}

	full = true
	if _, err := content.WriteAt(model, 0); err != nil || c.IsOnDisk() || !c.Record().dropped {
		t.Fatalf("a copy in memory counts as recoverable: %v", err)
	}

	full = false
	path, err := c.Preserve(1, "name")
	c.Release()
	if got, _ := os.ReadFile(path); err != nil || !bytes.Equal(got, model) {
		t.Errorf("the unsent file differs from the model: %v", err)
	}
	if left := c.dir.shared.memoryBytes.Load(); left != 0 {
		t.Errorf("%d bytes of memory are still in use", left)
	}
}

// TestOverflowIsBounded checks that writes fail at the limit of the memory, and that a copy that
// cannot be written in full is not left as an unsent file.
func TestOverflowIsBounded(t *testing.T) { testenv.Virtual(t, testOverflowIsBounded) }

func testOverflowIsBounded(t *testing.T) {
	full := true
	content := newSharedCopy(t, &full, func(int64) {}, 2*pageBytes)
	c := content.Copy
	if _, err := content.WriteAt(make([]byte, 2*pageBytes), 0); err != nil {
		t.Fatal(err)
	}
	if _, err := content.WriteAt([]byte("more"), 2*pageBytes); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("a write beyond the limit: %v", err)
	}

	path, err := c.Preserve(1, "name")
	c.Release()
	if left, _ := os.ReadDir(c.dir.Path); path != "" || err == nil || len(left) > 0 {
		t.Errorf("preserved as %q, which leaves %v: %v", path, left, err)
	}
	if left := c.dir.shared.memoryBytes.Load(); left != 0 {
		t.Errorf("%d bytes of memory are still in use", left)
	}
}
