// Package standalone serves one store to one FUSE mount, without a cluster. It finds the store and
// the user's credentials, claims a cache directory, and runs a private master and worker with the
// store at the root of their namespace. It does not mount anything in the kernel; `forebay mount`
// does that, as for any cluster.
//
// The options of the store's driver, which include all credentials, stay in this process. They are
// never written to disk, and each run uses its own.
package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cachedir"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

const (
	// checkTimeout limits the first contact with the store, including the search for credentials.
	checkTimeout = 30 * time.Second
	// offlineTimeout is how long a store may be silent before its cache is served without it. It
	// leaves time for the resolver to try a second name server.
	offlineTimeout = 7 * time.Second
	// usageInterval is how often the cache's usage is recorded. Other FUSE mounts and the next run
	// use it to choose their capacity.
	usageInterval = 10 * time.Second
)

// The options that the servers interpret, and that therefore belong to the under-store mount.
var (
	limitOptions = []string{ufs.OptionMaxRequests, ufs.OptionMaxRate}
	// metadataOptions affect the metadata that is loaded from the store.
	metadataOptions = []string{
		ufs.OptionOwner, ufs.OptionGroup, ufs.OptionFileMode, ufs.OptionDirMode, ufs.OptionFollowSymlinks,
		ufs.OptionChangeTime,
	}
)

// Config describes a store and its cache.
type Config struct {
	URI          string
	Options      map[string]string // as for an under-store mount
	ReadOnly     bool
	AllowOther   bool // other users may access the FUSE mount
	AllowOffline bool // the cache may be served without the store
	SyncInterval time.Duration
	Snapshot     Snapshot

	MountPoint    string // absolute, without symbolic links
	CacheRoot     string // the absolute path of the directory that holds all caches
	CapacityBytes int64  // 0 chooses it from the free disk space
	// Resuming means that the previous process of the same FUSE mount has crashed. Applications are
	// blocked, so Start continues with that process's decisions, and works while the store is down.
	Resuming bool
	Log      *slog.Logger
}

// Store is a store whose master and worker are running. It is not safe for concurrent use.
type Store struct {
	Dir *cachedir.Dir // the cache directory, which the caller must not change

	h          host.Host
	cfg        Config
	store      *drivers.UserStore
	repository *drivers.UserStore // nil unless it has the dataset snapshot, and is not store
	cluster    *node.Cluster
	client     *client.Client
	// offline is the error of every request to the store, or nil if requests are sent.
	offline atomic.Pointer[error]
	// stopRecording stops the task that startRecordingUsage has started, and waits for it. It is
	// nil until then.
	stopRecording func()
}

// Start checks that the store can be listed, and starts its servers. If the check fails, Start
// creates nothing, but with cfg.AllowOffline it serves the cache of a store that is unreachable.
// The caller must call Close.
func Start(ctx context.Context, h host.Host, cfg Config) (*Store, error) {
	if outer, ok := inOuterStore(ctx, cfg); ok {
		s, err := startStore(ctx, h, outer)
		if cfg.Resuming || !(dfs.IsKind(err, dfs.PermissionDenied) || dfs.IsKind(err, dfs.InvalidArgument)) {
			return s, err
		}
	}
	return startStore(ctx, h, cfg)
}

func requestFor(cfg Config, store *drivers.UserStore) cachedir.Request {
	r := cachedir.Request{
		Root: cfg.CacheRoot, Store: store.URI, Location: store.Location, MountPoint: cfg.MountPoint,
		Options:  describeOptions(cfg.Options),
		Resuming: cfg.Resuming, Shared: cfg.AllowOther && !filepath.IsAbs(store.URI),
	}
	if cfg.Snapshot.Name != "" {
		r.Snapshot = store.URI + cfg.Snapshot.dir + " " + cfg.Snapshot.Name
	}
	return r
}

