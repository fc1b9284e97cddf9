//go:build linux

package mountcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cachedir"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/userenv"
)

// mountStatus is the JSON form of a FUSE mount.
type mountStatus struct {
	MountPoint string `json:"mountPoint"`
	Store      string `json:"store"`
	State      string `json:"state"` // mounted, unmounting, dead, hung, unreachable, foreign or unfinished
	ReadOnly   bool   `json:"readOnly"`
	Offline    bool   `json:"offline"`
	PID        int    `json:"pid,omitempty"`
	CacheDir   string `json:"cacheDir,omitempty"`
	StagingDir string `json:"stagingDir,omitempty"`
	Log        string `json:"log,omitempty"`
	Problem    string `json:"problem,omitempty"`
	*control.Usage
}

// StatusCommand returns the status command.
func StatusCommand(con *console.Console) *cobra.Command {
	return &cobra.Command{
		Use: "status [DIR]", Short: "Show your FUSE mounts, with their caches and pending uploads",
		Long: `Show your FUSE mounts, or the one that has DIR. For root, that is all mounts. The states are:

  mounted      it is working
  unmounting   it is unmounted, and its daemon is still uploading or stopping
  dead         its daemon has died
  hung         its daemon has not answered within five seconds
  unreachable  its daemon is in another network namespace, as in a container
  foreign      it belongs to another user, and does not admit you
  unfinished   it has ended, and may have left pending files in the default cache directory

The hit ratio is the share of bytes that the workers had cached or prefetched. It leaves out
the reads that the kernel has served. Pending uploads are on their way to the store. Unsent files
hold writes that have failed, and need your attention. For a mount of a cluster, the cache, the hit
ratio and the pending uploads are those of the cluster.

The exit code does not depend on the states. To check a mount, run 'forebay admin doctor DIR'.`,
		Example: "  forebay status\n  forebay status ~/data --json | jq '.[0].pendingUploads'",
		Args:    cobra.MaximumNArgs(1), ValidArgsFunction: completeMountPoint,
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := findStatuses(cmd.Context(), args)
			if err = cmp.Or(cmd.Context().Err(), err); err != nil {
				return err
			}
			if con.AsJSON() {
				return con.PrintJSON(all)
			}

			if len(all) == 0 {
				con.Printf("You have no FUSE mounts.\n")
			}
			for i, s := range all {
				if i > 0 {
					con.Printf("\n")
				}
				s.print(con)
			}
			return nil
		},
	}
}

// isListed reports whether m is one of the caller's mounts.
func isListed(m *control.Mount) bool { return os.Geteuid() == 0 || m.Owner == os.Geteuid() }

// findStatuses describes the caller's mounts, or the one that has the path in args.
func findStatuses(ctx context.Context, args []string) ([]mountStatus, error) {
	table, err := connection.ReadMounts()
	if err != nil {
		return nil, err
	}

	mounts := slices.DeleteFunc(slices.Clone(table.Mounts), func(m *control.Mount) bool { return !isListed(m) })
	if len(args) == 0 {
		return withUnfinished(statuses(ctx, mounts, table.Finishing(ctx))), nil
	}

	at, err := table.Resolve(ctx, args[0], connection.FollowAll)
	if unusable, ok := errors.AsType[connection.MountError](err); ok {
		return []mountStatus{failedStatus(unusable.Mount, unusable.Reason)}, nil
	} else if err != nil {
		return nil, err
	} else if at.Mount != nil {
		return statuses(ctx, []*control.Mount{at.Mount}, nil), nil
	}

	finishing := slices.DeleteFunc(table.Finishing(ctx), func(d *control.Daemon) bool { return d.Point != at.Path })
	if len(finishing) == 0 {
		return nil, dfs.Errorf(dfs.NotFound, "show the status of", args[0], "it is not under a FUSE mount of Forebay")
	}
	return statuses(ctx, nil, finishing), nil
}

// withUnfinished adds the mounts that have ended without uploading their files, unless all has
// them.
func withUnfinished(all []mountStatus) []mountStatus {
	root, err := userenv.CacheDir(os.Environ())
	if err != nil {
		return all
	}

	for _, d := range cachedir.Unfinished(root) {
		r := d.Record
		if !slices.ContainsFunc(all, func(s mountStatus) bool { return s.MountPoint == r.MountPoint && s.PID == 0 }) {
			all = append(all, mountStatus{
				MountPoint: r.MountPoint, Store: r.Store, State: "unfinished", CacheDir: d.Path,
				Problem: "it may have left pending files in " + d.Path + ": mount the store again to upload them",
			})
		}
	}
	return all
}

