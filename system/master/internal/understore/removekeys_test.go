package understore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// keyBucket has as much of a bucket as a removal needs.
type keyBucket struct {
	objectstore.Bucket
	mu       sync.Mutex
	sizes    map[string]int64
	requests int
}

func (b *keyBucket) keys() []string { return slices.Sorted(maps.Keys(b.sizes)) }

func (b *keyBucket) request() (done func()) {
	b.mu.Lock()
	b.requests++
	return b.mu.Unlock
}

func (b *keyBucket) List(_ context.Context, q objectstore.Query) (page objectstore.Page, _ error) {
	defer b.request()()
	for _, key := range b.keys() {
		rest, below := strings.CutPrefix(key, q.Prefix)
		dir, _, nested := strings.Cut(rest, "/")
		switch {
		case !below || key <= q.StartAfter || key < q.Token:
		case nested && q.Delimited:
			page.Prefixes = slices.Compact(append(page.Prefixes, q.Prefix+dir+"/"))
		case len(page.Objects) == q.Limit:
			page.Next = key
			return page, nil
		default:
			page.Objects = append(page.Objects, objectstore.Object{Key: key, Size: b.sizes[key], Version: "1"})
		}
	}
	return page, nil
}

func (b *keyBucket) Head(_ context.Context, key string) (objectstore.Object, error) {
	defer b.request()()
	if size, found := b.sizes[key]; found {
		return objectstore.Object{Key: key, Size: size, Version: "1"}, nil
	}
	return objectstore.Object{}, dfs.Errorf(dfs.NotFound, "head", key, "no such key")
}

func (b *keyBucket) Delete(ctx context.Context, key, _ string) error {
	b.DeleteBatch(ctx, []string{key})
	return nil
}

func (b *keyBucket) DeleteBatch(_ context.Context, keys []string) (map[string]error, bool) {
	defer b.request()()
	for _, key := range keys {
		delete(b.sizes, key)
	}
	return nil, true
}

func (*keyBucket) Classify(err error) (dfs.Kind, string, bool) { return dfs.KindOf(err), "", true }

// removeTree removes the directory "d", of which the namespace knows nothing.
func (b *keyBucket) removeTree(ctx context.Context) error {
	h := host.NewReal()
	s, err := objectstore.Open(ctx, h, b, objectstore.Config{URI: "s3://bucket", FlatListing: true})
	if err != nil {
		return err
	}

	b.requests = 0
	r := &TreeRemoval{
		Host: h, Store: s, Mount: &mounttable.Mount{},
		Request: &namespace.Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"},
	}
	top := treeEntry{path: "d", permissions: &inodestore.Inode{Type: dfs.TypeDirectory}}
	if err := r.checkTop(ctx, top); err != nil {
		return err
	}
	return r.removeTop(ctx, top)
}

func TestRemoveByKeys(t *testing.T) {
	testenv.RunVirtual(t, "directories cost no requests", func(t *testing.T) {
		b := &keyBucket{sizes: map[string]int64{"d/": 0, "d.txt": 1, "d0/f": 1}}
		for i := range 1500 {
			b.sizes[fmt.Sprintf("d/%d/%d/f", i%30, i)] = 1
			b.sizes[fmt.Sprintf("d/%d/", i%30)] = 0
		}

		err := b.removeTree(t.Context())
		if err != nil || b.requests > 12 || !slices.Equal(b.keys(), []string{"d.txt", "d0/f"}) {
			t.Errorf("%v: %d keys are left after %d requests", err, len(b.sizes), b.requests)
		}
	})

	for _, key := range []string{"d/m//f", "d/m/../f", "d/m/", "d/m", "d/m/.forebay-snapshots/f"} {
		testenv.RunVirtual(t, "nothing is removed beside "+key, func(t *testing.T) {
			b := &keyBucket{sizes: map[string]int64{"d/a": 1, "d/m.txt": 1, "d/m/f": 1, "d/z": 1, key: 1}}
			if err := b.removeTree(t.Context()); !dfs.IsKind(err, dfs.NotEmpty) || len(b.sizes) != 5 {
				t.Errorf("%v: %q are left", err, b.keys())
			}
		})
	}
}
