//go:build !linux

package disk

import "errors"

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
