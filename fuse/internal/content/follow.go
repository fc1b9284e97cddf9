package content

import (
	"fmt"
	"maps"

	"github.com/forebay/forebay/system/dfs"
)

// extendsXattr marks a version that begins with all bytes of some earlier versions. Its value is
// the inode, the earliest of those versions and the marked version itself, as decimal numbers. A
// reader of one of those versions can move on to the marked one without mixing two contents.
const extendsXattr = dfs.ContentXattrPrefix + "extends"

// earliestExtended returns the earliest version that s extends, which may be that of s itself.
func earliestExtended(s *dfs.FileStatus) uint32 {
	var inode dfs.InodeID
	var first, last uint32
	if _, err := fmt.Sscan(string(s.Xattr[extendsXattr]), &inode, &first, &last); err != nil || inode != s.ID ||
		last != s.Version {
		return s.Version
	}
	return first
}

// extensionMark returns the attributes that a flush sets on the given version. mu is held.
func (f *File) extensionMark(version uint32) map[string][]byte {
	if f.changes.BaseLength == 0 || !f.changes.OnlyExtends() {
		return nil
	}
	mark := fmt.Appendf(nil, "%d %d %d", f.status.ID, earliestExtended(f.status), version)
	return map[string][]byte{extendsXattr: mark}
}

// withXattrs returns a new map with the attributes of both.
func withXattrs(old, added map[string][]byte) map[string][]byte {
	if len(added) == 0 {
		return old
	}
	all := map[string][]byte{}
	maps.Copy(all, old)
	maps.Copy(all, added)
	return all
}

// isExtendedBy reports whether s is a newer version that begins with the open one. mu is held.
func (f *File) isExtendedBy(s *dfs.FileStatus) bool {
	return f.isOutdated(s) && !s.Unreadable && (f.status.Length == 0 || earliestExtended(s) <= f.status.Version)
}

// followAppends moves a file that is open only for reading on to s, if s extends the open version.
// The kernel is about to learn the new length, and `tail -f` will then read the new bytes.
func (f *File) followAppends(s *dfs.FileStatus) {
	follows := func() bool {
		return f.handles > 0 && f.writers == 0 && f.backingState == NoBacking && f.isExtendedBy(s)
	}

	f.mu.RLock()
	needed := follows()
	f.mu.RUnlock()

	if !needed {
		return
	}

	f.lock()
	defer f.unlock()

	if follows() {
		served := f.served.Load()
		f.acquire(s)
		f.handles--
		f.served.Store(served)
	}
}
