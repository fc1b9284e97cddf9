package manifest

import (
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Key is an entry's path in the form by which a manifest is sorted: each name of its directory
// followed by NUL, then another NUL, and then its own name.
//
// So the entries of a directory are adjacent and ordered by name. The contents of its
// subdirectories follow them, in the same order.
type Key string

// KeyOf returns the key of a path such as "train/1.jpg", which is relative to the snapshot's root.
func KeyOf(path string) Key {
	dir, name := ufs.Split(path)
	return childrenPrefix(dir) + Key(name)
}

// treePrefix returns the prefix of the keys of all descendants of dir.
func treePrefix(dir string) Key {
	if dir == "" {
		return ""
	}
	return Key(strings.ReplaceAll(dir, "/", "\x00") + "\x00")
}

// childrenPrefix returns the prefix of the keys of dir's own entries.
func childrenPrefix(dir string) Key { return treePrefix(dir) + "\x00" }

// afterAll sorts after every key and every name, because UTF-8 has no such byte.
const afterAll Key = "\xff"

// Path is the inverse of KeyOf.
func (k Key) Path() string {
	i := strings.LastIndexByte(string(k), 0)
	return strings.ReplaceAll(string(k[:max(i, 0)]), "\x00", "/") + string(k[i+1:])
}

// validPath reports whether path stays below a directory, and avoids Forebay's own objects.
func validPath(path string) bool {
	for name := range strings.SplitSeq(path, "/") {
		if ufs.WhyUnmappable(name) != "" || strings.EqualFold(name, ufs.SnapshotRepository) {
			return false
		}
	}
	return len(path) < dfs.MaxPathBytes
}

func (k Key) valid() bool {
	path := k.Path()
	return validPath(path) && KeyOf(path) == k
}
