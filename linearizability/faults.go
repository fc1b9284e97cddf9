package linearizability

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/linearizability/target"
)

var (
	// serverFaults strike masters and workers, in every run on file contents.
	serverFaults = []string{
		nemesis.Kill, nemesis.Pause, nemesis.Transfer, nemesis.Outage, nemesis.Isolate,
		nemesis.KillWorker, nemesis.PauseWorker, nemesis.IsolateWorker,
	}
	// writeFaults strike a cluster's writes to its store. They need a proxy; see httpAddress.
	writeFaults = []string{nemesis.HoldWrites, nemesis.HoldReplies, nemesis.LoseWrites, nemesis.KillSender}
)

// StoreFaults returns the fault kinds that RunStore supports on store. It omits IsolateStore,
// because a cluster then serves the files that it knows, which is not linearizable.
func StoreFaults(store *target.Target) []string {
	kinds := slices.Concat(serverFaults, []string{nemesis.KillGateway, nemesis.IsolateMount})
	if httpAddress(store) == "" {
		return kinds
	}
	return slices.Concat(kinds, writeFaults)
}

// ReadsFaults returns the fault kinds that RunMountReads supports on store.
func ReadsFaults(store *target.Target) []string {
	kinds := slices.Concat(serverFaults, []string{nemesis.KillDaemon, nemesis.IsolateMount})
	if httpAddress(store) == "" {
		return kinds
	}
	return slices.Concat(kinds, writeFaults, []string{nemesis.IsolateStore})
}

// httpAddress returns the HOST:PORT of a bucket whose endpoint has no TLS, or "" for any other
// store. Only then can a proxy tell the store's writes from its reads.
func httpAddress(store *target.Target) string {
	bucket, ok := store.Files.(*target.Bucket)
	if !ok {
		return ""
	}

	endpoint, err := url.Parse(bucket.Endpoint())
	if err != nil || endpoint.Scheme != "http" {
		return ""
	}
	return net.JoinHostPort(endpoint.Hostname(), cmp.Or(endpoint.Port(), "80"))
}

// CheckFaults returns an error if cfg names a fault kind that is not among supported.
func CheckFaults(cfg Config, supported []string) error {
	for _, name := range cfg.Faults {
		if !slices.Contains(supported, name) {
			return fmt.Errorf("unsupported fault %q: want any of %s", name, strings.Join(supported, ","))
		}
	}
	return nil
}

// limitedSchedule returns a schedule of the faults in cfg, which must be among supported. The
// default is all of those.
func limitedSchedule(seed uint64, cfg Config, supported []string) (*nemesis.Schedule, error) {
	if err := CheckFaults(cfg, supported); err != nil {
		return nil, err
	}
	if len(cfg.Faults) == 0 {
		cfg.Faults = supported
	}
	return nemesis.NewSchedule(seed, cfg.Masters, cfg.Faults...)
}

// addNemesis makes the run inject faults into c, whose targets must be complete.
func (r *contentsRun) addNemesis(c *storeCluster, seed uint64, supported []string) error {
	if r.cfg.NoFaults {
		return nil
	}

	schedule, err := limitedSchedule(seed, r.cfg, supported)
	if err != nil {
		return err
	}

	n := &nemesis.Nemesis{
		Cluster: c.cluster, Prefix: c.name + "/", Network: c.network, Schedule: schedule, Record: r.record, Now: r.now,
	}
	for _, t := range c.targets {
		n.Targets = append(n.Targets, t.Name)
	}

	r.injectors = append(r.injectors, n.Run)
	return nil
}
