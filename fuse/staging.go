package fuse

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
)

// staging is the folder of files that are being written, and what they may take of it. A file in it belongs to one content, which
// removes it, unless its bytes could not be sent: then it stays under a name that says whose they are.
//
// What a mount before this one has left is not counted: the limit is of what this one writes, and not of the folder's
// size.
type staging struct {
	dir   string
	limit int64
	used  atomic.Int64 // bytes, by the lengths of the copies

	mu    sync.Mutex
	spare []*os.File // empty, for the next copies: at most maxSpare
	over  bool       // the mount has ended

	ledger *ledger // nil: nothing is written down
	noted  map[*os.File]*stagedFile
	uses   uint64
}

// stagedFile is what the ledger has of a file in the folder.
type stagedFile struct {
	name string
	use  uint64 // another one for each copy that it holds. Contents name their copy by it, so that none finds another file's bytes after a death
	cell cell
}

func (s *stagedFile) layout(f *fields) {
	f.text(&s.name)
	integer(f, &s.use)
}

// renew writes down that a file is nobody's copy so far.
func (s *staging) renew(file *os.File) {
	if s.ledger == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	noted := s.noted[file]
	if noted == nil {
		noted = &stagedFile{name: file.Name()}
		s.noted[file] = noted
	}
	s.uses++
	noted.use = s.uses
	s.ledger.begin()
	defer s.ledger.commit()
	noted.layout(s.ledger.blank())
	s.ledger.put(&noted.cell, ofCopy)
}

// disown writes down that a file is none of a successor's business.
func (s *staging) disown(file *os.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if noted := s.noted[file]; noted != nil {
		s.ledger.drop(&noted.cell)
		delete(s.noted, file)
	}
}

// useOf is 0 for what is no file of the folder.
func (s *staging) useOf(file *os.File) uint64 {
	if file == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if noted := s.noted[file]; noted != nil {
		return noted.use
	}
	return 0
}

// reopen opens a copy of the process before, while no request is answered.
func (s *staging) reopen(noted *stagedFile) (*os.File, error) {
	file, err := os.OpenFile(noted.name, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		s.ledger.drop(&noted.cell)
		return nil, err
	}
	s.noted[file] = noted
	return file, nil
}

// maxSpare bounds the files that wait to be used again. Who unpacks an archive writes thousands of small files, a few at a time, and making
// and removing a copy for each costs some file systems more than all else in writing it.
const maxSpare = 32

// It can be read by this user alone, whatever the umask says, since others' files pass through it.
func (s *staging) create() (*os.File, error) {
	for file := s.takeSpare(); file != nil; file = s.takeSpare() {
		if there, err := os.Lstat(file.Name()); err == nil && there.Mode().IsRegular() {
			return file, nil
		}
		_ = file.Close() // somebody has cleaned up the folder: what could not be sent would have no name there
		s.disown(file)
	}
	file, err := os.CreateTemp(s.dir, "forebay-*.staged")
	if err != nil {
		return nil, dfs.Errorf(dfs.NoSpace, "stage", s.dir, "%v: choose another --staging-dir", err)
	}
	s.renew(file)
	return file, nil
}

// takeSpare gives a file that waits to be used again; nil: there is none.
func (s *staging) takeSpare() *os.File {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.spare) == 0 {
		return nil
	}
	file := s.spare[len(s.spare)-1]
	s.spare = s.spare[:len(s.spare)-1]
	return file
}

// discard ends a copy. Its file is kept for another one, or removed; one that cannot be removed is seen in its folder, and harms nobody.
func (s *staging) discard(file *os.File) {
	s.renew(file)
	_, err := file.Seek(0, io.SeekStart)
	if err == nil {
		err = file.Truncate(0)
	}
	s.mu.Lock()
	again := err == nil && !s.over && len(s.spare) < maxSpare
	if again {
		s.spare = append(s.spare, file)
	}
	s.mu.Unlock()
	if !again {
		_ = file.Close()
		_ = os.Remove(file.Name())
		s.disown(file)
	}
}

// end removes the files that wait to be used again. The folder may be shared with mounts that go on.
func (s *staging) end() {
	s.mu.Lock()
	spare := s.spare
	s.spare, s.over = nil, true
	s.mu.Unlock()
	for _, file := range spare {
		s.discard(file)
	}
}

// resize notes that a copy's length goes from one to another, or refuses it. What is refused was never noted: beside a file that is
// too large, small ones go on.
//
// It is asked before the disk is, by many contents at a time, each under its own lock; hence no lock here. Making a
// copy shorter is never refused.
func (s *staging) resize(from, to int64) error {
	if to > maxCopyBytes {
		return syscall.EFBIG
	}
	for {
		used := s.used.Load()
		if to > from && to-from > s.limit-used {
			return dfs.Errorf(dfs.NoSpace, "stage", s.dir,
				"files that are being written take %d bytes, of %d that they may take, and %d more are wanted: close some, or give the mount a larger --staging-size",
				used, s.limit, to-from)
		}
		if s.used.CompareAndSwap(used, used+to-from) {
			return nil
		}
	}
}

// keep gives a copy that could not be sent a name that people find, and tells where it is. The name ends with a number of its own,
// since a file can fail to be sent more than once; with an error the copy is where it was.
func (s *staging) keep(file *os.File, inode dfs.InodeID, name string) (string, error) {
	s.disown(file)
	name = strings.ToValidUTF8(name[:min(len(name), keptNameBytes)], "")
	kept, err := os.CreateTemp(s.dir, fmt.Sprintf("unsent-%d-%s.*", inode, name))
	if err != nil {
		return file.Name(), err
	}
	_ = kept.Close()
	if err := os.Rename(file.Name(), kept.Name()); err != nil {
		_ = os.Remove(kept.Name())
		return file.Name(), err
	}
	return kept.Name(), nil
}

// copyOut is keep for a copy that does not lie in the folder.
func (s *staging) copyOut(file *os.File, inode dfs.InodeID, name string) (string, error) {
	copied, err := os.CreateTemp(s.dir, "forebay-*.staged")
	if err != nil {
		return "", err
	}
	_, err = io.Copy(copied, io.NewSectionReader(file, 0, maxCopyBytes))
	if err := errors.Join(err, copied.Close()); err != nil {
		_ = os.Remove(copied.Name())
		return "", err
	}
	return s.keep(copied, inode, name)
}

// maxCopyBytes is what ext4 can hold in one file.
const maxCopyBytes = 16 << 40

// keptNameBytes leaves room for both numbers in the 255 bytes that file systems allow.
const keptNameBytes = 200
