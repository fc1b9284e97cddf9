//go:build linux

package mountcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cachedir"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/standalone"
	"github.com/forebay/forebay/fuse"
	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/fuse/supervisor"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/userenv"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// storeFlags are the operand STORE and the flags that apply only with it.
type storeFlags struct {
	optionArgs   []string
	cacheSize    string
	cacheDir     string
	syncInterval time.Duration
	snapshot     standalone.Snapshot

	// These fields are set by parse.
	uri        string // "" for a FUSE mount of a cluster
	options    map[string]string
	cacheBytes int64
}

func (s *storeFlags) register(cmd *cobra.Command) {
	s.syncInterval = dfs.SyncAuto
	f := cmd.Flags()
	f.StringArrayVarP(&s.optionArgs, "option", "O", nil, cmdline.OptionUsage)
	f.Var((*cmdline.SyncFlag)(&s.syncInterval), "sync", "with STORE, "+cmdline.SyncUsage)
	f.StringVar(&s.cacheDir, "cache-dir", "",
		"`directory` for the caches of stores (default forebay in $XDG_CACHE_HOME or ~/.cache)")
	f.StringVar(&s.cacheSize, "cache-size", "", "`size` of the cache of STORE (default half of the free disk space)")
	f.StringVar(&s.snapshot.Name, "snapshot", "",
		"mount the dataset snapshot of STORE with this `name` or sha256: digest")
	f.StringVar(&s.snapshot.RepositoryURI, "manifest-from", "",
		"for a dataset snapshot, the `URI` of the directory that --manifest-to or --copy-to has named")
}

// parse checks that the flags suit the operands, and completes s.
func (s *storeFlags) parse(cmd *cobra.Command, args []string) (err error) {
	if err := cmdline.CheckStoreURI(args[0]); err != nil {
		return err
	}
	if err := s.parseSnapshot(cmd, args); err != nil {
		return err
	}

	if len(args) == 1 && strings.Contains(args[0], "://") {
		return dfs.Errorf(dfs.InvalidArgument, "mount", args[0], "add the directory at which to mount it")
	} else if len(args) == 1 {
		return cmdline.RefuseFlags(cmd,
			"it applies only to a STORE: for the stores of a cluster, see 'forebay fs mount'",
			"option", "sync", "cache-dir", "cache-size")
	}

	if s.uri == "" {
		return dfs.Errorf(dfs.InvalidArgument, "mount", "", "STORE is empty: give a URI such as s3://bucket")
	}

	s.options, err = cmdline.StoreOptions(dfs.Path(s.uri), s.optionArgs)
	if err != nil {
		return err
	}

	if _, err := ufs.ParseModes(s.options); err != nil {
		return err
	}

	s.cacheBytes, err = cmdline.OptionalSize("--cache-size", s.cacheSize)
	if err != nil {
		return err
	}
	if s.cacheSize != "" && s.cacheBytes < cachedir.MinCapacityBytes {
		return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--cache-size", "want at least %v",
			config.Size(cachedir.MinCapacityBytes))
	}
	return cmdline.RefuseFlags(cmd, "it applies only to a cluster, so remove either it or STORE",
		"root", "master", "certs", "user")
}

// parseSnapshot sets s.uri, and the dataset snapshot that STORE or a flag selects. An empty name,
// as from an unset variable, must not select the live files.
func (s *storeFlags) parseSnapshot(cmd *cobra.Command, args []string) error {
	const op, flag = "parse flags", "--snapshot"
	named := cmd.Flags().Changed("snapshot")
	if len(args) == 1 && (named || s.snapshot.RepositoryURI != "") {
		return dfs.Errorf(dfs.InvalidArgument, op, flag,
			"it needs a STORE: in a cluster, use --root DIR/.snapshot/NAME")
	} else if len(args) == 1 {
		return nil
	}

	uri, inURI, err := standalone.SplitSnapshotURI(args[0])
	if err != nil {
		return err
	}
	if named && inURI.Name != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, flag, "STORE names a dataset snapshot already: remove one of them")
	}

	s.uri = uri
	s.snapshot.Name = cmp.Or(s.snapshot.Name, inURI.Name)
	s.snapshot.Below = inURI.Below
	if s.snapshot.Name == "" && (named || s.snapshot.RepositoryURI != "") {
		return dfs.Errorf(dfs.InvalidArgument, op, flag, "want the name or the digest of a dataset snapshot")
	}
	return cmdline.CheckStoreURI(s.snapshot.RepositoryURI)
}

