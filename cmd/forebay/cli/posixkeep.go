package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/forebay/forebay/fuse"
	"github.com/forebay/forebay/system/dfs"
)

// childExit is how the process that did the work ended: with this code, and it has told why.
type childExit int

// Error implements error. Nobody reads it: exit passes the code on without a word.
func (c childExit) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// keepMounted has a process of its own serve the mount, and another one when that dies, by a fault or for want of memory: what lives
// on here is too small to be the victim. It holds the kernel's connection, so that programs only wait. Where that cannot be, the dead mount
// stays until a new one can serve, since programs that found the bare directory would write their files beside the cluster.
//
// A process that ends by itself without having died ends this one in the same way. Later ones that cannot begin are tried again: the
// cluster may be away, and nobody types the command once more at night.
func (a *app) keepMounted(ctx context.Context, point string) error {
	self, args, err := a.again("--restart=false")
	if err != nil {
		return err
	}
	runtime.LockOSThread() // a child gets Pdeathsig when the thread ends that started it
	var keeper fuse.Keeper
	defer keeper.Drop()
	for deaths := 0; ; deaths++ {
		begun := time.Now()
		err := a.serveOnce(ctx, &keeper, self, args)
		// It ended in good order, or no mount has come to serve yet: a wrong flag does not get better by itself.
		if err == nil || deaths == 0 && !keeper.Holds() && !errors.Is(err, fuse.ErrStuck) && !fuse.Dead(point) {
			return err
		}
		if time.Since(begun) > servedWell {
			deaths = 0
		}
		if deaths >= maxResumptions || ctx.Err() != nil {
			keeper.Drop()
		}
		if errors.Is(err, fuse.ErrStuck) && !keeper.Holds() {
			_ = syscall.Unmount(point, syscall.MNT_FORCE) // it aborts the connection, which the dead process still has, also of a mount that is in use
		}
		if !a.awaitRestart(ctx, point, err, deaths, keeper.Holds()) {
			keeper.Drop()
			return fuse.ClearDead(point)
		}
	}
}

// A request that kills each process which gets it would be sent again for ever. So after some deaths in a row the mount is made anew.
const (
	maxResumptions = 5
	servedWell     = 10 * time.Second // a death after that is a new one, and not the last one again
)

// awaitRestart tells of a death that so many have come before, and pauses the longer the more they were. It is false when ctx has ended.
func (a *app) awaitRestart(ctx context.Context, point string, why error, deaths int, resumes bool) bool {
	if ctx.Err() != nil {
		return false
	}
	next := "it is mounted again; programs have to open their files anew"
	if resumes {
		next = "another one goes on with the files that are open"
	}
	fmt.Fprintf(a.Err, "forebay: the process of the mount at %s died (%v): %s\n", point, why, next)
	return a.h.Sleep(ctx, min(time.Duration(deaths)*minUnmountWait, maxUnmountWait)) == nil
}

// again is this program, and its command line with one more flag.
// The flag stands behind the others and before a "--", behind which there are only arguments. Of two flags with one name
// the last counts.
func (a *app) again(flag string) (self string, args []string, err error) {
	self, err = os.Executable()
	end := slices.Index(a.args, "--")
	if end < 0 {
		end = len(a.args)
	}
	return self, slices.Insert(slices.Clone(a.args), end, flag), err
}

// serveOnce runs this program once more until it ends. The end of ctx is passed on as SIGTERM, once: the child decides when it can go.
// It has a process group of its own, so that the terminal's signals reach it by this way only.
func (a *app) serveOnce(ctx context.Context, keeper *fuse.Keeper, self string, args []string) error {
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = a.environ, a.Out, a.Err
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	wait, err := keeper.Start(cmd)
	if err != nil {
		return err
	}
	err = wait()
	// Exited is false for one that a signal killed: that is a death, and err says which signal.
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.Exited() {
		return childExit(exit.ExitCode())
	}
	if errors.Is(err, ctx.Err()) {
		return nil // it was asked to end, and has in good order
	}
	return err
}

