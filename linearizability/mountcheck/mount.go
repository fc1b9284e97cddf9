package mountcheck

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Mount is one way to reach the store. Names are relative to its root. The methods behave like the
// system calls, return their errors, and are safe for concurrent use. They may block for ever.
type Mount interface {
	Open(name string, flag int) (File, error)
	Size(name string) (int64, error)
	List(dir string) ([]string, error)
	Mkdir(dir string) error
	Rename(from, to string) error
	Remove(name string) error
	// RemoveAll removes a directory with everything in it, and succeeds if there is none.
	RemoveAll(dir string) error
}

// File is an open file.
type File interface {
	// Read returns limit bytes, or fewer at the end of the file.
	Read(offset int64, limit int) ([]byte, error)
	Write(data []byte) error
	Sync() error
	// Flock and Fcntl take an exclusive lock until Close. They return EAGAIN if it is held.
	Flock() error
	Fcntl() error
	Close() error
}

// Dir is the Mount at a local path.
type Dir string

func (d Dir) at(name string) string { return filepath.Join(string(d), name) }

// Open implements Mount.
func (d Dir) Open(name string, flag int) (File, error) {
	f, err := os.OpenFile(d.at(name), flag, 0o666)
	if err != nil {
		return nil, err
	}
	return localFile{f}, nil
}

// Size implements Mount.
func (d Dir) Size(name string) (int64, error) {
	info, err := os.Stat(d.at(name))
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// List implements Mount.
func (d Dir) List(dir string) ([]string, error) {
	f, err := os.Open(d.at(dir))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(0)
}

// Mkdir implements Mount.
func (d Dir) Mkdir(dir string) error { return os.Mkdir(d.at(dir), 0o777) }

// Rename implements Mount.
func (d Dir) Rename(from, to string) error { return os.Rename(d.at(from), d.at(to)) }

// Remove implements Mount.
func (d Dir) Remove(name string) error { return os.Remove(d.at(name)) }

// RemoveAll implements Mount.
func (d Dir) RemoveAll(dir string) error { return os.RemoveAll(d.at(dir)) }

type localFile struct{ *os.File }

func (f localFile) Read(offset int64, limit int) ([]byte, error) {
	data := make([]byte, limit)
	n, err := f.ReadAt(data, offset)
	if err == io.EOF {
		err = nil
	}
	return data[:n], err
}

func (f localFile) Write(data []byte) error {
	_, err := f.File.Write(data)
	return err
}

func (f localFile) Flock() error {
	return os.NewSyscallError("flock", unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB))
}

// Fcntl takes an open file description lock, because classic locks of one process never conflict.
func (f localFile) Fcntl() error {
	err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if err == unix.EACCES { // POSIX allows either error for a lock that is held.
		err = unix.EAGAIN
	}
	return os.NewSyscallError("fcntl", err)
}

// isUnsupported reports whether err is one with which file systems refuse a kind of operation.
func isUnsupported(err error) bool {
	refusals := []error{
		errors.ErrUnsupported, fs.ErrPermission, unix.EROFS, unix.EINVAL, unix.EXDEV, unix.ESPIPE, unix.ENOLCK,
	}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// errHung is the error of a call that exceeded Config.Timeout. The call may still take effect.
var errHung = errors.New("no response")

// within returns the result of call, or errHung after the timeout. A system call cannot be
// canceled, so it then keeps running.
func within[T any](timeout time.Duration, operation string, call func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := call()
		done <- result{value, err}
	}()

	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case r := <-done:
		return r.value, r.err
	case <-timer.C:
		var none T
		return none, fmt.Errorf("%s: %w within %v", operation, errHung, timeout)
	}
}

