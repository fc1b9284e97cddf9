package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
)

// This file runs a generator from package workloads on the simulated clients.

// generator returns the workload that Scenario.Workload describes, or nil if there is none. It has
// the run's seed, unless it sets its own.
func (s *Scenario) generator(seed uint64) (*workloads.Workload, error) {
	if s.Workload == nil {
		return nil, nil
	}
	values := map[string]any{"seed": seed}
	maps.Copy(values, s.Workload)
	text, err := yaml.Marshal(values)
	if err != nil {
		return nil, err
	}
	return workloads.Parse("of the scenario", text)
}

// checkGenerator validates Scenario.Workload, and refuses the keys that it makes meaningless.
func (s *Scenario) checkGenerator() error {
	if !reflect.ValueOf(s.workload()).IsZero() || len(s.Groups)+len(s.WriteTypes) > 0 || s.Files != 0 ||
		s.FileSize != 0 || s.LargeSize != 0 {
		return errors.New("rate, batch, order, hot, zipf, mix, groups, files, fileSize, largeSize and writeTypes " +
			"cannot be combined with workload: use its own keys, such as workload.files")
	}
	size, err := s.generatorSize()
	if err == nil && size.trace.Duration+warmUp >= s.Duration {
		return fmt.Errorf("the workload needs more than %v: raise duration", size.trace.Duration+warmUp)
	}
	return err
}

// Notes returns what the user should know before a run: the comments at the start of its trace,
// which say whether the trace is sampled or incomplete.
func (s *Scenario) Notes() (notes []string) {
	if s.Workload != nil {
		size, _ := s.generatorSize() // Check reports any error.
		for _, comment := range size.trace.Comments {
			notes = append(notes, fmt.Sprintf("note from the trace: %q", comment))
		}
	}
	return notes
}

// workloadSize describes a workload without holding it in memory.
type workloadSize struct {
	files               int
	trace               workloads.Trace
	bytes, writtenBytes int64
}

// lastSize caches one result of generatorSize. An experiment checks many scenarios with the same
// workload, and parsing a long trace takes seconds.
var lastSize struct {
	sync.Mutex
	keys string
	workloadSize
}

// generatorSize validates Scenario.Workload and returns its size.
func (s *Scenario) generatorSize() (workloadSize, error) {
	lastSize.Lock()
	defer lastSize.Unlock()
	if keys := fmt.Sprintf("%#v", s.Workload); keys != lastSize.keys {
		w, err := s.generator(1)
		if err != nil {
			return workloadSize{}, err
		}
		lastSize.files, lastSize.bytes, lastSize.writtenBytes = w.Size()
		lastSize.keys, lastSize.trace = keys, w.Trace()
	}
	return lastSize.workloadSize, nil
}

// startGenerator puts the workload's data set in the under store, and starts the workload.
func (r *run) startGenerator(seed uint64) error {
	w, err := r.s.generator(seed)
	if err != nil {
		return err
	}
	for f := range w.DataSet() {
		if err := r.cluster.Store.Put(f.Name, f.Content(), f.Size); err != nil {
			return fmt.Errorf("add %s to the under store: %w", f.Name, err)
		}
	}
	// The generator's own machine must not be the bottleneck.
	n := r.w.NewNode("generator", world.NodeConfig{Cores: 16})
	r.working++
	r.generatorErr = fmt.Errorf("the workload did not finish within %v: raise duration", r.s.Duration)
	n.Go("workload", func() {
		ctx := context.Background()
		_ = n.Sleep(ctx, warmUp)
		for _, u := range r.users {
			u.connect()
		}
		_, err := w.Run(ctx, n, &roundRobin{r: r}, r.watchPhase)
		if r.generatorErr = nil; errors.Is(err, workloads.ErrWrongData) {
			r.violations.Report("contents", "%v", err)
		} else if err != nil {
			r.generatorErr = fmt.Errorf("the workload stopped at its first failed operation: %w", err)
		}
		r.endMeasurement()
		r.working--
	})
	return nil
}

// watchPhase implements workloads.Watcher. It reports the generator's own rate and latencies, which
// include the time that an operation waited for a free thread.
func (r *run) watchPhase(p *workloads.Phase) (end func(ok bool)) {
	before := r.readCounters()
	return func(ok bool) {
		if !ok {
			return
		}
		m := r.readCounters().since(before, p.Items, 0, func(q float64) time.Duration {
			return time.Duration(p.Latency().ValueAtQuantile(100 * q))
		})
		if p.Utilization > 0 {
			m["utilization_pct"] = 100 * p.Utilization
		}
		r.report.Phases = append(r.report.Phases, Phase{p.Label(), m})
	}
}

// roundRobin is a workloads.Target that gives each operation to the next client.
type roundRobin struct {
	r    *run
	next int
}

// begin starts an operation. end records its outcome and returns its argument.
func (t *roundRobin) begin(name string) (_ target.Forebay, end func(error) error) {
	u := t.r.users[t.next%len(t.r.users)]
	t.next++
	before, span := t.r.w.Sched.Elapsed(), u.traceOperation(name)
	writeType, _ := dfs.ParseWriteType(t.r.settings.Client.WriteType) // The settings are valid.
	return target.Forebay{Client: u.c, Root: "/", WriteType: writeType}, func(err error) error {
		span.End(t.r.w.Sched.Elapsed(), errorText(err))
		t.r.recordOperation(name, before, err)
		return err
	}
}

// Open starts an operation that lasts until the file is closed.
func (t *roundRobin) Open(ctx context.Context, name string) (workloads.Reader, error) {
	c, end := t.begin("read")
	f, err := c.Open(ctx, name)
	if err != nil {
		return nil, end(err)
	}
	return &timedReader{Reader: f, end: end}, nil
}

// timedReader ends an operation when it is closed, with the first error of any read.
type timedReader struct {
	workloads.Reader
	end     func(error) error
	failure error
}

func (f *timedReader) Read(p []byte) (int, error) { return f.observe(f.Reader.Read(p)) }

func (f *timedReader) ReadAt(p []byte, offset int64) (int, error) {
	return f.observe(f.Reader.ReadAt(p, offset))
}

func (f *timedReader) observe(n int, err error) (int, error) {
	if !errors.Is(err, io.EOF) {
		f.failure = cmp.Or(f.failure, err)
	}
	return n, err
}

func (f *timedReader) Close() error { return f.end(cmp.Or(f.failure, f.Reader.Close())) }

func (t *roundRobin) Write(ctx context.Context, name string, data *io.SectionReader) error {
	c, end := t.begin("write")
	return end(c.Write(ctx, name, data))
}

func (t *roundRobin) Stat(ctx context.Context, name string) (int64, error) {
	c, end := t.begin("stat")
	size, err := c.Stat(ctx, name)
	return size, end(err)
}

func (t *roundRobin) List(ctx context.Context, dir string) ([]string, error) {
	c, end := t.begin("list")
	names, err := c.List(ctx, dir)
	return names, end(err)
}

func (t *roundRobin) Mkdir(ctx context.Context, dir string) error {
	c, end := t.begin("mkdir")
	return end(c.Mkdir(ctx, dir))
}

func (t *roundRobin) Remove(ctx context.Context, name string) error {
	c, end := t.begin("remove")
	return end(c.Remove(ctx, name))
}
