package fuse

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/dataset"
	"github.com/forebay/forebay/fuse/internal/descriptors"
	"github.com/forebay/forebay/fuse/internal/general"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/fuse/internal/mountpoint"
	"github.com/forebay/forebay/fuse/internal/passthrough"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/server"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/host/statedir"
)

// fileSystem is implemented by each profile.
type fileSystem interface {
	fuse.RawFileSystem
	// Restore rebuilds the state of a crashed daemon from its recovery records. The caller must
	// call finish after it has started to serve requests.
	Restore(records *recovery.Records) (finish func(), err error)
	// Start starts background work, which runs until ctx ends.
	Start(ctx context.Context)
	// Close releases resources after the last request.
	Close()
}

// Mounted is an active FUSE mount.
type Mounted struct {
	point          string
	options        Options
	client         *client.Client
	conn           *server.Conn
	state          *recovery.State // nil without a supervisor
	fs             fileSystem
	metadata       *metadata.FS // the part of fs that both profiles have
	done           chan struct{}
	backingFiles   *passthrough.Registry // nil with the dataset profile
	passthroughErr error
	supervised     atomic.Bool // blocking invalidations are safe; see package kernelcache
}

// Mount mounts c's namespace at point, an existing directory, and returns once the mount is usable.
// It replaces a stale mount at point. It returns Unavailable if this process cannot mount.
//
// The calling process must not mmap files of the mount, execute programs from it, or start a child
// with its working directory there. Such a thread blocks where the Go runtime cannot preempt it,
// and the next garbage collection deadlocks the mount. The same holds for a process that runs the
// mount's masters or workers.
func Mount(c *client.Client, point string, o Options) (*Mounted, error) {
	// Validate everything before mounting. If this function failed afterwards, every process that
	// accessed the unserved mount would block.
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}

	o.StagingDir, err = staging.Prepare(o.StagingDir)
	if err != nil {
		return nil, err
	}
	statedir.MarkFiles(o.StagingDir)

	m := newMounted(c, o)
	m.point, err = filepath.Abs(point)
	if err != nil {
		return nil, dfs.Errorf(dfs.NotFound, "mount", point, "resolve the mount point: %v", err)
	}

	if !o.Supervisor.Resuming() {
		m.endDeadSessions()
		err = m.mount()
	} else if err = m.resume(); err != nil {
		// Make the supervisor close the connection. Otherwise the next daemon would try to resume
		// the same connection and fail again.
		o.Supervisor.DropDevice()
		err = dfs.Errorf(dfs.Unavailable, "resume", m.point, "%v: the FUSE mount must be recreated", err)
	}

	if err != nil {
		return nil, err
	}

	m.fs.Start(m.untilDone())
	m.passthroughErr = m.enablePassthrough()
	return m, nil
}

// endSessionsTimeout limits endDeadSessions. Sessions also expire, and the next mount tries again.
const endSessionsTimeout = 10 * time.Second

// endDeadSessions has the cluster remove the files that killed mounts with the same staging
// directory have created, but never flushed.
func (m *Mounted) endDeadSessions() {
	ctx, cancel := context.WithTimeout(context.Background(), endSessionsTimeout)
	defer cancel()

	c := fuseclient.For(m.client)
	cluster := c.ClusterPin().Cluster().ID
	staging.EndDeadSessions(disk.Real, m.options.StagingDir, cluster, func(id dfs.SessionID) bool {
		err := c.CloseSession(ctx, id)
		return err == nil || dfs.IsKind(err, dfs.PermissionDenied) // Other credentials can never end it.
	})

	staging.EndDeadClaims(disk.Real, m.options.StagingDir, cluster, func(claim staging.Claim) bool {
		if m.options.ReadOnly {
			return false
		}
		err := m.client.Remove(ctx, string(claim.Path), client.RemoveOptions{FileOnly: true, Only: claim.Version})
		return err == nil || dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound)
	})
}

// untilDone returns a context that ends with the connection.
func (m *Mounted) untilDone() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-m.done
		cancel()
	}()
	return ctx
}

