package local

import "golang.org/x/sys/unix"

// DisableUnnamedFiles makes s write as it does on NFS.
func DisableUnnamedFiles(s *Store) {
	s.createUnnamed = func(directory) (int, error) { return -1, unix.ENOTSUP }
}
