package ufs

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// The pages of one listing follow each other, so 100,000 keys take 100 round trips. A caller that
// knows most of the names can divide them into ranges, and request all first pages at once.

// rangeFetch is the request for one page of a range.
type rangeFetch struct {
	KeyRange
	page []Entry
	more bool
	err  error
	done host.Event
}

// listRanges runs a shallow listing as ranges of keys. It returns false if it has visited nothing,
// and the caller must use Store.List instead.
func (l *treeLister) listRanges(after string) (listed bool, _ error) {
	ranges := l.splitAfter(after)
	var ahead []*rangeFetch
	for len(ranges)+len(ahead) > 0 {
		for len(ranges) > 0 && len(ahead) < treeParallelism {
			ahead = append(ahead, l.fetchRange(ranges[0]))
			ranges = ranges[1:]
		}

		f := ahead[0]
		if err := f.done.Wait(l.ctx); err != nil {
			return true, err
		}
		if f.err != nil {
			return listed || !dfs.IsKind(f.err, dfs.UnsupportedFeature), f.err
		}

		if len(f.page) > 0 {
			listed = true
			f.After = f.page[len(f.page)-1].Name
			if err := l.Visit(f.page); err != nil {
				return true, err
			}
		}

		if f.more {
			ahead[0] = l.fetchRange(f.KeyRange)
		} else {
			ahead = slices.Delete(ahead, 0, 1)
		}
	}

	// Only List tells a directory without keys from a missing one.
	return listed || after != "" || l.Prefix != "", nil
}

// splitAfter returns adjacent ranges that cover the listing's keys beyond after.
func (l *treeLister) splitAfter(after string) (ranges []KeyRange) {
	for _, name := range l.Splits {
		if name > after {
			ranges = append(ranges, KeyRange{After: after, Before: name + "\x00", Shallow: true, Prefix: l.Prefix})
			after = name
		}
	}
	return append(ranges, KeyRange{After: after, Shallow: true, Prefix: l.Prefix})
}

// fetchRange starts to fetch the first page of r.
func (l *treeLister) fetchRange(r KeyRange) *rangeFetch {
	f := &rangeFetch{KeyRange: r, done: l.Host.NewEvent()}
	err := l.fetches.Go(l.ctx, "list-range", func() error {
		f.page, f.more, f.err = ListKeys(l.ctx, l.Store, l.Dir, r)
		f.done.Set()
		return nil
	})
	if err != nil {
		f.err = err
		f.done.Set()
	}
	return f
}
