package broadcast

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/workloads"
)

const (
	subnet        = "10.0.0."
	hubIP         = subnet + "254"
	maxNodes      = 253
	masterAddress = hubIP + ":19998"
	storeAddress  = hubIP + ":9000"
	storeURL      = "http://" + storeAddress

	// The HTTP servers of each node.
	workerHTTP = "127.0.0.1:9001"
	mountHTTP  = "127.0.0.1:9002"

	startTimeout = 2 * time.Minute
	loadTimeout  = 10 * time.Minute
)

// Config describes a real cluster.
type Config struct {
	Binary    string // path of forebay
	Dir       string // absolute path of an empty directory for certificates and logs
	Nodes     int
	LinkBytes int64 // per second, in each direction
	FileBytes int64
}

// Cluster is a set of nodes that each run a worker and a FUSE mount, with TLS and default settings.
// A hub connects them, and runs the master and a store. It is not safe for concurrent use.
type Cluster struct {
	cfg   Config
	hub   *machine
	nodes []*machine

	store  *remotestore.Proxy
	server http.Server
	files  remotestore.DataSet
	file   int // the one that Load reads
}

// Available returns the reason why this machine cannot run a Cluster, or nil.
func Available() error {
	for _, program := range []string{"ip", "tc", "nsenter", "unshare"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%s is not installed: install iproute2 and util-linux", program)
		}
	}

	if exec.Command("unshare", "--net", "--mount", "true").Run() != nil {
		return errors.New("cannot create namespaces: run as root")
	}
	_, err := os.Stat("/dev/fuse")
	return err
}