func startStore(ctx context.Context, h host.Host, cfg Config) (*Store, error) {
	mountOptions, driverOptions := splitOptions(cfg.Options)
	found, err := drivers.FindUserStore(ctx, cfg.URI, driverOptions)
	if err != nil {
		return nil, err
	}

	repo, err := findRepository(ctx, cfg, found)
	if err != nil {
		return nil, err
	}

	request := requestFor(cfg, found)
	if repo != nil {
		request.Location += "\n" + repo.URI + "\n" + repo.Location
	}

	var access drivers.Access
	var outage error
	if !cfg.Resuming {
		cached := cfg.AllowOffline && cachedir.Exists(request)
		access, err = check(ctx, h, cfg, found, cached)
		if cached && drivers.IsUnreachable(err) && access.Principal != "" {
			outage = err
			request.Principal = access.Principal
		} else if err != nil {
			return nil, err
		}
	}

	request.Convert = func(stateDir string) error { return node.ConvertPrivateCluster(h, stateDir, cfg.Log) }
	dir, err := cachedir.Claim(ctx, h, request)
	if err != nil && outage != nil {
		return nil, errNotOffline(outage, dfs.DetailOf(err))
	} else if err != nil {
		return nil, err
	}

	s := &Store{Dir: dir, h: h, cfg: cfg, store: found, repository: repo}
	switch {
	case cfg.Resuming:
		err = s.resume(ctx)
	case outage != nil:
		err = s.startOffline(ctx, mountOptions, outage)
	default:
		s.sweepUploads(ctx, access)
		err = s.start(ctx, access, mountOptions)
	}

	if err == nil && !cfg.Resuming {
		err = s.openSnapshot(ctx)
		if err != nil && s.Dir.Record.Stuck == "" { // A wrong name must not look like a crash to the next run.
			err = errors.Join(err, s.Persist(ctx, func(int) {}), s.Dir.Save())
		}
	}

	if err == nil {
		err = s.startRecordingUsage()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}

	s.cluster.SetLocalCheck(s.offlineProblems)
	return s, nil
}

// resume starts the servers as the crashed process had them. After an error, the caller must call
// Close.
func (s *Store) resume(ctx context.Context) error {
	if s.Dir.Record.Public {
		s.store.SetPublic()
	}
	if s.Dir.Record.PublicRepository {
		s.repository.SetPublic()
	}
	if s.Dir.Record.Outage != "" {
		s.setOffline()
	}
	if err := s.startServers(ctx); err != nil {
		return err
	}

	mounts, err := admin.For(s.client).Mounts(ctx)
	if err == nil && len(mounts) == 0 { // The servers have formed a new cluster.
		return dfs.Errorf(dfs.NotFound, "resume", s.cfg.MountPoint,
			"its cache is gone: the FUSE mount must be recreated")
	}
	return err
}

// splitOptions separates the options of the under-store mount from those of the driver.
func splitOptions(options map[string]string) (mount, driver map[string]string) {
	mount = map[string]string{ufs.OptionServerAuth: "true"} // The servers' credentials are the user's.
	driver = map[string]string{}
	for name, value := range options {
		if slices.Contains(limitOptions, name) || slices.Contains(metadataOptions, name) {
			mount[name] = value
		} else if name != ufs.OptionServerAuth {
			driver[name] = value
		}
	}
	return mount, driver
}

// check refuses paths with which the servers would access their own FUSE mount, and tries the
// store. If the store is cached, check gives up on it sooner.
func check(
	ctx context.Context, h host.Host, cfg Config, store *drivers.UserStore, cached bool,
) (drivers.Access, error) {
	point := dfs.Path(cfg.MountPoint)
	if dir := dfs.Path(store.URI); filepath.IsAbs(store.URI) && (dir.Contains(point) || point.Contains(dir)) {
		return drivers.Access{}, dfs.Errorf(dfs.InvalidArgument, "mount", store.URI,
			"it overlaps the mount point %s: choose a mount point outside it", point)
	}
	if point.Contains(dfs.Path(cfg.CacheRoot)) {
		return drivers.Access{}, dfs.Errorf(dfs.InvalidArgument, "mount", store.URI,
			"the mount point %s would hide the cache: choose another, or another --cache-dir", point)
	}

	ctx, cancel := h.WithTimeout(ctx, checkTimeout)
	defer cancel()

	var timeout time.Duration
	if cached {
		timeout = offlineTimeout
	}

	access, err := store.Check(ctx, h, timeout)
	if access.Commit != "" {
		store.Options[ufs.OptionCommit] = access.Commit // The branch may move before the master starts.
	}

	// The live files of a dataset snapshot may all be gone.
	if access.NoPrefix && (cfg.ReadOnly || access.Public) && cfg.Snapshot.Name == "" {
		return access, dfs.Errorf(dfs.NotFound, "mount", store.URI,
			"the bucket has nothing below this prefix, and the mount would be read-only: correct the URI")
	}
	return access, err
}

// admitsOnlyCaller reports whether options close a bucket's entries to all but the mount's user.
func admitsOnlyCaller(options map[string]string) bool {
	modes, err := ufs.ParseModes(options)
	return err == nil && (modes.File|modes.Dir)&0o077 == 0 && options[ufs.OptionOwner] == ""
}

