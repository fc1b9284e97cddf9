// Package mounter owns the mounts of CSI volumes on one node. It runs in a process of its own, so
// that those mounts survive restarts of the CSI node plugin, which calls it through a [Client].
//
// Each volume has one FUSE mount, served by a 'forebay mount' child process, and a bind mount of it
// for each pod. The mounter records these in a file, and periodically restores those that are
// missing or stale. That also recovers from its own restart.
//
// The mounter keeps these invariants:
//
//   - It never kills a FUSE daemon that has mounted. The daemon exits by itself once the kernel has
//     released the mount and its uploads have ended.
//   - It never removes data. It removes only empty directories and empty staging files.
//   - It mounts volumes only below the kubelet's directory, and unmounts only Forebay's mounts.
package mounter

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// maxVolumes limits the volumes of a node, each of which has two processes.
	maxVolumes = 256
	// checkInterval is how often the mounter compares the mount table with its records.
	checkInterval = 2 * time.Second
	// retryInterval is how long the mounter waits after failing to restore a volume's mounts.
	retryInterval = 10 * time.Second
	// exitTimeout is how long an unmount waits for the FUSE daemon to finish its uploads.
	exitTimeout = 30 * time.Second
)

// Config configures a Mounter.
type Config struct {
	Socket     string   // the path of the Unix socket to listen on
	StateDir   string   // holds the records and the staging directories, and must outlive the process
	KubeletDir string   // all mount points must be below this directory
	Command    []string // the command line of 'forebay mount', without a mount point
	Environ    []string // the environment of that command
	Log        *slog.Logger

	// BeforeMount is called before each start of Command, possibly concurrently.
	BeforeMount func()
	// SingleProcessOOMKill makes the kernel kill only one process of the mounter's cgroup when
	// memory runs out, and thus interrupt only one volume.
	SingleProcessOOMKill bool
}

// Mounter serves the requests of a Client.
type Mounter struct {
	cfg        Config
	store      *store
	statfs     singleflight.Group // by volume ID, so that a daemon that hangs blocks only one thread
	claims     singleflight.Group // likewise, for claimForGroup
	daemons    sync.WaitGroup     // all child processes, including those of volumes that were unmounted
	oomWarning sync.Once

	mu       sync.Mutex
	volumes  map[string]*volume
	stopping bool
}

// volume is the state of one volume. Its Point is empty until it has been mounted.
type volume struct {
	// turn is a lock that callers can stop waiting for: sending acquires it, and receiving releases
	// it. A request or a repair holds it while changing the volume. Only the holder may use daemon
	// and retry, or write status.
	turn   chan struct{}
	daemon *daemon
	retry  time.Time // the earliest time of the next repair

	mu     sync.Mutex // held to write status, and to read it without holding turn
	status Status
}

func newVolume(s Status) *volume { return &volume{turn: make(chan struct{}, 1), status: s} }

func (v *volume) snapshot() Status {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.status
}

func (v *volume) set(s Status) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.status = s
}

