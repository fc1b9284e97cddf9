package transport

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
)

// reloadInterval is how long Reloader.Get may return a value after its files have changed.
const reloadInterval = time.Second

// Reloader keeps a value up to date with the files from which it is parsed. While the files are
// unusable, as when a certificate has been replaced but its key has not, it keeps the last value.
// It is safe for concurrent use.
type Reloader[T any] struct {
	paths []string
	parse func([][]byte) (T, error)

	mu       sync.Mutex
	contents [][]byte
	value    T
	checked  time.Time
	err      error
}

// NewReloader reads the files, and returns InvalidArgument if they are unusable. The first file is
// required. parse receives nil for any other that does not exist.
func NewReloader[T any](parse func(files [][]byte) (T, error), paths ...string) (*Reloader[T], error) {
	r := &Reloader[T]{paths: paths, parse: parse}
	r.Reload()
	return r, r.err
}

// Get returns the value, which may be a second out of date.
func (r *Reloader[T]) Get() T { return r.get(reloadInterval) }

// Reload reads the files, and returns the value.
func (r *Reloader[T]) Reload() T { return r.get(0) }

// Err returns why the files could not be used when they were last read, or nil.
func (r *Reloader[T]) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *Reloader[T]) get(maxAge time.Duration) T {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.checked) >= maxAge {
		r.checked = time.Now()
		r.err = nil
		if err := r.read(); err != nil {
			r.err = dfs.Errorf(dfs.InvalidArgument, "read credentials", "", "%s", dfs.DetailOf(err))
		}
	}
	return r.value
}

func (r *Reloader[T]) read() error {
	contents := make([][]byte, len(r.paths))
	for i, path := range r.paths {
		var err error
		// A file that was present and is now missing is probably being replaced.
		optional := i > 0 && (r.contents == nil || r.contents[i] == nil)
		contents[i], err = textfile.Read(path)
		if err != nil && !(optional && errors.Is(err, fs.ErrNotExist)) {
			return err
		}
	}

	if slices.EqualFunc(contents, r.contents, bytes.Equal) {
		return nil
	}

	value, err := r.parse(contents)
	if err == nil {
		r.value, r.contents = value, contents
	}
	return err
}