// start starts the servers for a new FUSE mount, with the store at the root of their namespace.
// After an error, the caller must call Close.
func (s *Store) start(ctx context.Context, access drivers.Access, options map[string]string) error {
	record := &s.Dir.Record
	m := admin.Mount{
		Path: s.storePath(), URI: s.store.URI, Options: options, SyncInterval: s.cfg.SyncInterval,
		ReadOnly: s.cfg.ReadOnly || access.Public || access.Commit != "",
	}

	// The master checks these too, but by then they would have emptied the cache.
	if err := ufs.CheckMetadataOptions(m.URI, options, access.POSIX, m.ReadOnly); err != nil {
		return err
	}
	if err := s.Dir.Resize(s.cfg.CapacityBytes); err != nil {
		return err
	}

	loadedWith := describeOptions(options)
	if s.repository != nil {
		loadedWith += access.Commit // An imported dataset snapshot keeps its store mounted.
	}

	if loadedWith != record.Options && s.repository == nil && s.Dir.HasState() {
		record.EarlierOptions = record.Options
	}

	if loadedWith != record.Options || access.StoreID != record.StoreID {
		if err := s.discard(ctx); err != nil {
			return err
		}
		record.Options = loadedWith
		record.StoreID = access.StoreID
	}

	// The hub grants access to a repository as a whole, so the store's check has covered a commit.
	validated := access.Stamp == record.Stamp || access.Commit != "" || !s.Dir.HasState()

	// If this start fails, the next one must validate the cache.
	record.Stamp = ""
	if access.Principal != record.Principal {
		record.Principal = ""
	}

	record.Public = access.Public
	record.POSIX = access.POSIX
	record.NoPrefix = access.NoPrefix
	record.Commit = access.Commit
	record.Outage = ""
	record.Offline = false

	err := s.startRun(ctx)
	switch {
	case err != nil:
	case s.repository != nil:
		err = s.attachWithRepository(ctx, m)
	default:
		err = s.attach(ctx, m, access.POSIX)
	}

	if err == nil && !validated {
		err = s.validate(ctx)
	}
	if err != nil {
		return err
	}

	record.Principal = access.Principal
	record.Stamp = access.Stamp
	return s.prepareForOutage(ctx)
}

// validate removes from the cache what the current credentials may not see.
func (s *Store) validate(ctx context.Context) error {
	refused, err := s.cluster.CheckAccess(ctx)
	for i := 0; i < len(refused) && err == nil; i++ {
		free := &proto.JobSpec{Kind: job.Free, Paths: []string{string(refused[i])}, Force: true}
		_, err = admin.For(s.client).RunJob(ctx, free)
	}

	if err != nil {
		return dfs.Errorf(dfs.KindOf(ufs.FinalError(err)), "revalidate the cache of", s.store.URI,
			"%v: mount again, or give another --cache-dir", err)
	}
	return nil
}

// startRun saves the record of a new FUSE mount before anything is cached or written, and starts
// the servers.
func (s *Store) startRun(ctx context.Context) error {
	record := &s.Dir.Record
	nonePending := record.Persisted
	unrestricted := !s.Dir.HoldsRestrictions()
	record.Persisted = false
	record.Unrestricted = false
	record.Stuck = ""
	if err := s.Dir.Save(); err != nil {
		return err
	}

	err := s.startServers(ctx)
	if dfs.IsKind(err, dfs.Corrupted) && nonePending {
		err = s.checkEmptying(unrestricted, "it is damaged or was partly deleted")
		if err == nil {
			err = s.startEmpty(ctx)
		}
	}
	if err != nil {
		record.Persisted = nonePending // Nothing was written.
		record.Unrestricted = unrestricted
		return errors.Join(err, s.Dir.Save())
	}
	return nil
}

// startEmpty starts the servers without the damaged state of earlier runs.
func (s *Store) startEmpty(ctx context.Context) error {
	s.cfg.Log.Warn("emptying the cache, because it is damaged or was partly deleted", "dir", s.Dir.Path)
	if err := s.Dir.RemoveState(); err != nil {
		return err
	}
	return s.startServers(ctx)
}

