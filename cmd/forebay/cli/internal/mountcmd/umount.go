//go:build linux

package mountcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/system/dfs"
)

const (
	progressInterval = 500 * time.Millisecond
	// reportInterval is the least time between two lines of progress.
	reportInterval = 2 * time.Second
	// releaseTimeout is how long a daemon may take to notice the unmount, and to release its locks.
	releaseTimeout = 10 * time.Second
	// exitTimeout is how long the processes may take to exit once they have finished.
	exitTimeout = 30 * time.Second
)

// UnmountCommand returns the umount command.
func UnmountCommand(con *console.Console) *cobra.Command {
	return &cobra.Command{
		Use: "umount DIR", Aliases: []string{"unmount"}, Short: "Unmount a FUSE mount, and wait for its uploads",
		Long: `Unmount the FUSE mount at DIR, and wait until its files are in the store and its processes have
exited. The exit code is 0 only if nothing is left to upload. A mount that is in use stays mounted.

While the store is away, the command waits. Ctrl-C ends only the wait, and loses nothing: files that
could not be uploaded stay in the cache, and the next mount of the store uploads them. The same holds
if the store refuses them.

A cluster uploads files by itself. For its mounts, the command waits only with --write-back, and then
for all files below the mount's root, including those of other clients.

A mount whose daemon has died is removed. Unless it was read-only, the command then fails, because
it cannot tell whether the store has all files.`,
		Example: "  forebay umount ~/data && sudo poweroff", Args: cobra.ExactArgs(1),
		ValidArgsFunction: completeMountPoint,
		RunE: func(cmd *cobra.Command, args []string) error {
			return unmount(cmd.Context(), con, args[0])
		},
	}
}

func completeMountPoint(_ *cobra.Command, args []string, _ string) (points []string, _ cobra.ShellCompDirective) {
	if table, err := control.ReadTable(); err == nil && len(args) == 0 {
		for _, m := range table.Mounts {
			if isListed(m) {
				points = append(points, console.Escape(m.Point))
			}
		}
	}
	return points, cobra.ShellCompDirectiveNoFileComp
}

func unmount(ctx context.Context, con *console.Console, dir string) error {
	const op = "unmount"
	mounts, err := connection.ReadMounts()
	if err != nil {
		return err
	}

	at, err := mounts.Resolve(ctx, dir, connection.FollowAll)
	if err != nil {
		return err
	}

	m := at.Mount
	if m == nil || m.Point != at.Path {
		finishing := mounts.Finishing(ctx)
		if i := slices.IndexFunc(finishing, func(d *control.Daemon) bool { return d.Point == at.Path }); i >= 0 {
			return finish(ctx, con, finishing[i], func() error { return nil })
		} else if m != nil {
			return dfs.Errorf(dfs.InvalidArgument, op, dir, "it is not a mount point, but is under %s", m.Point)
		}
		return dfs.Errorf(dfs.NotFound, op, dir, "Forebay has not mounted anything there: see 'forebay status'")
	}

	if uid := os.Geteuid(); uid != 0 && uid != m.Owner {
		return dfs.Errorf(dfs.PermissionDenied, op, dir, "%v", control.ErrForeign)
	}

	d, err := m.Daemon(ctx)
	switch {
	case errors.Is(err, control.ErrDead):
		return clearDead(con, m)
	case errors.Is(err, control.ErrHung):
		return dfs.Errorf(dfs.Unavailable, op, dir, "%v, so it stays mounted: try again, or kill its processes "+
			"first, which keeps the pending uploads for the next mount", err)
	case errors.Is(err, control.ErrUnreachable):
		return dfs.Errorf(dfs.Unavailable, op, dir, "%v: unmount it where it was mounted, or with 'fusermount3 -u', "+
			"which does not wait for uploads", err)
	case err != nil:
		return err
	}
	return finish(ctx, con, d, m.Unmount)
}

