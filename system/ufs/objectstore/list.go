package objectstore

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// pageKeys is the size of a page, and lookAheadKeys is the maximum number of keys that a listing
// buffers.
const (
	pageKeys      = 1000
	lookAheadKeys = 2 * pageKeys
)

// page sends one request for a listing. If ctx ends it returns the context's error, which some
// libraries report as a network error.
func (s *Store) page(ctx context.Context, q Query) (Page, error) {
	page, err := s.bucket().List(ctx, q)
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	return page, s.convertForBucket(err, "list", q.Prefix)
}

// keys yields every object whose key starts with prefix, in key order, requesting pageSize at
// first.
func (s *Store) keys(ctx context.Context, prefix string, pageSize int) iter.Seq2[Object, error] {
	return s.newPager(Query{Prefix: prefix, Limit: pageSize}).objects(ctx)
}

// objects yields the objects of all pages.
func (p *pager) objects(ctx context.Context) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		for p.more && len(p.query.Prefix) <= maxKeyBytes {
			page, err := p.next(ctx)
			if err != nil {
				yield(Object{}, err)
				return
			}

			for _, o := range page.Objects {
				if !yield(o, nil) {
					return
				}
			}
		}
	}
}

// firstObjects returns, sorted, the first limit objects that the bucket lists for prefix.
func (s *Store) firstObjects(ctx context.Context, prefix string, limit int) (objects []Object, err error) {
	p := s.newPager(Query{Prefix: prefix, Limit: limit})
	p.sorts = false
	for o, err := range p.objects(ctx) {
		if err != nil {
			return nil, err
		}
		objects = append(objects, o)
		if len(objects) == limit {
			break
		}
	}

	slices.SortFunc(objects, func(a, b Object) int { return strings.Compare(a.Key, b.Key) })
	return objects, nil
}

// firstKeys returns the keys of firstObjects.
func (s *Store) firstKeys(ctx context.Context, prefix string, limit int) (keys []string, err error) {
	objects, err := s.firstObjects(ctx, prefix, limit)
	for _, o := range objects {
		keys = append(keys, o.Key)
	}
	return keys, err
}

// isListed reports whether listings have the given key.
func (s *Store) isListed(ctx context.Context, key string) (bool, error) {
	if s.cfg.Unsorted { // It cannot list just that key.
		_, exists, err := s.find(ctx, "list", key)
		return exists, err
	}

	keys, err := s.firstKeys(ctx, key, 1)
	return slices.Contains(keys, key), err
}

// List implements ufs.Store. It fetches pages on demand, so an error may follow some entries.
func (s *Store) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		if err := s.begin(ctx, "list", dir); err != nil {
			yield(ufs.Entry{}, err)
			return
		}

		q := Query{Prefix: s.dirKey(dir), Delimited: true, Limit: pageKeys}
		if after != "" {
			q.StartAfter = q.Prefix + after
		}

		l := &lister{s: s, ctx: ctx, dir: dir, prefix: q.Prefix, after: after, pages: s.newPager(q),
			yield: func(e ufs.Entry) bool { return yield(e, nil) }}
		if err := l.run(); err != nil {
			yield(ufs.Entry{}, dfs.Wrap(err, "list", dir))
		}
	}
}

// flatStore is a Store on a bucket that has Config.FlatListing.
type flatStore struct{ *Store }

// ListKeys implements ufs.KeyLister.
func (s flatStore) ListKeys(ctx context.Context, dir string, r ufs.KeyRange) (page []ufs.Entry, more bool, err error) {
	if err := s.begin(ctx, "list", dir); err != nil {
		return nil, false, err
	}

	root := s.dirKey(dir)
	q := Query{Prefix: root + r.Prefix, Delimited: r.Shallow, Limit: pageKeys}
	if !r.Shallow {
		q.Prefix = root + commonDirectory(r.After, r.Before)
	}
	if r.After != "" {
		q.StartAfter = root + r.After
	}
	if len(q.Prefix) > maxKeyBytes {
		return nil, false, nil
	}

	for { // A page of delete markers is empty, but need not be the last.
		result, err := s.page(ctx, q)
		if err != nil {
			return nil, false, dfs.Wrap(err, "list", dir)
		}

		q.Token, more = result.Next, result.Next != ""
		objects := withPrefixes(result, q.StartAfter)
		limit := root + r.Before
		beyond := func(o Object) bool { return r.Before != "" && o.Key >= limit }
		if end := slices.IndexFunc(objects, beyond); end >= 0 {
			objects = objects[:end]
			more = false
		}

		objects, err = s.findSymlinks(ctx, objects)
		if err != nil {
			return nil, false, dfs.Wrap(err, "list", dir)
		}

		for _, o := range objects {
			page = append(page, entryOf(strings.TrimPrefix(o.Key, root), o))
		}

		if len(page) > 0 || !more {
			return page, more, nil
		}
	}
}

// withPrefixes returns the objects of a page and, as directories, its common prefixes that are
// greater than after, all in the order of their keys.
func withPrefixes(page Page, after string) []Object {
	objects := page.Objects
	for _, prefix := range page.Prefixes {
		if prefix > after { // A server repeats the prefix in which a listing starts.
			objects = append(objects, Object{Key: prefix, Dir: true})
		}
	}

	if len(page.Prefixes) > 0 {
		slices.SortFunc(objects, func(a, b Object) int { return strings.Compare(a.Key, b.Key) })
	}
	return objects
}

// commonDirectory returns the key of the deepest directory that holds all keys between after and
// before.
func commonDirectory(after, before string) string {
	if dir, ok := strings.CutSuffix(before, "0"); ok && strings.HasPrefix(after, dir+"/") {
		return dir + "/"
	}
	n := 0
	for n < min(len(after), len(before)) && after[n] == before[n] {
		n++
	}
	return after[:strings.LastIndexByte(after[:n], '/')+1]
}
