// Package testcluster runs real Forebay processes on loopback, for the demo, the crash loop, benchmarks and checks: it
// writes their configuration, starts, kills and restarts them, and waits until they serve. It knows nothing of what is
// done with them. Everything lies in one directory, and nothing runs on after Close.
//
// # What is real
//
// The processes are the forebay binary with a configuration file each, as an operator would run them: their own memory, disks
// below the directory, gRPC on loopback. So a kill is the kernel's, a restart reads what the last life left, and CPU time is that
// of a process. What is not as in a data centre: one machine's disk, clock and cores are shared by all, and loopback loses
// nothing.
//
// # Life of a node
//
// Start executes it, Ready waits until it serves, Kill and Stop end it and reap it, Start starts it again on its data and ports.
// One that ends by itself is never started again: Ready reports it with the end of its log, since an experiment that went on
// would be one of fewer nodes. A test that hangs or dies takes its processes along: the kernel kills them with their parent.
package testcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
)

// Config says what to run: 1, 3 or 5 masters, and any number of workers, on loopback.
type Config struct {
	Binary string // path of forebay
	// MasterBinary runs the masters, with the arguments that forebay would get; empty: Binary.
	MasterBinary string
	Dir          string // of configurations, data and logs
	Masters      int
	Workers      int
	Capacity     string // of each worker's tier, as configuration has it
	RootURI      string // under store of /; empty: none
	// TierDir holds the workers' tiers; empty: beside their data.
	TierDir string
	// Env is added to the processes' environment.
	Env []string
	// Front gives the address at which the other masters find the journal of one: that of a proxy before it, which may lose and
	// delay what they say to each other. nil: its own.
	Front func(master, journal string) (address string, err error)
}

// Cluster is a set of running processes. Its nodes do not change after Start but by Join, so that its methods may be called concurrently;
// which of them run does.
type Cluster struct {
	cfg   Config
	h     host.Host
	nodes []*Node
}

