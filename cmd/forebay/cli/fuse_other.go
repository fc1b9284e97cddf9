//go:build !linux

package cli

import (
	"runtime"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/dfs"
)

// linuxOnly returns a command that accepts any arguments, and reports that it needs Linux.
func linuxOnly(name, short, remedy string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: short + " (Linux only)", DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return dfs.Errorf(dfs.UnsupportedFeature, name, "", "this command needs Linux, not %s: %s",
				runtime.GOOS, remedy)
		},
	}
}

func fuseMountCommand(*app) *cobra.Command {
	return linuxOnly("mount", "Mount the namespace as a local file system", "use `forebay fs` or a gateway instead")
}

func childExitCode(error) (int, bool) { return 0, false }

// MountHelper returns the command line of `forebay mount`, which fails on this system.
func MountHelper([]string) []string { return []string{"mount"} }