// Start starts a cluster, and waits until it serves. The caller must close it.
func Start(ctx context.Context, cfg Config) (_ *Cluster, err error) {
	if cfg.Nodes > maxNodes {
		return nil, fmt.Errorf("the cluster has %d nodes: want at most %d", cfg.Nodes, maxNodes)
	}

	cfg.Binary, err = filepath.Abs(cfg.Binary)
	if err != nil {
		return nil, err
	}

	c := &Cluster{
		cfg: cfg, hub: &machine{ip: hubIP, dir: filepath.Join(cfg.Dir, "hub")},
		files: remotestore.DataSet{Files: 100, Directories: 1, FileBytes: cfg.FileBytes},
	}
	for i := 1; i <= cfg.Nodes; i++ {
		c.nodes = append(c.nodes, &machine{ip: fmt.Sprint(subnet, i), dir: filepath.Join(cfg.Dir, fmt.Sprint("n", i))})
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	for _, step := range []func(context.Context) error{
		c.issueCertificates, c.startNetwork, c.startStore, c.startMaster, c.startWorkers, settle, c.startMounts,
	} {
		if err := step(ctx); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// Close stops all processes, which also frees their caches.
func (c *Cluster) Close() {
	for _, m := range c.nodes {
		m.stop()
	}
	c.hub.stop()
	_ = c.server.Close() // The store is read-only.
}

func (c *Cluster) issueCertificates(context.Context) error {
	ca, err := pki.Init(filepath.Join(c.cfg.Dir, "ca"), "")
	if err != nil {
		return err
	}

	principals := []string{"master/m1", "admin/bench", "gateway/mount"}
	for _, m := range c.nodes {
		principals = append(principals, workerPrincipal(m))
	}

	for _, p := range principals {
		request := pki.Request{Principal: p, Expires: time.Now().AddDate(1, 0, 0)}
		if _, err := ca.Issue(filepath.Join(c.cfg.Dir, p), request); err != nil {
			return err
		}
	}
	return nil
}

func workerPrincipal(m *machine) string { return "worker/" + filepath.Base(m.dir) }

// forebay returns a command line that runs as the given principal.
func (c *Cluster) forebay(principal string, args ...string) []string {
	return append([]string{c.cfg.Binary, "--certs", filepath.Join(c.cfg.Dir, principal)}, args...)
}

// fs returns the command line of a subcommand of forebay fs.
func (c *Cluster) fs(args ...string) []string {
	return append(c.forebay("admin/bench", "--master", masterAddress, "fs"), args...)
}

// onEach calls f for all nodes in parallel.
func (c *Cluster) onEach(ctx context.Context, f func(ctx context.Context, node int) error) error {
	return workloads.Parallel(ctx, host.NewReal(), len(c.nodes), len(c.nodes), f)
}

func (c *Cluster) startNetwork(ctx context.Context) error {
	if err := c.hub.start(ctx); err != nil {
		return err
	}

	err := c.hub.shell(ctx, `ip link add switch up type bridge; ip address add "$1/24" dev switch`, hubIP)
	if err != nil {
		return err
	}

	return c.onEach(ctx, func(ctx context.Context, i int) error {
		if err := c.nodes[i].start(ctx); err != nil {
			return err
		}
		return c.nodes[i].connect(ctx, c.hub, c.cfg.LinkBytes)
	})
}

func (c *Cluster) startStore(context.Context) (err error) {
	c.store, err = remotestore.NewProxy(storeURL, remotestore.Default)
	if err != nil {
		return err
	}

	c.store.Compute(c.files)
	c.server.Handler = c.store
	return c.hub.inNetwork(func() error {
		l, err := net.Listen("tcp", storeAddress)
		if err == nil {
			go func() { _ = c.server.Serve(l) }() // If serving fails, so do the reads.
		}
		return err
	})
}

func (c *Cluster) startMaster(ctx context.Context) error {
	err := c.hub.serve(ctx, c.forebay("master/m1", "master", "--set", "master.id=m1",
		"--set", "master.address="+masterAddress, "--set", "security.mounts=s3://data,"+storeURL)...)
	if err != nil {
		return err
	}

	err = c.hub.run(ctx, nil, c.fs("mount", "/data", "s3://data", "-O", "endpoint="+storeURL,
		"-O", "access_key="+remotestore.AccessKey, "-O", "secret_key="+remotestore.SecretKey,
		"-O", "path_style=true", "-O", "region="+remotestore.Region, "--read-only")...)
	if err != nil {
		return fmt.Errorf("%w; the master's log:\n%s", err, c.hub.log())
	}
	return nil
}

func (c *Cluster) startWorkers(ctx context.Context) error {
	return c.onEach(ctx, func(ctx context.Context, i int) error {
		m := c.nodes[i]
		return serveUntilReady(ctx, m, workerHTTP, c.forebay(workerPrincipal(m), "worker", "--master", masterAddress,
			"--set", "worker.address="+m.ip+":29999", "--set", "worker.http.address="+workerHTTP,
			"--set", fmt.Sprintf("worker.tiers=SSD:%s/cache:%dB", m.dir, 8*c.cfg.FileBytes)))
	})
}

// settle waits for the heartbeats from which the workers learn of each other. No metric shows that.
func settle(ctx context.Context) error { return host.NewReal().Sleep(ctx, 3*time.Second) }

func (c *Cluster) startMounts(ctx context.Context) error {
	return c.onEach(ctx, func(ctx context.Context, i int) error {
		return serveUntilReady(ctx, c.nodes[i], mountHTTP, c.forebay("gateway/mount", "mount", "mnt",
			"--master", masterAddress, "--staging-dir", "staging", "--restart=false", "--http", mountHTTP,
			"--passthrough", "auto"))
	})
}

// serveUntilReady starts a server, and waits until its HTTP server at address reports it as ready.
func serveUntilReady(ctx context.Context, m *machine, address string, args []string) error {
	if err := m.serve(ctx, args...); err != nil {
		return err
	}

	for m.get(ctx, io.Discard, "http://"+address+"/readyz", nil) != nil {
		if err := host.NewReal().Sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("%s is not ready: %w; its log:\n%s", m.ip, err, m.log())
		}
	}
	return nil
}

// NextFile makes the following loads read a file that no worker has cached. A maximum number of
// replicas other than 0 rules out a broadcast.
func (c *Cluster) NextFile(ctx context.Context, maxReplicas int) error {
	c.file++
	if maxReplicas == 0 {
		return c.hub.run(ctx, nil, c.fs("stat", c.path())...)
	}
	return c.hub.run(ctx, nil, c.fs("set-replication", "--max", fmt.Sprint(maxReplicas), c.path())...)
}

// path returns the path of the current file, both in the namespace and in the store's URLs.
func (c *Cluster) path() string { return "/data/" + c.files.Name(c.file) }

// Reader reads and verifies the current file on one node.
type Reader func(c *Cluster, ctx context.Context, node int) error

// ReadFromMount is a Reader that runs cat on the node's FUSE mount.
func (c *Cluster) ReadFromMount(ctx context.Context, node int) error {
	return c.verifyOutput(ctx, node, "cat", c.mountedPath(node))
}

func (c *Cluster) mountedPath(node int) string { return c.nodes[node].dir + "/mnt" + c.path() }

// verifyOutput runs a command that must print the current file.
func (c *Cluster) verifyOutput(ctx context.Context, node int, args ...string) error {
	return verify(c.files.Content(c.files.Name(c.file)), 0, c.cfg.FileBytes,
		func(w io.Writer) error { return c.nodes[node].run(ctx, w, args...) })
}

// ReadFromStore is a Reader that bypasses Forebay.
func (c *Cluster) ReadFromStore(ctx context.Context, node int) error {
	return readInParallel(ctx, host.NewReal(), c.files.Content(c.files.Name(c.file)), c.cfg.FileBytes,
		func(ctx context.Context, w io.Writer, offset, end int64) error {
			header := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", offset, end-1)}}
			return c.nodes[node].get(ctx, w, storeURL+c.path(), header)
		})
}

// Load reads the current file on all nodes. Each starts by stagger later than the one before.
func (c *Cluster) Load(ctx context.Context, read Reader, stagger time.Duration) (Result, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()

	before, err := c.traffic()
	if err != nil {
		return Result{}, err
	}

	began := time.Now()
	err = c.onEach(ctx, func(ctx context.Context, i int) error {
		if err := host.NewReal().Sleep(ctx, time.Duration(i)*stagger); err != nil {
			return err
		}
		return read(c, ctx, i)
	})
	if err != nil {
		return Result{}, err
	}

	r, err := c.traffic()
	r.Time = time.Since(began)
	r.subtract(before)
	return r, err
}

// traffic returns what has been sent since the cluster started.
func (c *Cluster) traffic() (Result, error) {
	size := float64(c.cfg.FileBytes)
	r := Result{Store: float64(c.store.Counts().ReadBytes) / size}
	for _, m := range c.nodes {
		sent, err := m.sentBytes()
		if err != nil {
			return Result{}, err
		}
		r.Sent = append(r.Sent, float64(sent)/size)
	}
	return r, nil
}