// discard removes the state of earlier runs, after it has uploaded the files that they left
// pending.
func (s *Store) discard(ctx context.Context) error {
	if !s.Dir.HasState() {
		return s.Dir.RemoveState()
	}

	record := &s.Dir.Record
	if !record.Persisted || (s.Dir.HoldsRestrictions() && !admitsOnlyCaller(s.cfg.Options)) {
		if err := s.settle(ctx); err != nil {
			return err
		}
	}

	why := "it was filled with other options " + record.Options
	if describeOptions(s.cfg.Options) == record.Options {
		why = "it was filled from another store with the same URI"
	}
	if err := s.checkEmptying(!s.Dir.HoldsRestrictions() && !s.replacesSharedModes(), why); err != nil {
		return err
	}
	return s.Dir.RemoveState()
}

// settle runs the servers of earlier runs, to upload their pending files and to look for private
// ones. After an error, the caller must call Close.
func (s *Store) settle(ctx context.Context) error {
	err := s.startServers(ctx)
	if dfs.IsKind(err, dfs.Corrupted) && s.Dir.Record.Persisted {
		return nil // The cache may still have private files, as its record says.
	} else if err != nil {
		return err
	}

	if !s.Dir.Record.Persisted {
		if err := s.Persist(ctx, func(int) {}); err != nil {
			return fmt.Errorf("%w; if this repeats, mount with the earlier options", err)
		}
	}

	if err := s.recordRestrictions(ctx); err != nil {
		return err
	}
	return s.stopServers()
}

// YieldDiskSpace evicts cached data until the cache's disk has the given bytes free, if it can. It
// may run concurrently with all methods but Close.
func (s *Store) YieldDiskSpace(bytes int64) { s.cluster.YieldDiskSpace(context.Background(), bytes) }

// Wait returns nil when ctx ends, or an error if the master stops for good before that. It may run
// concurrently with all methods but Close.
func (s *Store) Wait(ctx context.Context) error {
	if err := s.cluster.Wait(ctx); !dfs.IsKind(err, dfs.Corrupted) { // The master has logged it.
		return err
	}
	return dfs.Errorf(dfs.Corrupted, "serve", s.cfg.MountPoint, "its cache %s was deleted or damaged while in use: "+
		"stop the programs that write to the mount, and mount the store again", s.Dir.Path)
}

// startServers returns Corrupted if the state is damaged, or if its parts do not belong together.
func (s *Store) startServers(ctx context.Context) (err error) {
	options := map[string]map[string]string{s.store.URI: s.store.Options}
	if s.repository != nil {
		options[s.repository.URI] = s.repository.Options
	}

	s.cluster, err = node.StartPrivateCluster(ctx, s.h, node.PrivateConfig{
		Dir: s.Dir.StateDir(), CapacityBytes: s.Dir.Record.CapacityBytes, Log: s.cfg.Log,
		Drivers: drivers.Drivers{Options: options, Offline: s.offlineError, Uploader: s.uploader()},
	})
	if dfs.IsKind(err, dfs.Corrupted) || dfs.IsKind(err, dfs.Conflict) {
		s.cfg.Log.Debug("cannot open the cache", "error", err) // Its advice is for clusters.
		return dfs.Errorf(dfs.Corrupted, "use the cache", s.Dir.StateDir(), "it is damaged or was partly deleted, "+
			"and its last run may have left files that are not in the store (new empty ones, or those written with "+
			"ASYNC_THROUGH): move that directory away to mount without them, or set FOREBAY_LOG_LEVEL=debug to see "+
			"the damage")
	} else if err != nil {
		return err
	}

	if s.offlineError() != nil { // A miss would fail.
		if err := s.cluster.AwaitCache(); err != nil {
			return err
		}
	}

	s.client, err = client.New(client.Config{
		Masters: s.cluster.Masters(), Identity: client.CurrentUser(), Name: "forebay mount",
	})
	return err
}

// stopServers stops whatever startServers has started.
func (s *Store) stopServers() (err error) {
	if s.client != nil {
		_ = s.client.Close() // This client writes no files.
	}
	if s.cluster != nil {
		err = s.cluster.Close()
	}

	s.client = nil
	s.cluster = nil
	return err
}

// describeOptions returns the value of cachedir.Record.Options, which is not empty.
func describeOptions(options map[string]string) string {
	var settings []string
	for _, name := range metadataOptions {
		if value, set := options[name]; set {
			settings = append(settings, name+"="+value)
		}
	}
	return fmt.Sprint(settings)
}