// Start writes configurations and starts every process; Ready waits for them. When one cannot be started, those that were are
// killed. The processes end with this one, however it ends; who ends earlier calls Close. Dir must exist, and stays.
func Start(cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg, h: host.NewReal()}
	ports, err := freePorts(2*cfg.Masters + cfg.Workers)
	if err != nil {
		return nil, err
	}
	if err := c.plan(ports); err != nil {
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

// freePorts finds ports that are free, and that no outgoing connection takes while a process is down.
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

// plan lays the processes out: two ports for each master (clients, journal), one for each worker. Probes are off, since their
// default ports would collide.
func (c *Cluster) plan(ports []string) error {
	var peers, masters, journals []string
	for i := range c.cfg.Masters {
		journal := ports[2*i+1]
		if c.cfg.Front != nil {
			var err error
			if journal, err = c.cfg.Front(fmt.Sprintf("m%d", i+1), journal); err != nil {
				return err
			}
		}
		masters, journals = append(masters, ports[2*i]), append(journals, journal)
		peers = append(peers, fmt.Sprintf("m%d=%s/%s", i+1, journal, ports[2*i]))
	}
	for i := range c.cfg.Masters {
		if err := c.addMaster(fmt.Sprintf("m%d", i+1), ports[2*i], ports[2*i+1], map[string]any{"peers": peers}); err != nil {
			return err
		}
		c.nodes[i].Journal = journals[i]
	}
	for i := range c.cfg.Workers {
		name := fmt.Sprintf("w%d", i+1)
		dir := filepath.Join(c.cfg.Dir, name)
		tier := filepath.Join(dir, "tier")
		if c.cfg.TierDir != "" {
			tier = filepath.Join(c.cfg.TierDir, name)
		}
		err := c.add(name, "worker", ports[2*c.cfg.Masters+i], map[string]any{"worker": map[string]any{
			"address": ports[2*c.cfg.Masters+i], "http": map[string]any{"address": ""}, "masters": masters, "dir": dir,
			"tiers": []any{map[string]any{"name": "SSD", "dir": tier, "capacity": c.cfg.Capacity}},
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

// addMaster lays out a master: how it comes to its quorum is up to the caller.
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

// Join starts one more master, which waits until it is added to the quorum. It must not be called beside other methods, and workers do
// not know the new master.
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

// add writes one process's configuration. It is readable by its owner only, as an operator's with secrets would be.
func (c *Cluster) add(name, role, address string, config map[string]any) error {
	n := &Node{Name: name, Role: role, Address: address, cluster: c,
		config: filepath.Join(c.cfg.Dir, name+".yaml"), log: filepath.Join(c.cfg.Dir, name+".log")}
	text, err := yaml.Marshal(config)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(c.cfg.Dir, name), 0o755); err != nil {
		return err
	}
	c.nodes = append(c.nodes, n)
	return os.WriteFile(n.config, text, 0o600)
}

// Nodes lists the nodes of a role ("" for all).
func (c *Cluster) Nodes(role string) []*Node {
	var out []*Node
	for _, n := range c.nodes {
		if role == "" || n.Role == role {
			out = append(out, n)
		}
	}
	return out
}

// Masters lists the masters' addresses, which clients are given, whether or not they run.
func (c *Cluster) Masters() []string {
	var out []string
	for _, n := range c.Nodes("master") {
		out = append(out, n.Address)
	}
	return out
}

// Client makes a client of the cluster, as root, with the default configuration unless change changes it. The caller closes
// it. No process needs to run for it.
func (c *Cluster) Client(change func(*client.Config)) (*client.Client, error) {
	cfg := client.Config{Host: c.h, Masters: c.Masters(), Identity: dfs.Identity{User: "root", Groups: []string{"root"}}}
	if change != nil {
		change(&cfg)
	}
	return client.New(cfg)
}

// Leader finds the master that serves; nil when none does now. It asks one after the other, each for two seconds at most, and
// the answer may be old by the time that it is used.
func (c *Cluster) Leader(ctx context.Context) *Node {
	for _, n := range c.Nodes("master") {
		if n.Running() && c.Report(ctx, n).GetServing() {
			return n
		}
	}
	return nil
}

// Report asks one master for its report; nil when it does not answer.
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

// Serves tells whether a master leads and answers clients, which it is asked itself.
func (c *Cluster) Serves(ctx context.Context, n *Node) bool { return c.Report(ctx, n).GetServing() }

// CaughtUp tells whether a master knows who leads, and has applied what the leader had committed when it was asked.
func (c *Cluster) CaughtUp(ctx context.Context, n *Node) bool {
	committed := c.CommitIndex(ctx)
	r := c.Report(ctx, n)
	return committed > 0 && r.GetLeader() != "" && r.GetAppliedIndex() >= committed
}

// Term is the quorum's, as a master knows it: it rises with each election. 0 when the master does not answer.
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

// CommitIndex is the last entry of the journal that the leader knows to be committed; 0 when no master leads.
func (c *Cluster) CommitIndex(ctx context.Context) uint64 {
	if leader := c.Leader(ctx); leader != nil {
		return c.Report(ctx, leader).GetCommitIndex()
	}
	return 0
}

// Ready waits until a master leads and every running worker has registered with it. Nodes that were killed are not waited for.
// A process that ended by itself is an error at once, with the end of its log, as is the end of ctx, with the folder of logs.
func (c *Cluster) Ready(ctx context.Context) error {
	const pause = 20 * time.Millisecond
	for {
		if c.isReady(ctx) {
			return nil
		}
		for _, n := range c.nodes {
			if n.ended() {
				return fmt.Errorf("%s ended by itself; its log:\n%s", n.Name, n.Log(20))
			}
		}
		if err := c.h.Sleep(ctx, pause); err != nil {
			return fmt.Errorf("the cluster is not ready: %w; logs are in %s", err, c.cfg.Dir)
		}
	}
}

// isReady asks the leader alone: followers do not know workers. A worker that was killed a moment ago still counts as
// registered until it is heard or lost, so a caller that needs its blocks waits for them by reading.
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
		if n.Running() && !registered[n.Address] {
			return false
		}
	}
	return true
}

// Close kills every process and waits until all are gone. It may be called again.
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

// CPU is the processor time of all processes of a role ("" for all).
func (c *Cluster) CPU(role string) time.Duration {
	total := time.Duration(0)
	for _, n := range c.Nodes(role) {
		total += n.CPU()
	}
	return total
}
