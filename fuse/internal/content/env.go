package content

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/fuse/internal/flush"
	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/fuse/internal/version"
	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// StatTimeout limits optional status lookups, so that a file stays usable while the masters or the
// under store are unreachable.
const StatTimeout = 2 * time.Second

// Kernel updates the kernel's caches. See server.Conn.
type Kernel interface {
	InvalidateAttributes(node uint64)
	InvalidatePages(node uint64, offset int64)
	ExtendLength(node uint64, length int64)
}

// Config holds the services that all files of a mount use.
type Config struct {
	Host         host.Host
	Client       *client.Client
	Kernel       Kernel
	Staging      *staging.Dir
	BackingFiles BackingFiles    // nil without passthrough
	Recovery     *recovery.State // nil without a supervisor
	Log          *slog.Logger
	// CanMapDirect reports whether the kernel can map a descriptor that bypasses its pages.
	CanMapDirect func() bool
	// ThreadWrites is descriptors.Writes. If it is nil, each close counts as the last one.
	ThreadWrites func(thread uint32, name string, inode uint64) bool
}

// Env is the state that all files of a mount share. Its owner sets Inodes and Handles before the
// first request.
type Env struct {
	Config
	Inodes  *inode.Table
	Handles *handle.Table

	// OnSave, if set, lets tests intercept each update of a file's recovery record. The file is
	// locked, and save performs the update.
	OnSave func(info Info, save func())

	versions         version.Source
	resender         flush.Resender
	pagesEvicted     atomic.Bool // the last small file that was reopened was not in the page cache
	loggedLockLosses atomic.Int64
	largeUploads     atomic.Int64 // the files that are waiting for an upload which may free much space

	mu     sync.Mutex            // acquired after any File's, and before the inode table's
	files  map[*inode.Node]*File // see lifetime.go
	active map[*File]uint64      // the files that are open or have a backing file, with their node IDs
}

// NewEnv returns an Env without files.
func NewEnv(cfg Config) *Env {
	e := &Env{Config: cfg, files: make(map[*inode.Node]*File), active: make(map[*File]uint64)}
	e.versions.Host, e.versions.Client = cfg.Host, cfg.Client
	e.resender = flush.Resender{Host: cfg.Host, Client: cfg.Client, Staging: cfg.Staging, Log: cfg.Log}

	e.versions.Options = func(s *dfs.FileStatus) []client.ReadOption {
		if cfg.BackingFiles == nil {
			return nil
		}
		return cfg.BackingFiles.ReadOptions(s)
	}
	return e
}

// Start starts background work, which runs until ctx ends.
func (e *Env) Start(ctx context.Context) {
	e.every(ctx, access.Interval, "fuse accesses", (*File).reportAccess)
	e.every(ctx, 5*time.Second, "fuse flushes", func(f *File) { f.FlushIfDue(e.Host.Now()) })
	e.every(ctx, time.Second, "fuse new files", (*File).renewName)
	e.every(ctx, time.Second, "fuse followers", (*File).extendBacking)
	e.every(ctx, time.Second, "fuse backing files", func(f *File) {
		f.ReleaseBackingIfDue(e.Host.Now())
		f.retireIfIdle(0)
	})
}

// StartResending uploads unsent files until ctx ends.
func (e *Env) StartResending(ctx context.Context) {
	e.Host.Go("fuse resend", func() { e.resender.Run(ctx) })
}

// WithdrawUnsent calls flush.Resender.Withdraw for the directory with the given node.
func (e *Env) WithdrawUnsent(dir uint64, pattern string) {
	if !e.resender.HasPending() {
		return
	}
	if path, err := e.Inodes.ChildPath(dir, pattern); err == nil {
		e.resender.Withdraw(path.Parent(), path.Name())
	}
}

// SupersedeUnsent keeps the unsent file for path from being uploaded. A program is about to remove or
// rename that path, which shows what it wants even if that fails.
func (e *Env) SupersedeUnsent(path dfs.Path) { e.resender.Supersede(path) }

// every calls fn for each active file once per interval.
func (e *Env) every(ctx context.Context, interval time.Duration, name string, fn func(*File)) {
	e.Host.Go(name, func() {
		for ticker := host.NewTicker(e.Host, interval); ticker.Wait(ctx) == nil; {
			for _, f := range e.ActiveFiles() {
				fn(f)
			}
		}
	})
}

// Close releases the backing files and the staging directory after the connection has ended.
func (e *Env) Close() {
	for _, f := range e.ActiveFiles() {
		f.lock()
		f.releaseBacking()
		f.unlock()
	}
	e.Staging.Close()
}

// ActiveFiles returns the files that are open or have a backing file, in the order of their nodes.
func (e *Env) ActiveFiles() []*File {
	e.mu.Lock()
	active := maps.Clone(e.active)
	e.mu.Unlock()

	return slices.SortedFunc(maps.Keys(active), func(a, b *File) int { return cmp.Compare(active[a], active[b]) })
}

func (e *Env) setActive(f *File, node uint64, active bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if active {
		e.active[f] = node
	} else {
		delete(e.active, f)
	}
}

// quickly returns a context that ends after StatTimeout.
func (e *Env) quickly() (context.Context, context.CancelFunc) {
	return e.Host.WithTimeout(context.Background(), StatTimeout)
}

// reportAccess reports an open file to the master as recently accessed. Otherwise a file that an
// application reads only from the kernel's page cache would appear unused.
func (f *File) reportAccess() {
	if s := f.OpenStatus(); s != nil {
		fuseclient.For(f.env.Client).NoteAccess(s)
	}
}

// Info is a view of a File for tests and diagnostics.
type Info struct {
	Node          *inode.Node
	Handles       int
	Flushing      bool        // the outcome of a flush is not known yet
	Backing       BackingFile // nil without passthrough
	BackingBehind bool        // the backing file is being updated
}

// Inspect calls fn with the file locked.
func (f *File) Inspect(fn func(Info)) {
	f.lock()
	defer f.changing.Unlock()
	fn(f.info())
}

func (f *File) info() Info {
	f.mu.Lock()
	defer f.mu.Unlock()

	i := Info{Node: f.node, Handles: len(f.handles), Flushing: f.isDirty() && f.open.draft.uploading != 0}
	if b := f.backing; b != nil {
		i.Backing, i.BackingBehind = b.file, b.behind != upToDate
	}
	return i
}
