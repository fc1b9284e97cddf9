package hdfs

import (
	"context"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// The NameNode sorts names as signed bytes, but List must sort them as unsigned bytes. ASCII names
// arrive in the right order. Other names may arrive early, but never late, so a listing buffers
// them until a greater ASCII name arrives.

// maxHeldEntries limits the entries that a listing holds back. If there are more, it makes several
// passes.
var maxHeldEntries = 100_000

// List implements ufs.Store.
func (s *Store) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for o := (listPass{after: after, yield: yield}); ; o = (listPass{after: o.limit, yield: yield}) {
			for e, err := range s.listSigned(ctx, dir, o.after) {
				if err != nil {
					yield(ufs.Entry{}, err)
					return
				} else if !o.add(e) {
					return
				}
			}

			if !o.release("") || o.limit == "" {
				return
			}
		}
	}
}

// listPass is one pass of a listing. It yields the names in (after, limit].
type listPass struct {
	after, limit string // limit is empty until too many entries are held
	yield        func(ufs.Entry, error) bool
	held         []ufs.Entry
	unsorted     bool
}

// add takes the NameNode's next entry. It returns false if the caller has stopped.
func (o *listPass) add(e ufs.Entry) bool {
	switch {
	case e.Name <= o.after || (o.limit != "" && e.Name > o.limit):
	case !strings.ContainsFunc(e.Name, func(r rune) bool { return r >= utf8.RuneSelf }):
		return o.release(e.Name) && o.yield(e, nil)
	default:
		o.unsorted = o.unsorted || (len(o.held) > 0 && e.Name < o.held[len(o.held)-1].Name)
		o.held = append(o.held, e)
		if len(o.held) > maxHeldEntries {
			o.sort()
			o.held = o.held[:len(o.held)/2]
			o.limit = o.held[len(o.held)-1].Name
		}
	}
	return true
}

func (o *listPass) sort() {
	if o.unsorted {
		slices.SortFunc(o.held, func(a, b ufs.Entry) int { return strings.Compare(a.Name, b.Name) })
	}
	o.unsorted = false
}

// release yields the held entries before a name, or all of them if that is empty.
func (o *listPass) release(before string) bool {
	for o.sort(); len(o.held) > 0 && (before == "" || o.held[0].Name < before); o.held = o.held[1:] {
		if !o.yield(o.held[0], nil) {
			return false
		}
	}
	return true
}

// listSigned yields the entries of dir in the NameNode's order. It may omit names that are not
// greater than after.
func (s *Store) listSigned(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for from, more := "", true; more; from = skipAhead(from, after) {
			var page []*hdfs.FileStatus
			var remaining bool
			if err := s.do(ctx, "list", dir, func(c *client) (err error) {
				page, remaining, err = c.list(s.name(dir), from)
				return err
			}); err != nil {
				yield(ufs.Entry{}, err)
				return
			}

			more = remaining && len(page) > 0
			for _, st := range page {
				from = string(st.GetPath())
				if from == "" { // The listing of a file has the file itself.
					yield(ufs.Entry{}, dfs.Errorf(dfs.NotDirectory, "list", s.uri(dir), "it is a file"))
					return
				}

				e := entryOf(ufs.Join(dir, from), st)
				if reason := ufs.WhyUnmappable(from); reason != "" {
					e = ufs.Entry{Name: from, Unmappable: reason}
				} else if len(st.GetSymlink()) > 0 {
					e = ufs.Entry{Name: from, Unmappable: "symbolic links in HDFS are not supported"}
				}

				if ufs.IsTemporary(from) || from <= after {
					continue
				}

				e, err := s.withACLs(ctx, ufs.Join(dir, from), e, st)
				if dfs.IsKind(err, dfs.NotFound) {
					continue // removed since the page was read
				}
				if !yield(e, err) || err != nil {
					return
				}
			}
		}
	}
}

// skipAhead returns the name after which the next page should begin, if the last one has ended with
// last. All names between the two are less than after.
func skipAhead(last, after string) string {
	i := 0
	for i < min(len(last), len(after)) && last[i] == after[i] {
		i++
	}
	if i < min(len(last), len(after)) && last[i] < after[i] && after[i] < utf8.RuneSelf {
		return after[:i+1]
	}
	return last
}