// maxMountLog is how long the log of mounts in the background may be when another one begins: it starts anew then.
const maxMountLog = 1 << 20

// mountBehind has a process that nobody waits for mount point, and returns once it serves. What it says goes into the staging folder.
// It looks every few milliseconds whether the mount serves. When the process ends before that, its exit code is this
// command's, and what it has logged since its start is printed. An interrupt ends it too: nobody would know of it.
//
// Its session is one of its own, so that it outlives the terminal from which it was started.
func (a *app) mountBehind(ctx context.Context, point, staging string) error {
	if fuse.Alive(point) {
		return dfs.Errorf(dfs.AlreadyExists, "mount", point, "a file system is mounted there: `umount %s` first", point)
	}
	self, args, err := a.again("--background=false")
	if err != nil {
		return err
	}
	if staging, err = fuse.StagingFolder(staging); err != nil {
		return err
	}
	path := filepath.Join(staging, "mount.log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	before, err := log.Seek(0, io.SeekEnd)
	if err == nil && before > maxMountLog {
		before, err = 0, log.Truncate(0)
	}
	if err != nil {
		return err
	}
	cmd := exec.Command(self, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = a.environ, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }() // it ends with the child, or with this process
	for !fuse.Alive(point) {
		select {
		case err := <-ended:
			said, _ := io.ReadAll(io.NewSectionReader(log, before, maxMountLog)) // without it the code is all there is to tell
			fmt.Fprint(a.Err, string(said))
			if code := cmd.ProcessState.ExitCode(); code > 0 {
				return childExit(code)
			}
			return dfs.Errorf(dfs.Unavailable, "mount", point, "it ended at once (%v): see %s", err, path)
		case <-ctx.Done():
			return errors.Join(ctx.Err(), cmd.Process.Signal(syscall.SIGTERM))
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

// MountHelper is the command line for what mount(8) asks of a program named mount.fuse.forebay: SOURCE POINT [-o OPTIONS]. The source is a
// directory of the namespace, behind the masters' addresses if they are not configured. Options are the flags of `forebay mount`; those
// that mean something to others (_netdev, nofail, x-systemd.automount) are left out.
// It reads no configuration and asks nobody: what is wrong with the result is told by the command that gets it.
func MountHelper(args []string) []string {
	out := []string{"mount", "--background"}
	var places []string
	for i := 0; i < len(args); i++ {
		switch {
		case args[i] == "-o" && i+1 < len(args):
			i++
			for option := range strings.SplitSeq(args[i], ",") {
				out = append(out, flagOf(option)...)
			}
		case strings.HasPrefix(args[i], "-"): // -n, -s, -v and -f are about mount(8) itself
		default:
			places = append(places, args[i])
		}
	}
	if len(places) == 0 {
		return out // which the command refuses
	}
	masters, root, _ := strings.Cut(places[0], "/")
	if masters != "" {
		out = append(out, "--master="+masters)
	}
	return append(append(out, "--root=/"+root, "--"), places[1:]...)
}

// flagOf is the flag that an option of mount(8) stands for, if it is for us.
// An option that nobody knows becomes a flag that the command refuses: a slip in /etc/fstab must not be passed over.
func flagOf(option string) []string {
	name, _, _ := strings.Cut(option, "=")
	switch {
	case name == "ro":
		return []string{"--read-only"}
	case name == "exec": // it undoes a noexec before it
		return []string{"--noexec=false"}
	case name == "noatime", name == "nodiratime", name == "relatime": // they ask for fewer times of access, and reading sets none
		return nil
	case slices.Contains([]string{"", "rw", "defaults", "auto", "noauto", "user", "nouser", "users", "nofail", "_netdev", "dev", "nodev", "suid", "nosuid"}, name),
		strings.HasPrefix(name, "x-"), strings.HasPrefix(name, "comment"):
		return nil
	}
	return []string{"--" + strings.ReplaceAll(name, "_", "-") + option[len(name):]}
}
