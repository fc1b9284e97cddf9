package ufs

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// RemoveBatchFiles is the number of files that a store can remove in one request at best.
const RemoveBatchFiles = 1000

// RemovalError is wrapped by the error of a store that may have removed Entry.
type RemovalError struct {
	Entry Entry
	// Hashed is set if equal bytes have equal fingerprints in this store.
	Hashed bool
}

// remains reports whether now is the file whose removal began at the given time. An object with the
// same content and the same time to the second may be a new one, unless the store was down since.
func (e *RemovalError) remains(now Entry, began time.Time, wasDown bool) bool {
	unchanged := now.ModTime.Equal(e.Entry.ModTime) && (wasDown || !now.MayPostdate(began))
	return now.Fingerprint == e.Entry.Fingerprint && (!e.Hashed || unchanged)
}

func (e *RemovalError) Error() string {
	return "version " + e.Entry.Fingerprint + " may or may not have been removed"
}

// Removal is the removal of a file that the caller knows. RemoveFiles updates Tried and Done.
type Removal struct {
	Path        string
	Fingerprint string // may be empty
	// Tried is the start of an attempt that may have taken effect, or zero. Another program may have
	// written the path since, so the next attempt calls Confirm first.
	Tried time.Time
	Done  bool // the store does not have the file
}

// Confirm returns nil unless an earlier attempt may have removed the file. Otherwise it returns
// NotFound if the file is gone, and ErrUnconfirmed if it may be a new one.
func (f Removal) Confirm(ctx context.Context, s Store) error {
	if f.Tried.IsZero() {
		return nil
	}

	e, err := StatAs(ctx, s, f.Path, false)
	if err != nil {
		return err
	}

	if (f.Fingerprint != "" && e.Fingerprint != f.Fingerprint) || (e.MayPostdate(f.Tried) && !IsPOSIX(s)) {
		return ErrUnconfirmed("remove", f.Path)
	}
	return nil
}

// BatchRemover is implemented by stores that remove many files faster than one at a time, and a
// known file faster than any path. Call it through RemoveFiles.
type BatchRemover interface {
	// RemoveFiles removes the files that are not Done. A missing file is not an error. After an
	// error, others may have been removed. A path that ends with a slash is a directory's marker.
	RemoveFiles(ctx context.Context, files []Removal) error
}

// RemoveFiles is BatchRemover.RemoveFiles for any store.
func RemoveFiles(ctx context.Context, s Store, files []Removal) error {
	if remover, ok := As[BatchRemover](s); ok && len(files) > 0 {
		return remover.RemoveFiles(ctx, files)
	}

	for i := range files {
		f := &files[i]
		err := f.Confirm(ctx, s)
		if err == nil {
			err = s.Remove(ctx, f.Path)
		}
		if err != nil && !isAbsent(err) {
			return err
		}
		f.Done = true
	}
	return nil
}

// RemovalsOf returns the removals of files of which only the paths are known.
func RemovalsOf(paths ...string) []Removal {
	files := make([]Removal, len(paths))
	for i, path := range paths {
		files[i].Path = path
	}
	return files
}

func isAbsent(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

// concurrentConfirms is the number of files of a batch that are looked up at a time.
const concurrentConfirms = 32

// RemoveFiles repeats the removals that are not done, and confirms those first that it has tried.
func (r *retry) RemoveFiles(ctx context.Context, files []Removal) error {
	_, err := r.change(ctx, func() error {
		if err := r.confirm(ctx, files); err != nil {
			return err
		}
		return RemoveFiles(ctx, r.inner(), files)
	})
	return err
}

// confirm calls Removal.Confirm for the files that are not done. A marker has no content to lose.
func (r *retry) confirm(ctx context.Context, files []Removal) (err error) {
	group := host.NewGroup(r.h, concurrentConfirms)
	for i := 0; i < len(files) && err == nil; i++ {
		f := &files[i]
		if f.Done || f.Tried.IsZero() || strings.HasSuffix(f.Path, "/") {
			continue
		}

		err = group.Go(ctx, "confirm-removal", func() error {
			err := f.Confirm(ctx, r.inner())
			if f.Done = isAbsent(err); f.Done {
				return nil
			}
			return err
		})
	}
	return cmp.Or(group.Wait(context.WithoutCancel(ctx)), err)
}
