package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

func shareCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "share", Short: "Guarantee and limit the cache space of directory trees",
		Long: `Give a directory a guaranteed and a maximum share of each worker's cache. While its files are within
the guarantee, other files never displace them. Others may use the part that it leaves unused. At its
maximum, a directory displaces its own files, and further pins have no effect. Reads always work.

A file counts only toward the nearest directory above it that has a share.`,
		Example: "  forebay fs share set --guaranteed 30% --max 60% /teams/vision\n  forebay fs share ls",
	}, shareSetCommand(dialer), &cobra.Command{
		Use: "clear PATH...", Short: "Remove the cache shares of directories", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs share clear /teams/vision",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return admin.For(c).SetShare(ctx, path, new(0.0), new(0.0))
		}),
	}, shareListCommand(con, dialer))
}

func shareSetCommand(dialer *connection.Dialer) *cobra.Command {
	var guaranteed, maximum *float64
	cmd := &cobra.Command{
		Use: "set [--guaranteed PERCENT] [--max PERCENT] PATH...", Short: "Set the cache shares of directories",
		Long: `Set one or both limits of directories. Only the superuser may do that. All guarantees together cannot
exceed 100%. The limits take effect within seconds, also for the files that are already cached.`,
		Example: "  forebay fs share set --guaranteed 30% /teams/vision\n  forebay fs share set --max 10% /scratch",
		Args:    cobra.MinimumNArgs(1),
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return admin.For(c).SetShare(ctx, path, guaranteed, maximum)
		}),
	}

	cmd.Flags().String("guaranteed", "", "guarantee this `percentage` of the cache, such as 30%; 0 means none")
	cmd.Flags().String("max", "", "allow at most this `percentage` of the cache; 0 means no limit")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		err := cmp.Or(readPercent(cmd, "guaranteed", &guaranteed), readPercent(cmd, "max", &maximum))
		if err == nil && guaranteed == nil && maximum == nil {
			return dfs.Errorf(dfs.InvalidArgument, "set cache share", "", "give --guaranteed, --max or both")
		}
		return err
	}
	return cmd
}

// readPercent sets *value if the flag was given. It requires the percent sign, because 0.5 could
// also mean a half.
func readPercent(cmd *cobra.Command, name string, value **float64) error {
	flag := cmd.Flag(name)
	if !flag.Changed {
		return nil
	}

	number, hasSign := strings.CutSuffix(flag.Value.String(), "%")
	percent, err := strconv.ParseFloat(number, 64)
	if err != nil || (!hasSign && percent != 0) {
		return dfs.Errorf(dfs.InvalidArgument, "read --"+name, flag.Value.String(),
			"want a percentage such as 30%%, or 0")
	}

	*value = &percent
	return nil
}

// shareColumns is the format of a row of 'fs share ls'.
const shareColumns = "%16v %16v %9v %9v %11v %9v %8v  %v\n"

func shareListCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "Show the limits, usage and hit ratio of the cache shares", Args: cobra.NoArgs,
		Long: `Show the cache shares of the directories that you may list. Sizes include replicas. The hit ratio
covers the bytes read since each worker started. ID is the label of the share's metrics.`,
		Example: "  forebay fs share ls\n  forebay fs share ls --json",
		RunE: dialer.RunOn(connection.NoPaths, func(ctx context.Context, c *client.Client, _ []string) error {
			shares, err := admin.For(c).Shares(ctx)
			if err != nil {
				return err
			}

			out := con.NewListing()
			defer out.End()

			if !con.AsJSON() {
				con.Printf(shareColumns,
					"GUARANTEED", "MAX", "USED", "PINNED", "UNPERSISTED", "HIT RATIO", "ID", "PATH")
			}
			for _, s := range shares {
				if err := out.Add(s, func(w io.Writer) { shareLine(w, s) }); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// shareLine writes one row of 'fs share ls'.
func shareLine(w io.Writer, s admin.Share) {
	size := func(bytes int64) string { return console.BytesText(bytes, true) }
	limit := func(percent float64, bytes int64) string {
		if percent == 0 {
			return "none"
		}
		return fmt.Sprintf("%s (%v%%)", size(bytes), percent)
	}

	ratio := "-"
	if s.HitRatio != nil {
		ratio = fmt.Sprintf("%.1f%%", *s.HitRatio*100)
	}

	path := console.Escape(cmp.Or(s.Path, "(all other files)"))
	if s.Exhausted {
		path += "  (full of pinned or unpersisted files)"
	}
	fmt.Fprintf(w, shareColumns, limit(s.GuaranteedPercent, s.GuaranteedBytes), limit(s.MaxPercent, s.MaxBytes),
		size(s.UsedBytes), size(s.PinnedBytes), size(s.UnpersistedBytes), ratio, s.ID, path)
}

// pinWithinShares calls pin, and returns NoSpace if the cache shares keep workers from protecting
// all files at path. It checks afterwards, because pinning may discover files.
func pinWithinShares(
	ctx context.Context, con *console.Console, c *client.Client, path dfs.Path, pin func() error,
) error {
	shares, err := admin.For(c).Shares(ctx)
	if err := pin(); err != nil {
		return err
	}

	var sizes []int64
	if err == nil {
		sizes, err = bytesByShare(ctx, c, path, shares)
	}
	if err != nil {
		fmt.Fprintf(con.Err, "forebay: cannot check that %s fits its cache share: %s\n",
			console.Escape(string(path)), console.Escape(err.Error()))
		return nil
	}

	for i, s := range shares {
		name := "the cache share of " + s.Path
		if s.Path == "" {
			name = "the cache outside the guaranteed shares"
		}

		limit := pinLimit(s, shares)
		if sizes[i] > limit {
			return dfs.Errorf(dfs.NoSpace, "pin", string(path), "the pins are set, but %s protects only %s of "+
				"these %s: unpin some files, or change the shares (see 'forebay fs share ls')",
				name, console.BytesText(limit, true), console.BytesText(sizes[i], true))
		}

		if held := s.PinnedBytes + s.UnpersistedBytes; sizes[i] > 0 && sizes[i]+held > limit {
			fmt.Fprintf(con.Err, "forebay: new pins on %s may have no effect: %s protects %s, of which pinned and "+
				"unpersisted files already take %s\n", console.Escape(string(path)), console.Escape(name),
				console.BytesText(limit, true), console.BytesText(held, true))
		}
	}
	return nil
}

// bytesByShare returns how many bytes of the tree at path belong to each of the shares, which must
// be in the order of admin.Client.Shares.
func bytesByShare(ctx context.Context, c *client.Client, path dfs.Path, shares []admin.Share) ([]int64, error) {
	if len(shares) == 0 {
		return nil, nil
	}

	unshared := len(shares) - 1
	innermost := func(p dfs.Path, candidates []admin.Share) int {
		for i, s := range slices.Backward(candidates) {
			if dfs.Path(s.Path).Contains(p) {
				return i
			}
		}
		return unshared
	}

	total, err := admin.For(c).KnownUsage(ctx, path)
	if err != nil {
		return nil, err
	}
	sizes := make([]int64, len(shares))
	sizes[innermost(path, shares[:unshared])] = total.Bytes

	for i, s := range shares[:unshared] {
		dir := dfs.Path(s.Path)
		if dir == path || !path.Contains(dir) {
			continue
		}

		nested, err := admin.For(c).KnownUsage(ctx, dir)
		if err != nil {
			return nil, err
		}
		sizes[i] += nested.Bytes
		sizes[innermost(dir, shares[:i])] -= nested.Bytes
	}
	return sizes, nil
}

// pinLimit returns how many bytes pins can protect in s: its maximum, or what the guarantees of the
// other shares leave. There is no limit until a worker has reported on some share.
func pinLimit(s admin.Share, all []admin.Share) int64 {
	var bytesPerPercent float64
	percent := 100.0
	for _, other := range all {
		if bytes := other.GuaranteedBytes + other.MaxBytes; bytes > 0 {
			bytesPerPercent = float64(bytes) / (other.GuaranteedPercent + other.MaxPercent)
		}
		if other.ID != s.ID {
			percent -= other.GuaranteedPercent
		}
	}

	if bytesPerPercent == 0 {
		return math.MaxInt64
	}
	return int64(bytesPerPercent * min(percent, cmp.Or(s.MaxPercent, 100)))
}
