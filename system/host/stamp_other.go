//go:build !linux

package host

import "io/fs"

// StampOf always returns false on systems other than Linux.
func StampOf(fs.FileInfo) (FileStamp, bool) { return FileStamp{}, false }

// StampAt always returns false on systems other than Linux.
func StampAt(int) (FileStamp, int64, bool) { return FileStamp{}, 0, false }
