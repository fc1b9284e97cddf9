// Package testcluster runs real Forebay processes on loopback, for the demo, benchmarks and
// end-to-end tests. It writes their configuration files, starts, kills and restarts them, and waits
// until they serve. All state is kept in one directory.
//
// Each node is a separate forebay process, so kills, restarts and CPU times are real. Unlike in
// production, all nodes share one machine's disk, clock and cores, and the network loses nothing.
//
// A node that exits unexpectedly is not restarted; Ready reports it along with the end of its log.
// The kernel kills all nodes when the parent process exits.
package testcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security/pki"
)

// Config describes a cluster of 1, 3 or 5 masters and any number of workers.
type Config struct {
	Binary string // path of the forebay binary
	// MasterBinary, if set, replaces Binary for the masters.
	MasterBinary string
	MasterArgs   []string // additional flags for the masters
	Dir          string   // directory for configuration files, data and logs
	Masters      int
	Workers      int
	Capacity     string // size of each worker's tier, such as "1GiB"
	RootURI      string // under store mounted at /, if any
	// TLS gives each process a certificate from a new CA, and an audit log in Dir/audit. The
	// masters may mount directories in Dir.
	TLS bool
	// Metrics gives each master, worker and mount an HTTP server, at Node.HTTP.
	Metrics bool
	// WorkerHosts gives each worker a loopback address of its own, from 127.0.0.2 on, so that
	// schedulers take them for different machines.
	WorkerHosts bool
	// TierDir, if set, is the directory for the workers' tiers instead of Dir.
	TierDir string
	// Env is added to the processes' environment. They inherit no variable that starts with
	// FOREBAY_.
	Env []string
	// NodeEnv is like Env, for the processes with the given names.
	NodeEnv map[string][]string
	// JournalProxy, if not nil, returns the address at which other masters reach a master's
	// journal. Tests use it to insert a proxy that drops or delays messages.
	JournalProxy func(master, journal string) (address string, err error)
	// RPCProxy is like JournalProxy, for the RPC address of a master or worker.
	RPCProxy func(node, listen string) (address string, err error)
}

// Cluster is a set of processes. Its methods are safe for concurrent use, except for Join, Mount
// and Gateway.
type Cluster struct {
	cfg Config
	h   host.Host
	ca  *pki.CA // nil without TLS

	mu    sync.Mutex // lets Nodes run while a node is added
	nodes []*Node
}

