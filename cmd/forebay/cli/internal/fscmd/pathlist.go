package fscmd

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/localfile"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
)

// readList returns the lines of a local file, or of standard input for "-", that are not blank.
// Spaces are part of the names. A line that is not UTF-8 is left out, and added to failed.
func readList(con *console.Console, name string, maxBytes int64, failed *console.Failures) ([]string, error) {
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

	var lines []string
	for i, line := range textfile.Lines(text) {
		if err := textfile.CheckLine(i+1, line); err != nil {
			failed.Add(con, dfs.Errorf(dfs.InvalidArgument, op, name, "%v", err))
		} else if strings.TrimSpace(line) != "" {
			lines = append(lines, line)
		}
	}
	return lines, nil
}
