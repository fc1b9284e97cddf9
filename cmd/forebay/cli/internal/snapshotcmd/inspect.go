package snapshotcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

func (s commands) list() *cobra.Command {
	cmd := &cobra.Command{
		Use: "ls [DIR]", Short: "List dataset snapshots", Args: cobra.MaximumNArgs(1), ValidArgsFunction: s.complete(0),
		Long: `List the dataset snapshots of DIR, and those of the directories below it that the mount or cluster has
seen. With --stored, list all that the repository in DIR has, including those of other directories and
damaged ones.`,
		Example: "  forebay snapshot ls s3://bucket/imagenet\n  forebay snapshot ls /manifests --stored",
	}

	stored := cmd.Flags().Bool("stored", false, "list the repository in DIR; only the superuser may")
	s.onDirectory(cmd, func(ctx context.Context, t *target) error {
		if *stored {
			return s.listStored(ctx, t)
		}

		all := []*admin.SnapshotInfo{} // The masters limit their number.
		for record, err := range admin.For(t.client).Snapshots(ctx, t.dir, true) {
			if err != nil {
				return err
			}
			all = append(all, t.describe(record))
		}
		return s.printTable(all)
	})
	return cmd
}

func (s commands) printTable(all []*admin.SnapshotInfo) error {
	if s.con.AsJSON() {
		return s.con.PrintJSON(all)
	}

	return s.con.Table("DIRECTORY\tNAME\tCREATED\tOWNER\tMODE\tFILES\tSIZE\tPROTECTION\tSTATE", func(row func(...any)) {
		for _, i := range all {
			files, size := "-", "-"
			if i.Digest != "" {
				files = fmt.Sprint(i.Files)
				size = console.BytesText(i.Bytes, true)
			}
			row(i.Directory, i.Name, i.Created.Format(time.RFC3339), i.Owner, i.Mode, files, size,
				i.Protection, stateOf(i))
		}
	})
}

func stateOf(i *admin.SnapshotInfo) string {
	switch {
	case i.Removing:
		return "removing"
	case i.Imported && i.Repository != i.Directory:
		return "imported"
	}
	return "ready"
}

func (s commands) listStored(ctx context.Context, t *target) error {
	const columns = "%-16v  %-20v  %-9v  %-71v  %v\n"
	out := s.con.NewListing()
	defer out.End()

	if !s.con.AsJSON() {
		s.con.Printf(columns, "NAME", "CREATED", "FILES", "DIGEST", "DIRECTORY")
	}

	for stored, err := range admin.For(t.client).StoredSnapshots(ctx, t.dir) {
		if err != nil {
			return err
		}

		i := admin.DescribeSnapshot(stored.Snapshot)
		i.Damage = stored.Damage
		i.Directory = t.asGiven(cmp.Or(i.Directory, string(t.dir)))
		if err := out.Add(i, func(w io.Writer) {
			fmt.Fprintf(w, columns, console.Escape(i.Name), i.Created.Format(time.RFC3339), i.Files,
				cmp.Or(i.Digest, console.Escape(i.Damage)), console.Escape(i.Directory))
		}); err != nil {
			return err
		}
	}
	return nil
}

// reads makes cmd call do, with a flag for snapshots that are stored outside their directory.
func (s commands) reads(cmd *cobra.Command, do func(context.Context, *target) error) *cobra.Command {
	cmd.Flags().String("manifest-from", "", "if DIR is a URI, the `URI` that --manifest-to or --copy-to has named")
	s.onDirectory(cmd, do, "manifest-from")
	return cmd
}

func (s commands) show() *cobra.Command {
	return s.reads(&cobra.Command{
		Use: "show DIR NAME", Short: "Show the digest, totals and protection of a dataset snapshot",
		Args: cobra.ExactArgs(2), ValidArgsFunction: s.complete(1),
		Example: "  forebay snapshot show s3://bucket/imagenet v1 --json | jq -r .digest",
	}, func(ctx context.Context, t *target) error {
		record, err := admin.For(t.client).Snapshot(ctx, t.dir, t.names[0])
		if err != nil {
			return err
		}
		return s.printSnapshot(t.describe(record))
	})
}

var protectionHelp = map[string]string{
	"none":     "without object versions, changes can only be detected; --copy-to keeps the data",
	"versions": "files survive overwrites and deletions, until a lifecycle rule removes their versions",
	"copies":   "the repository has a copy of every file",
}

