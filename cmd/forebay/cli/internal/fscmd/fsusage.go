package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// smallTree is the number of files and directories up to which du does work that takes time in
// proportion to that number.
const smallTree = 10_000

// usageInfo is the JSON form of the totals of a tree, which include the path itself.
type usageInfo struct {
	Path            string `json:"path"`
	Files           int64  `json:"files"`
	Directories     int64  `json:"directories"`
	Bytes           int64  `json:"bytes"`                     // the sum of the files' lengths
	CachedBytes     *int64 `json:"cachedBytes,omitempty"`     // absent unless it was measured
	CachedUncertain bool   `json:"cachedUncertain,omitempty"` // a worker did not answer
	// Unlisted counts the directories whose entries in the under store may be missing from the
	// totals.
	Unlisted int64 `json:"unlisted"`
}

// line writes the text form of u.
func (u usageInfo) line(w io.Writer, human bool) {
	cached := "?"
	if u.CachedBytes != nil {
		cached = console.BytesText(*u.CachedBytes, human) + uncertainMark(u.CachedUncertain)
	}
	fmt.Fprintf(w, "%14s %14s cached %10d files %8d dirs  %s\n", console.BytesText(u.Bytes, human), cached,
		u.Files, u.Directories, console.Escape(u.Path))
}

func duCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	cmd := &cobra.Command{
		Use: "du PATH...", Short: "Show the size, cached size and file count of trees", Args: cobra.MinimumNArgs(1),
		Long: `Show the total size of the files in directory trees, how much of it is cached, and the numbers of
files and directories.

The master keeps the totals of every directory, so a large tree needs no walk. Its totals omit what
other programs have changed since its directories were last listed, unless you use --sync. A tree with
up to 10,000 known entries is first listed completely, which takes long for a large bucket that was
never listed. The totals leave out what you may not list, except in a directory with a quota.`,
		Example: "  forebay fs du -H /dataset /models\n  forebay fs du --sync --cached /bucket",
	}

	human := cmd.Flags().BoolP("human", "H", false, "print sizes with units")
	cached := cmd.Flags().Bool("cached", false, "also find the cached size of a large tree, by listing all of it")
	sync := cmd.Flags().Bool("sync", false, "first compare the whole tree with its under store")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := con.NewListing()
		defer out.End()

		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			var problems console.Failures
			u, err := currentUsage(ctx, con, c, path, *sync, &problems)
			if err != nil {
				return err
			}

			info := usageInfo{
				Path: string(path), Files: u.Files, Directories: u.Directories, Bytes: u.Bytes, Unlisted: u.Unloaded,
			}
			if u.Directory {
				info.Directories++
			}

			if *cached || u.Files+u.Directories <= smallTree {
				bytes, uncertain, err := admin.CachedBytes(ctx, c, path)
				switch {
				case err == nil:
					info.CachedBytes = &bytes
					info.CachedUncertain = uncertain
				case dfs.IsKind(err, dfs.PermissionDenied): // The other totals are still of use.
					problems.Add(con, err)
				default:
					return err
				}
			}

			if u.Hidden > 0 && !con.Quiet {
				fmt.Fprintf(con.Err, "forebay: %s: the totals leave out the entries of %d directories that you may "+
					"not list\n", console.Escape(string(path)), u.Hidden)
			}
			if u.Unloaded > 0 && !con.Quiet {
				fmt.Fprintf(con.Err, "forebay: %s: %d directories are not fully listed, so the totals may be too low: "+
					"use --sync\n", console.Escape(string(path)), u.Unloaded)
			}
			return cmp.Or(out.Add(info, func(w io.Writer) { info.line(w, *human) }), problems.Result())
		})(cmd, args)
	}
	return cmd
}

