//go:build linux

package mountcmd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/fuse"
	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// serveControl lets other commands find this daemon. source is the URI of a standalone mount's
// store.
func (d *daemon) serveControl(source string) {
	m := d.mounted
	o := m.Options()
	cfg := d.conf.Loaded.Config
	if d.cacheDir == "" {
		source = strings.Join(cfg.Client.Masters, ",") + string(o.Root)
	}

	description := control.Description{
		Point: realPath(d.point), Source: source, Root: o.Root, ReadOnly: o.ReadOnly, Offline: d.offline,
		CacheDir: d.cacheDir, StagingDir: absolute(o.StagingDir), Log: logFile(),
		User: cfg.Client.User, Groups: cfg.Client.Groups,
		Certs: absolute(cfg.Security.Certs), Cluster: cfg.Security.Cluster, TokenFile: absolute(cfg.Security.TokenFile),
	}

	if o.Supervisor != nil {
		description.Supervisor = os.Getppid()
	}

	describe := func() control.Description {
		current := description
		current.Masters = fuseclient.For(d.client).Masters()
		return current
	}

	var err error
	d.control, err = control.Serve(describe, func(ctx context.Context) control.Usage {
		u := control.Usage{UnsentFiles: d.unsentFiles()}
		err := d.withOwnClient(func(c *client.Client) error {
			u.StoreError = d.storeRefusal(ctx, c, o.Root)
			return measure(ctx, admin.For(c), o.Root, &u)
		})
		if err != nil {
			u.Error = err.Error()
		}
		return u
	})
	if err != nil {
		o.Log.Warn("commands cannot find this FUSE mount by its local paths", "error", err)
	}
}

// unsentFiles returns the number that status, doctor and umount report. A read-only mount of a
// cluster has none, although other mounts may have left some in its staging directory.
func (d *daemon) unsentFiles() int64 {
	o := d.mounted.Options()
	if o.ReadOnly && d.cacheDir == "" {
		return 0
	}
	return fuse.CountUnsent(o.StagingDir)
}

// checkUnsent returns UnderStore if the mount has unsent files.
func (d *daemon) checkUnsent() error {
	if files := d.unsentFiles(); files > 0 {
		problem := control.UnsentProblem(d.mounted.Options().StagingDir, files)
		return dfs.Errorf(dfs.UnderStore, "unmount", d.point, "%s", problem)
	}
	return nil
}

// absolute returns the absolute form of path, or "" if path is empty.
func absolute(path string) string {
	if path != "" {
		path, _ = filepath.Abs(path) // Without a working directory, the daemon cannot use path either.
	}
	return path
}

// logFile returns the path of standard error, or "" unless that is a regular file.
func logFile() string {
	if info, err := os.Stderr.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}

	path, _ := os.Readlink("/proc/self/fd/2") // It is "" after an error.
	return path
}

// withOwnClient calls do with a new client. The mount's may wait forever, and is closed first.
func (d *daemon) withOwnClient(do func(*client.Client) error) error {
	dialer := connection.NewDialer(d.con, d.conf, d.h)
	defer dialer.Close()

	dialer.RememberMasters(fuseclient.For(d.client).Masters())
	c, err := dialer.Connect()
	if err != nil {
		return err
	}
	return do(c)
}

// refusalTimeout is how long the status of a mount waits for its store.
const refusalTimeout = time.Second

// storeRefusal returns why the store of root refuses a lookup, as it does once its key has expired.
// It returns "" if the store answers, is away, or is never asked.
func (d *daemon) storeRefusal(ctx context.Context, c *client.Client, root dfs.Path) string {
	ctx, cancel := d.h.WithTimeout(ctx, refusalTimeout)
	defer cancel()

	s, err := c.Stat(ctx, string(root), client.WithoutSync())
	if err != nil || s.NeverSynced || s.Snapshot != nil {
		return ""
	}

	_, err = c.Stat(ctx, string(root.Join(".forebay-probe")), client.WithSyncInterval(0))
	if err == nil || ctx.Err() != nil || dfs.IsKind(err, dfs.NotFound) || ufs.IsOutage(err) {
		return ""
	}
	return dfs.DetailOf(err)
}

