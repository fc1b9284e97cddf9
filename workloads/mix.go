package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// mix draws each operation at random, by weight, and applies it to a set of equally sized files.
type mix struct {
	Files      int            `yaml:"files"`
	FileSize   Size           `yaml:"fileSize"`
	RangeSize  Size           `yaml:"rangeSize"` // for read-range
	Mix        map[string]int `yaml:"mix"`
	Order      string         `yaml:"order"`
	Zipf       float64        `yaml:"zipf"`
	Hot        Hot            `yaml:"hot"`
	Operations int            `yaml:"operations"` // per round
	Threads    int            `yaml:"threads"`
	Rate       float64        `yaml:"rate"` // operations per second of all threads; 0 means a closed loop
	Rounds     int            `yaml:"rounds"`

	choices []string // the names in Mix, each repeated by its weight
}

// mixOperations lists the operations of a mix.
var mixOperations = []string{"list", "read", "read-range", "scan", "stat", "write"}

// mixFilesPerDirectory is the number of files in each directory of a mix.
const mixFilesPerDirectory = 1000

func (m *mix) prepare(scale float64) error {
	m.Operations = cmp.Or(m.Operations, m.Files)
	err := errors.Join(scaled("files", &m.Files, scale), scaled("operations", &m.Operations, scale),
		within("fileSize", m.FileSize, 1, maxSize), oneOf("order", &m.Order, "random", "zipf", "epochs"),
		within("hot.files", m.Hot.Files, 0, m.Files), within("hot.share", m.Hot.Share, 0, 1),
		within("threads", m.Threads, 1, maxThreads), within("rounds", m.Rounds, 1, maxRounds))
	if m.Rate != 0 {
		err = errors.Join(err, within("rate", m.Rate, 0.01, 1e7))
	}
	if m.Order == "zipf" {
		err = errors.Join(err, within("zipf", m.Zipf, 0.01, 10))
	}
	if m.Hot.Files > 0 && m.Order != "random" {
		err = errors.Join(err, errors.New("hot needs the order random"))
	}
	if m.Mix["read-range"] > 0 {
		err = errors.Join(err, within("rangeSize", m.RangeSize, 1, min(m.FileSize, maxRange)))
	}

	for _, name := range slices.Sorted(maps.Keys(m.Mix)) {
		if !slices.Contains(mixOperations, name) {
			err = errors.Join(err, fmt.Errorf("mix has %q: want %s", name, strings.Join(mixOperations, ", ")))
		} else if bad := within("mix."+name, m.Mix[name], 0, 1000); bad != nil {
			err = errors.Join(err, bad)
		} else {
			m.choices = append(m.choices, slices.Repeat([]string{name}, m.Mix[name])...)
		}
	}

	if err == nil && len(m.choices) == 0 {
		return errors.New("mix is empty: give at least one operation a weight")
	}
	if err == nil && m.Mix["write"] > 0 {
		return within("operations times rounds", m.Operations*m.Rounds, 1, maxCount)
	}
	return err
}

func (m *mix) file(in scope, i int) File {
	return File{Name: in.name("shared/%05d/%08d", i/mixFilesPerDirectory, i), Size: int64(m.FileSize)}
}

func (m *mix) dataSet(in scope) iter.Seq[File] {
	return numbered(m.Files, func(i int) File { return m.file(in, i) })
}

// writtenBytes allows for twice the expected number of writes.
func (m *mix) writtenBytes() int64 {
	share := min(1, 2*float64(m.Mix["write"])/float64(len(m.choices)))
	return int64(share * float64(m.Operations*m.Rounds) * float64(m.FileSize))
}

// pick returns the file of the n-th operation of the run.
func (m *mix) pick(in scope, rng *rand.Rand, n int) int {
	switch m.Order {
	case "epochs":
		return InEpochs(n, m.Files, in.key(forOrder, 0))
	case "zipf":
		return Zipf(rng, m.Zipf, m.Files, in.key(forOrder, 0))
	}
	return m.Hot.Pick(rng, m.Files)
}

// arrivals returns the times at which the operations of a round are due, or nil for a closed loop.
func (m *mix) arrivals(in scope, round int) (due []time.Duration) {
	rng := in.rand(forArrivals, round)
	at := time.Duration(0)
	for i := 0; i < m.Operations && m.Rate > 0; i++ {
		at += Interarrival(rng, 1, m.Rate)
		due = append(due, at)
	}
	return due
}