// Start writes the configuration files and starts all processes; call Ready to wait for them. If
// one cannot be started, it kills the others. cfg.Dir must exist and is not removed by Close.
func Start(cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg, h: host.NewReal()}
	if cfg.TLS {
		if err := c.createCA(); err != nil {
			return nil, err
		}
	}

	ports, err := freePorts(2*cfg.Masters + cfg.Workers)
	if err != nil {
		return nil, err
	}

	if err := c.configure(ports); err != nil {
		return nil, err
	}

	for _, n := range c.nodes {
		if err := n.Start(); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// freePorts returns n free addresses outside the ephemeral port range, so that outgoing connections
// cannot take them while a process is down.
func freePorts(n int) ([]string, error) {
	base, err := hosttest.FreePorts(n)
	if err != nil {
		return nil, err
	}
	var addresses []string
	for i := range n {
		addresses = append(addresses, fmt.Sprintf("127.0.0.1:%d", base+i))
	}
	return addresses, nil
}

// configure writes the configuration of every node. Each master gets an RPC port and a journal
// port, and each worker one port. The HTTP servers are disabled because their default ports would
// collide.
func (c *Cluster) configure(ports []string) error {
	var peers, masters, journals []string
	for i := range c.cfg.Masters {
		name := fmt.Sprintf("m%d", i+1)
		journal, err := behind(c.cfg.JournalProxy, name, ports[2*i+1])
		if err != nil {
			return err
		}

		address, err := behind(c.cfg.RPCProxy, name, ports[2*i])
		if err != nil {
			return err
		}

		masters = append(masters, address)
		journals = append(journals, journal)
		peers = append(peers, fmt.Sprintf("%s=%s/%s", name, journal, address))
	}

	for i := range c.cfg.Masters {
		if err := c.addMaster(fmt.Sprintf("m%d", i+1), ports[2*i], ports[2*i+1],
			map[string]any{"peers": peers}); err != nil {
			return err
		}
		c.nodes[i].Journal = journals[i]
		c.nodes[i].advertised = masters[i]
	}

	for i := range c.cfg.Workers {
		name := fmt.Sprintf("w%d", i+1)
		dir := filepath.Join(c.cfg.Dir, name)
		tier := filepath.Join(dir, "tier")
		if c.cfg.TierDir != "" {
			tier = filepath.Join(c.cfg.TierDir, name)
		}
		if c.cfg.WorkerHosts {
			ports[2*c.cfg.Masters+i] = strings.Replace(ports[2*c.cfg.Masters+i], "127.0.0.1",
				fmt.Sprint("127.0.0.", i+2), 1)
		}

		listen := ports[2*c.cfg.Masters+i]
		advertised, err := behind(c.cfg.RPCProxy, name, listen)
		if err != nil {
			return err
		}

		err = c.add(name, "worker", listen, map[string]any{"worker": map[string]any{
			"address": listen, "advertise": advertised, "http": map[string]any{"address": ""},
			"masters": masters, "dir": dir,
			"tiers": []any{map[string]any{"name": "SSD", "dir": tier, "capacity": c.cfg.Capacity}},
		}})
		if err != nil {
			return err
		}
		c.nodes[len(c.nodes)-1].advertised = advertised
	}
	return nil
}

// behind returns the address at which others reach a listener, which is its own if proxy is nil.
func behind(proxy func(node, listen string) (string, error), node, listen string) (string, error) {
	if proxy == nil {
		return listen, nil
	}
	return proxy(node, listen)
}

// addMaster configures a master. quorum holds additional configuration keys: "peers" to bootstrap a
// cluster, or "join" to join one.
func (c *Cluster) addMaster(name, address, journal string, quorum map[string]any) error {
	dir := filepath.Join(c.cfg.Dir, name)
	master := map[string]any{
		"id": name, "address": address, "http": map[string]any{"address": ""},
		"journal":  map[string]any{"address": journal, "dir": filepath.Join(dir, "journal")},
		"metadata": map[string]any{"dir": filepath.Join(dir, "metadata")},
		"root":     map[string]any{"uri": c.cfg.RootURI},
	}
	maps.Copy(master, quorum)
	return c.add(name, "master", address, map[string]any{"master": master})
}

// Join starts another master, which waits to be added to the membership. Workers are not configured
// with its address. Join must not be called concurrently with other methods.
func (c *Cluster) Join() (*Node, error) {
	ports, err := freePorts(2)
	if err != nil {
		return nil, err
	}

	name := fmt.Sprintf("m%d", len(c.Nodes("master"))+1)
	if err := c.addMaster(name, ports[0], ports[1], map[string]any{"join": true}); err != nil {
		return nil, err
	}

	n := c.nodes[len(c.nodes)-1]
	n.Journal = ports[1]
	return n, n.Start()
}

// add creates a node and writes its configuration file with mode 0600.
func (c *Cluster) add(name, role, address string, config map[string]any) error {
	n := &Node{Name: name, Role: role, Address: address, advertised: address, cluster: c,
		config: filepath.Join(c.cfg.Dir, name+".yaml"), log: filepath.Join(c.cfg.Dir, name+".log")}
	if c.cfg.Metrics {
		ports, err := freePorts(1)
		if err != nil {
			return err
		}
		n.HTTP = ports[0]
		config[role].(map[string]any)["http"] = map[string]any{"address": n.HTTP}
	}

	text, err := yaml.Marshal(config)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Join(c.cfg.Dir, name), 0o755); err != nil {
		return err
	}

	c.register(n)
	return os.WriteFile(n.config, text, 0o600)
}

func (c *Cluster) register(n *Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
}

// Nodes returns the nodes with the given role, or all nodes if role is empty.
func (c *Cluster) Nodes(role string) []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()

	var out []*Node
	for _, n := range c.nodes {
		if role == "" || n.Role == role {
			out = append(out, n)
		}
	}
	return out
}

// Masters returns the advertised addresses of all masters, running or not.
func (c *Cluster) Masters() []string {
	var out []string
	for _, n := range c.Nodes("master") {
		out = append(out, n.advertised)
	}
	return out
}