// measure asks the cluster for the state of its cache, and for the pending files below root.
func measure(ctx context.Context, a *admin.Client, root dfs.Path, u *control.Usage) error {
	if dir, _, inSnapshot := snapshot.Locate(root); inSnapshot {
		root = dir
	}

	for f, err := range a.PersistStatus(ctx, root) {
		if err != nil {
			return err
		}

		u.PendingUploads++
		u.PendingBytes += f.Length
		if f.State != proto.PendingFile_WAITING {
			u.UploadError = f.Path + ": " + f.Reason
		}
	}

	workers, err := a.Workers(ctx)
	if err != nil {
		return err
	}
	for _, w := range workers {
		u.UsedBytes += w.UsedBytes()
		u.CapacityBytes += w.CapacityBytes()
	}

	// Ordinary users of a cluster may not ask for this.
	if advice, err := a.CacheAdvice(ctx, 0); err == nil && advice.ReadBytes > 0 {
		u.HitRatio = &advice.HitRatio
	}
	return nil
}

// probeTimeout is how long a store may take to answer before it counts as away.
const probeTimeout = 3 * time.Second

// outlastOutages calls upload, and repeats it for as long as it fails while the store at root is
// away and `forebay umount` is waiting. Without a waiting user, the daemon must not stay forever.
func (d *daemon) outlastOutages(root dfs.Path, upload func() error) error {
	wasAway := true // The store may return between the last attempt and the probe.
	for {
		err := upload()
		if !dfs.IsKind(err, dfs.UnderStore) || !d.control.IsWatched() {
			return err
		}

		away := d.storeIsAway(root)
		if !away && !wasAway {
			return err
		}
		wasAway = away
	}
}

// storeIsAway reports whether a listing of root has to wait for its store.
func (d *daemon) storeIsAway(root dfs.Path) bool {
	ctx, cancel := d.h.WithTimeout(context.Background(), probeTimeout)
	defer cancel()

	away := false
	_ = d.withOwnClient(func(c *client.Client) error { // Any other failure is not an outage.
		//nolint:errcheck // Only the wait matters.
		for range c.List(ctx, string(root), client.WithSyncInterval(0)) {
			break
		}
		away = ctx.Err() != nil || fuseclient.For(c).StoreOutage() != nil
		return nil
	})
	return away
}

// clusterOutcome returns what `forebay umount` must report after a cluster's mount has ended. If
// the mount wrote back, it first waits for the files that the cluster has yet to upload.
func (d *daemon) clusterOutcome() error {
	o := d.mounted.Options()
	if o.ReadOnly || !d.control.IsWatched() {
		return nil
	}

	var err error
	if writeType, _ := dfs.ParseWriteType(d.conf.Loaded.Config.Client.WriteType); writeType == dfs.WriteAsyncThrough {
		err = d.outlastOutages(o.Root, func() error {
			return d.withOwnClient(func(c *client.Client) error { return d.awaitPersisted(c, o.Root) })
		})
	}

	return errors.Join(err, d.checkUnsent())
}

// awaitPersisted waits until no file below root is waiting for its upload, or until no command
// waits for that. It returns UnderStore if the uploads that are left have failed.
func (d *daemon) awaitPersisted(c *client.Client, root dfs.Path) error {
	for d.control.IsWatched() {
		time.Sleep(progressInterval)

		var failed error
		waiting := false
		for f, err := range admin.For(c).PersistStatus(context.Background(), root) {
			if err != nil {
				return err
			}
			if f.State == proto.PendingFile_WAITING {
				waiting = true
				break
			}
			failed = dfs.Errorf(dfs.UnderStore, "upload", f.Path,
				"it is only in the cluster's cache: %s: see 'forebay fs persist --status'", f.Reason)
		}

		if !waiting {
			return failed
		}
	}
	return nil
}