// Run runs a mounter. Exiting would break every open file, so after ctx ends it refuses new volumes
// but keeps serving until the last one has been unmounted.
func Run(ctx context.Context, cfg Config) (err error) {
	cfg.KubeletDir, err = filepath.EvalSymlinks(cfg.KubeletDir)
	if err != nil || !filepath.IsAbs(cfg.KubeletDir) {
		return dfs.Errorf(dfs.InvalidArgument, "start the mounter", "",
			"set --kubelet-dir to the absolute path of the kubelet's directory: %v", cmp.Or(err, os.ErrInvalid))
	}

	m := &Mounter{cfg: cfg, volumes: make(map[string]*volume)}
	m.store, err = openStore(cfg.StateDir, cfg.Log)
	if err != nil {
		return err
	}
	defer m.store.close()

	if err := m.load(); err != nil {
		return err
	}

	l, err := Listen(cfg.Socket)
	if err != nil {
		return err
	}

	cfg.Log.Info("mounter is up", "socket", cfg.Socket, "volumes", len(m.volumes))
	server := &http.Server{Handler: m.handler(), ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()

	for stop := ctx.Done(); stop != nil || len(m.all()) > 0; {
		m.checkOOMKill()
		m.check()

		select {
		case <-ticker.C:
		case err := <-failed:
			return dfs.Errorf(dfs.Unavailable, "serve", cfg.Socket, "%v", err)
		case <-stop:
			m.mu.Lock()
			stop, m.stopping = nil, true
			cfg.Log.Info("stopping once all volumes are unmounted", "volumes", len(m.volumes))
			m.mu.Unlock()
		}
	}

	err = server.Shutdown(context.WithoutCancel(ctx))
	m.daemons.Wait()
	return err
}

// load reads the records of the previous mounter. It forgets what is no longer mounted, as after a
// reboot, because the kubelet will ask again for what it still needs.
func (m *Mounter) load() error {
	records, err := m.store.load()
	if err != nil {
		return err
	}

	table, err := readMounts()
	if err != nil {
		return err
	}

	for _, s := range records {
		s.Targets = slices.DeleteFunc(s.Targets, func(t Target) bool { return len(table[t.Path]) == 0 })
		if len(s.Targets) > 0 || len(table[s.Point]) > 0 {
			m.volumes[s.ID] = newVolume(s)
		} else if err := m.store.remove(s.ID); err != nil {
			return err
		}
	}
	return nil
}

// all returns the volumes, sorted by ID.
func (m *Mounter) all() (list []*volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(m.volumes)) {
		list = append(list, m.volumes[id])
	}
	return list
}

// acquire locks the volume with the given ID, and creates the volume if necessary. The caller must
// call release.
func (m *Mounter) acquire(ctx context.Context, id string) (*volume, error) {
	for {
		m.mu.Lock()
		v := m.volumes[id]
		if v == nil {
			v = newVolume(Status{Volume: Volume{ID: id}})
			v.turn <- struct{}{}
			m.volumes[id] = v
			m.mu.Unlock()
			return v, nil
		}
		m.mu.Unlock()

		select {
		case v.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}

		if v.status.Point != "" {
			return v, nil
		}
		<-v.turn // The previous holder has deleted the volume.
	}
}

// release unlocks v, and forgets v if it is not mounted.
func (m *Mounter) release(v *volume) {
	m.mu.Lock()
	if v.status.Point == "" && m.volumes[v.status.ID] == v {
		delete(m.volumes, v.status.ID)
	}
	m.mu.Unlock()
	<-v.turn
}

// resolve returns path as the mount table shows it, or an error unless that is below the kubelet's
// directory. It does not access path itself, which may be a stale mount.
func (m *Mounter) resolve(path string) (string, error) {
	if filepath.IsAbs(path) && path == filepath.Clean(path) {
		parent, err := filepath.EvalSymlinks(filepath.Dir(path))
		if errors.Is(err, os.ErrNotExist) {
			parent = filepath.Dir(path) // Nothing can be mounted there, which the caller will notice.
		} else if err != nil {
			return "", err
		}
		resolved := filepath.Join(parent, filepath.Base(path))
		if _, err := os.Readlink(resolved); err != nil && strings.HasPrefix(resolved, m.cfg.KubeletDir+"/") {
			return resolved, nil
		}
	}

	return "", dfs.Errorf(dfs.InvalidArgument, "check mount point", path, "want a clean path below %s that is "+
		"not a symbolic link: if the kubelet uses another directory, set --kubelet-dir", m.cfg.KubeletDir)
}