// statuses asks all daemons at once, so that their time limits do not add up.
func statuses(ctx context.Context, mounts []*control.Mount, finishing []*control.Daemon) []mountStatus {
	all := make([]mountStatus, len(mounts)+len(finishing))
	var asking sync.WaitGroup
	for i, m := range mounts {
		asking.Go(func() {
			if d, err := m.Daemon(ctx); err != nil {
				all[i] = failedStatus(m, err)
			} else {
				all[i] = daemonStatus(ctx, m.Point, d)
			}
		})
	}

	for i, d := range finishing {
		asking.Go(func() { all[len(mounts)+i] = daemonStatus(ctx, d.Point, d) })
	}
	asking.Wait()

	slices.SortStableFunc(all, func(a, b mountStatus) int { return cmp.Compare(a.MountPoint, b.MountPoint) })
	return all
}

// failedStatus describes a mount whose daemon cannot be asked.
func failedStatus(m *control.Mount, reason error) mountStatus {
	s := mountStatus{MountPoint: m.Point, Store: m.Source, ReadOnly: m.ReadOnly, Problem: reason.Error()}
	switch {
	case errors.Is(reason, control.ErrDead):
		s.State = "dead"
		s.Problem += ": mount it again, or run 'forebay umount'"
	case errors.Is(reason, control.ErrUnreachable):
		s.State = "unreachable"
	case errors.Is(reason, control.ErrForeign):
		s.State = "foreign"
	default:
		s.State = "hung"
	}
	return s
}

func daemonStatus(ctx context.Context, point string, d *control.Daemon) mountStatus {
	err := d.Measure(ctx)
	s := mountStatus{
		MountPoint: point, Store: d.Source, State: "mounted", ReadOnly: d.ReadOnly, Offline: d.Offline, PID: d.PID,
		CacheDir: d.CacheDir, StagingDir: d.StagingDir, Log: d.Log, Usage: d.Usage,
	}

	switch {
	case d.Unmounted:
		s.State = "unmounting"
	case err != nil:
		s.State = "hung"
		s.Problem = control.ErrHung.Error()
	case d.Usage != nil && d.Usage.Error != "":
		s.Problem = d.Usage.Error
	case d.Usage != nil && d.Usage.StoreError != "":
		s.Problem = "the store refuses requests, so opens and listings fail: " + d.Usage.StoreError
	}

	if d.Usage != nil && d.Usage.Error != "" { // Zeros would say that nothing is pending.
		s.Usage = nil
	}
	return s
}

func (s mountStatus) print(con *console.Console) {
	row := func(name, value string) {
		if value != "" {
			con.Printf("  %-16s %s\n", name+":", console.Escape(value))
		}
	}

	con.Printf("%s\n", console.Escape(s.MountPoint))
	row("Store", s.Store)
	if s.ReadOnly {
		s.State += ", read-only"
	}
	if s.Offline {
		s.State += ", started offline"
	}
	row("State", s.State)
	row("Problem", s.Problem)

	if u := s.Usage; u != nil {
		cache := console.BytesText(u.UsedBytes, true) + " of " + console.BytesText(u.CapacityBytes, true) + " used"
		if s.CacheDir != "" {
			cache += ", in " + s.CacheDir
		}
		row("Cache", cache)

		ratio := "-"
		if u.HitRatio != nil {
			ratio = fmt.Sprintf("%.0f%%", 100**u.HitRatio)
		}
		row("Hit ratio", ratio)

		row("Pending uploads", fmt.Sprint(u.PendingUploads))
		row("Upload error", u.UploadError)
		unsent := "0"
		if u.UnsentFiles > 0 {
			unsent = fmt.Sprintf("%d, in %s", u.UnsentFiles, s.StagingDir)
		}
		row("Unsent files", unsent)
	}

	if s.PID != 0 {
		row("Log", cmp.Or(s.Log, fmt.Sprintf("the standard error of process %d", s.PID)))
	}
}