func (s commands) printSnapshot(i *admin.SnapshotInfo) error {
	if s.con.AsJSON() {
		return s.con.PrintJSON(i)
	}

	size := func(n int64) string { return console.BytesText(n, true) }
	line := func(label, format string, args ...any) {
		s.con.Printf("  %-11s %s\n", label+":", console.Escape(fmt.Sprintf(format, args...)))
	}

	s.con.Printf("%s (%s)\n", console.Escape(string(i.Path)), stateOf(i))
	if i.Digest != "" {
		line("digest", "%s", i.Digest)
		line("contents", "%d files, %d directories, %s", i.Files, i.Directories, size(i.Bytes))
	}
	if i.Skipped > 0 {
		line("left out", "%d entries", i.Skipped)
	}

	line("created", "%s", i.Created.Format(time.RFC3339))
	line("access", "%s %s:%s", i.Mode, i.Owner, i.Group)
	line("repository", "in %s", i.Repository)
	if i.ManifestBytes > 0 {
		line("manifest", "%s, of which %s new", size(i.ManifestBytes), size(i.NewManifestBytes))
		line("copied", "%s", size(i.CopiedBytes))
	}
	for _, tree := range i.Pinned {
		line("pinned", "%s", cmp.Or(tree, "everything"))
	}

	line("protection", "%s: %s", i.Protection, protectionHelp[i.Protection])
	return nil
}

func (s commands) diff() *cobra.Command {
	cmd := &cobra.Command{
		Use: "diff DIR OLD NEW", Short: "List the differences between two dataset snapshots",
		Args: cobra.ExactArgs(3), ValidArgsFunction: s.complete(2),
		Long: `List the paths that were added, removed or modified between two snapshots, and those of which only the
attributes differ: the mode, modification time or extended attributes. The command compares
fingerprints, and reads only the parts of the manifests that differ.`,
		Example: "  forebay snapshot diff s3://bucket/imagenet v1 v2",
	}

	exit := cmd.Flags().Bool("exit-code", false, "exit with 1 if there are differences")
	return s.reads(cmd, func(ctx context.Context, t *target) (result error) {
		out := s.con.NewListing()
		defer out.End()

		for change, err := range admin.For(t.client).DiffSnapshots(ctx, t.dir, t.names[0], t.names[1]) {
			if err != nil {
				return err
			}

			name := console.Escape(change.Path)
			if change.Directory {
				name += "/"
			}

			if err := out.Add(change, func(w io.Writer) {
				fmt.Fprintf(w, "%-10s  %s\n", change.Change, name)
			}); err != nil {
				return err
			}

			if *exit {
				result = exitcode.ErrFalse
			}
		}
		return result
	})
}

func (s commands) verify() *cobra.Command {
	return s.reads(&cobra.Command{
		Use: "verify DIR NAME", Short: "Check that the under stores still have all of a dataset snapshot",
		Args: cobra.ExactArgs(2), ValidArgsFunction: s.complete(1),
		Long: `Name every file whose object, object version or copy is gone, changed or archived, as by a
lifecycle rule, and every part of the manifest that is damaged. The exit code is then 7.

The command ignores the cache. It reads the manifest, and compares the files' sizes and fingerprints
with the stores' listings. It does not read their content.`,
		Example: "  forebay snapshot verify s3://bucket/imagenet v1 && ./train",
	}, s.runVerify)
}

func (s commands) runVerify(ctx context.Context, t *target) error {
	record, err := admin.For(t.client).Snapshot(ctx, t.dir, t.names[0])
	if err != nil {
		return err
	}

	info := t.describe(record)
	bar := s.con.NewStepProgress("verify", int(max(info.Files, 1)))
	defer bar.End()
	out := s.con.NewListing()
	defer out.End()

	problems := 0
	for part, err := range admin.For(t.client).VerifySnapshot(ctx, t.dir, t.names[0]) {
		if err != nil {
			return err
		}

		bar.Advance(int(part.Files))
		problems += len(part.Damage)

		for _, d := range part.Damage {
			kind := strings.ToLower(d.Kind.String())
			asJSON := map[string]string{"problem": kind, "path": d.Path, "detail": d.Detail}
			if err := out.Add(asJSON, func(w io.Writer) {
				fmt.Fprintf(w, "%-8s  %s: %s\n", kind, console.Escape(cmp.Or(d.Path, ".")), console.Escape(d.Detail))
			}); err != nil {
				return err
			}
		}
	}

	if problems > 0 {
		return dfs.Errorf(dfs.DataLost, "verify", string(info.Path),
			"files or manifest chunks that the under store no longer has: %d", problems)
	}
	if !s.con.AsJSON() {
		s.con.Printf("the manifest and all %d files are intact\n", info.Files)
	}
	return nil
}
