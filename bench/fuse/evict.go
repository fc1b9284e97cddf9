package fuse

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/host"
)

// evict drops the data set's files under t.Dir from the kernel's page cache. For a FUSE mount, the
// underlying files that the daemon reads stay cached.
func (b *bench) evict(t Target) error {
	return b.cfg.Rec.Uncounted("drop the page cache, "+t.Name, func() error {
		if err := dropPages(filepath.Join(t.Dir, "large")); err != nil {
			return err
		}
		_, _, err := b.each(filepath.Join(t.Dir, "small"), dropPages)
		return err
	})
}

// dropPages drops a file's clean, unmapped pages from the page cache.
func dropPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// syncAll syncs the file system that contains dir.
func syncAll(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}

// warmBackingFiles reads the underlying files from which t's FUSE daemon serves data, so that they
// are in the page cache.
func (b *bench) warmBackingFiles(t Target) error {
	if t.backingDir == "" {
		return nil
	}
	return b.cfg.Rec.Uncounted("read the backing files of "+t.Name, func() error {
		var paths []string
		err := filepath.WalkDir(t.backingDir, func(path string, d fs.DirEntry, err error) error {
			if ending := filepath.Ext(path); ending == ".data" || ending == ".jpg" {
				paths = append(paths, path)
			}
			return err
		})
		return errors.Join(err, partitioned(len(paths), threads, func(i int) error {
			buf := buffers.Get().(*[]byte)
			defer buffers.Put(buf)
			if _, err := host.NewReal().ReadFileAt(paths[i], *buf, 0); !errors.Is(err, io.EOF) {
				return err
			}
			return nil
		}))
	})
}

// reclaimed returns the total bytes of file pages that the kernel has reclaimed, or 0 if unknown.
func reclaimed() (size int64) {
	text, _ := os.ReadFile("/proc/vmstat")
	_, pages, _ := strings.Cut(string(text), "\npgsteal_file ")
	_, _ = fmt.Sscan(pages, &size)
	return size * int64(os.Getpagesize())
}

// noteReclaim adds a note if the kernel reclaimed more than a tenth of the data set's size during a
// run. The pages may have belonged to any file.
func (b *bench) noteReclaim(name string, run int, before int64) {
	if taken := reclaimed() - before; strings.Contains(name, " files, ") &&
		taken > int64(b.cfg.Files)*b.cfg.fileBytes()/10 {
		b.cfg.Rec.Note("%s, run %d: the kernel reclaimed %d MB of page cache during the run", name, run, taken/1e6)
	}
}