// enablePassthrough returns the reason why passthrough is unavailable, or nil.
func (m *Mounted) enablePassthrough() error {
	switch o := m.options; {
	case o.Profile == Dataset:
		return errors.New("the dataset profile does not handle OPEN requests")
	case o.NoPassthrough:
		return errors.New("it is turned off")
	case o.LocalLocks && !o.ReadOnly:
		// A writer would get another node than the readers, and the kernel keeps locks by node.
		return errors.New("it cannot be combined with local locks")
	}
	return m.backingFiles.Enable(m.options.StagingDir)
}

// startLeases lets the kernel cache metadata under cache leases, if the kernel supports
// FUSE_EXPIRE_ONLY. It must only be called under a supervisor; see package kernelcache.
func (m *Mounted) startLeases(resumed bool) {
	m.supervised.Store(true)
	if m.conn.Supports(fuse.CAP_HAS_EXPIRE_ONLY) {
		m.metadata.Leases.Start(m.untilDone(), m.metadata.Client, m.conn, resumed)
	}
}

// pruneInterval is how often a mount compares its nodes with their limit.
const pruneInterval = 250 * time.Millisecond

// limitNodes asks the kernel to forget the nodes that exceed Options.MetadataBytes, until the
// connection ends.
func (m *Mounted) limitNodes() {
	ticker := time.NewTicker(pruneInterval)
	defer ticker.Stop()

	for {
		select {
		case <-m.conn.Disconnected():
			return
		case <-ticker.C:
			m.prune(m.metadata.Inodes.Excess(int(m.options.MetadataBytes / nodeShareBytes)))
		}
	}
}

func (m *Mounted) prune(nodes []*inode.Node) {
	ids := make([]uint64, len(nodes))
	for i, n := range nodes {
		ids[i] = n.ID
	}
	if len(ids) == 0 || m.conn.Prune(ids) || !m.supervised.Load() {
		return
	}

	// An older kernel can only drop names, whether they are in use or not. That would break
	// getcwd(3) in a directory, and mounts on it.
	for _, n := range nodes {
		if parent, name := m.metadata.Inodes.LastName(n); !n.IsDir() && m.metadata.Inodes.HasName(n) {
			m.conn.DropEntry(parent.ID, name)
		}
	}
}

// newMounted assembles a file system that is not attached to the kernel yet.
func newMounted(c *client.Client, o Options) *Mounted {
	m := &Mounted{
		options: o, client: c, conn: server.NewConn(), state: newRecoveryState(c, o), done: make(chan struct{}),
	}
	cfg := metadata.Config{
		Host: host.NewReal(), Client: fuseclient.For(c).AsGateway(), Kernel: m.conn, Recovery: m.state, Log: o.Log,
		Root: o.Root, AllowOther: o.AllowOther, ACL: o.ACL, TTL: max(o.ttl, 0), MaxListedNodes: o.maxListedNodes,
	}
	if o.Profile == Dataset {
		fs := dataset.New(cfg)
		m.fs, m.metadata = fs, fs.FS
		return m
	}

	m.backingFiles = passthrough.NewRegistry(passthrough.Config{
		Client: cfg.Client, Kernel: m.conn, Supervisor: o.Supervisor, Log: o.Log,
		MinBytes: o.PassthroughMinBytes, BeforeAcquire: o.beforePassthrough,
	})

	stagingDir := staging.New(cfg.Host, o.StagingDir, o.StagingBytes, m.state)
	if o.YieldDiskSpace != nil {
		memoryBytes := min(staging.DefaultMemoryBytes, host.MemoryBytes(cfg.Host)/stagingMemoryShare)
		stagingDir.ShareDisk(o.YieldDiskSpace, memoryBytes)
	}

	fs := general.New(general.Config{
		Config: cfg, Staging: stagingDir,
		BackingFiles: m.backingFiles, Disconnected: m.conn.Disconnected(),
		NoSymlinks: o.NoSymlinks, NoXattrs: o.NoXattrs,
		ReadOnly: o.ReadOnly, LocalLocks: o.LocalLocks, ThreadWrites: descriptors.Writes,
		CanMapDirect: func() bool { return m.conn.Attached() && m.conn.Supports(fuse.CAP_DIRECT_IO_ALLOW_MMAP) },
	})

	m.fs, m.metadata = fs, fs.FS
	return m
}

