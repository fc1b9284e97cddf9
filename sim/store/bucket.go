package store

import "github.com/forebay/forebay/system/ufs"

// MakeBucket makes a new store behave like a bucket: it has no owners, modes or symbolic links, and
// a directory vanishes with its last entry unless Mkdir has created it.
func (s *Store) MakeBucket() {
	s.files.bucket = true
	s.files.root.mode = 0
}

// bucketHandle hides the optional interfaces of a handle, and adds ufs.Versioner.
type bucketHandle struct {
	ufs.Store
	h *handle
}

// prunePrefixes removes the directories above path that a bucket no longer has.
func (t *tree) prunePrefixes(path string) {
	for dir, _ := ufs.Split(path); t.bucket && dir != ""; dir, _ = ufs.Split(dir) {
		if n := t.get(dir); n.marker || !t.isEmpty(n, dir) {
			return
		}
		t.detach(dir)
	}
}
