//go:build !linux

package mountcmd

import (
	"runtime"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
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

// Command returns a mount command that fails on this system.
func Command(*console.Console, *settings.Loader, *connection.Dialer, host.Host, []string) *cobra.Command {
	return linuxOnly("mount", "Mount a store or the namespace as a local file system",
		"use `forebay fs` or a gateway instead")
}

// UnmountCommand returns a umount command that fails on this system.
func UnmountCommand(*console.Console) *cobra.Command {
	return linuxOnly("umount", "Unmount a FUSE mount, and wait for its uploads", "there are no FUSE mounts here")
}

// StatusCommand returns a status command that fails on this system.
func StatusCommand(*console.Console) *cobra.Command {
	return linuxOnly("status", "Show your FUSE mounts", "for a cluster, use `forebay admin report`")
}

// ChildExitCode reports false, because no command starts a child process on this system.
func ChildExitCode(error) (int, bool) { return 0, false }

// MountHelper returns the command line of `forebay mount`, which fails on this system.
func MountHelper([]string) []string { return []string{"mount"} }
