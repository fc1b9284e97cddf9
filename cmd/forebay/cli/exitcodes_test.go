//go:build e2e

package cli

import (
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
)

// Short names for the tables of the tests.
const (
	exitOK          = exitcode.OK
	exitError       = exitcode.Error
	exitUsage       = exitcode.Usage
	exitNotFound    = exitcode.NotFound
	exitExists      = exitcode.Exists
	exitPermission  = exitcode.Permission
	exitUnavailable = exitcode.Unavailable
	exitDataLost    = exitcode.DataLost
	exitWrongState  = exitcode.WrongState
	exitNoSpace     = exitcode.NoSpace
	exitUnderStore  = exitcode.UnderStore
	exitUnsupported = exitcode.Unsupported
	exitInterrupted = exitcode.Interrupted
)
