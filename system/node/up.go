package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// UpConfig configures a cluster that runs in this process. Masters, Workers, Port and Capacity
// default to their values at the previous start in Dir.
type UpConfig struct {
	Dir      string // state directory; created if missing
	Masters  int    // 1, 3 or 5; initially 1
	Workers  int    // initially 1
	Port     int    // first of the cluster's ports; initially DefaultPort
	Capacity string // cache size of each worker; initially 4GiB
	Out      io.Writer
	Log      *slog.Logger

	// NoPacking sets worker.pack.threshold to 0, so that tests can use small files for passthrough.
	NoPacking bool
	// Exported sets security.exported, so that tests can share their private temporary directories.
	Exported []string
}

// Ports and limits of an embedded cluster. Ports other than DefaultPort are offsets from the first
// port.
const (
	DefaultPort         = 19998
	portsPerMaster      = 2  // one port for RPCs and one for the journal
	gatewayPort         = 10 // S3, followed by REST and WebHDFS, and by the metrics
	workerPort          = 20
	httpMasterPort      = 40
	httpWorkerPort      = 60
	maxUpWorkers        = 20
	upReadyTimeout      = 60 * time.Second
	upReadyInterval     = 20 * time.Millisecond
	failurePollInterval = 500 * time.Millisecond
)

// layout is the shape of an embedded cluster. It is saved as cluster.json for the next start.
type layout struct {
	Masters  int    `json:"masters"`
	Workers  int    `json:"workers"`
	Port     int    `json:"port"`
	Capacity string `json:"capacity"`
}

// Cluster is a running embedded cluster. Its masters and workers listen on loopback ports, so any
// client can use it. Its methods are safe for concurrent use.
type Cluster struct {
	Dir     string
	h       host.Host
	layout  layout // zero for a private cluster
	masters []*Master
	workers []*Worker
	gateway *Gateway // nil unless Up has started it

	noPacking bool
	exported  []string
}

// Up runs an embedded cluster until ctx is canceled, and prints usage hints to cfg.Out, which must
// not be nil. Cancellation is not an error, even before the cluster is ready. Shutdown takes at
// most stopTimeout. Up returns early if Cluster.Wait does.
func Up(ctx context.Context, h host.Host, cfg UpConfig) error {
	c, err := StartCluster(h, cfg)
	if err != nil {
		return err
	}

	err = c.Ready(ctx)
	var gateway string
	if err == nil {
		gateway, err = c.startGateway(ctx, cfg.Log)
	}

	if err == nil {
		c.printUsage(cfg.Out, gateway)
		if failure := c.Wait(ctx); failure != nil {
			_ = c.Close() // Its errors have the same cause.
			return failure
		}
		fmt.Fprintln(cfg.Out, "stopping; run the same command to keep using the data")
	}

	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return errors.Join(err, c.Close())
}

// StartCluster starts masters and workers in this process, with their state in cfg.Dir. It returns
// once there is a leader; call Ready to wait for the workers. On error it stops everything that it
// started.
//
// It returns InvalidArgument if the configuration is invalid or conflicts with cfg.Dir, and
// Corrupted if the saved layout is unreadable. It returns Unavailable if the directory is not
// writable, a port is in use or no leader is elected, and PermissionDenied if another user controls
// the directory.
func StartCluster(h host.Host, cfg UpConfig) (*Cluster, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}

	dir, err := filepath.Abs(cfg.Dir)
	if err != nil {
		return nil, err
	}

	if err := format.Check(disk.Of(h), dir); err != nil {
		return nil, err
	}

	l, err := resolveLayout(dir, cfg)
	if err != nil {
		return nil, err
	}

	c := &Cluster{Dir: dir, h: h, layout: l, noPacking: cfg.NoPacking, exported: cfg.Exported}
	if err := c.start(cfg.Log); err != nil {
		return nil, errors.Join(err, c.Close())
	}

	format.Mark(disk.Of(h), dir)
	return c, nil
}

