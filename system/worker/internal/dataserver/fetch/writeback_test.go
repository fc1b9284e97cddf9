package fetch_test

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/workertest"
)

// slowDisk blocks WriteBack until open is closed.
type slowDisk struct {
	vfs.FS
	open  chan struct{}
	taken atomic.Int64
}

type slowFile struct {
	vfs.File
	disk *slowDisk
}

func (d *slowDisk) OpenReadWrite(
	name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption,
) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, category, opts...)
	return slowFile{f, d}, err
}

func (f slowFile) WriteBack(_, length int64) error {
	<-f.disk.open
	f.disk.taken.Add(length)
	return nil
}

// TestPrefetchDoesNotWaitForWriteBack checks that a long range is cached and readable before its
// write-back completes, and that a short range is not written back.
func TestPrefetchDoesNotWaitForWriteBack(t *testing.T) {
	testenv.Virtual(t, testPrefetchDoesNotWaitForWriteBack)
}

func testPrefetchDoesNotWaitForWriteBack(t *testing.T) {
	const short, long = 4 * mib, 32 * mib
	h := workertest.NewNode()
	disk := &slowDisk{FS: h.Disk, open: make(chan struct{})}
	h.Disk = disk
	f := setupOn(t, h, short+long, nil)
	for _, r := range []fetch.Request{{Length: short}, {Offset: short, Length: long}} {
		if n, err := f.prefetch(t.Context(), r.Offset, r.Length); n != r.Length ||
			err != nil || f.ok(r) != n {
			t.Errorf("prefetched %d of %d bytes, %v", n, r.Length, err)
		}
	}

	close(disk.open)
	workertest.WaitFor(t, "the write-back", func() bool { return disk.taken.Load() == long })
}
