//go:build !linux

package host

import "io/fs"

// Only Linux reads files past a mount's process.
func lockedElsewhere(uintptr) bool { return false }

func unlock(uintptr) {}

// StampOf is for those.
func StampOf(fs.FileInfo) (FileStamp, bool) { return FileStamp{}, false }

// StampAt is for those, too.
func StampAt(int) (FileStamp, int64, bool) { return FileStamp{}, 0, false }
