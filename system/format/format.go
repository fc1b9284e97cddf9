// Package format versions the directories in which Forebay keeps its state. A process calls Check
// before it writes to such a directory, and Mark once it has opened it.
//
// The mark is an empty file, FORMAT-N, so it cannot be torn and fits on a full disk. A directory
// without one is new, or has format 0 or 1, which package format0 tells apart by its contents.
package format

import (
	"errors"
	"os"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// Current is the format that this build writes. Raise it whenever an earlier build could misread or
// discard anything in a directory, and convert the earlier format.
const Current = 1

const markPrefix = "FORMAT-"

var currentMark = markPrefix + strconv.Itoa(Current)

// Check returns UnsupportedFeature if one of the directories has an unknown format. It changes
// nothing. It passes a directory that cannot be listed, because opening that reports the cause.
func Check(fs vfs.FS, dirs ...string) error {
	for _, dir := range dirs {
		names, _ := fs.List(dir)
		for _, name := range names {
			number, isMark := strings.CutPrefix(name, markPrefix)
			if _, err := strconv.ParseUint(number, 10, 64); isMark && err == nil && name != currentMark {
				return Unknown(dir, number)
			}
		}
	}
	return nil
}

// Unknown returns the refusal of something at path that has the given format.
func Unknown(path, format string) error {
	return dfs.Errorf(dfs.UnsupportedFeature, "open", path,
		"it has format %s, which this release does not know, and was left unchanged: "+
			"use the release that wrote it, or a later one", format)
}

// IsMarked reports whether dir is known to have the current format.
func IsMarked(fs vfs.FS, dir string) bool {
	_, err := fs.Stat(fs.PathJoin(dir, currentMark))
	return err == nil
}

// Mark records that the directories have the current format. It ignores errors, as on a read-only
// disk, because the next start then examines the contents again.
func Mark(fs vfs.FS, dirs ...string) {
	for _, dir := range dirs {
		path := fs.PathJoin(dir, currentMark)
		if _, err := fs.Stat(path); !errors.Is(err, os.ErrNotExist) {
			continue
		}

		if f, err := fs.Create(path, vfs.WriteCategoryUnspecified); err == nil {
			_ = f.Close()
			_ = disk.SyncDir(fs, dir)
		}
	}
}
