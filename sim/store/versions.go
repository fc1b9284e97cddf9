package store

import (
	"context"
	"io"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// KeepVersions enables versioning in a bucket: objects that are overwritten, removed or renamed
// from now on stay readable by their version IDs.
func (s *Store) KeepVersions() {
	if s.files.noncurrent == nil {
		s.files.noncurrent = map[string][]*node{}
	}
}

// ExpireVersions removes the noncurrent versions at and below path, as a lifecycle rule does.
func (s *Store) ExpireVersions(path string) {
	for p := range s.files.noncurrent {
		if ufs.Inside(path, p) {
			delete(s.files.noncurrent, p)
		}
	}
}

// HideVersionIDs makes the object at path list no version ID, as an Azure blob that predates
// versioning does. It replaces the path of an earlier call.
func (s *Store) HideVersionIDs(path string) { s.files.unversioned = path }

// ArchiveVersions moves the versions at path to an archive class, where they can be read by their
// IDs only if restored is set. It replaces the path of an earlier call.
func (s *Store) ArchiveVersions(path string, restored bool) {
	s.files.archived = path
	s.files.restored = restored
}

// retain records the objects at and below path as noncurrent versions, if versioning is enabled.
func (t *tree) retain(path string) {
	if t.noncurrent == nil {
		return
	}

	switch n := t.get(path); {
	case n == nil:
	case n.dir:
		t.children(n, path, "", func(name string, _ *node) bool {
			t.retain(ufs.Join(path, name))
			return true
		})
	default:
		t.noncurrent[path] = append(t.noncurrent[path], n)
	}
}

// newestVersion returns the newest version of an object that match accepts, or nil.
func (t *tree) newestVersion(path string, match func(*node) bool) *node {
	if n := t.get(path); n != nil && !n.dir && match(n) {
		return n
	}

	for _, n := range slices.Backward(t.noncurrent[path]) {
		if match(n) {
			return n
		}
	}
	return nil
}

func (n *node) versionID() string { return "v" + n.fingerprint() }

// KeepsVersions implements ufs.Versioner.
func (b bucketHandle) KeepsVersions(ctx context.Context) (bool, error) {
	err := b.h.request(ctx, Stat, "", func() error { return nil })
	return err == nil && b.h.s.files.noncurrent != nil, err
}

// FindVersions implements ufs.Versioner. It costs as many requests as if the keys were adjacent.
func (b bucketHandle) FindVersions(
	ctx context.Context, objects []ufs.ObjectVersion,
) (found []ufs.ObjectVersion, err error) {
	for page := range slices.Chunk(objects, b.h.pageEntries()) {
		dir, _ := ufs.Split(page[0].Path)
		err := b.h.request(ctx, List, dir, func() error {
			for _, o := range page {
				found = append(found, b.h.s.files.findVersion(o))
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// findVersion returns the newest version that o matches, or the zero value.
func (t *tree) findVersion(o ufs.ObjectVersion) ufs.ObjectVersion {
	n := t.newestVersion(o.Path, func(n *node) bool {
		return o.Matches(ufs.ObjectVersion{Fingerprint: n.fingerprint(), Size: n.size, ID: n.versionID()})
	})
	if n == nil || o.Path == t.unversioned {
		return ufs.ObjectVersion{}
	}

	o.ID = n.versionID()
	if o.Path == t.archived {
		o.StorageClass = "GLACIER"
	}
	return o
}

// OpenVersion implements ufs.Versioner.
func (b bucketHandle) OpenVersion(ctx context.Context, path, id string, offset, length int64) (io.ReadCloser, error) {
	return b.h.open(ctx, path, offset, length, func(_, path string) (*node, error) {
		n := b.h.s.files.newestVersion(path, func(n *node) bool { return n.versionID() == id })
		if n == nil {
			return nil, ufs.ErrVersionGone(path, id)
		}
		if path == b.h.s.files.archived && !b.h.s.files.restored {
			return nil, dfs.Errorf(dfs.UnsupportedFeature, "open", path, "the object is archived: restore it first")
		}
		return n, nil
	})
}

// VersionStorage implements ufs.Versioner.
func (b bucketHandle) VersionStorage(ctx context.Context, path, id string) (dfs.Storage, error) {
	return dfs.Storage{}, b.h.request(ctx, Stat, path, func() error {
		if b.h.s.files.newestVersion(path, func(n *node) bool { return n.versionID() == id }) == nil {
			return ufs.ErrVersionGone(path, id)
		}
		return nil
	})
}
