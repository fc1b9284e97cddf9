package fetch_test

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/worker/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/workertest"
)

// directDisk counts the bytes that are written past the machine's memory.
type directDisk struct {
	vfs.FS
	bytes atomic.Int64
}

type directFile struct {
	vfs.File
	disk *directDisk
}

func (d *directDisk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, category, opts...)
	return directFile{f, d}, err
}

func (f directFile) WriteDirect(p []byte, offset int64) (int, error) {
	f.disk.bytes.Add(int64(len(p)))
	return f.WriteAt(p, offset)
}

// TestLongKeepsSpareMemory: a long range goes straight to the disk. Short ones, and what readers fetch, stay in memory for whoever reads next.
func TestLongKeepsSpareMemory(t *testing.T) {
	const long, short, size = 32 * mib, 4 * mib, 40 * mib
	h := workertest.NewNode()
	disk := &directDisk{FS: h.Disk}
	h.Disk = disk
	f := setupOn(t, h, size, nil)
	for offset, length := range map[int64]int64{0: long, long: short} {
		if n, err := f.fetcher.Keep(t.Context(), f.ref, offset, length); n != length || err != nil {
			t.Errorf("kept %d bytes of %d, %v", n, length, err)
		}
	}
	cached := f.ok(fetch.Request{Length: size})
	if f.settle(); cached != long+short || disk.bytes.Load() != long {
		t.Errorf("%d bytes were cached, and %d written directly", cached, disk.bytes.Load())
	}
}