// Client returns a client for the user root. change, if not nil, may modify its configuration. The
// caller must close the client.
func (c *Cluster) Client(change func(*hostclient.Config)) (*client.Client, error) {
	cfg := hostclient.Config{
		Host: c.h,
		Config: client.Config{
			Masters: c.Masters(), Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
		},
	}
	if change != nil {
		change(&cfg)
	}
	return hostclient.New(cfg)
}

// Leader returns the master that is serving, or nil. It queries the masters in turn, each for up to
// two seconds, so the result may be stale.
func (c *Cluster) Leader(ctx context.Context) *Node {
	for _, n := range c.Nodes("master") {
		if n.Running() && c.Report(ctx, n).GetServing() {
			return n
		}
	}
	return nil
}

// Report returns a master's report, or nil if the master does not respond.
func (c *Cluster) Report(ctx context.Context, n *Node) *proto.ReportResponse {
	conn, err := c.h.Dial(n.Address)
	if err != nil {
		return nil
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	r, err := proto.NewAdminClient(conn).Report(ctx, &proto.ReportRequest{})
	if err != nil {
		return nil
	}
	return r
}

// Serves reports whether a master is the leader and is serving clients.
func (c *Cluster) Serves(ctx context.Context, n *Node) bool { return c.Report(ctx, n).GetServing() }

// CaughtUp reports whether a master knows the leader and has applied everything that was committed
// at the time of the call.
func (c *Cluster) CaughtUp(ctx context.Context, n *Node) bool {
	committed := c.CommitIndex(ctx)
	r := c.Report(ctx, n)
	return committed > 0 && r.GetLeader() != "" && r.GetAppliedIndex() >= committed
}

// Term returns a master's Raft term, or 0 if the master does not respond.
func (c *Cluster) Term(ctx context.Context, n *Node) uint64 {
	conn, err := c.h.Dial(n.Address)
	if err != nil {
		return 0
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	r, err := proto.NewAdminClient(conn).Membership(ctx, &proto.MembershipRequest{})
	if err != nil {
		return 0
	}
	return r.Term
}

// CommitIndex returns the leader's commit index, or 0 if there is no leader.
func (c *Cluster) CommitIndex(ctx context.Context) uint64 {
	if leader := c.Leader(ctx); leader != nil {
		return c.Report(ctx, leader).GetCommitIndex()
	}
	return 0
}

// Ready waits until there is a leader with which every running worker has registered. It fails
// immediately, with the end of the log, if a process has exited unexpectedly.
func (c *Cluster) Ready(ctx context.Context) error {
	const pause = 20 * time.Millisecond
	for {
		if c.isReady(ctx) {
			return nil
		}

		for _, n := range c.nodes {
			if n.exited() {
				return fmt.Errorf("%s exited unexpectedly; its log:\n%s", n.Name, n.Log(20))
			}
		}

		if err := c.h.Sleep(ctx, pause); err != nil {
			return fmt.Errorf("the cluster is not ready: %w; logs are in %s", err, c.cfg.Dir)
		}
	}
}

// isReady reports whether the leader lists every running worker as registered. A worker that has
// just been restarted may still be listed from its previous run, so its blocks may not be readable
// yet.
func (c *Cluster) isReady(ctx context.Context) bool {
	leader := c.Leader(ctx)
	if leader == nil {
		return false
	}

	registered := map[string]bool{}
	for _, w := range c.Report(ctx, leader).GetWorkers() {
		if w.Live && w.Registered {
			registered[w.Address] = true
		}
	}

	for _, n := range c.Nodes("worker") {
		if n.Running() && !registered[n.advertised] {
			return false
		}
	}
	return true
}

// Close kills all processes and waits for them. It may be called more than once.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.nodes {
		n.Kill()
		if n.Running() {
			errs = append(errs, fmt.Errorf("%s is still running", n.Name))
		}
	}
	return errors.Join(errs...)
}

// CPU returns the total CPU time of the processes with the given role, or of all if role is empty.
func (c *Cluster) CPU(role string) time.Duration {
	total := time.Duration(0)
	for _, n := range c.Nodes(role) {
		total += n.CPU()
	}
	return total
}