// admit returns an error if the mounter cannot accept another volume. m.volumes must already
// contain the new volume.
func (m *Mounter) admit(id string, options []string) error {
	if !isReadOnly(options) {
		if err := m.store.checkUnsent(); err != nil {
			return err
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	switch {
	case m.stopping:
		return dfs.Errorf(dfs.Unavailable, "mount volume", id, "the mounter is stopping: wait for its replacement")
	case len(m.volumes) > maxVolumes:
		return dfs.Errorf(dfs.ResourceExhausted, "mount volume", id,
			"this node already has %d volumes: run the pod on another node", maxVolumes)
	}
	return nil
}

// mount implements Client.Mount and, if target is not nil, Client.Bind.
func (m *Mounter) mount(ctx context.Context, want Volume, target *Target) (err error) {
	want.Point, err = m.resolve(want.Point)
	if err == nil && target != nil {
		target.Path, err = m.resolve(target.Path)
	}
	if err != nil {
		return err
	}

	v, err := m.acquire(ctx, want.ID)
	if err != nil {
		return err
	}
	defer m.release(v)

	s := v.status
	if s.Point == "" {
		s.Volume, err = want, cmp.Or(m.admit(want.ID, want.Options), m.checkUnclaimed(v, want.Point))
	} else if s.Point != want.Point || s.Directory != want.Directory || !slices.Equal(s.Options, want.Options) {
		err = dfs.Errorf(dfs.AlreadyExists, "mount volume", want.ID, "it is mounted from %s with the options %q: "+
			"stop the pods on this node that use it, or give each PersistentVolume its own handle",
			s.Directory, s.Options)
	}

	if err == nil && target != nil && !slices.Contains(s.Targets, *target) {
		s.Targets = append(slices.Clip(s.Targets), *target)
		err = m.checkUnclaimed(nil, target.Path)
	}
	if err != nil {
		return err
	}
	if err := m.ensureDaemon(ctx, v, want); err != nil {
		return err
	}

	// Record a target before binding it, so that the next mounter knows of every bind mount.
	err = m.store.save(s)
	if err == nil || v.status.Point == "" {
		v.set(s) // Keep track of a new daemon even after an error.
	}
	if err != nil || target == nil {
		return err
	}
	if err = os.Mkdir(target.Path, 0o750); err == nil || errors.Is(err, os.ErrExist) {
		err = m.ensureBound(want.Point, *target)
	}
	return err
}

// checkUnclaimed returns AlreadyExists if a volume other than except uses path.
func (m *Mounter) checkUnclaimed(except *volume, path string) error {
	for _, v := range m.all() {
		if s := v.snapshot(); v != except && s.uses(path) {
			return dfs.Errorf(dfs.AlreadyExists, "check mount point", path,
				"volume %q uses it, with other settings than those of this request", s.ID)
		}
	}
	return nil
}

// uses reports whether path is the volume's mount point or one of its targets.
func (s Status) uses(path string) bool {
	return path == s.Point || slices.ContainsFunc(s.Targets, func(t Target) bool { return t.Path == path })
}

// ensureDaemon starts a FUSE daemon for v unless one serves its mount point.
func (m *Mounter) ensureDaemon(ctx context.Context, v *volume, want Volume) error {
	table, err := readMounts()
	if err != nil || (v.daemon.running() && table.device(want.Point) != "") {
		return err
	}

	if v.daemon.running() && !v.daemon.wait(ctx, checkInterval) {
		// Either the supervisor is recreating the mount, or another program has unmounted it and
		// the daemon still serves the bind mounts. It then exits when they are gone.
		table, err = readMounts()
		if err != nil || table.device(want.Point) != "" {
			return err
		}
	}

	if err := unmountAll(want.Point, true); err != nil {
		return err
	}

	v.daemon, err = m.startDaemon(want)
	return err
}

// unbind implements Client.Unbind. It also works for a target that has no record.
func (m *Mounter) unbind(ctx context.Context, id, path string) (err error) {
	path, err = m.resolve(path)
	if err != nil {
		return err
	}

	v, err := m.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer m.release(v)

	if err := m.checkUnclaimed(v, path); err != nil {
		return err
	}
	if err := unmountAll(path, false); err != nil {
		return err
	}

	if s := v.status; s.uses(path) {
		s.Targets = slices.DeleteFunc(slices.Clone(s.Targets), func(t Target) bool { return t.Path == path })
		v.set(s)
		if m.store.save(s) != nil {
			// A full disk must not keep pods from being deleted, and load ignores this target.
			m.cfg.Log.Warn("cannot update the record of a volume", "volume", id)
		}
	}

	if err := syscall.Rmdir(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return dfs.Errorf(dfs.Conflict, "remove mount point", path,
			"%v: move away any files that were written there while the volume was not mounted", err)
	}
	return nil
}

// unmount implements Client.Unmount. It also works for a volume that has no record.
func (m *Mounter) unmount(ctx context.Context, id, point string) (err error) {
	point, err = m.resolve(point)
	if err != nil {
		return err
	}

	v, err := m.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer m.release(v)

	if v.status.Point != point {
		if err := m.checkUnclaimed(nil, point); err != nil {
			return err
		}
		return unmountAll(point, false)
	}

	table, err := readMounts()
	if err != nil {
		return err
	}

	for _, t := range v.status.Targets {
		if len(table[t.Path]) > 0 {
			return dfs.Errorf(dfs.Conflict, "unmount volume", id, "it is still bound at %s: unpublish it first", t.Path)
		}
	}

	if err := unmountAll(point, false); err != nil {
		return err
	}

	v.set(Status{Volume: Volume{ID: id}})
	if !v.daemon.wait(ctx, exitTimeout) {
		// Do not fail. Another container may have a copy of the mount, which the kernel releases
		// only when the kubelet removes the mount point, after this request.
		m.cfg.Log.Warn("the FUSE daemon of an unmounted volume is still in use or uploading", "volume", id)
	}
	return m.store.remove(id)
}

// usage implements Client.Usage.
func (m *Mounter) usage(ctx context.Context, id, path string) (Usage, error) {
	var s Status
	m.mu.Lock()
	if v := m.volumes[id]; v != nil {
		s = v.snapshot()
	}
	m.mu.Unlock()

	if resolved, err := m.resolve(path); err != nil || !s.uses(resolved) {
		return Usage{}, dfs.Errorf(dfs.NotFound, "get the usage of volume", id, "it is not mounted at %s", path)
	}

	select {
	case r := <-m.statfs.DoChan(id, func() (any, error) { return statfs(s.Point) }):
		return r.Val.(Usage), r.Err
	case <-ctx.Done():
		return Usage{}, ctx.Err()
	}
}

// check starts the repair of each volume whose mounts differ from its record. It reads only the
// mount table, so it neither blocks on a FUSE daemon nor sends requests to the cluster.
func (m *Mounter) check() {
	volumes := m.all()
	if len(volumes) == 0 {
		return
	}

	table, err := readMounts()
	if err != nil {
		m.cfg.Log.Warn("cannot check the volumes", "error", err)
		return
	}

	for _, v := range volumes {
		select {
		case v.turn <- struct{}{}:
		default:
			continue
		}

		s, device := v.status, table.device(v.status.Point)
		intact := v.daemon.running() && device != "" && s.Problem == "" &&
			!slices.ContainsFunc(s.Targets, func(t Target) bool { return table.isStale(t.Path, device) })
		if intact || s.Point == "" || time.Now().Before(v.retry) {
			m.release(v)
			continue
		}
		go m.repair(v)
	}
}

// repair restores the mounts of v, which the caller has locked, and then releases v. It skips a
// target that is not mounted at all, because the kubelet may be removing that target.
func (m *Mounter) repair(v *volume) {
	defer m.release(v)
	s := v.status
	err := m.ensureDaemon(context.Background(), v, s.Volume)
	var table mountTable
	if err == nil {
		table, err = readMounts()
	}

	for _, t := range s.Targets {
		if table.isStale(t.Path, table.device(s.Point)) {
			m.cfg.Log.Warn("replacing a stale mount; applications must reopen their files", "volume", s.ID,
				"target", t.Path)
			err = errors.Join(err, m.ensureBound(s.Point, t))
		}
	}

	s.Problem = ""
	if err != nil {
		s.Problem = err.Error()
		v.retry = time.Now().Add(retryInterval)
		m.cfg.Log.Warn("cannot restore the mounts of a volume", "volume", s.ID, "error", err)
	}
	v.set(s)
}
