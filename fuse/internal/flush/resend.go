package flush

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// The pause between attempts to upload the unsent files. It grows only while they are refused, since
// an outage costs no upload.
const (
	minResendPause = 2 * time.Second
	maxResendPause = time.Minute
)

// MaySucceedLater reports whether a flush has failed for an outage, or for a store's credentials,
// which may have expired. If the write could not even be opened, the namespace has denied it.
func MaySucceedLater(err error) bool {
	e, _ := errors.AsType[*dfs.Error](err)
	return isOutage(err) || (dfs.IsKind(err, dfs.PermissionDenied) && e.Op != "create")
}

func isOutage(err error) bool { return ufs.IsOutage(err) || dfs.IsKind(err, dfs.DeadlineExceeded) }

// Resender uploads the unsent files that have a destination, also those of earlier mounts. It never
// replaces anything but the version that a file was made from.
type Resender struct {
	Host    host.Host
	Client  *client.Client
	Staging *staging.Dir
	Log     *slog.Logger

	idle atomic.Bool // the staging directory has no such files
}

// Add gives the unsent file at path a destination in this mount's cluster.
func (r *Resender) Add(path string, to staging.Destination) error {
	to.Cluster = r.cluster()
	defer r.idle.Store(false)
	return r.Staging.SetDestination(path, to)
}

func (r *Resender) cluster() dfs.Cluster { return fuseclient.For(r.Client).ClusterPin().Cluster() }

// Run uploads files until ctx ends.
func (r *Resender) Run(ctx context.Context) {
	for pause := minResendPause; r.Host.Sleep(ctx, pause) == nil; {
		if !r.cluster().Known() || r.idle.Swap(true) {
			continue
		}

		if refused := r.sendAll(ctx); refused {
			pause = min(2*pause, maxResendPause)
		} else {
			pause = minResendPause
		}
	}
}

func (r *Resender) sendAll(ctx context.Context) (refused bool) {
	for _, u := range r.Staging.Unsent(r.cluster()) {
		switch err := r.send(ctx, u); {
		case ctx.Err() != nil:
			return false
		case err == nil:
			r.Staging.RemoveUnsent(u)
			r.Log.Info("uploaded an unsent file", "file", u.Path)
		case MaySucceedLater(err):
			refused = refused || !isOutage(err)
			r.idle.Store(false)
		case !errors.Is(err, os.ErrNotExist) || dfs.IsKind(err, dfs.NotFound):
			r.Staging.DropDestination(u)
			r.Log.Error("an unsent file will not be uploaded", "file", u.Path, "at", u.File, "error", err)
		}
	}
	return refused
}

// send uploads one file.
func (r *Resender) send(ctx context.Context, u staging.Unsent) error {
	// This waits for the store while nothing is open, and finds what other programs have written.
	_, err := r.Client.Stat(ctx, string(u.Path), client.WithSyncInterval(0))
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	content, err := r.Staging.OpenUnsent(u)
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	w, err := r.create(ctx, u.Destination)
	if err != nil {
		return err
	}

	_, err = w.ReadFrom(io.NewSectionReader(content, 0, u.Length))
	if err == nil && w.Length() != u.Length {
		err = io.ErrUnexpectedEOF
	}
	return w.CloseWithError(err)
}

func (r *Resender) create(ctx context.Context, to staging.Destination) (*client.Writer, error) {
	modTime := client.WithModTime(to.ModTime)
	if to.Base.Inode != 0 {
		return r.Client.Create(ctx, string(to.Path), modTime, client.WithIfVersion(to.Base), client.WithoutTakeover())
	}

	c := r.Client
	if to.Owner != c.Identity().User {
		c = c.As(dfs.Identity{User: to.Owner, Groups: []string{to.Group}})
	}

	w, err := c.Create(ctx, string(to.Path), modTime, client.WithMode(to.Mode))
	if err == nil && to.Mode&0o070 != 0 && w.Status().Group != to.Group {
		w.Abort()
		return nil, dfs.Errorf(dfs.Conflict, "create", string(to.Path), "it would not get its group %s", to.Group)
	}
	return w, err
}
