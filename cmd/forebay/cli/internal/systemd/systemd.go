// Package systemd keeps FUSE mounts available to applications while systemd shuts the machine down.
//
// systemd stops all units at once unless they declare an order, and most services do not declare
// which mounts they use. If a mount stopped first, a checkpoint that a service saves on SIGTERM
// would go to the directory beneath it. So mounts wait for AwaitApplications.
package systemd

import (
	"context"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/host"
)

const (
	commandName = "await-applications"

	pollInterval = 250 * time.Millisecond
	// quietPolls bridges the moment between the end of one job and the start of the next.
	quietPolls = 3

	systemctlTimeout = 10 * time.Second
)

// Command returns the command that forebay-shutdown@.service runs when it is stopped.
func Command(h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: commandName, Short: "During a shutdown, wait until other services have stopped",
		Hidden: true, Args: cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) { AwaitApplications(cmd.Context(), h) },
	}
}

// InMountUnit reports whether systemd has started this process to mount a file system.
func InMountUnit() bool { return strings.HasSuffix(path.Base(cgroupOf("self")), ".mount") }

// AwaitApplications returns at once unless the machine is shutting down. It then waits until ctx
// ends, or no unit that is being stopped has an application's process. It does not wait for the
// units that are ordered to stop after the caller's, whose TimeoutStopSec= bounds the wait.
func AwaitApplications(ctx context.Context, h host.Host) {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return
	}

	state, _ := systemctl(ctx, h, "is-system-running") // It fails in every state but "running".
	if state != "stopping" {
		return
	}

	for quiet := 0; quiet < quietPolls && h.Sleep(ctx, pollInterval) == nil; {
		quiet++
		if hasApplications(stoppingUnits(ctx, h)) {
			quiet = 0
		}
	}
}

// stoppingUnits returns the units that have a running job. Without root, that needs D-Bus. After
// D-Bus has stopped, it returns only the unit of this process.
func stoppingUnits(ctx context.Context, h host.Host) (units []string) {
	jobs, err := systemctl(ctx, h, "list-jobs", "--no-legend", "--full")
	if err != nil {
		return []string{path.Base(cgroupOf("self"))}
	}

	for line := range strings.Lines(jobs) {
		if fields := strings.Fields(line); len(fields) == 4 && fields[3] == "running" { // ID, unit, type, state
			units = append(units, fields[1])
		}
	}

	return units
}

// hasApplications reports whether any of the units has an application's process.
func hasApplications(units []string) bool {
	isStopping := func(unit string) bool { return slices.Contains(units, unit) }

	processes, _ := filepath.Glob("/proc/[0-9]*") // The pattern is valid.
	return slices.ContainsFunc(processes, func(dir string) bool {
		pid := filepath.Base(dir)
		return slices.ContainsFunc(strings.Split(cgroupOf(pid), "/"), isStopping) && isApplication(pid)
	})
}

// isApplication returns false for the processes that may themselves be waiting for a mount to end:
// those of systemd, of FUSE mounts and of Command. Forebay's other commands are applications.
func isApplication(pid string) bool {
	switch readProc(pid, "comm") {
	case "", "systemctl", "systemd", "(sd-pam)":
		return false
	case "forebay", readProc("self", "comm"):
		args := strings.Split(readProc(pid, "cmdline"), "\x00")
		at := slices.Index(args, "mount")
		isFUSEMount := at >= 0 && !slices.Contains(args[:at], "fs")
		return !isFUSEMount && !slices.Contains(args, commandName)
	}
	return true
}

// cgroupOf returns the path of a process in systemd's hierarchy, whose components are units.
func cgroupOf(pid string) string {
	for line := range strings.SplitSeq(readProc(pid, "cgroup"), "\n") {
		fields := strings.SplitN(line, ":", 3) // ID, controllers, path
		if len(fields) == 3 && (fields[1] == "" || fields[1] == "name=systemd") {
			return fields[2]
		}
	}

	return ""
}

// readProc returns a file of a process, or "" if the process has exited.
func readProc(pid, name string) string {
	data, _ := os.ReadFile(filepath.Join("/proc", pid, name))
	return strings.TrimSpace(string(data))
}

func systemctl(ctx context.Context, h host.Host, args ...string) (string, error) {
	ctx, cancel := h.WithTimeout(ctx, systemctlTimeout)
	defer cancel()

	program, err := exec.LookPath("systemctl")
	if err != nil {
		program = "/bin/systemctl" // mount(8) gives its helpers no $PATH.
	}

	out, err := exec.CommandContext(ctx, program, args...).Output()
	return strings.TrimSpace(string(out)), err
}