// newRecoveryState opens the recovery state, if there is one. It records the ID of c's cluster
// there, or checks c against the ID that an earlier daemon recorded. The saved nodes and staging
// files are valid only for that cluster, not for a reformatted one at the same address.
func newRecoveryState(c *client.Client, o Options) *recovery.State {
	memory := o.recoveryMemory
	if o.Supervisor != nil {
		memory = o.Supervisor.Memory
	}
	if memory == nil {
		return nil
	}

	state := recovery.New(memory)
	pin := fuseclient.For(c).ClusterPin()
	if recorded := state.Cluster(); pin.Cluster().ID != recorded.ID && pin.Observe(recorded) != nil {
		state.Invalidate()
	}

	pin.Notify(state.SetCluster)
	state.OnInvalid = func() {
		o.Log.Warn(
			"the recovery state is full or incomplete; if the FUSE daemon dies, applications must reopen their files")
	}
	if o.Supervisor != nil {
		o.Supervisor.OnFailure = state.Invalidate
	}
	return state
}

func (m *Mounted) mount() (err error) {
	o, point := m.options, m.point
	if mountpoint.IsStale(point) {
		err = m.conn.ReplaceStale(m.fs, point, o.StagingDir, o.kernelOptions())
	} else if s, statErr := os.Stat(point); statErr == nil && s.IsDir() {
		err = m.conn.Mount(m.fs, point, o.kernelOptions())
	} else if os.IsPermission(statErr) {
		return dfs.Errorf(dfs.PermissionDenied, "mount", point,
			"cannot access the mount point: check its parents' modes, or unmount another user's FUSE mount there")
	} else {
		return dfs.Errorf(dfs.NotFound, "mount", point, "the mount point must be a directory that exists")
	}

	if err != nil && strings.HasPrefix(err.Error(), "fusermount exited") { // go-fuse has no type for this error.
		return dfs.Errorf(dfs.PermissionDenied, "mount", point, "fusermount3 has refused it: see its message above")
	} else if err != nil {
		return dfs.Errorf(dfs.Unavailable, "mount", point, "%v: mounting requires /dev/fuse, and root or fusermount3",
			err)
	}

	if err = m.serve(); err == nil {
		err = m.conn.WaitMounted()
	}
	if err != nil {
		_ = mountpoint.Unmount(point)
		return dfs.Errorf(dfs.Unavailable, "mount", point, "%v", err)
	}

	m.warnOfLocalFiles()
	server.RaiseReadahead(point)
	if o.Supervisor == nil {
		return nil
	}

	// Give the connection to the supervisor only after this process's last access to its own mount.
	// If the daemon crashed during such an access, the supervisor would keep the connection open,
	// and the thread that waits for the reply could never exit.
	if err := m.handOverDevice(); err != nil {
		o.Log.Warn("if the FUSE daemon dies, applications must reopen their files", "reason", err)
		return nil
	}

	m.startLeases(false)
	return nil
}

// warnOfLocalFiles logs where this machine has files that may have been meant for the cluster.
func (m *Mounted) warnOfLocalFiles() {
	o := m.options
	if u := staging.CountUnsent(disk.Real, o.StagingDir); u.Count > 0 {
		o.Log.Warn("an earlier FUSE mount has left writes that did not reach the cluster; "+
			"copy what you need, and remove them", "at", o.StagingDir, "files", u.Count, "bytes", u.Bytes)
	}
}

// CountUnsent returns the number of files in a staging directory that hold writes which did not
// reach the cluster. The directory may be in use.
func CountUnsent(dir string) int64 {
	return staging.CountUnsent(disk.Real, dir).Count
}

func (m *Mounted) handOverDevice() error {
	if !m.conn.Supports(fuse.CAP_HAS_RESEND) {
		// Without resending, the requests in flight during a crash would block forever.
		return errors.New("resuming a mount requires Linux 6.9")
	}
	m.conn.SaveInit(m.state)
	return m.options.Supervisor.HoldDevice(m.conn.Device())
}

