// Package synthetic is a read-only under store whose tree is computed instead of stored. It lets
// anyone test a master with a billion files without owning such a bucket.
//
//	synthetic://1000000000      a billion files in about two million directories
//	synthetic://1000000/flat    a million files in one directory
//
// The tree depends only on the URI. It mixes five common layouts, with varied names, sizes, times
// and owners; see styles. Files contain zeros. Their fingerprints look like the ETags of S3, but
// are not hashes of that content.
package synthetic

import (
	"context"
	"io"
	"iter"
	"sort"
	"strconv"
	"strings"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// MaxFiles is the size of the largest tree.
const MaxFiles = 10_000_000_000

// Limits of a Store.
const (
	pageKeys  = 1000 // as in S3
	maxSplits = 128  // directories whose subdirectories are cached
)

// Store is a generated tree. It implements ufs.Store and ufs.KeyLister.
type Store struct {
	root *directory

	mu     sync.Mutex
	splits map[string][]*directory // by key
}

// Open returns the store that spec describes: a number of files, optionally followed by "/flat". It
// returns InvalidArgument for any other spec.
func Open(spec string) (*Store, error) {
	count, flat := strings.CutSuffix(strings.TrimSuffix(spec, "/"), "/flat")
	files, err := strconv.ParseInt(count, 10, 64)
	if err != nil || files < 1 || files > MaxFiles {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open under store", "synthetic://"+spec,
			"want synthetic://FILES or synthetic://FILES/flat, with 1 to %d files", MaxFiles)
	}

	root := &directory{files: files, seed: uint64(files), owner: owners[0]}
	if flat {
		root.level, root.style = levelLeaf, &styles[len(styles)-1]
	}
	return &Store{root: root, splits: map[string][]*directory{}}, nil
}

// Files returns the number of files.
func (s *Store) Files() int64 { return s.root.files }

// File returns the i-th file in key order, for 0 <= i < Files. The entry's name is its whole path.
func (s *Store) File(i int64) ufs.Entry {
	d := s.root
	for d.level != levelLeaf {
		children := s.children(d)
		d = children[sort.Search(len(children), func(c int) bool { return children[c].first > i })-1]
	}
	return d.file(i - d.first)
}

// children returns the subdirectories of d, which must not be a leaf.
func (s *Store) children(d *directory) []*directory {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.splits[d.key] == nil {
		if len(s.splits) == maxSplits {
			clear(s.splits)
		}
		s.splits[d.key] = d.split()
	}
	return s.splits[d.key]
}

// find returns the entry at path, and its directory if it is one.
func (s *Store) find(ctx context.Context, op, path string) (ufs.Entry, *directory, error) {
	if err := ctx.Err(); err != nil {
		return ufs.Entry{}, nil, dfs.Wrap(err, op, path)
	}
	if err := ufs.CheckPath(op, path); err != nil {
		return ufs.Entry{}, nil, err
	}

	d, key := s.root, path+"/"
	for path != "" && d.key != key && d.level != levelLeaf {
		children := s.children(d)
		i := sort.Search(len(children), func(c int) bool { return children[c].key > key }) - 1
		if i < 0 || !strings.HasPrefix(key, children[i].key) {
			break
		}
		d = children[i]
	}

	if path == "" || d.key == key {
		return d.entry(), d, nil
	}

	if d.level == levelLeaf {
		if e := d.file(max(d.fileAfter(path)-1, 0)); e.Name == path {
			e.Name = path[len(d.key):]
			return e, nil, nil
		}
	}
	return ufs.Entry{}, nil, dfs.Errorf(dfs.NotFound, op, path, "no such object")
}

// findDirectory returns the directory at path.
func (s *Store) findDirectory(ctx context.Context, path string) (*directory, error) {
	_, d, err := s.find(ctx, "list", path)
	if err == nil && d == nil {
		err = dfs.Errorf(dfs.NotDirectory, "list", path, "it is an object")
	}
	return d, err
}

// Stat implements ufs.Store.
func (s *Store) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	e, _, err := s.find(ctx, "stat", path)
	return e, err
}

