package local

import (
	"context"
	"iter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// tempMaxAge is the age at which a temporary file counts as abandoned. It is long enough that clock
// skew between this host and a file server does not matter.
const tempMaxAge = 24 * time.Hour

// List implements ufs.Store. It reads and sorts all names of the directory in memory, at about 50
// bytes each, and reads each entry's attributes as it yields the entry.
func (s *Store) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		if err := s.list(ctx, dir, after, func(e ufs.Entry) bool { return yield(e, nil) }); err != nil {
			yield(ufs.Entry{}, err)
		}
	}
}

// list calls yield for each entry until it returns false.
func (s *Store) list(ctx context.Context, path, after string, yield func(ufs.Entry) bool) error {
	const op = "list"
	parent, name, err := s.openParent(ctx, op, path, forReading)
	if err != nil {
		return err
	}

	dir, err := parent.child(name, s.follow)
	parent.close()
	if err != nil {
		return convert(err, op, path)
	}
	defer dir.close()

	if err := s.checkFollowed(dir.fd, path, false); err != nil {
		return convert(err, op, path)
	}

	names, err := dir.names()
	if err != nil {
		return convert(err, op, path)
	}

	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return dfs.Wrap(err, op, path)
		}
		if name <= after {
			continue
		}
		if ufs.IsTemporary(name) {
			s.removeAbandoned(dir, name)
			continue
		}

		e := ufs.Entry{Name: name, Unmappable: ufs.WhyUnmappable(name)}
		if e.Unmappable == "" {
			e, err = s.describe(dir, name)
			if notExist(err) {
				continue // removed since the names were read
			} else if err != nil {
				return convert(err, op, ufs.Join(path, name))
			}
		}

		if !yield(e) {
			return nil
		}
	}
	return nil
}

// removeAbandoned tries to remove a temporary file that a crash left behind.
func (s *Store) removeAbandoned(dir directory, name string) {
	st, err := dir.lstat(name)
	if err == nil && !s.follow && isRegular(st) && s.h.Now().Sub(time.Unix(st.Mtim.Unix())) > tempMaxAge {
		_ = unix.Unlinkat(dir.fd, name, 0)
	}
}
