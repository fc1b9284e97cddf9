//go:build !linux

package disk

import (
	"errors"
	"io/fs"
)

// punchHole does nothing on systems other than Linux. The space is freed with the file.
func punchHole(uintptr, int64, int64) error { return nil }

// FUSE passthrough exists only on Linux, so no file is ever locked.
func lockedElsewhere(uintptr) bool { return false }

func unlock(uintptr) {}

func preallocate(uintptr, int64, int64) error { return nil }

// Claim is supported only on Linux.
func Claim(uintptr) error { return errors.ErrUnsupported }

// Claimed returns false on systems other than Linux.
func Claimed(uintptr) bool { return false }

// Allocation reports that the disk space of a file is unknown.
func Allocation(fs.FileInfo) (bytes, unitBytes int64, ok bool) { return 0, 0, false }