// currentUsage returns the usage of the tree at path, after syncing it if sync is set or the tree
// is small and out of date.
func currentUsage(
	ctx context.Context, con *console.Console, c *client.Client, path dfs.Path, sync bool, problems *console.Failures,
) (*pb.Usage, error) {
	u, err := admin.For(c).KnownUsage(ctx, path)
	switch {
	case dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory): // The under store may have it.
	case err != nil:
		return nil, err
	case !sync && u.Files+u.Directories > smallTree:
		return u, nil
	case !sync && u.Unloaded == 0 && u.Hidden == 0: // Listing a directory syncs it if that is due.
		err := c.WalkDir(ctx, string(path), func(_ string, _ *dfs.FileStatus, err error) error { return err },
			reportUnmappable(func(err error) { problems.Add(con, err) }))
		if err != nil {
			return nil, err
		}
		return admin.For(c).KnownUsage(ctx, path)
	}

	if err := loadMetadata(ctx, con, c, path, problems); err != nil {
		return nil, err
	}
	return admin.For(c).KnownUsage(ctx, path)
}

// loadMetadata syncs a tree with the under stores, so that its totals are right. It reports the
// entries that it had to omit to problems.
func loadMetadata(
	ctx context.Context, con *console.Console, c *client.Client, path dfs.Path, problems *console.Failures,
) error {
	var bar *progressbar.ProgressBar
	var files int64
	for op := (&pb.Load{Path: string(path), Recursive: true}); ; {
		step, err := admin.For(c).LoadStep(ctx, op)
		files += step.Files
		if bar != nil {
			_ = bar.Clear() // Drawing errors are harmless.
		}

		for _, err := range append(step.Unmappable.Errors(), step.Skipped...) {
			problems.Add(con, err)
		}

		op.Cursor = step.Cursor
		if err != nil || len(op.Cursor) == 0 {
			return err
		}

		if bar == nil && !con.Quiet && !con.AsJSON() && console.IsTerminal(con.Err) {
			bar = progressbar.NewOptions64(-1, progressbar.OptionSetWriter(con.Err), progressbar.OptionShowCount(),
				progressbar.OptionShowIts(), progressbar.OptionSetItsString("files"),
				progressbar.OptionSetDescription("listing"), progressbar.OptionSetSpinnerChangeInterval(0))
		}

		if bar != nil {
			_ = bar.Set64(files)
		}
	}
}

// quotaInfo is the JSON form of a quota. The usage covers the directory's descendants.
type quotaInfo struct {
	Path     string    `json:"path"`
	Limit    dfs.Quota `json:"limit"` // 0 means none
	Used     dfs.Quota `json:"used"`
	Unlisted int64     `json:"unlisted"` // as in usageInfo
}

func quotaCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "quota", Short: "Limit the number of files and bytes in directory trees",
		Long: `Limit the number of files and directories (inodes) below a directory, and the sum of the files'
lengths. An operation that would exceed a limit of any directory above it fails with exit code 9, or
with EDQUOT on a FUSE mount. A file's bytes are counted when it is closed.

Files that other programs add to the under store are counted once Forebay has listed them. They are
never hidden, so a directory can exceed its quota; 'forebay admin doctor' reports that.`,
		Example: "  forebay fs quota set --inodes 1000000 --bytes 2TiB /teams/vision\n  forebay fs quota ls",
	}, quotaSetCommand(con, dialer), &cobra.Command{
		Use: "clear PATH...", Short: "Remove the quotas of directories", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs quota clear /teams/vision",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return admin.For(c).SetQuota(ctx, path, new(int64(0)), new(int64(0)))
		}),
	}, quotaListCommand(con, dialer))
}

func quotaSetCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var inodes, bytes *int64
	cmd := &cobra.Command{
		Use: "set [--inodes N] [--bytes SIZE] PATH...", Short: "Set the quotas of directories",
		Long: `Set one or both limits of directories. Only the superuser may do that. The command also lists the
parts of each tree that Forebay has not seen yet, so that the existing files count.`,
		Example: "  forebay fs quota set --bytes 2TiB /teams/vision\n  forebay fs quota set --inodes 0 /teams/vision" +
			"   # no limit on inodes",
		Args: cobra.MinimumNArgs(1),
	}

	f := cmd.Flags()
	count := f.Int64("inodes", 0, "allow this `number` of files and directories; 0 means no limit")
	size := f.String("bytes", "", "allow files of this total `size`, such as 500GiB; 0 means no limit")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if f.Changed("inodes") {
			inodes = count
		}

		if f.Changed("bytes") {
			n, err := config.ParseSize(*size)
			bytes = new(int64(n))
			if err != nil || (n == 0 && strings.ContainsAny(*size, "123456789")) {
				return dfs.Errorf(dfs.InvalidArgument, "read --bytes", *size, "want a size such as 500GiB, or 0")
			}
		}

		if inodes == nil && bytes == nil {
			return dfs.Errorf(dfs.InvalidArgument, "set quota", "", "give --inodes, --bytes or both")
		}
		return nil
	}

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		if err := admin.For(c).SetQuota(ctx, path, inodes, bytes); err != nil {
			return err
		}

		var problems console.Failures
		u, err := admin.For(c).KnownUsage(ctx, path)
		if err == nil && u.Unloaded > 0 {
			if err = loadMetadata(ctx, con, c, path, &problems); err == nil {
				u, err = admin.For(c).KnownUsage(ctx, path)
			}
		}

		if err != nil {
			return dfs.Errorf(dfs.KindOf(err), "set quota", string(path),
				"the quota is set, but existing files may not count yet: %v", err)
		}
		if q := describeQuota(u); q.exceeded() {
			fmt.Fprintf(con.Err, "forebay: %s is already over this quota, with %d inodes and %s\n",
				console.Escape(q.Path), q.Used.Inodes, console.BytesText(q.Used.Bytes, true))
		}
		return problems.Result()
	})
	return cmd
}

func describeQuota(u *pb.Usage) quotaInfo {
	return quotaInfo{
		Path: u.Path, Limit: dfs.Quota{Inodes: u.QuotaInodes, Bytes: u.QuotaBytes},
		Used: dfs.Quota{Inodes: u.Files + u.Directories, Bytes: u.Bytes}, Unlisted: u.Unloaded,
	}
}

// exceeded reports whether the usage is above a limit.
func (q quotaInfo) exceeded() bool {
	return (q.Limit.Inodes > 0 && q.Used.Inodes > q.Limit.Inodes) || (q.Limit.Bytes > 0 && q.Used.Bytes > q.Limit.Bytes)
}

// quotaColumns is the format of a row of 'fs quota ls'.
const quotaColumns = "%12v %12v %12v %12v  %v\n"

func quotaListCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	cmd := &cobra.Command{
		Use: "ls [PATH...]", Short: "Show the usage and limits of directories, or of all that have a quota",
		Example: "  forebay fs quota ls\n  forebay fs quota ls /teams/vision --json",
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := con.NewListing()
		defer out.End()

		if !con.AsJSON() {
			con.Printf(quotaColumns, "INODES", "LIMIT", "BYTES", "LIMIT", "PATH")
		}

		show := func(u *pb.Usage, err error) error {
			if err != nil {
				return err
			}
			q := describeQuota(u)
			return out.Add(q, func(w io.Writer) { quotaLine(w, q) })
		}

		if len(args) > 0 {
			return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
				if _, err := c.Stat(ctx, string(path)); err != nil { // Load the path.
					return err
				}
				return show(admin.For(c).KnownUsage(ctx, path))
			})(cmd, args)
		}

		return dialer.RunOn(connection.NoPaths, func(ctx context.Context, c *client.Client, _ []string) error {
			for u, err := range admin.For(c).Quotas(ctx) {
				if err := show(u, err); err != nil {
					return err
				}
			}
			return nil
		})(cmd, args)
	}
	return cmd
}

// quotaLine writes one row of 'fs quota ls'.
func quotaLine(w io.Writer, q quotaInfo) {
	inodes := "none"
	bytes := "none"
	path := console.Escape(q.Path)
	if q.Limit.Inodes > 0 {
		inodes = strconv.FormatInt(q.Limit.Inodes, 10)
	}
	if q.Limit.Bytes > 0 {
		bytes = console.BytesText(q.Limit.Bytes, true)
	}

	if q.exceeded() {
		path += "  (over quota)"
	} else if q.Unlisted > 0 {
		path += "  (not fully listed)"
	}
	fmt.Fprintf(w, quotaColumns, q.Used.Inodes, inodes, console.BytesText(q.Used.Bytes, true), bytes, path)
}
