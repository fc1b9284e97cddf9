package cluster

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/forebay/forebay/fuse/detached"
	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/rpc"
)

const (
	stagingDir    = "staging"
	recoveryBytes = 1 << 20
	// maxRestartDelay bounds the time that a supervisor takes to start another daemon.
	maxRestartDelay = 200 * time.Millisecond
	// An unstable daemon crashes during one request in crashOdds, and just before replying to
	// another one.
	crashOdds = 100
)

// FUSEConfig describes a FUSE mount.
type FUSEConfig struct {
	Root         dfs.Path
	Dataset      bool // use the dataset profile
	Passthrough  bool
	Leases       bool // the kernel caches metadata under cache leases
	StagingBytes int64
	WriteType    dfs.WriteType
	// Violated is called when the daemon breaks a rule of the FUSE protocol.
	Violated func(format string, args ...any)
}

// FUSEMount runs the production file system of a FUSE mount under a model of the kernel. It also
// acts as the supervisor: it keeps the recovery state and the backing files, and restarts the
// daemon after a crash.
type FUSEMount struct {
	Kernel *kernel.Kernel
	Daemon *world.Node
	Starts int // the number of daemons so far
	// Unstable, while it is positive, makes the daemon crash during some requests. A crash at a
	// fixed time would rarely hit one.
	Unstable int

	c        *Cluster
	cfg      FUSEConfig
	rng      *rand.Rand // for crashes
	cached   *rand.Rand // decides which files have a backing file
	recovery []byte
}

// MountFUSE adds a machine with a FUSE mount. System calls block until its daemon has started.
func (c *Cluster) MountFUSE(name string, machine world.NodeConfig, cfg FUSEConfig) *FUSEMount {
	m := &FUSEMount{
		Kernel: kernel.New(c.World.NewNode(name+"-kernel", machine)), Daemon: c.World.NewNode(name, machine),
		c: c, cfg: cfg, rng: c.World.Stream("supervisor of " + name), recovery: make([]byte, recoveryBytes),
		cached: c.World.Stream("backing files of " + name),
	}
	m.Kernel.Violated = cfg.Violated
	m.Kernel.Dispatched = m.crashDuringRequest
	m.Kernel.Handled = m.crashBeforeReply
	m.start()
	return m
}

func (m *FUSEMount) start() {
	m.Starts++
	m.Daemon.Go("start", func() { m.c.mustStart(m.Daemon.Name(), m.startDaemon()) })
}

func (m *FUSEMount) startDaemon() error {
	c, err := m.c.ClientOn(m.Daemon, func(cfg *hostclient.Config) {
		cfg.MetadataCache = true
		cfg.Coalescer.Linger = rpc.DefaultLinger
		cfg.WriteType = m.cfg.WriteType
	})
	if err != nil {
		return err
	}

	cfg := detached.Config{
		Host: m.Daemon, Client: c, Kernel: notifier{m}, Log: m.c.log(m.Daemon), Root: m.cfg.Root,
		Dataset: m.cfg.Dataset, StagingDir: stagingDir, StagingBytes: m.cfg.StagingBytes, Recovery: m.recovery,
		Leases: m.cfg.Leases,
	}
	if m.cfg.Passthrough {
		cfg.BackingFiles = &backingFiles{m: m, client: c, unclaimed: m.Kernel.Backings()}
	}

	fs, err := detached.Start(context.Background(), cfg)
	if err == nil {
		m.Kernel.Attach(m.Daemon, fs)
	}
	return err
}

// StagedFiles returns the contents of the files in the staging directory, by name. It takes no
// simulated time.
func (m *FUSEMount) StagedFiles() map[string][]byte {
	disk := m.Daemon.CloneDisk()
	files := map[string][]byte{}
	names, _ := disk.List(stagingDir) // The daemon may not have created it.
	for _, name := range names {
		if f, err := disk.Open(disk.PathJoin(stagingDir, name)); err == nil {
			files[name], _ = io.ReadAll(f) // A copy of a disk has no faults.
			_ = f.Close()
		}
	}
	return files
}

