package disk

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// TestWriteBack checks that the range leaves the page cache and keeps its content.
func TestWriteBack(t *testing.T) {
	dir := t.TempDir()
	data := bytes.Repeat([]byte("page"), 1<<20)
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil ||
		(fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC) {
		t.Skipf("the temporary directory is not on ext4 or XFS, and may keep its pages: %v", err)
	}

	f, err := Real.OpenReadWrite(filepath.Join(dir, "f"), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	_, err = f.WriteAt(data, 0)
	err = errors.Join(err, f.(WriteBacker).WriteBack(0, int64(len(data))))
	mapped, failed := unix.Mmap(int(f.Fd()), 0, len(data), unix.PROT_READ, unix.MAP_SHARED)
	if err = errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(mapped)

	pages := make([]byte, len(data)/unix.Getpagesize())
	_, _, no := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(data)),
		uintptr(unsafe.Pointer(&pages[0])))
	if kept := bytes.Count(pages, []byte{1}); no != 0 || kept > len(pages)/2 || !bytes.Equal(mapped, data) {
		t.Errorf("%d of %d pages are in memory, or bytes are wrong: %v", kept, len(pages), no)
	}
}