// cacheRoot returns the absolute path of the directory that holds all caches.
func (s *storeFlags) cacheRoot(environ []string) (string, error) {
	if s.cacheDir != "" {
		return filepath.Abs(s.cacheDir)
	}

	dir, err := userenv.CacheDir(environ)
	if err != nil {
		return "", dfs.Errorf(dfs.InvalidArgument, "mount", s.uri, "%v: give --cache-dir", err)
	}
	return dir, nil
}

// mountStoreInBackground returns once child has mounted the store, and prints what a FUSE mount in
// the foreground would.
func mountStoreInBackground(ctx context.Context, con *console.Console, child supervisor.Daemon, s storeFlags) error {
	root, err := s.cacheRoot(child.Env)
	if err != nil {
		return err
	}

	if err := cachedir.MakeRoot(root); err != nil {
		return err
	}
	if err := startInBackground(ctx, con, child, root); err != nil {
		return err
	}

	if dir := cachedir.Find(root, realPath(child.MountPoint)); dir != nil {
		describe(con, dir)
		con.Printf("%s is mounted at %s\n", dir.Record.Source, child.MountPoint)
	}
	return nil
}

// serveStore is like serve, but mounts a store through a master and a worker in this process. After
// the unmount, it uploads the pending files and stops those servers.
func (d *daemon) serveStore(ctx context.Context, s storeFlags) error {
	loaded, err := d.conf.Load(nil)
	if err != nil {
		return err
	}

	cfg, err := d.standaloneConfig(loaded.Config, s)
	if err != nil {
		return err
	}

	var store *standalone.Store
	err = d.retryWhileDown(ctx, func(last bool) (err error) {
		cfg.AllowOffline = last || cfg.ReadOnly // An offline mount stays read-only when its store returns.
		store, err = standalone.Start(ctx, d.h, cfg)
		return err
	})
	if err != nil {
		if cfg.Resuming && dfs.IsKind(err, dfs.NotFound) {
			d.options.Supervisor.DropDevice() // No later daemon could resume either.
		}
		d.options.Supervisor.ReportStartFailure() // Even an outage ends the command once --wait has passed.
		return err
	}

	// The configuration may describe a cluster. Keep only the settings that tune the client.
	loaded.Config.Security = config.Default().Security
	loaded.Config.Client.Masters = []string{store.Dir.Record.Master}
	loaded.Config.Client.User = ""
	loaded.Config.Client.Groups = nil
	loaded.Config.Client.Replication.Durable = 1

	d.cacheDir = store.Dir.Path
	d.offline = store.Dir.Record.Offline
	o := &d.options
	o.Root = cmp.Or(store.Dir.Record.Snapshot, o.Root)
	o.ReadOnly = cfg.ReadOnly || store.Dir.Record.Public || store.Dir.Record.Offline || store.Dir.Record.Commit != ""
	if store.Dir.Record.Commit != "" {
		o.Profile = cmp.Or(o.Profile, fuse.Dataset)
	}

	o.Source = cmp.Or(o.Source, store.Dir.Record.Source)
	o.StagingDir = cmp.Or(o.StagingDir, store.Dir.StagingDir())
	o.YieldDiskSpace = store.YieldDiskSpace

	// Refuse what only the cache would hold, because a cache may be discarded.
	o.NoXattrs = true
	o.NoSymlinks = strings.HasPrefix(store.Dir.Record.Store, "hdfs:")

	if !cfg.Resuming {
		describe(d.con, store.Dir)
	}

	err = d.serve(ctx, store.Dir.Record.Source, store.Wait)
	d.dialer.Close()
	if err != nil {
		_ = store.Close() // Report the first error.
		return err
	}

	o.Supervisor.DisableRestart()
	var reported sync.Once
	report := func(files int) {
		reported.Do(func() { fmt.Fprintf(d.con.Err, "forebay: uploading %d pending file(s) to %s\n", files, cfg.URI) })
	}

	err = d.outlastOutages(dfs.Root, func() error { return store.Persist(context.WithoutCancel(ctx), report) })
	unsent := d.checkUnsent() // Close lets another FUSE mount claim the directory.
	return errors.Join(err, unsent, checkSiblings(store.Dir), store.Close())
}

// checkSiblings returns UnderStore if another cache of the store may have pending files.
func checkSiblings(dir *cachedir.Dir) error {
	for _, other := range cachedir.Unfinished(filepath.Dir(dir.Path)) {
		if dir.IsSibling(other) {
			return dfs.Errorf(dfs.UnderStore, "upload pending files to", dir.Record.Store, "its earlier mount at %s "+
				"may have left some in %s: mount the store once more to upload them",
				other.Record.MountPoint, other.Path)
		}
	}
	return nil
}