// attach adds the under-store mount m, or gives its settings to the one that is there. posix
// says whether its store has modes.
func (s *Store) attach(ctx context.Context, m admin.Mount, posix bool) error {
	if !posix && !ufs.HasModes(m.Options) { // The store is not private, because AllowOther decides who may use it.
		m.Options = maps.Clone(m.Options)
		m.Options[ufs.OptionFileMode] = "644"
	}

	a := admin.For(s.client)
	mounts, err := a.Mounts(ctx)
	if err != nil {
		return err
	}

	i := slices.IndexFunc(mounts, func(old admin.Mount) bool { return old.Path == m.Path })
	if i < 0 {
		return a.Mount(ctx, m)
	}
	if mounts[i].Options[ufs.OptionCommit] != s.store.Options[ufs.OptionCommit] && m.Path.IsRoot() {
		return s.replaceCommit(ctx, m)
	}

	if m.ReadOnly {
		// Files that an earlier run left pending could not be uploaded afterwards.
		stuck, err := s.awaitUploads(ctx, nil, func(int) {})
		if err != nil {
			return err
		}

		if stuck.files > 0 {
			m.ReadOnly = false // The uploads go on. The kernel still refuses all changes.
			s.Dir.Record.Stuck = fmt.Sprintf("%d file(s) of an earlier run are only in %s, and this mount shows them "+
				"instead of the store's; %s failed with: %s; to reach this mount with 'forebay fs', add -m %s",
				stuck.files, s.Dir.Path, stuck.example.Path, stuck.example.Reason, s.cfg.MountPoint)
		}
	}
	return a.UpdateMount(ctx, m.Path, updateTo(m, mounts[i]))
}

// replaceCommit mounts m in the place of another commit of its repository. The cached data stays,
// and serves the files that have not changed.
func (s *Store) replaceCommit(ctx context.Context, m admin.Mount) error {
	var names []string
	for entry, err := range s.client.List(ctx, string(m.Path), client.WithoutSync()) {
		if err != nil {
			return err
		}
		names = append(names, string(entry.Path))
	}

	// The root can be unmounted only while it is empty.
	forget := client.RemoveOptions{Recursive: true, CacheOnly: true, DiscardSettings: true}
	for _, name := range names {
		if err := s.client.Remove(ctx, name, forget); err != nil {
			return err
		}
	}

	a := admin.For(s.client)
	if err := a.Unmount(ctx, m.Path); err != nil {
		return err
	}
	return a.Mount(ctx, m)
}

// updateTo returns the update that gives the under-store mount old the settings of m.
func updateTo(m, old admin.Mount) admin.MountUpdate {
	u := admin.MountUpdate{SetOptions: maps.Clone(m.Options), SyncInterval: &m.SyncInterval, ReadOnly: &m.ReadOnly}
	for _, name := range limitOptions {
		if old.Options[name] != "" && m.Options[name] == "" {
			u.UnsetOptions = append(u.UnsetOptions, name)
		}
	}
	return u
}

// startRecordingUsage saves the master's address and the cache's usage, and keeps the usage up to
// date until s.stopRecording is called. The same task ends the offline state.
func (s *Store) startRecordingUsage() error {
	s.Dir.Record.Master = s.cluster.Masters()[0]
	s.Dir.Record.UsedBytes = s.cluster.CachedBytes()

	// Applications are waiting for a mount that resumes, and can do without the record.
	saved := s.Dir.Save()
	if saved != nil && !(s.cfg.Resuming && dfs.IsKind(saved, dfs.NoSpace)) {
		return saved
	}

	ctx, cancel := s.h.WithCancel(context.Background())
	done := s.h.NewEvent()
	s.stopRecording = func() {
		cancel()
		_ = done.Wait(context.Background())
	}

	dir := *s.Dir // The caller keeps reading the original.
	s.h.Go("record-cache-usage", func() {
		defer done.Set()
		for s.h.Sleep(ctx, usageInterval) == nil {
			old := dir.Record
			dir.Record.UsedBytes = s.cluster.CachedBytes()
			if dir.Record.Outage != "" && s.reconnect(ctx) == nil {
				dir.Record.Outage = ""
			}

			if dir.Record != old || saved != nil {
				saved = dir.Save() // An old value only makes the choice of a capacity less exact.
			}
		}
	})
	return nil
}

// Close stops the servers and releases the cache directory. Files that are still pending stay
// there, and the next Start uploads them.
func (s *Store) Close() error {
	defer s.Dir.Release()
	if s.stopRecording != nil {
		s.stopRecording()
		s.Dir.Record.UsedBytes = s.cluster.CachedBytes()

		ctx, cancel := s.h.WithTimeout(context.Background(), restrictionsTimeout)
		defer cancel()
		_ = s.recordRestrictions(ctx) // The search is repeated before other options empty the cache.

		_ = s.Dir.Save() // With the old record, the next run assumes a crash, which is harmless.
	}
	return s.stopServers()
}
