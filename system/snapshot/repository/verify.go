package repository

import (
	"cmp"
	"context"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of one call of Verify. The bytes bound its response too.
const (
	verifyEntries = 4000
	verifyBytes   = 1 << 20
	verifyTime    = 5 * time.Second // for reading the manifest
	damageBytes   = 100             // the size of a SnapshotDamage without its path and version
)

// fileSet is a list of files with the objects that they need.
type fileSet struct {
	paths   []string
	objects []ufs.ObjectVersion
}

// Verify checks a part of a snapshot that begins at the path from: its chunks, its copies, and the
// objects in the store that data returns. If data is nil, it checks only the repository.
func (r *Repository) Verify(
	ctx context.Context, source *proto.SnapshotSource, from string, data func() (ufs.Store, error),
) (*proto.VerifySnapshotResponse, error) {
	v := &verification{Repository: r, source: source, out: &proto.VerifySnapshotResponse{}}
	if err := v.collect(ctx, from); err != nil {
		return nil, err
	}
	if err := v.checkCurrent(ctx, r.Store, v.copies, "copy"); err != nil {
		return nil, err
	}

	if data != nil && len(v.current.paths)+len(v.versions.paths) > 0 {
		store, err := data()
		if err != nil {
			return nil, err
		}
		if err := cmp.Or(v.checkCurrent(ctx, store, v.current, "object"), v.checkVersions(ctx, store)); err != nil {
			return nil, err
		}
	}
	return v.out, nil
}

type verification struct {
	*Repository
	source                    *proto.SnapshotSource
	out                       *proto.VerifySnapshotResponse
	copies, current, versions fileSet
}

func (v *verification) report(kind proto.SnapshotDamage_Kind, path, detail string) {
	v.out.Damage = append(v.out.Damage, &proto.SnapshotDamage{Kind: kind, Path: path, Detail: detail})
}

func (v *verification) collect(ctx context.Context, from string) error {
	until := v.Host.Now().Add(verifyTime)
	entries, size := 0, 0
	for e, err := range v.Tree(v.source.Root).Salvage(ctx, from) {
		if entries == verifyEntries || size >= verifyBytes || (entries > 0 && v.Host.Now().After(until)) {
			v.out.Next = e.Path
			break
		}

		entries++
		size += damageBytes + len(e.Path) + len(e.GetObjectVersion())
		switch {
		case IsDamage(err):
			size += len(err.Error())
			v.report(proto.SnapshotDamage_MANIFEST, e.Path, err.Error())
		case err != nil:
			return err
		case e.Type != proto.FileType_FILE_TYPE_DIRECTORY:
			v.add(e)
		}
	}
	return nil
}

func (v *verification) add(e *manifest.Entry) {
	v.out.Files++
	if e.Length == 0 {
		return
	}

	set := &v.current
	if len(e.Copy) > 0 {
		set = &v.copies
	} else if e.ObjectVersion != "" {
		set = &v.versions
	}

	f := snapshot.FileRef(v.source, e)
	set.paths = append(set.paths, e.Path)
	set.objects = append(set.objects,
		ufs.ObjectVersion{Path: f.UfsPath, Fingerprint: f.Fingerprint, Size: f.Length, ID: e.ObjectVersion})
}

// checkVersions accepts the current object in place of a missing version, as reads do. A copy of a
// bucket has the same content under other version IDs.
func (v *verification) checkVersions(ctx context.Context, store ufs.Store) error {
	found, err := ufs.FindVersions(ctx, store, v.versions.objects)
	if dfs.IsKind(err, dfs.UnsupportedFeature) {
		found = make([]ufs.ObjectVersion, len(v.versions.objects))
	} else if err != nil {
		return err
	}

	var missing fileSet
	for i, version := range found {
		if version.ID == "" {
			missing.paths = append(missing.paths, v.versions.paths[i])
			missing.objects = append(missing.objects, v.versions.objects[i])
		}
	}

	current, err := v.Current(ctx, store, missing.objects)
	if err != nil {
		return err
	}

	for i, o := range missing.objects {
		if !current[i].Matches(o) {
			v.report(proto.SnapshotDamage_GONE, missing.paths[i], "the store no longer has object version "+o.ID)
		}
	}
	return cmp.Or(v.checkArchived(ctx, store, v.versions, found), v.checkArchived(ctx, store, missing, current))
}

func (v *verification) checkCurrent(ctx context.Context, store ufs.Store, set fileSet, what string) error {
	found, err := v.Current(ctx, store, set.objects)
	if err != nil {
		return err
	}

	for i, now := range found {
		if now.Fingerprint == "" {
			v.report(proto.SnapshotDamage_GONE, set.paths[i], "its "+what+" was removed")
		} else if !set.objects[i].Matches(now) {
			v.report(proto.SnapshotDamage_CHANGED, set.paths[i], "its "+what+" was overwritten")
		}
	}
	return v.checkArchived(ctx, store, set, found)
}

// checkArchived reports the files whose objects, as found, are in an archive class. It tries to
// open each, because a listing does not show whether it has been restored.
func (v *verification) checkArchived(
	ctx context.Context, store ufs.Store, set fileSet, found []ufs.ObjectVersion,
) error {
	var archived []int
	for i, now := range found {
		if ufs.IsArchiveClass(now.StorageClass) && now.Matches(set.objects[i]) {
			archived = append(archived, i)
		}
	}

	refused := make([]bool, len(found))
	err := ForEach(ctx, v.Host, len(archived), func(n int) (err error) {
		i := archived[n]
		refused[i], err = v.needsRestore(ctx, store, set.objects[i].Path, found[i].ID)
		return err
	})
	if err != nil {
		return err
	}

	for _, i := range archived {
		if refused[i] {
			v.report(proto.SnapshotDamage_ARCHIVED, set.paths[i], "restore it from the class "+found[i].StorageClass)
		}
	}
	return nil
}

// needsRestore reports whether the store refuses to read an archived object. id is its version, or
// "" for the current one.
func (v *verification) needsRestore(ctx context.Context, store ufs.Store, path, id string) (_ bool, err error) {
	if err := v.pace(ctx, 0, 1); err != nil {
		return false, err
	}

	var body io.ReadCloser
	if id == "" {
		body, err = store.Open(ctx, path, 0, 1)
	} else {
		body, err = ufs.OpenVersion(ctx, store, path, id, 0, 1)
	}

	if dfs.IsKind(err, dfs.UnsupportedFeature) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	return false, body.Close()
}

func currentVersion(e ufs.Entry) ufs.ObjectVersion {
	return ufs.ObjectVersion{Fingerprint: e.Fingerprint, Size: e.Size, StorageClass: e.StorageClass}
}

// Current returns the fingerprints and sizes that the paths of objects have in store now, or zeros.
// In an object store, adjacent keys share a request.
func (r *Repository) Current(
	ctx context.Context, store ufs.Store, objects []ufs.ObjectVersion,
) ([]ufs.ObjectVersion, error) {
	found := make([]ufs.ObjectVersion, len(objects))
	rest := make([]int, len(objects))
	for i := range rest {
		rest[i] = i
	}

	if ufs.Supports[ufs.KeyLister](store) && len(objects) > 1 {
		slices.SortFunc(rest, func(a, b int) int { return cmp.Compare(objects[a].Path, objects[b].Path) })
		var err error
		rest, err = r.listCurrent(ctx, store, objects, rest, found)
		if err != nil {
			return nil, err
		}
	}

	return found, ForEach(ctx, r.Host, len(rest), func(i int) error {
		if err := r.pace(ctx, 0, 1); err != nil {
			return err
		}

		e, err := ufs.StatAs(ctx, store, objects[rest[i]].Path, false)
		if IsMissing(err) {
			return nil
		}
		found[rest[i]] = currentVersion(e)
		return err
	})
}

// maxListings limits the listings of one call of Current. Objects that need more are so scattered
// that concurrent requests for each are faster.
const maxListings = 32

// listCurrent fills found from listings. order has the indexes of objects by ascending path. It
// returns those that remain, which include the object after which each page starts.
func (r *Repository) listCurrent(
	ctx context.Context, store ufs.Store, objects []ufs.ObjectVersion, order []int, found []ufs.ObjectVersion,
) (rest []int, _ error) {
	dir, _ := ufs.Split(objects[order[0]].Path)
	for last, _ := ufs.Split(objects[order[len(order)-1]].Path); !ufs.Inside(dir, last); {
		dir, _ = ufs.Split(dir)
	}
	next := func() string { return strings.TrimPrefix(objects[order[0]].Path, dir+"/") }

	for n := 0; n < maxListings && len(order) > 1; n++ {
		if err := r.pace(ctx, 0, 1); err != nil {
			return nil, err
		}

		after := next()
		page, more, err := ufs.ListKeys(ctx, store, dir, ufs.KeyRange{After: after})
		if err != nil && !IsMissing(err) {
			return nil, err
		}

		for ; len(order) > 0; order = order[1:] {
			at, ok := slices.BinarySearchFunc(page, next(), func(e ufs.Entry, key string) int {
				return cmp.Compare(e.Name, key)
			})
			if ok {
				found[order[0]] = currentVersion(page[at])
			} else if next() == after {
				rest = append(rest, order[0])
			} else if more && at == len(page) {
				break
			}
		}
	}
	return append(rest, order...), nil
}

// Limits of Sample.
const (
	sampledLeaves  = 16
	samplesPerLeaf = 8
)

// Sample returns up to 128 files with content, from all over a snapshot and from different
// directories.
func (r *Repository) Sample(ctx context.Context, source *proto.SnapshotSource) (files []*proto.FileRef, _ error) {
	for level := []*proto.ManifestRef{source.Root}; len(level) > 0; {
		var below []*proto.ManifestRef
		for _, ref := range spread(level, sampledLeaves) {
			c, err := r.Chunk(ctx, ref)
			if err != nil {
				return nil, err
			}

			below = append(below, c.Children()...)
			for _, e := range spread(firstFiles(c), samplesPerLeaf) {
				files = append(files, snapshot.FileRef(source, e))
			}
		}
		level = below
	}
	return files, nil
}

// firstFiles returns the first file with content of each directory in a chunk.
func firstFiles(c *manifest.Chunk) (files []*manifest.Entry) {
	for i := 0; c.IsLeaf() && i < c.Len(); i++ {
		if e := c.Entry(i); e.Length > 0 {
			files = append(files, e)
		}
	}
	return slices.CompactFunc(files, func(a, b *manifest.Entry) bool { return path.Dir(a.Path) == path.Dir(b.Path) })
}

// spread returns up to n evenly spaced elements of all.
func spread[T any](all []T, n int) []T {
	some := make([]T, min(n, len(all)))
	for i := range some {
		some[i] = all[i*len(all)/len(some)]
	}
	return some
}
