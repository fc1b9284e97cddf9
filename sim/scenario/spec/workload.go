package spec

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/workloads"
)

// Workload describes which operations a client performs, how often, and on which shared files. A
// scenario has either one workload or one per group of clients.
//
// Clients run in a closed loop: each waits for a response and then pauses. Rate is therefore
// reached only if operations take no time.
type Workload struct {
	Rate float64 `yaml:"rate,omitempty"` // operations per second per client
	// Batch is the number of operations that run back to back; 0 means 1. Pauses are lengthened to
	// keep the mean Rate.
	Batch int            `yaml:"batch,omitempty"`
	Order string         `yaml:"order,omitempty"` // access order of the shared files: random (default) or epochs
	Hot   Hot            `yaml:"hot,omitempty"`   // Hot may be set only if Order is random.
	Zipf  float64        `yaml:"zipf,omitempty"`  // if not 0, the exponent of the shared files' popularity
	Mix   map[string]int `yaml:"mix,omitempty"`   // weight of each operation

	// From and Until limit when a group is active. Zero means no limit.
	From  time.Duration `yaml:"from,omitempty"`
	Until time.Duration `yaml:"until,omitempty"`
}

// Hot makes some shared files more popular than others.
type Hot = workloads.Hot

// Group is a subset of the clients with its own workload. Its size is proportional to Weight.
type Group struct {
	Name     string `yaml:"name"`
	Weight   int    `yaml:"weight"`
	Workload `yaml:",inline"`
}

// Values of Workload.Order.
const (
	orderRandom = "random"
	// With OrderEpochs, the clients of a group together read every file once per epoch, in a new
	// pseudorandom order each time, like the data loaders of a training job.
	OrderEpochs = "epochs"
)

const maxGroups = 16

// check validates the workload. Error messages are prefixed with where.
func (d *Workload) check(where string, files int) error {
	var err error
	if !(d.Rate > 0 && d.Rate <= 1000) { // also rejects NaN
		err = fmt.Errorf("%srate is %v: want more than 0 and at most 1000 operations per second per client",
			where, d.Rate)
	}

	err = errors.Join(err, checkRange(where+"batch", d.Batch, 0, 10_000),
		checkRange(where+"hot.files", d.Hot.Files, 0, files))
	if d.Order != "" && d.Order != orderRandom && d.Order != OrderEpochs {
		err = errors.Join(err, fmt.Errorf("%sorder is %q: want %s or %s", where, d.Order, orderRandom, OrderEpochs))
	}

	if !(d.Hot.Share >= 0 && d.Hot.Share <= 1) || (d.Hot.Share > 0) != (d.Hot.Files > 0) {
		err = errors.Join(err,
			fmt.Errorf("%shot has %d files and a share of %v: set both or neither, with a share of at most 1",
				where, d.Hot.Files, d.Hot.Share))
	}

	if d.Hot.Files > 0 && d.Order == OrderEpochs {
		err = errors.Join(err,
			fmt.Errorf("%shot cannot be combined with order epochs, which reads every file once", where))
	}
	if d.Zipf != 0 && (!(d.Zipf > 0 && d.Zipf <= 10) || d.Hot.Files > 0 || d.Order == OrderEpochs) {
		err = errors.Join(err, fmt.Errorf("%szipf is %v: want 0 to 10, without hot or order epochs", where, d.Zipf))
	}
	if d.From < 0 || d.Until < 0 || (d.Until > 0 && d.Until <= d.From) {
		err = errors.Join(err,
			fmt.Errorf("%sfrom is %v and until is %v: want 0 or more, and until after from", where, d.From, d.Until))
	}
	return errors.Join(err, checkMix(where, d.Mix))
}

// share returns the expected fraction of the operations that have the given name.
func (d *Workload) share(name string) float64 {
	total := 0
	for _, weight := range d.Mix {
		total += weight
	}
	return float64(d.Mix[name]) / float64(total)
}

// workload returns the workload of a scenario without groups.
func (s *Scenario) workload() Workload {
	return Workload{Rate: s.Rate, Batch: s.Batch, Order: s.Order, Hot: s.Hot, Zipf: s.Zipf, Mix: s.Mix}
}

// checkGroups validates the workloads. A scenario with groups must not have a top-level workload.
func (s *Scenario) checkGroups() error {
	if s.Workload != nil {
		return s.checkGenerator()
	}
	if len(s.Groups) == 0 {
		d := s.workload()
		return d.check("", s.Files)
	}

	err := checkRange("the number of groups", len(s.Groups), 1, min(maxGroups, max(s.Clients, 1)))
	if s.Batch != 0 || s.Order != "" || s.Hot != (Hot{}) || len(s.Mix) > 0 {
		err = errors.Join(err, errors.New("batch, order, hot and mix must be set per group"))
	}
	if s.Zipf != 0 {
		err = errors.Join(err, errors.New("zipf must be set per group"))
	}
	if s.Rate != 0 {
		err = errors.Join(err, errors.New("rate must be set per group"))
	}

	for i := range s.Groups {
		g := &s.Groups[i]
		where := fmt.Sprintf("group %d: ", i+1)
		err = errors.Join(err, checkRange(where+"weight", g.Weight, 1, maxWeight), g.Workload.check(where, s.Files))
	}
	return err
}

// ClientGroup is the runtime form of a Group.
type ClientGroup struct {
	Workload
	Clients int
}

// ClientGroups divides the clients among the groups by weight. Each group gets at least one client,
// and rounding errors carry over so that the sizes add up to Clients.
func (s *Scenario) ClientGroups() []*ClientGroup {
	if len(s.Groups) == 0 {
		return []*ClientGroup{{Workload: s.workload(), Clients: s.Clients}}
	}

	weights, clients := 0, s.Clients
	for _, g := range s.Groups {
		weights += g.Weight
	}

	var all []*ClientGroup
	for i, g := range s.Groups {
		n := (clients*g.Weight + weights/2) / weights
		n = max(1, min(n, clients-(len(s.Groups)-i-1)))
		all = append(all, &ClientGroup{Workload: g.Workload, Clients: n})
		clients, weights = clients-n, weights-g.Weight
	}
	return all
}

// ExpandWeights returns names, each repeated according to its weight, so that a weighted choice
// takes one random index.
func ExpandWeights(names []string, weights map[string]int) (all []string) {
	for _, name := range names {
		all = append(all, slices.Repeat([]string{name}, weights[name])...)
	}
	return all
}

// OperationNames returns the operations that Scenario.Mix may name.
func OperationNames() []string {
	return append([]string{
		"append", "read-ranges", "chmod", "external-create", "dirtimes", "drain", "free", "denied-access", "job",
		"contended-rename", "write-large", "list", "load-metadata", "locate", "lock", "register-read", "mirror",
		"mkdir", "mount", "movedir", "overwrite", "persist-status", "persist", "pin", "register-write",
		"contended-create", "read", "remove", "rename", "replace", "external-change", "rmtree", "scan", "stat",
		"external-walk", "read-shuffled",
		"external-symlink", "walk", "write", "xattr", "import", "quota", "compose", "record", "read-in-order",
		"flush", "token", "route", "cache-advice", "activity", "epoch", "atomic-write", "await-store",
		"external-overwrite",
		"share", "tenants", "symlinks", "compaction", "snapshot", "broadcast", "migrate", "policy", "commit-output",
		"shared-names", "tree", "pipeline", "overlapping-writes", "read-changing", "pin-cached",
		"external-rival", "abort-write", "external-checkpoint", "external-epoch",
	}, FUSEOperations...)
}