// resume takes over the FUSE connection that the supervisor kept open after the previous daemon
// died. It must not access the mount point, because no process is serving requests yet.
func (m *Mounted) resume() error {
	link := m.options.Supervisor
	records, err := m.state.Recover()
	if err != nil {
		return err
	}

	if err := m.conn.Resume(m.fs, link.Device, records, m.options.kernelOptions()); err != nil {
		return fmt.Errorf("attach to the kernel connection: %w", err)
	}

	if m.backingFiles != nil {
		m.backingFiles.Inherit(link.BackingFiles)
	}

	finish, err := m.fs.Restore(records)
	if err != nil {
		return err
	}

	if err := m.conn.Resend(); err != nil {
		return fmt.Errorf("ask the kernel to resend its requests: %w", err)
	}

	m.startLeases(true)
	if err := m.serve(); err != nil {
		return err
	}

	go finish()
	return nil
}

// outageLogInterval is how often a mount checks for an outage, in order to log it.
const outageLogInterval = 5 * time.Second

// watchOutages logs outages of the masters and the under stores, and keeps the lists of workers and
// masters ready for one, until the kernel ends the connection. Requests must then stop waiting, or
// the daemon could not exit.
func (m *Mounted) watchOutages() {
	c := fuseclient.For(m.client)
	defer c.SetHard(false)

	for logged, loggedStore := false, false; ; {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_ = c.UpdateWorkers(ctx) // The next round tries again.
		cancel()
		m.options.Supervisor.SaveMasters(c.Masters())

		select {
		case <-m.conn.Disconnected():
			return
		case <-time.After(outageLogInterval):
		}

		switch lasted, err := c.Outage(); {
		case lasted >= outageLogInterval && !logged:
			m.options.Log.Warn("no master responds; open files stay readable",
				"requests_wait", m.options.Hard, "error", err)
			logged = true
		case err == nil && logged:
			m.options.Log.Info("the masters respond again")
			logged = false
		}

		err := c.StoreOutage()
		if err != nil && !loggedStore {
			m.options.Log.Warn("an under store is away; cached files stay readable",
				"requests_wait", m.options.Hard, "error", err)
		}
		loggedStore = err != nil
	}
}

func (m *Mounted) serve() error {
	c := fuseclient.For(m.client)
	c.SetHard(m.options.Hard)
	m.conn.MayHang = func() bool {
		_, err := c.Outage()
		return m.options.Hard && (err != nil || c.StoreOutage() != nil)
	}
	go m.watchOutages()
	go m.limitNodes()

	return m.conn.Serve(m.options.Log, m.options.Requests, func() {
		m.fs.Close()
		close(m.done)
	})
}

// Options returns the options of the mount, with the defaults filled in.
func (m *Mounted) Options() Options { return m.options }

// Passthrough returns nil if passthrough is enabled, or else the reason why it is not.
func (m *Mounted) Passthrough() error { return m.passthroughErr }

// Disconnected returns a channel that is closed when the kernel has ended the connection. Requests
// may still be running then; see Wait.
func (m *Mounted) Disconnected() <-chan struct{} { return m.conn.Disconnected() }

// lockReleaseTimeout limits how long Wait tries to release file locks after an unmount. Locks that
// are not released expire on their own.
const lockReleaseTimeout = 5 * time.Second

// Wait blocks until the file system is unmounted, by Unmount or externally, and releases its locks.
func (m *Mounted) Wait() {
	<-m.done
	ctx, cancel := context.WithTimeout(context.Background(), lockReleaseTimeout)
	defer cancel()
	filelock.For(m.client).ReturnDelegations(ctx)
}

// The kernel releases a file shortly after its process exits, so Unmount retries briefly.
const unmountRetries = 5

var unmountBackoff = flow.Backoff{Base: 5 * time.Millisecond}

// Unmount unmounts the file system. It returns Conflict while the mount is in use, so it never
// discards unflushed data, and can then be called again.
func (m *Mounted) Unmount() error {
	select {
	case <-m.conn.Disconnected():
		// Already unmounted. Anything now mounted at that path belongs to another process.
		<-m.done
		return nil
	default:
	}

	err := mountpoint.Unmount(m.point)
	for attempt := 1; err != nil && attempt <= unmountRetries; attempt++ {
		time.Sleep(unmountBackoff.Delay(host.NewReal(), attempt))
		err = mountpoint.Unmount(m.point)
	}

	if err != nil {
		return dfs.Errorf(dfs.Conflict, "unmount", m.point,
			"%v: stop the processes that use it (`fuser -vm %s` lists them)", err, m.point)
	}

	<-m.done
	return nil
}
