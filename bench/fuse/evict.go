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

// evict has the kernel forget the pages that it holds of a target's files, and of nothing else. Whoever serves them keeps his own.
func (b *bench) evict(t Target) error {
	return b.cfg.Rec.Uncounted("drop the kernel's pages, "+t.Name, func() error {
		if err := forget(filepath.Join(t.Dir, "large")); err != nil {
			return err
		}
		_, _, err := b.each(filepath.Join(t.Dir, "small"), forget)
		return err
	})
}

// forget has the kernel drop a file's pages, as far as they are on the disk and nobody has them mapped.
func forget(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// syncAll writes back all of the file system that dir lies in.
func syncAll(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Syncfs(int(f.Fd()))
}

// recall reads the small files behind a target, so that they are in memory however long ago its daemon read them.
func (b *bench) recall(t Target) error {
	if t.behind == "" {
		return nil
	}
	return b.cfg.Rec.Uncounted("read the files behind "+t.Name, func() error {
		var paths []string
		err := filepath.WalkDir(t.behind, func(path string, d fs.DirEntry, err error) error {
			if ending := filepath.Ext(path); ending == ".data" || ending == ".jpg" {
				paths = append(paths, path)
			}
			return err
		})
		return errors.Join(err, shared(len(paths), threads, func(i int) error {
			room := rooms.Get().(*[]byte)
			defer rooms.Put(room)
			if _, err := host.NewReal().ReadFileAt(paths[i], *room, 0, nil); !errors.Is(err, io.EOF) {
				return err
			}
			return nil
		}))
	})
}

// reclaimed is how many bytes of files the kernel has taken out of memory by itself, so far; 0 where it does not tell.
func reclaimed() (size int64) {
	text, _ := os.ReadFile("/proc/vmstat")
	_, pages, _ := strings.Cut(string(text), "\npgsteal_file ")
	_, _ = fmt.Sscan(pages, &size)
	return size * int64(os.Getpagesize())
}

// noteReclaim tells of a run during which the kernel has taken a tenth of the data set's size or more. They may have been any files' pages.
func (b *bench) noteReclaim(name string, run int, before int64) {
	if taken := reclaimed() - before; strings.Contains(name, " files, ") && taken > int64(b.cfg.Files)*b.cfg.fileBytes()/10 {
		b.cfg.Rec.Note("%s, run %d: the machine took %d MB of files out of memory meanwhile", name, run, taken/1e6)
	}
}
