package standalone

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cachedir"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// Temporary is a private cluster that serves stores to one command, and keeps nothing.
type Temporary struct {
	Client *client.Client
	URI    string // of the first store, in its canonical form
	// Paths has the path of each store in the namespace, such as /s3:/bucket/prefix.
	Paths []dfs.Path

	dir     string
	cluster *node.Cluster
}

// StartTemporary mounts the stores in a new cluster, whose state is in the directory for temporary
// files. The options are for the first store, and for the others of its kind. It returns NotFound
// if mustExist, which is one of the uris, is a prefix without objects. The caller must call Close.
func StartTemporary(
	ctx context.Context, h host.Host, uris []string, mustExist string, options map[string]string,
) (*Temporary, error) {
	t := &Temporary{}
	var mounts []admin.Mount
	driverOptions := map[string]map[string]string{}
	for _, uri := range uris {
		m, store, err := findTemporary(ctx, h, uri, optionsFor(uri, uris[0], options), uri == mustExist)
		if err != nil {
			return nil, err
		}

		t.Paths = append(t.Paths, m.Path)
		mounts = append(mounts, m)
		driverOptions[store.URI] = store.Options
	}

	t.URI = mounts[0].URI
	if err := t.start(ctx, h, driverOptions, mounts); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// optionsFor returns the options of the store first if uri is of the same kind, and otherwise nil.
func optionsFor(uri, first string, options map[string]string) map[string]string {
	scheme, _, _ := ufs.SplitURI(uri)
	if firstScheme, _, _ := ufs.SplitURI(first); scheme != firstScheme {
		return nil
	}
	return options
}

// findTemporary checks a store, and returns its under-store mount.
func findTemporary(
	ctx context.Context, h host.Host, uri string, options map[string]string, mustExist bool,
) (m admin.Mount, _ *drivers.UserStore, _ error) {
	mountOptions, driverOptions := splitOptions(options)
	store, err := drivers.FindUserStore(ctx, uri, driverOptions)
	if err != nil {
		return m, nil, err
	}

	ctx, cancel := h.WithTimeout(ctx, checkTimeout)
	defer cancel()

	access, err := store.Check(ctx, h, 0)
	if err != nil {
		return m, nil, err
	}
	if access.NoPrefix && mustExist {
		return m, nil, dfs.Errorf(dfs.NotFound, "open", store.URI,
			"the bucket has nothing below this prefix: correct the URI")
	}

	if !access.POSIX && !ufs.HasModes(mountOptions) { // As in a FUSE mount of the store.
		mountOptions[ufs.OptionFileMode] = "644"
	}

	scheme, rest, _ := ufs.SplitURI(store.URI)
	m = admin.Mount{URI: store.URI, Options: mountOptions, ReadOnly: access.Public || access.Commit != ""}
	m.SyncInterval = dfs.SyncAuto
	m.Path, err = dfs.ParsePath("/" + scheme + ":/" + rest)
	return m, store, err
}

func (t *Temporary) start(
	ctx context.Context, h host.Host, options map[string]map[string]string, mounts []admin.Mount,
) (err error) {
	t.dir, err = os.MkdirTemp("", "forebay-")
	if err != nil {
		return dfs.Errorf(dfs.Unavailable, "create a temporary directory", "", "%v: set TMPDIR", err)
	}

	t.cluster, err = node.StartPrivateCluster(ctx, h, node.PrivateConfig{
		Dir: t.dir, CapacityBytes: cachedir.MinCapacityBytes, Drivers: drivers.Drivers{Options: options},
		Log: slog.New(slog.DiscardHandler), // The command reports the errors.
	})
	if err != nil {
		return err
	}

	t.Client, err = client.New(client.Config{
		Masters: t.cluster.Masters(), Identity: client.CurrentUser(), Name: "forebay cli",
	})
	if err != nil {
		return err
	}

	// A store that is in another one needs no mount of its own.
	slices.SortFunc(mounts, func(a, b admin.Mount) int { return len(a.Path) - len(b.Path) })
	for i, m := range mounts {
		if slices.ContainsFunc(mounts[:i], func(outer admin.Mount) bool { return outer.Path.Contains(m.Path) }) {
			continue
		}

		if err := t.Client.Mkdir(ctx, string(m.Path.Parent()), client.WithParents()); err != nil {
			return err
		}
		if err := admin.For(t.Client).Mount(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// WithURIs replaces the paths of the namespace in text with the URIs that they stand for.
func (t *Temporary) WithURIs(text string) string {
	for _, p := range t.Paths {
		scheme := p.Components()[0]
		uri := scheme + "//"
		if scheme == "file:" {
			uri += "/"
		}
		text = strings.ReplaceAll(text, "/"+scheme+"/", uri)
	}
	return text
}

// Close stops the servers, and removes their state.
func (t *Temporary) Close() (err error) {
	if t.Client != nil {
		_ = t.Client.Close() // This client writes no files.
	}
	if t.cluster != nil {
		err = t.cluster.Close()
	}
	return errors.Join(err, os.RemoveAll(t.dir))
}
