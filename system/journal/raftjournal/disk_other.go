//go:build !linux

package raftjournal

import "github.com/cockroachdb/pebble/v2/vfs"

// preallocate allocates space for f if the operating system supports it.
func preallocate(f vfs.File, size int64) error { return f.Preallocate(0, size) }
