package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
)

// Kind is a kind of system. Its value is its name on the command line.
type Kind string

// The kinds of systems. All but Local, Simulated and External use the embedded store.
const (
	Direct    Kind = "direct"       // S3 requests, without a cache
	Forebay   Kind = "forebay"      // a cluster, through the Go client
	FUSE      Kind = "forebay-fuse" // a cluster, through a FUSE mount
	Local     Kind = "local"        // a copy of the data set on the local disk
	Rclone    Kind = "rclone"       // rclone mount
	S3FS      Kind = "s3fs"
	Simulated Kind = "sim"      // a cluster and a store in the simulator
	External  Kind = "external" // the user's own cluster, directory or bucket
)

// embedded lists the kinds that need no location, and their names in tables and figures.
var embedded = []System{
	{Kind: Direct, Name: "S3 direct"}, {Kind: Forebay, Name: "Forebay client"}, {Kind: FUSE, Name: "Forebay FUSE"},
	{Kind: Local, Name: "local disk"}, {Kind: Rclone, Name: "rclone"}, {Kind: S3FS, Name: "s3fs"},
	{Kind: Simulated, Name: "Forebay, simulated"},
}

// System describes a system to measure. Zero values select the defaults.
type System struct {
	Name string
	Kind Kind
	// CacheBytes is the total capacity of the cache. By default the whole workload fits.
	CacheBytes  int64
	RcloneFlags []string // more flags for rclone mount

	// The remaining fields apply only to Forebay.
	Masters, Workers int // one of each by default
	Eviction         string
	WriteType        dfs.WriteType
	NoShortCircuit   bool // read over gRPC, as a client on another machine does
	NoPrefetch       bool // see client.Config.DisablePrefetch
	Metrics          bool // see testcluster.Config.Metrics; masters and workers also serve profiles
	TLS              bool // see testcluster.Config.TLS
	// Machine, if not nil, makes all nodes of a Simulated system share one machine with these
	// costs, as the processes of an embedded cluster do.
	Machine *model.Model

	location *location // for External
}

// Of returns the embedded system of a kind, with default settings.
func Of(kind Kind) System {
	return embedded[slices.IndexFunc(embedded, func(s System) bool { return s.Kind == kind })]
}

// Kinds returns the names of the embedded systems on the command line.
func Kinds() (names []string) {
	for _, s := range embedded {
		names = append(names, string(s.Kind))
	}
	return names
}

