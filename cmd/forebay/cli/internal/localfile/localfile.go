// Package localfile publishes the local files that commands write, and converts errors of the local
// file system.
package localfile

import (
	"errors"
	"io/fs"
	"os"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/dfs"
)

// LinkNoReplace gives the temporary file part the name target, and fails if target exists. On a
// file system without hard links it falls back to a rename, which can replace a file.
func LinkNoReplace(part, target string) error {
	if err := os.Link(part, target); err == nil || errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Rename(part, target)
}

// Error converts an error from the local file system to a dfs.Error. It returns nil and
// existing dfs.Errors unchanged.
func Error(op, path string, err error) error {
	if err == nil || exitcode.HasKind(err) {
		return err
	}

	kind := dfs.Unknown
	switch {
	case errors.Is(err, fs.ErrNotExist):
		kind = dfs.NotFound
	case errors.Is(err, fs.ErrExist):
		kind = dfs.AlreadyExists
	case errors.Is(err, fs.ErrPermission):
		kind = dfs.PermissionDenied
	}

	if at, ok := errors.AsType[*fs.PathError](err); ok {
		err = at.Err
	}
	return &dfs.Error{Kind: kind, Op: op, Path: path, Detail: "local file: " + err.Error(), Err: err}
}
