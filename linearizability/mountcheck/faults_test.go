package mountcheck

import (
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A fault turns a correct mount into one with a planted fault.
type fault func(Mount) Mount

// planted is a file system with a fault, and what a run must report about it.
type planted struct {
	name    string
	fault   fault
	verdict Verdict
	// found has each kind of anomaly that may occur, with the tests in which it must.
	found map[Kind][]string
}

const plantedDelay = 700 * time.Millisecond

// plantedAnomalies has each kind of anomaly. Each is tested directly, and through the kernel.
var plantedAnomalies = []planted{
	{"none", func(m Mount) Mount { return m }, Linearizable, nil},
	{"snapshot at open", cacheFor(0), CloseToOpen, map[Kind][]string{StaleRead: {"descriptor"}}},
	{"cache", cacheFor(plantedDelay), BoundedStaleness, map[Kind][]string{StaleRead: {"overwrite", "rename"}}},
	{"read by name", readByName, NoModel, map[Kind][]string{TornRead: {"replace"}}},
	{"dropped writes", dropWrites(nil), NoModel, map[Kind][]string{LostWrite: {"overwrite"}}},
	{"append at the old end", appendAtOldEnd, CloseToOpen, map[Kind][]string{LostWrite: {"shared-append"}}},
	{"rename in two steps", renameInTwoSteps, NoModel, map[Kind][]string{VanishedFile: {"replace"}}},
	{"no O_EXCL", ignoreExclusive, CloseToOpen, map[Kind][]string{TwoWinners: {"exclusive", "lock-file"}}},
	{"local locks", lockResult(nil), CloseToOpen, map[Kind][]string{TwoWinners: {"flock", "fcntl"}}},
}

// check fails the test unless the report has the verdict, and exactly the kinds of anomalies.
func (p planted) check(t *testing.T, r *Report) {
	t.Helper()
	if r.Verdict != p.verdict {
		t.Errorf("%s: want the verdict %q:\n%v", p.name, p.verdict, r)
	}

	for _, kind := range Kinds {
		in := r.names(func(t Result) bool { return t.Count(kind) > 0 })
		missed := slices.ContainsFunc(p.found[kind], func(test string) bool { return !slices.Contains(in, test) })
		if missed || (len(in) > 0 && p.found[kind] == nil) {
			t.Errorf("%s: %s was found in %v, want %v:\n%v", p.name, kind, in, p.found[kind], r)
		}
	}
}

// hooks is a Mount whose methods are replaced by those functions that are not nil.
type hooks struct {
	Mount
	open   func(name string, flag int) (File, error)
	mkdir  func(dir string) error
	list   func(dir string) ([]string, error)
	rename func(from, to string) error
	remove func(name string) error
}

func (h hooks) Open(name string, flag int) (File, error) {
	if h.open == nil {
		return h.Mount.Open(name, flag)
	}
	return h.open(name, flag)
}

func (h hooks) List(dir string) ([]string, error) {
	if h.list == nil {
		return h.Mount.List(dir)
	}
	return h.list(dir)
}

func (h hooks) Mkdir(dir string) error {
	if h.mkdir == nil {
		return h.Mount.Mkdir(dir)
	}
	return h.mkdir(dir)
}

func (h hooks) Rename(from, to string) error {
	if h.rename == nil {
		return h.Mount.Rename(from, to)
	}
	return h.rename(from, to)
}

func (h hooks) Remove(name string) error {
	if h.remove == nil {
		return h.Mount.Remove(name)
	}
	return h.remove(name)
}

// wrapFiles returns a mount that passes each file that it opens through wrap.
func wrapFiles(m Mount, wrap func(f File, name string, flag int) File) Mount {
	return hooks{Mount: m, open: func(name string, flag int) (File, error) {
		f, err := m.Open(name, flag)
		if err != nil {
			return nil, err
		}
		return wrap(f, name, flag), nil
	}}
}

func readAll(m Mount, name string) ([]byte, error) {
	f, err := m.Open(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readRest(f, nil)
}

// cacheFor keeps contents for a time after reading them, whichever mount changes them.
func cacheFor(lifetime time.Duration) fault {
	type entry struct {
		data   []byte
		expiry time.Time
	}

	return func(m Mount) Mount {
		var entries sync.Map
		return hooks{Mount: m, open: func(name string, flag int) (File, error) {
			if flag != os.O_RDONLY {
				return m.Open(name, flag)
			}
			if e, ok := entries.Load(name); ok && time.Now().Before(e.(entry).expiry) {
				return &object{data: e.(entry).data}, nil
			}

			data, err := readAll(m, name)
			if err != nil {
				return nil, err
			}
			entries.Store(name, entry{data, time.Now().Add(lifetime)})
			return &object{data: data}, nil
		}}
	}
}

// readByName serves each read from the file that has the name by then, as a ranged GET does.
func readByName(m Mount) Mount {
	return wrapFiles(m, func(f File, name string, _ int) File { return reopeningFile{f, m, name} })
}

type reopeningFile struct {
	File
	mount Mount
	name  string
}

func (f reopeningFile) Read(offset int64, limit int) ([]byte, error) {
	now, err := f.mount.Open(f.name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer now.Close()
	return now.Read(offset, limit)
}

// dropWrites discards the data of every third version. Close then returns closeErr.
func dropWrites(closeErr error) fault {
	return func(m Mount) Mount {
		return wrapFiles(m, func(f File, _ string, _ int) File { return &droppingFile{File: f, closeErr: closeErr} })
	}
}

type droppingFile struct {
	File
	closeErr error
	dropped  bool
}

func (f *droppingFile) Write(data []byte) error {
	if versionOf(data)%3 == 0 {
		f.dropped = true
		return nil
	}
	return f.File.Write(data)
}

func (f *droppingFile) Close() error {
	err := f.File.Close()
	if f.dropped {
		return f.closeErr
	}
	return err
}

// appendAtOldEnd appends where the file ended when it was opened.
func appendAtOldEnd(m Mount) Mount {
	return hooks{Mount: m, open: func(name string, flag int) (File, error) {
		if flag&os.O_APPEND == 0 {
			return m.Open(name, flag)
		}

		old, err := readAll(m, name)
		if err != nil {
			return nil, err
		}
		time.Sleep(50 * time.Millisecond)

		f, err := m.Open(name, os.O_WRONLY)
		if err != nil {
			return nil, err
		}
		return f, f.Write(old)
	}}
}

func renameInTwoSteps(m Mount) Mount {
	return hooks{Mount: m, rename: func(from, to string) error {
		_ = m.Remove(to)
		time.Sleep(50 * time.Millisecond)
		return m.Rename(from, to)
	}}
}

func ignoreExclusive(m Mount) Mount {
	return hooks{Mount: m, open: func(name string, flag int) (File, error) {
		if flag&os.O_EXCL != 0 {
			time.Sleep(50 * time.Millisecond) // The kernel asks only if its lookup has found nothing.
		}
		return m.Open(name, flag&^os.O_EXCL)
	}}
}

// lockResult takes no locks, and returns err instead.
func lockResult(err error) fault {
	return func(m Mount) Mount {
		return wrapFiles(m, func(f File, _ string, _ int) File { return unlockedFile{f, err} })
	}
}

type unlockedFile struct {
	File
	err error
}

func (f unlockedFile) Flock() error { return f.err }
func (f unlockedFile) Fcntl() error { return f.err }

// slowBy delays each open.
func slowBy(latency time.Duration) fault {
	return func(m Mount) Mount {
		return hooks{Mount: m, open: func(name string, flag int) (File, error) {
			time.Sleep(latency)
			return m.Open(name, flag)
		}}
	}
}

// failAfterEffect reports an error for every third rename and removal, after performing it.
func failAfterEffect(m Mount) Mount {
	var calls atomic.Int64
	result := func(err error) error {
		if calls.Add(1)%3 == 0 {
			return errors.Join(unix.EIO, err)
		}
		return err
	}

	return hooks{
		Mount:  m,
		rename: func(from, to string) error { return result(m.Rename(from, to)) },
		remove: func(name string) error { return result(m.Remove(name)) },
	}
}

// cacheListings keeps listings for plantedDelay.
func cacheListings(m Mount) Mount {
	var listings sync.Map
	return hooks{Mount: m, list: func(dir string) ([]string, error) {
		if names, ok := listings.Load(dir); ok {
			return names.([]string), nil
		}

		names, err := m.List(dir)
		listings.Store(dir, names)
		time.AfterFunc(plantedDelay, func() { listings.Delete(dir) })
		return names, err
	}}
}

// expireFiles removes the files of the test create a second after they were written.
func expireFiles(m Mount) Mount {
	return wrapFiles(m, func(f File, name string, flag int) File {
		if flag == flagsCreate && strings.Contains(name, "/create-") {
			time.AfterFunc(time.Second, func() { _ = m.Remove(name) })
		}
		return f
	})
}

// cacheBySize keeps a content for as long as the file has its size.
func cacheBySize(m Mount) Mount {
	var contents sync.Map
	return hooks{Mount: m, open: func(name string, flag int) (File, error) {
		if flag != os.O_RDONLY {
			contents.Delete(name)
			return m.Open(name, flag)
		}

		data, err := readAll(m, name)
		if old, ok := contents.Load(name); ok && len(old.([]byte)) == len(data) {
			data = old.([]byte)
		}
		contents.Store(name, data)
		return &object{data: data}, err
	}}
}

// ignoreExistingDirs lets mkdir succeed on a directory that exists.
func ignoreExistingDirs(m Mount) Mount {
	return hooks{Mount: m, mkdir: func(dir string) error {
		if err := m.Mkdir(dir); !errors.Is(err, os.ErrExist) {
			return err
		}
		return nil
	}}
}

// fillDisk refuses all writes from some time on.
func fillDisk(m Mount) Mount {
	full := time.Now().Add(testConfig.Duration / 2)
	return hooks{Mount: m, open: func(name string, flag int) (File, error) {
		if flag != os.O_RDONLY && time.Now().After(full) {
			return nil, unix.ENOSPC
		}
		return m.Open(name, flag)
	}}
}