// resolveLayout merges cfg, the saved layout and the defaults, in that order of precedence, and
// saves the result. The number of masters cannot change, because the membership is recorded in the
// journal. The number of workers can be reduced, but data held only by the omitted workers is
// unavailable until they run again.
func resolveLayout(dir string, cfg UpConfig) (layout, error) {
	if err := trust.MakeDir(dir, 0o755, "under"); err != nil {
		return layout{}, dirError(err, "start cluster", dir, "--dir")
	}
	if err := os.MkdirAll(filepath.Join(dir, "under"), 0o755); err != nil {
		return layout{}, dirError(err, "start cluster", dir, "--dir")
	}

	l := layout{Masters: 1, Workers: 1, Port: DefaultPort, Capacity: "4GiB"}
	path := filepath.Join(dir, "cluster.json")
	saved, err := os.ReadFile(path)
	existed := err == nil
	if existed {
		if err := json.Unmarshal(saved, &l); err != nil {
			return l, dfs.Errorf(dfs.Corrupted, "read the cluster's layout", path,
				"%v: restore the file, or pass an empty directory to --dir", err)
		}
	}

	if existed && cfg.Masters != 0 && cfg.Masters != l.Masters {
		return l, dfs.Errorf(dfs.InvalidArgument, "start cluster", dir,
			"the cluster has %d masters, not %d: change the membership with 'forebay admin journal quorum', or use "+
				"an empty --dir", l.Masters, cfg.Masters)
	}

	override(&l.Masters, cfg.Masters)
	override(&l.Workers, cfg.Workers)
	override(&l.Port, cfg.Port)
	override(&l.Capacity, cfg.Capacity)
	if err := l.check(); err != nil {
		return l, err
	}
	return l, l.save(path, saved)
}

// save replaces the layout file atomically, unless its content is unchanged.
func (l layout) save(path string, before []byte) error {
	text, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}

	text = append(text, '\n')
	if bytes.Equal(text, before) {
		return nil
	}

	temp := path + ".new"
	if err := os.WriteFile(temp, text, 0o644); err != nil {
		return dfs.Errorf(dfs.Unavailable, "save the cluster's layout", path,
			"%v: free some space, or use another --dir", err)
	}
	return os.Rename(temp, path)
}

// override sets *to to from unless from is zero.
func override[T comparable](to *T, from T) {
	var zero T
	if from != zero {
		*to = from
	}
}

// check validates the layout. An even number of masters is rejected because it tolerates no more
// failures than one master fewer.
func (l layout) check() error {
	if l.Masters != 1 && l.Masters != 3 && l.Masters != 5 {
		return dfs.Errorf(dfs.InvalidArgument, "start cluster", "", "%d masters: want 1, 3 or 5", l.Masters)
	}
	if most := 65535 - httpWorkerPort - maxUpWorkers; l.Port < 1 || l.Port > most {
		return dfs.Errorf(dfs.InvalidArgument, "start cluster", "",
			"port %d: want 1 to %d, because the cluster also uses the following ports", l.Port, most)
	}
	if l.Workers < 1 || l.Workers > maxUpWorkers {
		return dfs.Errorf(dfs.InvalidArgument, "start cluster", "", "%d workers: want 1 to %d in one process",
			l.Workers, maxUpWorkers)
	}
	if _, err := config.ParseSize(l.Capacity); err != nil {
		return err
	}
	return nil
}

// address returns the loopback address at the given offset from the first port.
func (l layout) address(offset int) string { return fmt.Sprintf("127.0.0.1:%d", l.Port+offset) }

// masterAddresses returns the masters' RPC addresses.
func (l layout) masterAddresses() []string {
	var out []string
	for i := range l.Masters {
		out = append(out, l.address(portsPerMaster*i))
	}
	return out
}

// start starts all masters, waits for a leader, and then starts the workers. On error, the caller
// must call Stop.
func (c *Cluster) start(log *slog.Logger) error {
	if err := pki.CreateSecretsKey(filepath.Join(c.Dir, pki.SecretsKeyFile)); err != nil {
		return dfs.Errorf(dfs.Unavailable, "start cluster", c.Dir, "%v: pass a writable directory to --dir", err)
	}

	for i := range c.layout.Masters {
		m, err := StartMaster(c.h, c.masterConfig(i), log.With("node", fmt.Sprintf("m%d", i+1)), drivers.Drivers{})
		if err != nil {
			return err
		}
		c.masters = append(c.masters, m)
	}

	if err := c.awaitLeader(); err != nil {
		return err
	}

	for i := range c.layout.Workers {
		cfg, err := c.workerConfig(i)
		if err != nil {
			return err
		}
		w, err := StartWorker(c.h, cfg, log.With("node", fmt.Sprintf("w%d", i+1)), drivers.Drivers{})
		if err != nil {
			return err
		}
		c.workers = append(c.workers, w)
	}
	return nil
}