// List implements ufs.Store.
func (s *Store) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		d, err := s.findDirectory(ctx, dir)
		switch {
		case err != nil:
			yield(ufs.Entry{}, err)
		case d.level != levelLeaf:
			for _, c := range s.children(d) {
				if c.name > after && !yield(c.entry(), nil) {
					return
				}
			}
		default:
			for i := d.fileAfter(d.key + after); i < d.files; i++ {
				e := d.file(i)
				e.Name = e.Name[len(d.key):]
				if !yield(e, nil) {
					return
				}
			}
		}
	}
}

// ListKeys implements ufs.KeyLister. Every directory has an entry.
func (s *Store) ListKeys(ctx context.Context, dir string, r ufs.KeyRange) (page []ufs.Entry, more bool, err error) {
	if r.Shallow {
		return nil, false, dfs.Errorf(dfs.UnsupportedFeature, "list", dir, "this store lists only whole trees by key")
	}

	after, before := r.After, r.Before
	d, err := s.findDirectory(ctx, dir)
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil, false, nil
	} else if err != nil {
		return nil, false, err
	}

	page = make([]ufs.Entry, 0, pageKeys)
	s.walk(d, d.key+after, func(e ufs.Entry) bool {
		e.Name = e.Name[len(d.key):]
		if before != "" && e.Name >= before {
			return false
		}
		more = len(page) == pageKeys
		if !more {
			page = append(page, e)
		}
		return !more
	})
	return page, more, nil
}

// walk yields the entries below d whose keys are greater than after, and returns false if yield
// does.
func (s *Store) walk(d *directory, after string, yield func(ufs.Entry) bool) bool {
	if d.level == levelLeaf {
		for i := d.fileAfter(after); i < d.files; i++ {
			if !yield(d.file(i)) {
				return false
			}
		}
		return true
	}

	children := s.children(d)
	from := sort.Search(len(children), func(c int) bool { return children[c].key > after })
	for _, c := range children[max(from-1, 0):] {
		e := c.entry()
		e.Name = c.key
		if (c.key > after && !yield(e)) || !s.walk(c, after, yield) {
			return false
		}
	}
	return true
}

// Open implements ufs.Store.
func (s *Store) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	e, d, err := s.find(ctx, "open", path)
	switch {
	case err != nil:
		return nil, err
	case d != nil:
		return nil, dfs.Errorf(dfs.IsDirectory, "open", path, "it is a directory")
	case offset < 0 || length < 0:
		return nil, dfs.Errorf(dfs.InvalidArgument, "open", path, "offset %d and length %d must not be negative",
			offset, length)
	}
	return io.NopCloser(io.LimitReader(zeros{}, min(length, e.Size-offset))), nil
}

// zeros is an endless stream of zero bytes.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func errReadOnly(op, path string) error {
	return dfs.Errorf(dfs.ReadOnly, op, path,
		"a synthetic store cannot be changed: use the write type MUST_CACHE, or remove with --cache-only")
}

// Create returns ReadOnly.
func (s *Store) Create(_ context.Context, path string, _ ufs.CreateOptions) (ufs.Writer, error) {
	return nil, errReadOnly("create", path)
}

// Remove returns NotFound if the store has nothing at path, and otherwise ReadOnly.
func (s *Store) Remove(ctx context.Context, path string) error {
	if _, _, err := s.find(ctx, "remove", path); err != nil {
		return err
	}
	return errReadOnly("remove", path)
}

// Rename returns NotFound if the store has nothing at from, and otherwise ReadOnly.
func (s *Store) Rename(ctx context.Context, from, _ string, _ ufs.RenameOptions) error {
	if _, _, err := s.find(ctx, "rename", from); err != nil {
		return err
	}
	return errReadOnly("rename", from)
}

// Mkdir returns ReadOnly.
func (s *Store) Mkdir(_ context.Context, path string, _ ufs.Attributes) error {
	return errReadOnly("mkdir", path)
}

// Close implements ufs.Store.
func (s *Store) Close() error { return nil }