// doWithin is like within for a call that returns only an error.
func doWithin(timeout time.Duration, operation string, call func() error) error {
	_, err := within(timeout, operation, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// side is one of the two mounts of a run. Each of its calls has a timeout.
type side struct {
	index   int
	name    string // "A" or "B"
	mount   Mount
	timeout time.Duration
}

func (s *side) open(name string, flag int) (File, error) {
	f, err := within(s.timeout, "open", func() (File, error) { return s.mount.Open(name, flag) })
	if err != nil {
		return nil, err
	}
	return timedFile{f, s.timeout}, nil
}

func (s *side) size(name string) (int64, error) {
	return within(s.timeout, "stat", func() (int64, error) { return s.mount.Size(name) })
}

// checkRoot returns an error if the mount is a local path that does not exist.
func (s *side) checkRoot() (err error) {
	if _, isLocal := s.mount.(Dir); isLocal {
		_, err = s.size(".")
	}
	return err
}

func (s *side) list(dir string) ([]string, error) {
	return within(s.timeout, "readdir", func() ([]string, error) { return s.mount.List(dir) })
}

func (s *side) mkdir(dir string) error {
	return doWithin(s.timeout, "mkdir", func() error { return s.mount.Mkdir(dir) })
}

func (s *side) rename(from, to string) error {
	return doWithin(s.timeout, "rename", func() error { return s.mount.Rename(from, to) })
}

func (s *side) remove(name string) error {
	return doWithin(s.timeout, "unlink", func() error { return s.mount.Remove(name) })
}

// The flags with which programs write files.
const (
	flagsCreate    = os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	flagsExclusive = os.O_WRONLY | os.O_CREATE | os.O_EXCL
	flagsAppend    = os.O_WRONLY | os.O_APPEND
)

// writeFile opens, writes and closes a file.
func (s *side) writeFile(name string, flag int, data []byte) error {
	f, err := s.open(name, flag)
	if err != nil {
		return err
	}
	return errors.Join(f.Write(data), f.Close())
}

// readFile opens, reads and closes a file. Only a failure of open matches fs.ErrNotExist.
func (s *side) readFile(name string) ([]byte, error) {
	f, err := s.open(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readRest(f, nil)
}

const (
	readBytes = 32 << 10 // of one read
	// maxFileBytes exceeds the length of every file. It ends the reads of a file without an end.
	maxFileBytes = 1 << 20
)

// readRest returns the content of f, of which the caller has already read the beginning, data.
func readRest(f File, data []byte) ([]byte, error) {
	for len(data) < maxFileBytes {
		more, err := f.Read(int64(len(data)), readBytes)
		if errors.Is(err, fs.ErrNotExist) { // The file was found, so this says nothing about its name.
			return nil, errors.New(brief(err))
		}
		if err != nil {
			return nil, err
		}

		data = append(data, more...)
		if len(more) < readBytes {
			break
		}
	}
	return data, nil
}

// brief returns the text of the first error in err, without any path.
func brief(err error) string {
	switch e := err.(type) {
	case interface{ Unwrap() []error }:
		return brief(e.Unwrap()[0])
	case *fs.PathError:
		return e.Op + ": " + e.Err.Error()
	case *os.LinkError:
		return e.Op + ": " + e.Err.Error()
	}
	return err.Error()
}

// timedFile gives each call of a File a timeout.
type timedFile struct {
	file    File
	timeout time.Duration
}

func (f timedFile) Read(offset int64, limit int) ([]byte, error) {
	return within(f.timeout, "read", func() ([]byte, error) { return f.file.Read(offset, limit) })
}

func (f timedFile) Write(data []byte) error {
	return doWithin(f.timeout, "write", func() error { return f.file.Write(data) })
}

func (f timedFile) Sync() error  { return doWithin(f.timeout, "fsync", f.file.Sync) }
func (f timedFile) Flock() error { return doWithin(f.timeout, "flock", f.file.Flock) }
func (f timedFile) Fcntl() error { return doWithin(f.timeout, "fcntl", f.file.Fcntl) }
func (f timedFile) Close() error { return doWithin(f.timeout, "close", f.file.Close) }