func (m *mix) run(ctx context.Context, r *runner) (err error) {
	if m.Mix["write"] > 0 {
		err = r.mkdirAll(ctx, r.name("written"))
	}
	for n := 1; n <= m.Rounds && err == nil; n++ {
		err = r.openLoop(ctx, &Phase{Name: "round", Number: n, Unit: "operations"}, m.Threads, m.Operations,
			m.arrivals(r.scope, n), func(ctx context.Context, p *Phase, i int) error {
				return m.operate(ctx, r, p, (n-1)*m.Operations+i)
			})
	}
	return err
}

// operate performs the n-th operation of the run.
func (m *mix) operate(ctx context.Context, r *runner, p *Phase, n int) error {
	rng := r.rand(forOperations, n)
	op := m.choices[rng.IntN(len(m.choices))]
	i := m.pick(r.scope, rng, n)
	f := m.file(r.scope, i)
	switch op {
	case "stat":
		return r.stat(ctx, f)
	case "read":
		return r.read(ctx, p, f)
	case "write":
		return r.write(ctx, p, File{Name: r.name("written/%08d", n), Size: f.Size})
	case "list":
		var want []string
		first := i - i%mixFilesPerDirectory
		for k := first; k < min(first+mixFilesPerDirectory, m.Files); k++ {
			want = append(want, path.Base(m.file(r.scope, k).Name))
		}
		return r.list(ctx, path.Dir(f.Name), want)
	}

	return r.withFile(ctx, f, func(s *stream) error {
		if op == "read-range" {
			return s.at(p, rng.Int64N(f.Size/int64(m.RangeSize))*int64(m.RangeSize), int64(m.RangeSize))
		}
		for offset, length := range Scan(rng, f.Size) {
			if err := s.at(p, offset, length); err != nil {
				return err
			}
		}
		return nil
	})
}

// concurrent runs several workloads at the same time, each in its own directory.
type concurrent struct {
	Workloads map[string]map[string]any `yaml:"workloads"`

	parts []*Workload
}

var plainName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)

func (c *concurrent) prepare(scale float64) error {
	if err := within("the number of workloads", len(c.Workloads), 1, 16); err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(c.Workloads)) {
		if !plainName.MatchString(name) {
			return fmt.Errorf("workloads has %q: want a name of lower-case letters, digits and dashes", name)
		}
		w, err := buildPart(c.Workloads[name], scale)
		if err != nil {
			return fmt.Errorf("workloads.%s: %w", name, err)
		}
		w.Name = name
		c.parts = append(c.parts, w)
	}
	return nil
}

// buildPart builds one part of a concurrent workload, whose scale multiplies that of the part.
func buildPart(values map[string]any, scale float64) (*Workload, error) {
	values, err := withBase(values)
	if err != nil {
		return nil, err
	}
	if values["kind"] == "concurrent" {
		return nil, errors.New("concurrent workloads cannot be nested")
	}

	switch own := values["scale"].(type) {
	case nil:
		values["scale"] = scale
	case int:
		values["scale"] = float64(own) * scale
	case float64:
		values["scale"] = own * scale
	}
	return build(values, nil)
}

// scopeOf returns the scope of the i-th part.
func (c *concurrent) scopeOf(in scope, i int) scope {
	return scope{c.parts[i].Name, in.key(forOrder, i) + c.parts[i].seed}
}

func (c *concurrent) dataSet(in scope) iter.Seq[File] {
	return func(yield func(File) bool) {
		for i, w := range c.parts {
			for f := range w.gen.dataSet(c.scopeOf(in, i)) {
				if !yield(f) {
					return
				}
			}
		}
	}
}

func (c *concurrent) writtenBytes() (total int64) {
	for _, w := range c.parts {
		total += w.gen.writtenBytes()
	}
	return total
}

func (c *concurrent) run(ctx context.Context, r *runner) error {
	return Parallel(ctx, r.h, len(c.parts), len(c.parts), func(ctx context.Context, i int) error {
		part := *r
		part.scope = c.scopeOf(r.scope, i)
		return c.parts[i].gen.run(ctx, &part)
	})
}