// awaitLeader waits up to upReadyTimeout for a master to serve as leader.
func (c *Cluster) awaitLeader() error {
	ctx, cancel := c.h.WithTimeout(context.Background(), upReadyTimeout)
	defer cancel()

	for {
		for _, m := range c.masters {
			if m.Serving() {
				return nil
			}
		}
		if err := c.h.Sleep(ctx, upReadyInterval); err != nil {
			return dfs.Errorf(dfs.Unavailable, "start cluster", c.Dir,
				"no leader was elected within %v: see the log above", upReadyTimeout)
		}
	}
}

// config returns the configuration that all servers share.
func (c *Cluster) config() *config.Config {
	cfg := config.Default()
	fitMemory(cfg, privateCacheShare)
	cfg.Security.Secrets, cfg.Security.Audit = filepath.Join(c.Dir, pki.SecretsKeyFile), filepath.Join(c.Dir, "audit")
	cfg.Security.Exported = c.exported
	return cfg
}

// masterConfig returns the configuration of master i.
func (c *Cluster) masterConfig(i int) *config.Config {
	cfg := c.config()
	m := &cfg.Master
	dir := filepath.Join(c.Dir, fmt.Sprintf("m%d", i+1))
	m.ID = fmt.Sprintf("m%d", i+1)
	m.Address, m.Journal.Address = c.layout.address(portsPerMaster*i), c.layout.address(portsPerMaster*i+1)
	m.HTTP.Address = c.layout.address(httpMasterPort + i)
	m.Journal.Dir, m.Metadata.Dir = filepath.Join(dir, "journal"), filepath.Join(dir, "metadata")
	m.Root.URI = filepath.Join(c.Dir, "under")

	for j := range c.layout.Masters {
		m.Peers = append(m.Peers,
			fmt.Sprintf("m%d=%s/%s", j+1, c.layout.address(portsPerMaster*j+1), c.layout.address(portsPerMaster*j)))
	}
	return cfg
}

// workerConfig returns the configuration of worker i.
func (c *Cluster) workerConfig(i int) (*config.Config, error) {
	cfg := c.config()
	w := &cfg.Worker
	capacity, err := config.ParseSize(c.layout.Capacity)
	if err != nil {
		return nil, err
	}

	w.Dir = filepath.Join(c.Dir, fmt.Sprintf("w%d", i+1))
	w.Address, w.HTTP.Address = c.layout.address(workerPort+i), c.layout.address(httpWorkerPort+i)
	w.Masters = c.layout.masterAddresses()
	w.Tiers = []config.Tier{{Name: "SSD", Dir: filepath.Join(w.Dir, "ssd"), Capacity: capacity}}
	if c.noPacking {
		w.Pack.Threshold = 0
	}
	return cfg, nil
}

// Masters returns the masters' addresses, for clients.
func (c *Cluster) Masters() []string {
	if addresses := c.layout.masterAddresses(); len(addresses) > 0 {
		return addresses // These are known even while a master is stopped.
	}

	var addresses []string
	for _, m := range c.masters {
		addresses = append(addresses, m.Address())
	}
	return addresses
}

// CachedBytes returns the bytes in use on the tiers of all workers.
func (c *Cluster) CachedBytes() (bytes int64) {
	for _, w := range c.workers {
		for _, tier := range w.worker.Store().Tiers() {
			bytes += tier.UsedBytes
		}
	}
	return bytes
}

// YieldDiskSpace has the workers evict until their disks have the given bytes free, if they can.
func (c *Cluster) YieldDiskSpace(ctx context.Context, bytes int64) {
	for _, w := range c.workers {
		w.worker.Store().Yield(ctx, bytes)
	}
}

