package understore

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/ufs"
)

// In a bucket that has flat listings, a TreeRemoval costs a few requests for each 1,000 keys, however
// many directories they are in. The walk by directories then finds nothing left. It also takes over
// at the first key that is not simply a file or a marker, and decides about that.

// errIrregular ends a walk by keys.
var errIrregular = errors.New("the tree must be walked by directories")

// removeKeys removes the files below top, and the markers of its subdirectories.
func (t *TreeRemoval) removeKeys(ctx context.Context, top treeEntry) error {
	keys := &removalBatch{store: t.Store}
	if err := t.eachKey(ctx, top, func(f ufs.Removal) error { return keys.add(ctx, f) }); err != nil {
		return err
	}
	return keys.flush(ctx)
}

// eachKey calls visit for the keys below top. A marker follows its directory's keys, because a server
// that stores keys as files cannot remove it earlier.
func (t *TreeRemoval) eachKey(ctx context.Context, top treeEntry, visit func(ufs.Removal) error) error {
	if !ufs.Supports[ufs.KeyLister](t.Store) {
		return errIrregular
	}

	w := &keyWalk{t: t, visit: visit, dirs: []openDirectory{{treeEntry: top}}}
	for after, more := "", true; more; {
		var page []ufs.Entry
		var err error
		page, more, err = ufs.ListKeys(ctx, t.Store, top.path, ufs.KeyRange{After: after})
		if err != nil {
			return err
		}
		if more && page[len(page)-1].Name == "" { // No listing can resume after the top's own marker.
			return errIrregular
		}

		for _, e := range page {
			if err := w.add(e); err != nil {
				return err
			}
			after = e.Name
		}
	}
	return w.leave("")
}

// keyWalk is the state of eachKey. Its keys are relative to the top.
type keyWalk struct {
	t     *TreeRemoval
	visit func(ufs.Removal) error
	dirs  []openDirectory // the top, and the directories of the last key
	files []string        // the keys of the files that the last key begins with
}

type openDirectory struct {
	treeEntry
	key    string
	marked bool
}

// add checks and visits the object e.
func (w *keyWalk) add(e ufs.Entry) error {
	key := e.Name
	if err := w.leave(key); err != nil {
		return err
	}

	w.files = slices.DeleteFunc(w.files, func(file string) bool { return !strings.HasPrefix(key, file) })
	if slices.ContainsFunc(w.files, func(file string) bool { return strings.HasPrefix(key, file+"/") }) {
		return errIrregular // An object has the name of a directory.
	}

	for {
		dir := &w.dirs[len(w.dirs)-1]
		name, _, isDir := strings.Cut(key[len(dir.key):], "/")
		switch {
		case key == dir.key && e.Size == 0:
			dir.marked = true
			return nil
		case ufs.WhyUnmappable(name) != "" || ufs.IsRepositoryName(name):
			return errIrregular
		}

		entry := ufs.Entry{Name: name, Dir: true}
		if !isDir {
			entry = e
			entry.Name = name
		}

		child, err := w.t.admit(dir.treeEntry, entry)
		switch {
		case err != nil:
			return errIrregular // The reason may be a directory of the same name.
		case !isDir:
			w.files = append(w.files, key)
			return w.visit(ufs.Removal{Path: child.path, Fingerprint: e.Fingerprint})
		}
		w.dirs = append(w.dirs, openDirectory{treeEntry: child, key: dir.key + name + "/"})
	}
}

// leave visits the markers of the open directories that do not contain key, and closes those.
func (w *keyWalk) leave(key string) error {
	for dir := w.dirs[len(w.dirs)-1]; !strings.HasPrefix(key, dir.key); dir = w.dirs[len(w.dirs)-1] {
		w.dirs = w.dirs[:len(w.dirs)-1]
		if !dir.marked {
			continue
		}
		if err := w.visit(ufs.Removal{Path: dir.path + "/"}); err != nil {
			return err
		}
	}
	return nil
}