func clearDead(con *console.Console, m *control.Mount) error {
	if err := m.ClearDead(); err != nil {
		return err
	}

	if m.ReadOnly {
		fmt.Fprintf(con.Err, "forebay: removed the dead mount at %s\n", console.Escape(m.Point))
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "unmount", m.Point, "the dead mount is removed, but it may have left files "+
		"that are not in the store: mount %s again, which uploads or reports them", m.Source)
}

// finish calls unmount, and waits for the end of d.
func finish(ctx context.Context, con *console.Console, d *control.Daemon, unmount func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Watch first, so that the outcome cannot be missed.
	ended, err := d.Watch(ctx)
	if err != nil {
		return dfs.Errorf(dfs.Unavailable, "unmount", d.Point, "ask its daemon: %v: see 'forebay status'", err)
	}

	processes := d.Processes()
	defer processes.Close()

	if err := unmount(); err != nil {
		return err
	}

	outcome, err := awaitOutcome(ctx, con, d, ended)
	if err != nil {
		return err
	}

	exiting, stop := context.WithTimeout(ctx, exitTimeout)
	defer stop()

	running := processes.Wait(exiting)
	switch {
	case outcome.Message != "":
		return daemonError{outcome}
	case running != nil:
		return dfs.Errorf(dfs.Unavailable, "unmount", d.Point,
			"the store has all files, but process %d has not exited yet", d.PID)
	}
	return nil
}

// daemonError is the error with which a daemon has ended.
type daemonError struct{ *control.Outcome }

func (e daemonError) Error() string { return e.Message }

// Unwrap gives the error its kind.
func (e daemonError) Unwrap() error { return dfs.Errorf(e.Kind, "unmount", "", "%s", e.Message) }

// awaitOutcome reports the progress of d's uploads until ended has a value.
func awaitOutcome(
	ctx context.Context, con *console.Console, d *control.Daemon, ended <-chan *control.Outcome,
) (*control.Outcome, error) {
	const op = "unmount"
	start := time.Now()
	progress := uploadProgress{con: con}
	for {
		select {
		case outcome := <-ended:
			if ctx.Err() != nil && outcome == nil {
				return nil, dfs.Errorf(dfs.Canceled, op, d.Point, "it is unmounted, but the store may not have all "+
					"files yet: the uploads continue, and those that fail are kept for the next mount")
			} else if outcome == nil {
				return nil, dfs.Errorf(dfs.Unavailable, op, d.Point, "its daemon has died, and may have left files "+
					"that are not in the store: mount %s again, which uploads or reports them", d.Source)
			}
			return outcome, nil
		case <-time.After(progressInterval):
		}

		if d.Measure(ctx) != nil || d.Usage == nil {
			continue
		}
		if !d.Unmounted && time.Since(start) > releaseTimeout {
			return nil, dfs.Errorf(dfs.Conflict, op, d.Point, "it is unmounted here, but its daemon still serves a "+
				"bind mount or a container, and may have uploads: unmount that too")
		}
		progress.show(d)
	}
}

// uploadProgress prints a line whenever the pending uploads have changed.
type uploadProgress struct {
	con     *console.Console
	files   int
	failing bool
	printed time.Time
}

func (p *uploadProgress) show(d *control.Daemon) {
	u := d.Usage
	failing := u.UploadError != ""
	changed := u.PendingUploads != p.files || (failing && !p.failing)
	if p.con.Quiet || u.Error != "" || u.PendingUploads == 0 || !changed || time.Since(p.printed) < reportInterval {
		return
	}

	line := fmt.Sprintf("uploading %d file(s), %s, to %s", u.PendingUploads, console.BytesText(u.PendingBytes, true),
		d.Source)
	if failing {
		line += "; Ctrl-C stops waiting, and loses nothing; the last attempt failed for " + u.UploadError
	}
	fmt.Fprintf(p.con.Err, "forebay: %s\n", console.Escape(line))

	p.files = u.PendingUploads
	p.failing = failing
	p.printed = time.Now()
}
