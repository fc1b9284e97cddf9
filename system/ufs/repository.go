package ufs

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// SnapshotRepository is the name of a directory that holds the manifests of dataset snapshots, and
// copies of their files. Any directory of a store may have one. Drivers treat it like any other
// directory, but a TreeListing does not enter it, and it is never part of the namespace.
const SnapshotRepository = ".forebay-snapshots"

// SnapshotDescriptors is the directory of a repository that has one object for each snapshot. An
// object store refuses to rename a directory with such an object, because copies of the files would
// have other versions and fingerprints.
const SnapshotDescriptors = SnapshotRepository + "/snapshots"

// IsRepositoryName reports whether some store may take name for SnapshotRepository. There are file
// systems that ignore case, invisible characters, or trailing dots and spaces.
func IsRepositoryName(name string) bool {
	if len(name) < len(SnapshotRepository) || (name[0] != '.' && name[0] < utf8.RuneSelf) {
		return false
	}

	visible := strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point) {
			return -1
		}
		return r
	}, name)
	return strings.EqualFold(strings.TrimRight(visible, ". "), SnapshotRepository)
}

// InRepository reports whether IsRepositoryName holds for a component of path.
func InRepository(path string) bool {
	_, name := Split(path)
	return IsRepositoryName(name) || repositoryOf(path) != ""
}

// repositoryOf returns the key, with its trailing slash, of the outermost snapshot repository that
// contains key, or "" if there is none.
func repositoryOf(key string) string {
	for rest := key; ; {
		name, below, isDir := strings.Cut(rest, "/")
		if !isDir {
			return ""
		}
		if IsRepositoryName(name) {
			return key[:len(key)-len(below)]
		}
		rest = below
	}
}
