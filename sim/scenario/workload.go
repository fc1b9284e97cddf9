package scenario

import (
	"errors"
	"fmt"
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
	// With orderEpochs, the clients of a group together read every file once per epoch, in a new
	// pseudorandom order each time, like the data loaders of a training job.
	orderEpochs = "epochs"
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
	if d.Order != "" && d.Order != orderRandom && d.Order != orderEpochs {
		err = errors.Join(err, fmt.Errorf("%sorder is %q: want %s or %s", where, d.Order, orderRandom, orderEpochs))
	}
	if !(d.Hot.Share >= 0 && d.Hot.Share <= 1) || (d.Hot.Share > 0) != (d.Hot.Files > 0) {
		err = errors.Join(err,
			fmt.Errorf("%shot has %d files and a share of %v: set both or neither, with a share of at most 1",
				where, d.Hot.Files, d.Hot.Share))
	}
	if d.Hot.Files > 0 && d.Order == orderEpochs {
		err = errors.Join(err,
			fmt.Errorf("%shot cannot be combined with order epochs, which reads every file once", where))
	}
	if d.Zipf != 0 && (!(d.Zipf > 0 && d.Zipf <= 10) || d.Hot.Files > 0 || d.Order == orderEpochs) {
		err = errors.Join(err, fmt.Errorf("%szipf is %v: want 0 to 10, without hot or order epochs", where, d.Zipf))
	}
	if d.From < 0 || d.Until < 0 || d.Until > 0 && d.Until <= d.From {
		err = errors.Join(err,
			fmt.Errorf("%sfrom is %v and until is %v: want 0 or more, and until after from", where, d.From, d.Until))
	}
	return errors.Join(err, checkMix(where, d.Mix))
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

// group is the runtime form of a Group.
type group struct {
	Workload
	mix     []string // operation names, repeated by weight
	clients int
}

// groups divides the clients among the groups by weight. Each group gets at least one client, and
// rounding errors carry over so that the sizes add up to Clients.
func (s *Scenario) groups() []*group {
	if len(s.Groups) == 0 {
		return []*group{{Workload: s.workload(), mix: expandWeights(operationNames(), s.Mix), clients: s.Clients}}
	}
	weights, clients := 0, s.Clients
	for _, g := range s.Groups {
		weights += g.Weight
	}
	var all []*group
	for i, g := range s.Groups {
		n := (clients*g.Weight + weights/2) / weights
		n = max(1, min(n, clients-(len(s.Groups)-i-1)))
		all = append(all, &group{Workload: g.Workload, mix: expandWeights(operationNames(), g.Mix), clients: n})
		clients, weights = clients-n, weights-g.Weight
	}
	return all
}

// pause returns the think time after the n-th operation. It is exponentially distributed, so that
// clients do not synchronize.
func (u *user) pause(n int) time.Duration {
	batch := max(u.group.Batch, 1)
	if n%batch != 0 {
		return 0
	}
	return workloads.Interarrival(u.rng, batch, u.group.Rate)
}

// pickShared returns the index of the next shared file to access. With orderEpochs, the n clients
// of a group share one shuffled list of the files, and client i takes every n-th file, starting at
// the i-th.
func (u *user) pickShared() (i int, ok bool) {
	files := u.r.s.Files
	switch {
	case files == 0:
		return 0, false
	case u.group.Zipf > 0:
		return workloads.Zipf(u.rng, u.group.Zipf, files, 0), true
	case u.group.Order == orderEpochs:
		at := u.number + u.taken*u.group.clients
		u.taken++
		return workloads.InEpochs(at, files, 0), true
	}
	return u.group.Hot.Pick(u.rng, files), true
}
