package local

import (
	"context"
	"iter"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// tempMaxAge is the age at which a temporary file counts as abandoned. It is long enough that clock
// skew between this host and a file server does not matter.
const tempMaxAge = 24 * time.Hour

// On a file server, the attributes of each entry cost a round trip, so a listing overlaps them.
const (
	listBatch       = 256
	listConcurrency = 16
)

// List implements ufs.Store. It reads and sorts all names of the directory in memory, at about 50
// bytes each, and reads the attributes of listBatch entries at a time.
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

	names = slices.DeleteFunc(names, func(name string) bool { return name <= after })
	for batch := range slices.Chunk(names, listBatch) {
		entries, errs := s.describeAll(ctx, dir, path, batch)
		for i, err := range errs {
			switch {
			case ctx.Err() != nil:
				return dfs.Wrap(ctx.Err(), op, path)
			case notExist(err): // It is hidden, or was removed since the names were read.
			case err != nil:
				return convert(err, op, ufs.Join(path, batch[i]))
			case !yield(entries[i]):
				return nil
			}
		}
	}

	return nil
}

// describeAll returns the result of describeListed for each name, unless ctx ends.
func (s *Store) describeAll(ctx context.Context, dir directory, path string, names []string) ([]ufs.Entry, []error) {
	entries := make([]ufs.Entry, len(names))
	errs := make([]error, len(names))
	group := host.NewGroup(s.h, 0)
	for first := range min(listConcurrency, len(names)) {
		_ = group.Go(ctx, "describe entries", func() error { // A group without a limit never fails here.
			for i := first; i < len(names) && ctx.Err() == nil; i += listConcurrency {
				entries[i], errs[i] = s.describeListed(dir, names[i], ufs.Join(path, names[i]))
			}
			return nil
		})
	}

	_ = group.Wait(context.WithoutCancel(ctx)) // dir must stay open for the goroutines.
	return entries, errs
}

// describeListed is like describe, for any name that dir has.
func (s *Store) describeListed(dir directory, name, path string) (ufs.Entry, error) {
	if ufs.IsTemporary(name) {
		s.removeAbandoned(dir, name)
		return ufs.Entry{}, unix.ENOENT
	}
	if reason := ufs.WhyUnmappable(name); reason != "" {
		return ufs.Entry{Name: name, Unmappable: reason}, nil
	}
	return s.describe(dir, name, path)
}

// removeAbandoned tries to remove a temporary file that a crash left behind.
func (s *Store) removeAbandoned(dir directory, name string) {
	st, err := dir.lstat(name)
	if err != nil || s.follow || !isRegular(st) {
		return
	}

	used := st.Mtim
	if st.Nlink > 1 { // The alias of a lock is a new name for an old file.
		used = st.Ctim
	}
	if s.h.Now().Sub(time.Unix(used.Unix())) > tempMaxAge {
		_ = unix.Unlinkat(dir.fd, name, 0)
	}
}
