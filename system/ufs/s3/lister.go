package s3

import (
	"context"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// lister turns the server's order into that of names.
//
// The server sorts by key, in which a directory's name ends with "/": "a.txt" comes before "a/", since "." sorts before
// "/". Names must ascend: "a" before "a.txt". So before a name is yielded, each of its proper prefixes that is followed
// by a byte below "/" is a candidate: a directory of that name would come later in the server's order and must be
// yielded now.
//
// INV-1: before the first name with candidate X is yielded, only names below X were: what the server lists earlier and
// does not begin with X and a byte below "/" is less than X.
// INV-2: known holds only prefixes of the current key, so it has at most as many elements as a name has bytes.
//
// Whether X exists is looked up in the keys that are ahead (at most two pages), else asked with one request.
type lister struct {
	s           *Store
	ctx         context.Context
	dir, prefix string
	after       string
	yield       func(ufs.Entry) bool

	ahead []item // in the server's order
	token string
	more  bool // the server has more pages
	seen  bool // some key lies below the prefix: the directory exists
	known []candidate
}

// item is one line of the server's answer: an object, or a common prefix that stands for a directory.
type item struct {
	key   string // relative to the directory: name, or name/ for a directory
	entry ufs.Entry
}

// candidate is a name of which it is known whether it was yielded as a directory.
type candidate struct {
	name    string
	yielded bool
}

// run steps through the keys in the server's order, one page after the other, until they end or the caller has enough.
// It holds two pages of keys at the most, however large the directory.
func (l *lister) run() error {
	if len(l.prefix) > maxKeyBytes {
		return l.checkExists()
	}
	for {
		if len(l.ahead) == 0 {
			if !l.more {
				return l.checkExists()
			}
			if err := l.fetch(); err != nil {
				return err
			}
			continue
		}
		ok, err := l.step(l.ahead[0])
		if err != nil || !ok {
			return err
		}
		l.ahead = l.ahead[1:]
	}
}

// checkExists tells an empty directory from a missing one when no key was seen.
// It costs requests only for a listing that came out empty.
func (l *lister) checkExists() error {
	if l.seen || l.dir == "" {
		return nil
	}
	e, err := l.s.Stat(l.ctx, l.dir)
	if err == nil && !e.Dir {
		return dfs.Errorf(dfs.NotDirectory, "list", l.dir, "it is an object")
	}
	return err
}

// fetch appends the next page to what is ahead.
// After the first page the server's token says where to go on; after is only for the first. A page may be shorter than
// was asked for, or empty, and have a successor all the same.
func (l *lister) fetch() error {
	startAfter := ""
	if l.token == "" && l.after != "" {
		startAfter = l.prefix + l.after
	}
	page, err := l.s.page(l.ctx, l.prefix, startAfter, l.token, "/", pageKeys)
	if err != nil {
		return err
	}
	l.more, l.token = page.IsTruncated && page.NextContinuationToken != "", page.NextContinuationToken
	if page.CommonPrefixes, err = l.s.livePrefixes(l.ctx, page.CommonPrefixes); err != nil {
		return err
	}
	items := make([]item, 0, len(page.Contents)+len(page.CommonPrefixes))
	for _, o := range page.Contents {
		key := strings.TrimPrefix(o.Key, l.prefix)
		items = append(items, item{key, entryOf(key, o)})
	}
	for _, p := range page.CommonPrefixes {
		key := strings.TrimPrefix(p.Prefix, l.prefix)
		items = append(items, item{key, ufs.Entry{Name: strings.TrimSuffix(key, "/"), Dir: true}})
	}
	slices.SortFunc(items, func(a, b item) int { return strings.Compare(a.key, b.key) })
	l.seen = l.seen || len(items) > 0
	l.ahead = append(l.ahead, items...)
	return nil
}

// step yields the candidates of one item and then the item. It returns false if the caller has
// stopped. Where an object and a directory share a name, the directory gets the name and the object
// is unmappable.
func (l *lister) step(it item) (bool, error) {
	if it.key == "" { // the directory's own marker
		if it.entry.Size == 0 || l.after != "" {
			return true, nil
		}
		return l.yield(ufs.Entry{Unmappable: "the key ends with a slash but has content"}), nil
	}
	l.known = slices.DeleteFunc(l.known, func(c candidate) bool { return !strings.HasPrefix(it.key, c.name) })
	name := it.entry.Name
	for i := 1; i < len(name); i++ {
		if name[i] >= '/' || l.isKnown(name[:i]) {
			continue
		}
		exists, err := l.directoryAhead(name[:i])
		if err != nil {
			return false, err
		}
		l.known = append(l.known, candidate{name[:i], exists})
		if exists {
			if ok, err := l.emit(ufs.Entry{Name: name[:i], Dir: true}); !ok {
				return false, err
			}
		}
	}
	if it.entry.Dir {
		if l.wasYielded(name) {
			return true, nil
		}
		return l.emit(it.entry)
	}
	shadowed, err := l.directoryAhead(name)
	if err != nil {
		return false, err
	}
	l.known = append(l.known, candidate{name, true})
	if !shadowed {
		return l.emit(it.entry)
	}
	if !l.yield(ufs.Entry{Name: name, Unmappable: "a directory has the same name as this object"}) {
		return false, nil
	}
	return l.emit(ufs.Entry{Name: name, Dir: true})
}

// emit yields e, unless it sorts before the start of the listing or is temporary. For a directory
// with an unmappable name it yields every key below it. It returns false if the caller has stopped.
func (l *lister) emit(e ufs.Entry) (bool, error) {
	if l.after != "" && e.Name <= l.after || !e.Dir && ufs.IsTemporary(e.Name) {
		return true, nil
	}
	reason := ufs.WhyUnmappable(e.Name)
	switch {
	case reason == "":
		return l.yield(e), nil
	case !e.Dir:
		return l.yield(ufs.Entry{Name: e.Name, Unmappable: reason}), nil
	}
	for o, err := range l.s.keys(l.ctx, l.prefix+e.Name+"/", pageKeys) {
		if err != nil || !l.yield(ufs.Entry{Name: strings.TrimPrefix(o.Key, l.prefix), Unmappable: reason}) {
			return false, err
		}
	}
	return true, nil
}

// isKnown tells whether it was looked up whether the directory name exists; wasYielded, whether it was shown.
func (l *lister) isKnown(name string) bool {
	return slices.ContainsFunc(l.known, func(c candidate) bool { return c.name == name })
}

func (l *lister) wasYielded(name string) bool { return slices.Contains(l.known, candidate{name, true}) }

// directoryAhead tells whether the server will list the directory name.
// It looks through the keys that were read already, reads on while there is room for them, and asks otherwise: a
// directory far behind costs one request, not the pages in between. The caller sees to it that l.ahead is not empty.
func (l *lister) directoryAhead(name string) (bool, error) {
	if name <= l.after {
		return false, nil // it would not be yielded anyway
	}
	key := name + "/"
	for {
		_, found := slices.BinarySearchFunc(l.ahead, key, func(it item, k string) int { return strings.Compare(it.key, k) })
		if found || !l.more || l.ahead[len(l.ahead)-1].key >= key {
			return found, nil
		}
		if len(l.ahead) > lookAheadKeys-pageKeys {
			keys, err := l.s.firstKeys(l.ctx, l.prefix+key, 1)
			return len(keys) > 0, err
		}
		if err := l.fetch(); err != nil {
			return false, err
		}
	}
}