// UnevictableBytes returns the space that pinned and unpersisted files use on all workers.
func (c *Cluster) UnevictableBytes() (bytes int64) {
	for _, w := range c.workers {
		for _, tierBytes := range w.worker.Store().UnevictableBytes() {
			bytes += tierBytes
		}
	}
	return bytes
}

// Monitors returns the monitors of the first master and the first worker.
func (c *Cluster) Monitors() (master, worker *Monitor) {
	return c.masters[0].monitor, c.workers[0].monitor
}

// Ready waits up to upReadyTimeout until there is a leader with which every worker has registered.
// It may be called again after a timeout. It returns Conflict if the leader rejects a worker.
func (c *Cluster) Ready(ctx context.Context) error {
	ctx, cancel := c.h.WithTimeout(ctx, upReadyTimeout)
	defer cancel()

	for !c.isReady() {
		for _, w := range c.workers {
			if err := w.worker.Rejection(); err != nil {
				return dfs.Errorf(dfs.Conflict, "start cluster", c.Dir, "%s", dfs.DetailOf(err))
			}
		}
		if err := c.h.Sleep(ctx, upReadyInterval); err != nil {
			return fmt.Errorf("the cluster did not become ready: %w; see the log above", err)
		}
	}
	return nil
}

// Wait returns nil when ctx ends. If a majority of the masters stops for good before that, as when
// their directories are deleted, it returns the error of one of them.
func (c *Cluster) Wait(ctx context.Context) error {
	for c.h.Sleep(ctx, failurePollInterval) == nil {
		var failures []error
		for _, m := range c.masters {
			if err := m.master.Healthy(); err != nil {
				failures = append(failures, err)
			}
		}

		if len(failures) > len(c.masters)/2 {
			return failures[0]
		}
	}
	return nil
}

// isReady reports whether the leader has all workers registered and the root mounted.
func (c *Cluster) isReady() bool {
	for _, m := range c.masters {
		if m.Serving() && m.master.RegisteredWorkers() >= len(c.workers) && m.master.RootMounted() {
			return true
		}
	}
	return false
}

// Stop stops the gateway, the workers and then the masters, and returns all their errors joined. It
// may be called more than once.
func (c *Cluster) Stop(ctx context.Context) error {
	var errs []error
	if c.gateway != nil {
		errs = append(errs, c.gateway.Stop(ctx))
	}

	for _, w := range c.workers {
		errs = append(errs, w.Stop(ctx))
	}

	for _, m := range c.masters {
		errs = append(errs, m.Stop(ctx))
	}
	return errors.Join(errs...)
}

// Close is like Stop with the usual time limit of a clean shutdown.
func (c *Cluster) Close() error {
	ctx, cancel := c.h.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return c.Stop(ctx)
}

// printUsage prints the cluster's addresses and some commands to try.
func (c *Cluster) printUsage(out io.Writer, gateway string) {
	masters := strings.Join(c.Masters(), ",")
	fmt.Fprintf(out, "Forebay is up: %d master(s), %d worker(s), all on loopback.\n",
		c.layout.Masters, c.layout.Workers)
	fmt.Fprintf(out, "  state          %s\n", c.Dir)
	fmt.Fprintf(out, "  under store    %s, mounted at /\n", filepath.Join(c.Dir, "under"))
	fmt.Fprintf(out, "  audit log      %s\n", filepath.Join(c.Dir, "audit"))
	fmt.Fprintf(out, "  masters        %s\n", masters)
	fmt.Fprintf(out, "  metrics        http://%s/metrics (first master), http://%s/metrics (first worker)\n",
		c.layout.address(httpMasterPort), c.layout.address(httpWorkerPort))
	fmt.Fprintln(out, "In another terminal:")
	if masters != fmt.Sprintf("127.0.0.1:%d", DefaultPort) {
		fmt.Fprintf(out, "  export FOREBAY_MASTERS=%s\n", masters)
	}

	fmt.Fprintln(out, "  forebay fs ls /")
	fmt.Fprintln(out, "  forebay fs put README.md /readme")
	fmt.Fprintln(out, "  forebay fs mount /go $(go env GOROOT) --read-only")
	fmt.Fprintln(out, "  forebay admin report")
	fmt.Fprint(out, gateway)
	fmt.Fprintln(out, "Ctrl-C stops it; the data is kept.")
}
