package fscmd

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/localfile"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
)

// readList returns the lines of a local file, or of standard input for "-", that are not blank.
// Spaces are part of the names.
func readList(con *console.Console, name string, maxBytes int64) ([]string, error) {
	const op = "read the list"
	var text []byte
	var err error
	if name == "-" {
		text, err = textfile.ReadAll(con.In, maxBytes)
	} else {
		text, err = textfile.ReadUpTo(name, maxBytes)
	}
	if errors.Is(err, textfile.ErrTooLarge) || errors.Is(err, textfile.ErrNotText) {
		if named, ok := errors.AsType[*fs.PathError](err); ok {
			err = named.Err
		}
		return nil, dfs.Errorf(dfs.InvalidArgument, op, name, "%v", err)
	} else if err != nil {
		return nil, localfile.Error(op, name, err)
	}

	isBlank := func(line string) bool { return strings.TrimSpace(line) == "" }
	return slices.DeleteFunc(textfile.Lines(text), isBlank), nil
}