// standaloneConfig checks the mount point and the client's settings, and returns the configuration
// of the servers.
func (d *daemon) standaloneConfig(loaded *config.Config, s storeFlags) (cfg standalone.Config, err error) {
	cfg = standalone.Config{
		URI: s.uri, Options: s.options, SyncInterval: s.syncInterval, CapacityBytes: s.cacheBytes,
		MountPoint: realPath(d.point), Resuming: d.options.Supervisor.Resuming(), AllowOther: d.options.AllowOther,
		ReadOnly: d.options.ReadOnly || d.options.Profile == fuse.Dataset || s.snapshot.Name != "",
		Snapshot: s.snapshot,
	}

	if writeType, _ := dfs.ParseWriteType(loaded.Client.WriteType); writeType == dfs.WriteMustCache {
		return cfg, dfs.Errorf(dfs.InvalidArgument, "mount", s.uri,
			"with the write type MUST_CACHE, files would never reach the store: change client.writetype")
	}
	if !cfg.Resuming {
		if err := supervisor.CheckMountPoint(d.point); err != nil {
			return cfg, err
		}
	}

	cfg.CacheRoot, err = s.cacheRoot(d.conf.Environ)
	if err != nil {
		return cfg, err
	}

	// The routine messages of servers mean nothing to a user who did not start any.
	level := loaded.Log.Level
	if level == "info" {
		level = "warn"
	}
	cfg.Log, err = metrics.NewLogger(d.con.Err, level, loaded.Log.Format)
	return cfg, err
}

// describe reports the cache of a store.
func describe(con *console.Console, dir *cachedir.Dir) {
	r := dir.Record
	if r.Public {
		con.Printf("No credentials were found, so the mount is read-only and its requests are unsigned.\n")
	}
	if r.Commit != "" {
		con.Printf("Commit: %s\n", r.Commit)
	}
	if _, name, _ := snapshot.Locate(r.Snapshot); r.Digest != "" {
		con.Printf("Dataset snapshot: %q, %s\n", name, r.Digest)
	}

	if r.PrivateSnapshot {
		con.Printf("Other users may not read it, unless you run 'forebay snapshot chmod' in a mount of %s.\n", r.Store)
	} else if r.Shared && !r.POSIX && r.Commit == "" {
		con.Printf("A bucket has no modes, so files that are private on another mount are not private here.\n")
	}

	con.Printf("Cache: %s of %s used, in %s\n",
		console.BytesText(r.UsedBytes, true), console.BytesText(r.CapacityBytes, true), dir.Path)
	_ = con.Buffered.Flush() // The next flush reports the error.

	if r.Outage != "" {
		fmt.Fprintf(con.Err, "forebay: %s is unreachable, so it is mounted offline and read-only, with what is "+
			"cached, which may not be the latest: %s\n", r.Store, r.Outage)
	}
	if r.EarlierOptions != "" {
		fmt.Fprintf(con.Err, "forebay: the cache was emptied, because the options have changed from %s to %s\n",
			r.EarlierOptions, r.Options)
	}
	if r.NoPrefix && r.Snapshot == "" {
		fmt.Fprintf(con.Err, "forebay: the bucket has nothing below %s, so the mount is empty: check the prefix, "+
			"unless it is meant to be new\n", r.Store)
	}
	if r.Borrower != "" {
		fmt.Fprintf(con.Err, "forebay: the dataset snapshot at %s is using the cache of %s, so this mount has another "+
			"one, without its data, modes and pins; to avoid that, mount the snapshot second\n", r.Borrower, r.Store)
	}
	if r.Stuck != "" {
		fmt.Fprintf(con.Err, "forebay: %s\n", r.Stuck)
	}
	if files := fuse.CountUnsent(dir.StagingDir()); files > 0 {
		fmt.Fprintf(con.Err, "forebay: %s\n", control.UnsentProblem(dir.StagingDir(), files))
	}
}

// realPath returns the absolute path of a mount point without symbolic links, as the mount table
// has it. Unlike filepath.EvalSymlinks, it sends no request to a FUSE mount there, which may have
// no daemon.
func realPath(point string) string {
	const maxLinks = 40
	path, _ := filepath.Abs(point) // After an error, mounting fails too.
	for range maxLinks {
		if dir, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
			path = filepath.Join(dir, filepath.Base(path))
		}

		target, err := os.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		path = filepath.Clean(target)
	}
	return path
}
