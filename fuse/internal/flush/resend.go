package flush

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// The pause between attempts to upload the unsent files. It grows only while they are refused,
// since an outage costs no upload.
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

// mayResend reports whether an unsent file deserves another attempt after err. The write that has
// failed may still be open, and an unmount may close the client during an attempt.
func mayResend(err error) bool {
	switch dfs.KindOf(err) {
	case dfs.Incomplete, dfs.Canceled, dfs.SessionExpired, dfs.ResourceExhausted:
		return true
	default:
		return MaySucceedLater(err)
	}
}

// Resender uploads the unsent files that have a destination, also those of earlier mounts. It never
// replaces anything but the version that a file was made from.
//
// A new file has no name while it waits, so a program that removes it only finds it missing, or
// removes its neighbors. Such a file is therefore given up after either.
type Resender struct {
	Host    host.Host
	Client  *client.Client
	Staging *staging.Dir
	Log     *slog.Logger

	mu      sync.Mutex
	pending map[dfs.Path]*resend // by destination
}

// resend is an unsent file that is yet to be uploaded.
type resend struct {
	staging.Unsent
	cancel context.CancelFunc // ends the latest attempt; guarded by Resender.mu
}

// Reservation is the place of a file that is about to be set aside.
type Reservation struct {
	r *Resender
	f *resend
}

// Reserve notes what happens to p from now on. The caller must call Release.
func (r *Resender) Reserve(p dfs.Path) *Reservation {
	return &Reservation{r, r.add(staging.Unsent{Destination: staging.Destination{Path: p}})}
}

// Fill has the unsent file uploaded to the reserved path, unless that has been superseded or
// withdrawn since.
func (v *Reservation) Fill(file string, to staging.Destination) error {
	r := v.r
	to.Path = v.f.Path
	to.Cluster = r.cluster()
	if err := r.Staging.SetDestination(file, to); err != nil {
		return err
	}

	u := staging.Unsent{Destination: to, File: file}
	r.mu.Lock()
	wanted := r.pending[u.Path] == v.f
	if wanted {
		r.pending[u.Path] = &resend{Unsent: u, cancel: func() {}}
	}
	r.mu.Unlock()

	if !wanted {
		r.Staging.DropDestination(u)
	}
	return nil
}

// Release ends the reservation. It does nothing after Fill.
func (v *Reservation) Release() { v.r.end(v.f) }

func (r *Resender) add(u staging.Unsent) *resend {
	f := &resend{Unsent: u, cancel: func() {}}
	r.mu.Lock()
	if r.pending == nil {
		r.pending = map[dfs.Path]*resend{}
	}
	older := r.pending[u.Path]
	r.pending[u.Path] = f
	r.mu.Unlock()

	if older != nil && older.File != u.File && older.File != "" {
		r.Staging.DropDestination(older.Unsent)
	}
	return f
}

// HasPending reports whether any file is yet to be uploaded.
func (r *Resender) HasPending() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.pending) > 0
}

// Supersede leaves the unsent file for path, if there is one, to an operator, because a program is
// writing, removing or renaming that file.
func (r *Resender) Supersede(path dfs.Path) {
	r.mu.Lock()
	older := r.pending[path]
	r.mu.Unlock()

	if older != nil {
		r.giveUp(older, errSuperseded)
	}
}

var (
	errSuperseded = errors.New("a program has written, removed or renamed its path")
	errRemoved    = errors.New("a program may have tried to remove it")
)

// Withdraw leaves the new files in dir whose names equal or match pattern to an operator, because a
// program may want them gone. A shell passes a pattern on as a name if it has matched nothing.
func (r *Resender) Withdraw(dir dfs.Path, pattern string) {
	for _, f := range r.oldestFirst() {
		matched, _ := path.Match(pattern, f.Path.Name()) // Not every name is a valid pattern.
		if f.Base.Inode == 0 && f.Path.Parent() == dir && (matched || pattern == f.Path.Name()) {
			r.giveUp(f, errRemoved)
		}
	}
}

// giveUp leaves f to an operator, if it is pending.
func (r *Resender) giveUp(f *resend, why error) {
	if r.end(f) && f.File != "" {
		r.Staging.DropDestination(f.Unsent)
		r.Log.Error("an unsent file will not be uploaded", "file", f.Path, "at", f.File, "error", why)
	}
}

// end stops the attempts for f, and reports whether it was pending.
func (r *Resender) end(f *resend) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.pending[f.Path] != f {
		return false
	}
	f.cancel()
	delete(r.pending, f.Path)
	return true
}

func (r *Resender) cluster() dfs.Cluster { return fuseclient.For(r.Client).ClusterPin().Cluster() }

// Run uploads files until ctx ends.
func (r *Resender) Run(ctx context.Context) {
	for !r.cluster().Known() {
		if r.Host.Sleep(ctx, minResendPause) != nil {
			return
		}
	}
	for _, u := range r.Staging.Unsent(r.cluster()) {
		r.add(u)
	}

	for pause := time.Duration(0); r.Host.Sleep(ctx, pause) == nil; {
		if refused := r.sendAll(ctx); refused {
			pause = min(2*max(pause, minResendPause), maxResendPause)
		} else {
			pause = minResendPause
		}
	}
}

// oldestFirst returns the pending files in the order in which they were written.
func (r *Resender) oldestFirst() []*resend {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.pending), func(a, b *resend) int {
		return cmp.Or(a.ModTime.Compare(b.ModTime), cmp.Compare(a.Path, b.Path))
	})
}

func (r *Resender) sendAll(ctx context.Context) (refused bool) {
	for _, f := range r.oldestFirst() {
		attempt, cancel := r.Host.WithCancel(ctx)
		r.mu.Lock()
		f.cancel = cancel
		wanted := r.pending[f.Path] == f && f.File != ""
		r.mu.Unlock()

		if !wanted {
			cancel()
			continue
		}

		err := r.send(attempt, f.Unsent)
		cancel()

		switch {
		case err == nil:
			r.end(f)
			r.Staging.RemoveUnsent(f.Unsent)
			r.Log.Info("uploaded an unsent file", "file", f.Path)
		case ctx.Err() != nil:
			return false
		case mayResend(err):
			refused = refused || !isOutage(err)
		default:
			r.giveUp(f, err)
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

	dir, err := r.Client.Stat(ctx, string(to.Path.Parent()))
	if err != nil {
		return nil, err
	}
	if to.Parent != 0 && dir.ID != to.Parent {
		return nil, dfs.Errorf(dfs.Stale, "create", string(to.Path), "its directory was removed or renamed")
	}

	w, err := r.Client.Create(ctx, string(to.Path), modTime, client.WithMode(to.Mode))
	if err == nil && to.Mode&0o070 != 0 && w.Status().Group != to.Group {
		w.Abort()
		return nil, dfs.Errorf(dfs.Conflict, "create", string(to.Path), "it would not get its group %s", to.Group)
	}
	return w, err
}