// Crash kills the daemon, unless it is already dead, and soon starts another one. Like Node.Crash,
// it must not be called from a simulated goroutine.
//
// The killed goroutines run their deferred calls, which a real crash would skip. Those calls are
// kept from changing anything that outlives the daemon.
func (m *FUSEMount) Crash() {
	if !m.Daemon.Alive() {
		return
	}

	recovery := slices.Clone(m.recovery)
	m.Kernel.Detach()
	m.Daemon.Kill()
	copy(m.recovery, recovery)

	m.c.World.Sched.After(time.Duration(m.rng.Int64N(int64(maxRestartDelay))), func() {
		m.Daemon.Restart()
		m.start()
	})
}

func (m *FUSEMount) crashDuringRequest() {
	if m.Unstable > 0 && m.rng.IntN(crashOdds) == 0 {
		// Requests take from microseconds to hundreds of milliseconds.
		limit := 100 * time.Microsecond << m.rng.IntN(12)
		m.c.World.Sched.After(time.Duration(m.rng.Int64N(int64(limit))), m.Crash)
	}
}

func (m *FUSEMount) crashBeforeReply() {
	if m.Unstable > 0 && m.rng.IntN(crashOdds) == 0 {
		m.c.World.Sched.After(0, m.Crash)
		_ = m.Daemon.NewEvent().Wait(context.Background()) // The crash ends this goroutine.
	}
}

// notifier passes on the notifications of a daemon that is alive.
type notifier struct{ m *FUSEMount }

func (n notifier) InvalidateAttributes(node uint64) {
	if n.m.Daemon.Alive() {
		n.m.Kernel.InvalidateAttributes(node)
	}
}

func (n notifier) InvalidatePages(node uint64, offset int64) {
	if n.m.Daemon.Alive() {
		n.m.Kernel.InvalidatePages(node, offset)
	}
}

func (n notifier) ExtendLength(node uint64, length int64) {
	if n.m.Daemon.Alive() {
		n.m.Kernel.ExtendLength(node, length)
	}
}

func (n notifier) DropEntry(parent uint64, name string) {
	if n.m.Daemon.Alive() {
		n.m.Kernel.DropEntry(parent, name)
	}
}

func (n notifier) ExpireEntry(parent uint64, name string) {
	if n.m.Daemon.Alive() {
		n.m.Kernel.ExpireEntry(parent, name)
	}
}

// backingFiles implements detached.BackingFiles for one daemon. No simulated worker shares a disk
// with a FUSE mount, so a backing file is a copy that is read through the client.
type backingFiles struct {
	m         *FUSEMount
	client    *client.Client
	unclaimed []*kernel.Backing // registered by an earlier daemon
}

// Acquire fails at random, as it would for a file that the local worker has not cached.
func (b *backingFiles) Acquire(s *dfs.FileStatus) detached.BackingFile {
	if s.Length == 0 || s.Persist != dfs.Persisted || b.m.cached.IntN(3) == 0 {
		return nil
	}

	ctx := context.Background()
	f, err := b.client.OpenStatus(ctx, s, client.WithThisVersion())
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()

	data := make([]byte, s.Length)
	if n, _ := f.ReadRange(ctx, data, 0); n < len(data) {
		return nil
	}
	return backingFile{b.m.Kernel.Register(data), b.m.Daemon}
}

func (b *backingFiles) Reattach(id int32, _ string) detached.BackingFile {
	hasID := func(f *kernel.Backing) bool { return f.ID() == id }
	b.unclaimed = slices.DeleteFunc(b.unclaimed, hasID)

	registered := b.m.Kernel.Backings()
	if i := slices.IndexFunc(registered, hasID); i >= 0 {
		return backingFile{registered[i], b.m.Daemon}
	}
	return nil
}

func (b *backingFiles) ReleaseUnclaimed() {
	for _, f := range b.unclaimed {
		f.Release()
	}
	b.unclaimed = nil
}

func (*backingFiles) ReadOptions(*dfs.FileStatus) []client.ReadOption { return nil }

// backingFile implements detached.BackingFile. It ignores the changes of a dead daemon.
type backingFile struct {
	*kernel.Backing
	daemon *world.Node
}

func (backingFile) Holder() string { return "" }

func (f backingFile) WriteAt(p []byte, offset int64) (int, error) {
	if !f.daemon.Alive() {
		return len(p), nil
	}
	return f.Backing.WriteAt(p, offset)
}

func (f backingFile) Truncate(length int64) error {
	if !f.daemon.Alive() {
		return nil
	}
	return f.Backing.Truncate(length)
}

func (f backingFile) Release() {
	if f.daemon.Alive() {
		f.Backing.Release()
	}
}