// Parse parses [NAME=]TARGET, where TARGET is an embedded kind or a location (see parseLocation).
func Parse(spec string) (s System, err error) {
	if _, address, _ := strings.Cut(spec, "://"); strings.Contains(address, "@") {
		// The spec is not repeated, because it seems to hold a password.
		return s, errors.New("a target must not hold credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}

	name, where, named := strings.Cut(spec, "=")
	if !named || strings.ContainsAny(name, "/:") {
		name, where = "", spec
	}

	if slices.Contains(Kinds(), where) {
		s = Of(Kind(where))
	} else {
		s.location, err = parseLocation(where)
		if err != nil {
			return s, err
		}
		s.Kind, s.Name = External, s.location.name
	}

	s.Name = cmp.Or(name, s.Name)
	return s, nil
}

// cacheBytes returns the capacity of the system's cache. The default is more than twice the
// workload's size, so that nothing is evicted.
func (s System) cacheBytes(w *workloads.Workload) int64 {
	if s.CacheBytes > 0 || w == nil {
		return cmp.Or(s.CacheBytes, 8<<30)
	}
	files, bytes, written := w.Size()
	return 1<<30 + 2*(bytes+written+int64(files)*(4<<10))
}

// Available returns the reason why this machine cannot run a system, or nil.
func (b *Testbed) Available(s System) error {
	if s.Kind == Rclone || s.Kind == S3FS {
		if _, err := b.Find(string(s.Kind)); err != nil {
			return err
		}
	}

	if s.Kind != FUSE && s.Kind != Rclone && s.Kind != S3FS {
		return nil
	}

	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("FUSE is not available: %w", err)
	}

	_ = f.Close()
	if _, err := exec.LookPath("fusermount3"); err != nil && (os.Geteuid() != 0 || s.Kind == Rclone) {
		return errors.New("fusermount3 is not installed: install the package fuse3")
	}
	return nil
}

// Find returns the path of a peer's program, which is next to the forebay binary or in PATH.
func (b *Testbed) Find(program string) (string, error) {
	for _, name := range []string{filepath.Join(filepath.Dir(b.cfg.Binary), program), program} {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not installed: run 'make peers'", program)
}

// Instance is a running system.
type Instance struct {
	Target    workloads.Target
	Processes harness.Processes
	Path      string               // the directory with the data set, if the system has one
	Cluster   *testcluster.Cluster // nil unless the system is an embedded cluster
	Client    *client.Client       // a client of Cluster

	usesStore bool
	stops     []func() error
}

// Close stops the system and removes its data.
func (in *Instance) Close() (err error) {
	for _, stop := range slices.Backward(in.stops) {
		err = errors.Join(err, stop())
	}
	in.stops = nil
	return err
}

// watchServers calls fail if a process of an embedded cluster exits before ctx ends. The client
// would otherwise retry for minutes.
func (in *Instance) watchServers(ctx context.Context, fail func(error)) {
	for in.Cluster != nil && host.NewReal().Sleep(ctx, 500*time.Millisecond) == nil {
		for _, n := range in.Cluster.Nodes("") {
			if !n.Running() {
				fail(fmt.Errorf("the %s %s exited unexpectedly; its log:\n%s", n.Role, n.Name, n.Log(20)))
				if mounts := in.Cluster.Nodes("mount"); len(mounts) > 0 {
					mounts[0].Kill() // ends the system calls that are waiting for the cluster
				}
				return
			}
		}
	}
}

// DataPath is the path at which an embedded cluster mounts the bucket.
const DataPath = "/" + Bucket

// startTimeout limits the time that a system may take to start.
const startTimeout = time.Minute

// Start starts a system with empty caches that holds the data set of w. If w is nil, the system
// sees whatever the bucket holds. The caller must close the instance.
func (b *Testbed) Start(ctx context.Context, s System, w *workloads.Workload) (_ *Instance, err error) {
	in := &Instance{Processes: harness.Processes{}, usesStore: s.Kind != Local && s.Kind != External}
	defer func() {
		if err != nil {
			err = errors.Join(err, in.Close())
		}
	}()

	if in.usesStore {
		if _, err = b.Store(ctx); err == nil && w != nil {
			err = b.FillBucket(ctx, w)
		}
		if err != nil {
			return nil, err
		}
	}

	debug.FreeOSMemory() // The memory of an earlier trial must not count toward this one.
	dir, err := b.TempDir(string(s.Kind))
	if err != nil {
		return nil, err
	}

	in.stops = append(in.stops, func() error { return errors.Join(os.RemoveAll(dir), syncDisk(b.dir)) })
	switch s.Kind {
	case Direct:
		in.Target, err = b.Direct()
	case Forebay, FUSE:
		err = b.startCluster(ctx, in, s, w, dir)
	case Rclone, S3FS:
		err = b.startPeer(ctx, in, s, w, dir)
	case Local:
		in.Target, in.Path = target.Dir{Path: dir}, dir
		if w != nil {
			err = w.Populate(ctx, host.NewReal(), target.Dir{Path: dir, Uncached: true}, b.showProgress(s.Name))
		}
	case External:
		err = s.location.start(ctx, in, w, s.WriteType, b.showProgress(s.Name))
	default:
		err = fmt.Errorf("a system of kind %q cannot be started", s.Kind)
	}
	return in, err
}

// startCluster starts an embedded cluster in dir that has the bucket as an under store.
func (b *Testbed) startCluster(ctx context.Context, in *Instance, s System, w *workloads.Workload, dir string) error {
	b.result.RecordForebay(ctx, b.cfg.Binary)
	workers := max(s.Workers, 1)
	cfg := testcluster.Config{
		Binary: b.cfg.Binary, Dir: dir, Masters: max(s.Masters, 1), Workers: workers,
		Capacity: fmt.Sprintf("%dB", s.cacheBytes(w)/int64(workers)), RootURI: filepath.Join(dir, "root"),
		Metrics: s.Metrics, TLS: s.TLS,
		Env: []string{"FOREBAY_CLIENT_WRITETYPE=" + s.WriteType.String(),
			fmt.Sprint("FOREBAY_CLIENT_LOCAL=", !s.NoShortCircuit),
			fmt.Sprint("FOREBAY_CLIENT_PREFETCH=", !s.NoPrefetch)},
	}

	if s.Metrics {
		cfg.Env = append(cfg.Env, "FOREBAY_MASTER_HTTP_PROFILES=true", "FOREBAY_WORKER_HTTP_PROFILES=true")
	}
	if s.TLS {
		cfg.Env = append(cfg.Env, "FOREBAY_SECURITY_MOUNTS=s3://,"+b.endpoint+","+dir)
	}
	if s.Eviction != "" {
		cfg.Env = append(cfg.Env, "FOREBAY_WORKER_EVICTION="+s.Eviction)
	}

	err := os.Mkdir(cfg.RootURI, 0o755)
	if err == nil {
		in.Cluster, err = testcluster.Start(cfg)
	}
	if err != nil {
		return err
	}

	in.stops = append(in.stops, in.Cluster.Close)
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	if err := in.Cluster.Ready(ctx); err != nil {
		return err
	}

	in.Client, err = in.Cluster.Client(func(c *hostclient.Config) {
		// A FUSE mount acts as the current user, so that user must own what the client creates.
		c.Identity = client.CurrentUser()
		c.DisableShortCircuit = s.NoShortCircuit
		c.Timeout = 5 * time.Minute
		c.DisablePrefetch = s.NoPrefetch
	})
	if err != nil {
		return err
	}

	in.stops = append(in.stops, in.Client.Close)
	if err := b.MountBucket(ctx, in, Bucket); err != nil {
		return err
	}

	in.Target = target.Forebay{Client: in.Client, Root: DataPath, WriteType: s.WriteType}
	if s.Kind == FUSE {
		mount, err := in.Cluster.Mount(ctx, "fuse")
		if err != nil {
			return err
		}
		in.stops = append(in.stops, func() error { mount.Unmount(); return nil })
		in.Path = mount.Point() + DataPath
		in.Target = target.Dir{Path: in.Path}
	}

	in.Processes = harness.ProcessesOf(in.Cluster)
	return nil
}

// MountBucket mounts a bucket of the embedded store at /BUCKET in an embedded cluster.
func (b *Testbed) MountBucket(ctx context.Context, in *Instance, bucket string) error {
	return admin.For(in.Client).Mount(ctx, admin.Mount{
		Path: dfs.Root.Join(bucket), URI: "s3://" + bucket, SyncInterval: dfs.SyncAuto, Options: b.MountOptions(),
	})
}
