//go:build linux

package mountcmd

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/fuse"
	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// serveControl lets other commands find this daemon. source is the URI of a standalone mount's
// store.
func (d *daemon) serveControl(m *fuse.Mounted, source string) {
	o := m.Options()
	cfg := d.conf.Loaded.Config
	if d.cacheDir == "" {
		source = strings.Join(cfg.Client.Masters, ",") + string(o.Root)
	}

	description := control.Description{
		Point: realPath(d.point), Source: source, Root: o.Root, ReadOnly: o.ReadOnly,
		CacheDir: d.cacheDir, StagingDir: absolute(o.StagingDir), Log: logFile(), Supervised: o.Supervisor != nil,
		Masters: cfg.Client.Masters, User: cfg.Client.User, Groups: cfg.Client.Groups,
		Certs: absolute(cfg.Security.Certs), Cluster: cfg.Security.Cluster, TokenFile: absolute(cfg.Security.TokenFile),
	}

	var err error
	d.control, err = control.Serve(description, func(ctx context.Context) control.Usage {
		u := control.Usage{UnsentFiles: m.UnsentFiles()}
		if err := d.measure(ctx, o.Root, &u); err != nil {
			u.Error = err.Error()
		}
		return u
	})
	if err != nil {
		o.Log.Warn("commands cannot find this FUSE mount by its local paths", "error", err)
	}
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

// measure asks the cluster for the state of its cache, and for the pending files below root. It
// uses a client of its own, because that of the mount may wait forever, and is closed first.
func (d *daemon) measure(ctx context.Context, root dfs.Path, u *control.Usage) error {
	dialer := connection.NewDialer(d.con, d.conf, d.h)
	defer dialer.Close()

	c, err := dialer.Connect()
	if err != nil {
		return err
	}

	a := admin.For(c)
	for f, err := range a.PersistStatus(ctx, root) {
		if err != nil {
			return err
		}

		u.PendingUploads++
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
