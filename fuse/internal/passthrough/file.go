package passthrough

import (
	"context"
	"os"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// file implements content.BackingFile.
type file struct {
	// File holds an exclusive flock, which lasts while the daemon, the supervisor or the kernel has
	// the file open.
	*os.File
	registry *Registry
	id       int32
	// status is the version that the worker caches in the file. It is nil once the worker has given
	// the file up.
	status *dfs.FileStatus
	checks *fuseclient.VerifiedSet // used to find that worker
	holder string                  // both, encoded
}

func (f *file) ID() int32 { return f.id }

// Holder implements content.BackingFile.
func (f *file) Holder() string {
	if f.status == nil {
		return ""
	}
	return f.holder
}

// encodeHolder encodes what is needed to call the worker about the file after a crash.
func (f *file) encodeHolder() {
	var c recovery.Codec
	address := f.checks.Holder()
	c.Text(&address)
	c.Status(&f.status)
	f.holder = string(c.Bytes())
}

// setHolder reverses encodeHolder.
func (f *file) setHolder(holder string) {
	c := recovery.NewDecoder([]byte(holder))
	var address string
	var s *dfs.FileStatus
	c.Text(&address)
	c.Status(&s)

	if !c.Failed() {
		f.status = s
		f.checks = fuseclient.HeldBy(address)
		f.holder = holder
	}
}

// Adopt makes the worker drop the file from its cache. If that fails, the worker still never
// serves the modified bytes, because they fail its checksum verification.
func (f *file) Adopt() {
	if f.status != nil {
		if err := disk.Claim(f.Fd()); err != nil {
			f.registry.cfg.Log.Debug("cannot claim a passthrough backing file", "error", err)
		}

		ctx, cancel := context.WithTimeout(context.Background(), content.StatTimeout)
		defer cancel()
		fuseclient.For(f.registry.cfg.Client).AdoptBackingFile(ctx, f.status, f.checks)
		f.status = nil
	}
}

// InUse implements content.BackingFile.
func (f *file) InUse() bool {
	if !f.isShared() {
		return false
	}

	// The process that has the file open may be the worker, so ask the worker to close it.
	if f.status != nil {
		ctx, cancel := context.WithTimeout(context.Background(), content.StatTimeout)
		defer cancel()
		fuseclient.For(f.registry.cfg.Client).CloseBackingFile(ctx, f.status, f.checks)
	}
	return f.isShared()
}

// isShared reports whether the file has any other open description, such as a mapping or the
// worker's descriptor. FUSE does not report mappings, so isShared tries to take a write lease
// (F_SETLEASE). The kernel grants such a lease only to a file's sole user.
func (f *file) isShared() bool {
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return true
	}
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	return err != nil
}

// Release unregisters and closes the file.
func (f *file) Release() {
	r := f.registry
	// Make the supervisor drop the file before unregistering it, because a restarted daemon assumes
	// that every file that the supervisor holds is still registered.
	r.cfg.Supervisor.DropBackingFile(f.id)
	r.cfg.Kernel.UnregisterBacking(f.id)
	_ = f.Close()

	r.mu.Lock()
	defer r.mu.Unlock()
	r.active--
}
