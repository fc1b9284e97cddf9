package snapshotcmd

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/standalone"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
)

// target is the directory on which a command acts, in the cluster that serves it.
type target struct {
	client     *client.Client
	dir        dfs.Path
	repository dfs.Path // the directory that a flag has named, or empty
	names      []string // the operands after DIR

	// asGiven returns a path of the namespace in the form in which the user has named dir.
	asGiven func(string) string
	// temporary is the cluster that runs in this process, if DIR is the URI of a store.
	temporary *standalone.Temporary
}

// describe returns the JSON form of a record.
func (t *target) describe(s *pb.DatasetSnapshot) *admin.SnapshotInfo {
	return t.translate(admin.DescribeSnapshot(s))
}

func (t *target) translate(i *admin.SnapshotInfo) *admin.SnapshotInfo {
	i.Path = dfs.Path(t.asGiven(string(i.Path)))
	i.Directory = t.asGiven(i.Directory)
	i.Repository = t.asGiven(i.Repository)
	return i
}

func isURI(text string) bool { return strings.Contains(text, "://") }

// onDirectory makes cmd call do for its first operand, by default the root. That is a path of a
// cluster, a local path under a FUSE mount, or the URI of a store. So is the value of each of the
// flags, of which the user may give one.
func (s commands) onDirectory(cmd *cobra.Command, do func(context.Context, *target) error, flags ...string) {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		places := slices.Clone(args[:min(len(args), 1)])
		t := &target{names: args[len(places):]}
		for _, name := range flags {
			if cmd.Flags().Changed(name) {
				places = append(places, cmd.Flag(name).Value.String())
			}
		}

		if slices.ContainsFunc(places, isURI) {
			return s.onStore(cmd, t, places, do)
		}
		return s.onCluster(cmd, t, places, do)
	}
}

func (s commands) onCluster(
	cmd *cobra.Command, t *target, places []string, do func(context.Context, *target) error,
) error {
	err := cmdline.RefuseFlags(cmd, "it applies only if DIR is the URI of a store", "option", "manifest-from")
	if err != nil {
		return err
	}

	return s.dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, paths []string) (err error) {
		t.client = c
		t.dir = dfs.Root
		if len(paths) > 0 {
			t.dir, err = dfs.ParsePath(paths[0])
		}
		if len(paths) > 1 && err == nil {
			t.repository, err = dfs.ParsePath(paths[1])
		}
		if err != nil {
			return err
		}

		// The mount point of a snapshot stands for the snapshot's directory.
		dir, _, inSnapshot := snapshot.Locate(t.dir)
		inSnapshot = inSnapshot && paths[0] != places[0] && cmd.Name() != "create"
		if inSnapshot {
			t.dir = dir
		}

		t.asGiven = func(text string) string {
			if len(places) == 0 || inSnapshot || text == "" || !t.dir.Contains(dfs.Path(text)) {
				return text
			}
			return path.Join(places[0], t.dir.Relative(dfs.Path(text)))
		}
		return do(ctx, t)
	})(cmd, slices.Clone(places))
}

// onStore calls do with a cluster that runs in this process.
func (s commands) onStore(cmd *cobra.Command, t *target, uris []string, do func(context.Context, *target) error) error {
	err := cmdline.RefuseFlags(cmd, "it applies only to a cluster", "master", "user", "certs", "detach")
	if err != nil {
		return err
	}

	for _, uri := range uris {
		if !isURI(uri) {
			return dfs.Errorf(dfs.InvalidArgument, "parse operands", uri,
				"give either only URIs or only paths; the URI of a local directory is file:///path")
		}
		if err := cmdline.CheckStoreURI(uri); err != nil {
			return err
		}
	}

	options, err := cmdline.StoreOptions(dfs.Path(uris[0]), *s.options)
	if err != nil {
		return err
	}

	mustExist := uris[0]
	if cmd.Flags().Changed("manifest-from") { // The live files may all be gone.
		mustExist = uris[1]
	}

	ctx := cmd.Context()
	cluster, err := standalone.StartTemporary(ctx, s.h, uris, mustExist, options)
	if err != nil {
		return err
	}

	t.temporary = cluster
	t.client = cluster.Client
	t.asGiven = cluster.WithURIs
	t.dir = cluster.Paths[0]
	if len(uris) > 1 {
		t.repository = cluster.Paths[1]
	}

	if cmd.Flags().Changed("manifest-from") {
		err = t.importNames(ctx)
	}
	if err == nil {
		err = do(ctx, t)
	}

	if e := (*dfs.Error)(nil); errors.As(err, &e) {
		err = dfs.Errorf(e.Kind, cluster.WithURIs(e.Op), cluster.WithURIs(e.Path), "%s", cluster.WithURIs(e.Detail))
	}
	return cmp.Or(err, cluster.Close())
}

// importNames imports the named snapshots from t.repository, unless that is the directory's own.
func (t *target) importNames(ctx context.Context) error {
	for _, name := range t.names {
		_, err := admin.For(t.client).ImportSnapshot(ctx, t.dir, name, admin.SnapshotOptions{Repository: t.repository})
		if err != nil && !(dfs.IsKind(err, dfs.AlreadyExists) && t.repository == t.dir) {
			return err
		}
	}
	return nil
}

// needsCluster returns an error if t is a store, whose cluster ends with the command.
func (t *target) needsCluster(op string) error {
	if t.temporary == nil {
		return nil
	}
	return dfs.Errorf(dfs.InvalidArgument, op, string(t.dir),
		"it changes only what one cluster or FUSE mount knows: give a path of that instead of a URI")
}
