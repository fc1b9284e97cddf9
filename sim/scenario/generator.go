package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
)

// This file runs a generator from package workloads on the simulated clients.

// startGenerator puts the workload's data set in the under store, and starts the workload.
func (r *run) startGenerator(seed uint64) error {
	w, err := r.Spec.Generator(seed)
	if err != nil {
		return err
	}

	for f := range w.DataSet() {
		if err := r.Cluster.Store.Put(f.Name, f.Content(), f.Size); err != nil {
			return fmt.Errorf("add %s to the under store: %w", f.Name, err)
		}
	}

	// The generator's own machine must not be the bottleneck.
	n := r.World.NewNode("generator", world.NodeConfig{Cores: 16})
	r.Working++
	r.generatorErr = fmt.Errorf("the workload did not finish within %v: raise duration", r.Spec.Duration)
	n.Go("workload", func() {
		ctx := context.Background()
		_ = n.Sleep(ctx, spec.WarmUp)

		for _, u := range r.users.All {
			u.Connect()
		}

		_, err := w.Run(ctx, n, &roundRobin{r: r}, r.meter.WatchPhase)
		r.generatorErr = nil
		if errors.Is(err, workloads.ErrWrongData) {
			r.Violations.Report("contents", "%v", err)
		} else if err != nil {
			r.generatorErr = fmt.Errorf("the workload stopped at its first failed operation: %w", err)
		}

		r.meter.End()
		r.workloadEnd = min(r.workloadEnd, r.World.Sched.Elapsed())
		r.Working--
	})
	return nil
}

// roundRobin is a workloads.Target that gives each operation to the next client.
type roundRobin struct {
	r    *run
	next int
}

// begin starts an operation. end records its outcome and returns its argument.
func (t *roundRobin) begin(name string) (_ target.Forebay, end func(error) error) {
	u := t.r.users.All[t.next%len(t.r.users.All)]
	t.next++
	before := t.r.meter.BeginOperation()
	span := u.TraceOperation(name)
	writeType, _ := dfs.ParseWriteType(t.r.Settings.Client.WriteType) // The settings are valid.
	return target.Forebay{Client: u.Client, Root: "/", WriteType: writeType}, func(err error) error {
		span.End(t.r.World.Sched.Elapsed(), errorText(err))
		t.r.meter.RecordOperation(name, before, err)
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
	if dfs.IsKind(err, dfs.NotFound) { // The workload decides whether that is a failure.
		return 0, cmp.Or(end(nil), err)
	}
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
