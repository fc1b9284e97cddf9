package executor

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestDiffers checks that only complete, persisted entries can differ from the store.
func TestDiffers(t *testing.T) {
	file := func(change func(*dfs.FileStatus)) *dfs.FileStatus {
		s := &dfs.FileStatus{
			MountID: 1, Type: dfs.TypeFile, Length: 5, Fingerprint: "a", Persist: dfs.Persisted, Completed: true,
		}
		if change != nil {
			change(s)
		}
		return s
	}

	dir := &dfs.FileStatus{MountID: 1, Type: dfs.TypeDirectory, Persist: dfs.Persisted}
	link := file(func(s *dfs.FileStatus) { s.Type, s.Target = dfs.TypeSymlink, "x" })
	there := func(size int64, fingerprint string) *proto.UnderStoreEntry {
		return &proto.UnderStoreEntry{Name: "f", Size: size, Fingerprint: fingerprint}
	}
	for name, test := range map[string]struct {
		known *dfs.FileStatus
		there *proto.UnderStoreEntry
		want  string // "" if they agree
	}{
		"missing in both":                      {nil, nil, ""},
		"identical":                            {file(nil), there(5, "a"), ""},
		"only in the under store":              {nil, there(5, "a"), "does not know it"},
		"only in the namespace":                {file(nil), nil, "does not have it"},
		"different length":                     {file(nil), there(6, "a"), "has 6 bytes, the namespace 5"},
		"different content":                    {file(nil), there(5, "b"), "different content"},
		"unknown size":                         {file(nil), there(-1, "b"), ""},
		"directory replaced by a file":         {dir, there(5, "a"), "has a file"},
		"file replaced by a directory":         {file(nil), &proto.UnderStoreEntry{Directory: true}, "has a directory"},
		"two directories":                      {dir, &proto.UnderStoreEntry{Directory: true}, ""},
		"directory missing in the under store": {dir, nil, "does not have it"},
		"not persisted": {file(func(s *dfs.FileStatus) {
			s.Persist = dfs.NotPersisted
		}), nil, ""},
		"waiting to be persisted": {file(func(s *dfs.FileStatus) {
			s.Persist = dfs.ToBePersisted
		}), there(9, "b"), ""},
		"still being written": {file(func(s *dfs.FileStatus) { s.Completed = false }), nil, ""},
		"hidden by a mount point": {
			&dfs.FileStatus{MountID: 2, MountPoint: true, Type: dfs.TypeDirectory, Persist: dfs.Persisted},
			there(5, "a"), "",
		},
		"outside of all mounts":              {file(func(s *dfs.FileStatus) { s.MountID = 0 }), nil, ""},
		"symlink missing in the under store": {link, nil, "does not have it"},
		"symlink replaced by a file":         {link, there(5, "a"), "link target"},
	} {
		if got := differs(test.known, test.there); (got == "") != (test.want == "") ||
			!strings.Contains(got, test.want) {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}
