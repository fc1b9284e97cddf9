package content

import (
	"context"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/passthrough"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// StatTimeout limits optional status lookups for an open file, so that the file stays usable while
// the masters are unreachable.
const StatTimeout = 2 * time.Second

// Kernel invalidates the kernel's caches.
type Kernel interface {
	Attached() bool
	InvalidateAttributes(node uint64)
	InvalidatePages(node uint64)
}

// Env holds the services that all files of a mount use.
type Env struct {
	Host        host.Host
	Client      *client.Client
	Kernel      Kernel
	Inodes      *inode.Table
	Handles     *handle.Table
	Staging     *staging.Dir
	Passthrough *passthrough.Registry
	Recovery    *recovery.State // nil without a supervisor
	Log         *slog.Logger

	// OnSave, if set, lets tests intercept each update of a file's recovery record. The file is
	// locked, and save performs the update.
	OnSave func(info Info, save func())

	// Backed is the set of files that have a backing file.
	Backed BackedFiles

	loggedLockLosses atomic.Int64
}

// NewFile returns the File of a new node, for inode.Node.Private.
func (e *Env) NewFile(n *inode.Node) any { return &File{env: e, node: n} }

// Of returns a node's File.
func Of(n *inode.Node) *File { return n.Private.(*File) }

// ReportAccesses reports every open file to the master as recently accessed. Otherwise a file that
// an application reads only from the kernel's page cache would appear unused.
func (e *Env) ReportAccesses() {
	for _, h := range handle.Select(e.Handles, func(*Handle) bool { return true }) {
		if s := h.file.LastStatus(); s != nil {
			fuseclient.For(e.Client).NoteAccess(s)
		}
	}
}

func (e *Env) handlesOf(f *File) []*Handle {
	return handle.Select(e.Handles, func(h *Handle) bool { return h.file == f })
}

// nameOf returns the most recent file name of a node, for use in log and error messages.
func (e *Env) nameOf(n *inode.Node) string {
	_, name := e.Inodes.LastName(n)
	return name
}

// statQuickly returns the status at n's path, or nil if it is not available within StatTimeout.
func (e *Env) statQuickly(n *inode.Node, o ...client.StatOption) *dfs.FileStatus {
	path, err := e.Inodes.Path(n)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), StatTimeout)
	defer cancel()
	s, _ := e.Client.Stat(ctx, string(path), o...)
	return s
}

// discard discards a staging file, if there is one, and releases its space.
func (e *Env) discard(image merge.Image) {
	if image.File != nil {
		e.Staging.Discard(image.File)
		e.Staging.Adjust(-image.Length)
	}
}

// Info is a view of a File for tests and diagnostics.
type Info struct {
	Node     *inode.Node
	State    State
	Backing  BackingState
	Handles  int
	Copy     *os.File
	Flushing bool // the outcome of a flush is not known yet
}

// Inspect calls fn with the file locked.
func (f *File) Inspect(fn func(Info)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn(infoOf(f))
}

func infoOf(f *File) Info {
	return Info{f.node, f.state, f.backingState, f.handles, f.copy, f.changes.Attempt.Version != 0}
}
