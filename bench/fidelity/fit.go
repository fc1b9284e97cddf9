package fidelity

import (
	"fmt"
	"io"
	"maps"
	"math"
	"time"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/dfs"
)

// fitter fits a model to the calibration samples. There are about thirty parameters and twenty
// workloads, and no workload isolates a single cost. A general optimizer would trade off costs that
// always occur together, and produce a model that predicts poorly.
//
// Each stage therefore adjusts a few parameters and holds the rest fixed. A parameter is fitted to
// the one metric of the one workload that it affects most, and is clamped to the model's valid
// range. Stages whose parameters interact are repeated.
type fitter struct {
	m       *model.Model
	samples []Sample
	out     io.Writer // progress output
	err     error     // the first error
	// The function set, if not nil, is called before each simulation. Some parameters are map
	// elements in m, so they are fitted in local copies. The function writes those copies back into
	// m.
	set func()
}

// The gRPC methods with their own costs. All others use model.Other.
const (
	streamMethod  = "/forebay.v1.Metadata/Stream"
	executeMethod = "/forebay.v1.Metadata/Execute"
	readMethod    = "/forebay.v1.Data/Read"
	writeMethod   = "/forebay.v1.Data/Write"
)

// fitModel fits a model to the calibration samples. spread is the variability of the disk's fsync
// latency, as returned by syncSpread. quick shortens the search.
func fitModel(samples []Sample, cores int, spread float64, quick bool, out io.Writer) (*model.Model, error) {
	f := &fitter{samples: samples, out: out, m: initialModel(cores)}
	f.m.Disk.SyncSpread = min(spread, 2)
	turns := []float64{500, 1500}
	starts := []float64{1e3, 3e3, 8e3}
	shares := []float64{0, 0.3, 1}
	const passes = 2
	if quick {
		turns = turns[1:]
		starts = starts[1:2]
		shares = shares[:1]
	}

	f.slack()
	f.status()
	f.reads() // fitScheduling simulates reads, so it needs a first estimate of their cost
	f.spread(&f.m.QueueSpread, f.real(opWarm, 8, 64*kib, 0))
	f.mutations()
	f.fitScheduling(turns, starts, shares)

	for range passes {
		f.concurrentStatus()
		f.lists()
		f.mutations()
		f.reads()
		f.writes()
	}

	if f.err != nil {
		return nil, f.err
	}
	return f.m, f.m.Check()
}

// initialModel returns the starting point of the fit, with values typical of most machines.
// Parameters that no stage fits, such as the costs of heartbeats, keep these values.
func initialModel(cores int) *model.Model {
	plain := model.End{CallNs: 20e3, MessageNs: 20e3, KiBNs: 300}
	stream := model.End{CallNs: 50e3, KiBNs: 300}
	method := func(e model.End) model.Method { return model.Method{Client: e, Server: e} }
	return &model.Model{
		Version: model.Version, Cores: cores, LatencyNs: 10e3, WakeupNs: 1e3, StartNs: 2e3,
		Methods: map[string]model.Method{
			model.Other: method(plain), streamMethod: method(plain), executeMethod: method(plain),
			readMethod: method(stream), writeMethod: method(stream),
		},
		Operations: map[string]model.Operation{
			model.Other: {ServerNs: 5e3}, model.Status: {}, model.List: {}, model.Mkdir: {},
			model.Create: {}, model.Complete: {},
		},
		Journal: model.Journal{EntryNs: 50e3, SyncNs: 200e3}, Disk: model.Disk{SyncNs: 400e3, BytesPerSecond: 500e6},
	}
}

// real returns the sample that was measured on real processes for one calibration workload. It sets
// f.err if there is none.
func (f *fitter) real(op string, callers, size int, t dfs.WriteType) Sample {
	for _, s := range f.samples {
		w := s.Workload
		if w.Op == op && w.Callers == callers && w.Bytes+w.Entries == size && w.Type == t {
			return s
		}
	}

	if f.err == nil {
		f.err = fmt.Errorf("fidelity: the calibration did not measure %s with %d callers and size %d",
			op, callers, size)
	}
	return Sample{}
}

// sim simulates a shortened version of the sample's workload, with the current model and a fixed
// seed.
func (f *fitter) sim(real Sample) Sample {
	w := real.Workload
	w.Ops = min(w.Ops, max(30*w.Callers, 200))
	if f.err != nil {
		return Sample{}
	}
	if f.set != nil {
		f.set()
	}

	s, err := simulate(f.m, w, real.Others, 1)
	if err != nil {
		f.err = err
	}
	return s
}

// client returns the client's CPU time per operation in nanoseconds. The method master does the
// same for the master. Both subtract the cost of metadata messages and journal entries, because
// batching makes the number of those per operation vary.
func (f *fitter) client(s Sample) float64 {
	return s.ClientCPU*1e3 - s.Messages*f.m.Methods[streamMethod].Client.MessageNs
}

func (f *fitter) master(s Sample) float64 {
	return s.MasterCPU*1e3 - s.Messages*f.m.Methods[streamMethod].Server.MessageNs - s.Entries*f.m.Journal.EntryNs
}

// workerCPU returns the workers' CPU time per operation in nanoseconds. Unlike fitter.client and
// fitter.master it includes the cost of messages, because data messages are not batched.
func workerCPU(s Sample) float64 { return s.WorkerCPU * 1e3 }
func medianNs(s Sample) float64  { return float64(s.Median) }

// meanNs returns the mean latency, which determines the throughput of a closed loop. Costs are
// fitted to it last. The model has no rare stalls, and the simulator forms larger batches than real
// processes do, so costs that match the median latency or the CPU time make it too fast.
func meanNs(s Sample) float64 { return 1e9 * float64(s.Workload.Callers) / max(s.Throughput, 1e-9) }

// maxParam is the upper bound of a parameter, within the model's valid range.
const maxParam = 9e8

// solve adjusts *param until a metric has the same value in the simulator as in the real sample.
// The function passed as "of" computes that metric from a sample. solve assumes that the metric is
// linear in the parameter. The argument units is the number of times that one operation pays the
// cost *param, which is a lower bound on the slope. A parameter without effect is left unchanged.
//
// solve takes one trial step based on units, and then one secant step. The secant step is limited
// to twice the trial step, in case the slope is nearly flat. More steps would only fit noise.
func (f *fitter) solve(param *float64, real Sample, of func(Sample) float64, units float64) {
	if f.err != nil {
		return
	}

	p0, y0, want := *param, of(f.sim(real)), of(real)
	step := (want - y0) / units
	if math.Abs(want-y0) < math.Abs(want)*0.005 {
		return
	}

	p1 := min(max(p0+step, 0), maxParam)
	if p1 == p0 {
		return
	}

	*param = p1
	y1 := of(f.sim(real))
	if slope := (y1 - y0) / (p1 - p0); slope > 1e-6 {
		step = max(min((want-y0)/slope, 2*math.Abs(step)), -2*math.Abs(step))
		*param = min(max(p0+step, 0), maxParam)
	} else {
		*param = p0
	}
}

// logStage reports that a stage has finished.
func (f *fitter) logStage(stage string) {
	if f.out != nil && f.err == nil {
		fmt.Fprintf(f.out, "calibrate: fitted %s\n", stage)
	}
}

// fitLine fits y = a*x + b to two points, with a and b non-negative. If one would be negative, it
// is set to zero and the other is averaged over the points.
func fitLine(x1, y1, x2, y2 float64) (a, b float64) {
	if x1 == x2 {
		return 0, max(y2, 0)
	}

	a = (y1 - y2) / (x1 - x2)
	b = y1 - a*x1
	switch {
	case a < 0:
		return 0, max((y1+y2)/2, 0)
	case b < 0:
		return max((y1/x1+y2/x2)/2, 0), 0
	}
	return a, b
}

// status fits the CPU costs of a metadata message and of a stat operation, and the variability of
// the message cost.
func (f *fitter) status() {
	f.costs()
	f.spread(&f.m.MessageSpread, f.real(opStatus, 1, 0, 0))
	f.logStage("status")
}

// fitScheduling fits the goroutine scheduling parameters, which determine how many operations share
// a message. It refits the message costs for each candidate. It uses a grid search, because the
// message count is a step function of these parameters.
func (f *fitter) fitScheduling(turns, starts, shares []float64) {
	best := math.Inf(1)
	bestModel := f.m
	for _, turn := range turns {
		for _, start := range starts {
			for _, share := range shares {
				if f.err != nil {
					return
				}

				f.m = copyOf(bestModel)
				f.m.WakeupNs = turn
				f.m.StartNs = start
				f.m.StartShare = share
				f.costs()
				if e := f.distance(); e < best {
					best, bestModel = e, f.m
				}
			}
		}
	}

	f.m = bestModel
	f.logStage(fmt.Sprintf("scheduling: switch %v, start %v plus %v of the queue, latency %v, idle %v, spread %.2f",
		time.Duration(f.m.WakeupNs), time.Duration(f.m.StartNs),
		f.m.StartShare, time.Duration(f.m.LatencyNs), time.Duration(f.m.IdleNs), f.m.MessageSpread))
}

// The method costs fits the CPU costs of a metadata message and of a stat operation. It also fits
// the cost of waking an idle process (IdleNs), the network latency (LatencyNs) and SpinShare.
//
// Wake-ups and messages occur together, so their costs are hard to separate. The method first fits
// the message cost as if wake-ups were free, and later never lowers that cost below half of this
// first value. It then simulates a single caller, and raises IdleNs as far as possible without
// exceeding the real latency or the real CPU time. If the simulated latency is then too low, the
// difference is attributed to the network. If the latency is too high, part of the CPU time is
// attributed to spinning, which delays no operation.
func (f *fitter) costs() {
	single := f.real(opStatus, 1, 0, 0)
	few := f.real(opStatus, 8, 0, 0)
	many := f.real(opStatus, 64, 0, 0)
	f.m.IdleNs = 0
	f.m.LatencyNs = 0
	f.m.SpinShare = 0
	f.messages(few, many)
	f.messages(few, many) // repeat, because scheduling overhead depends slightly on the message costs

	minimum := f.m.Methods[streamMethod]
	for range 2 {
		f.solve(&f.m.IdleNs, single, meanNs, 1)
		byLatency := f.m.IdleNs
		f.solve(&f.m.IdleNs, single, func(s Sample) float64 { return (s.ClientCPU + s.MasterCPU) * 1e3 }, 1)
		f.m.IdleNs = min(f.m.IdleNs, byLatency)
		f.messages(few, many)
		x := f.m.Methods[streamMethod]
		x.Client.MessageNs = max(x.Client.MessageNs, minimum.Client.MessageNs/2)
		x.Server.MessageNs = max(x.Server.MessageNs, minimum.Server.MessageNs/2)
		f.m.Methods[streamMethod] = x
	}

	f.solve(&f.m.LatencyNs, single, meanNs, 1)
	if f.m.LatencyNs == 0 && f.err == nil {
		f.m.SpinShare = max(0, 1-meanNs(single)/meanNs(f.sim(single)))
	}
}

// spread fits a parameter that controls how much a cost varies at random. It bisects until the
// ratio of the 90th percentile latency to the median matches the real sample. That ratio grows with
// the parameter and depends on little else.
func (f *fitter) spread(param *float64, real Sample) {
	const maximum, halvings = 1.5, 7
	ratio := func(s Sample) float64 { return float64(s.P90) / float64(max(s.Median, 1)) }
	low, high := 0.0, maximum
	for range halvings {
		*param = (low + high) / 2
		if ratio(f.sim(real)) < ratio(real) {
			low = *param
		} else {
			high = *param
		}
	}
	*param = low
}

// messages fits the CPU cost per metadata message and per stat operation. It uses two samples, with
// few and with many callers, which differ in the number of messages per operation. Both must keep
// the machine busy, because on an idle machine the Go scheduler spends CPU time searching for work.
func (f *fitter) messages(few, many Sample) {
	a, b := f.sim(few), f.sim(many)
	x, op := f.m.Methods[streamMethod], f.m.Operations[model.Status]
	rest := func(s Sample, cpu, message, ns float64) float64 { return cpu*1e3 - s.Messages*message - ns }
	x.Client.MessageNs, op.ClientNs = fitLine(
		few.Messages, few.ClientCPU*1e3-rest(a, a.ClientCPU, x.Client.MessageNs, op.ClientNs),
		many.Messages, many.ClientCPU*1e3-rest(b, b.ClientCPU, x.Client.MessageNs, op.ClientNs))
	x.Server.MessageNs, op.ServerNs = fitLine(
		few.Messages, few.MasterCPU*1e3-rest(a, a.MasterCPU, x.Server.MessageNs, op.ServerNs),
		many.Messages, many.MasterCPU*1e3-rest(b, b.MasterCPU, x.Server.MessageNs, op.ServerNs))
	f.m.Methods[streamMethod], f.m.Operations[model.Status] = x, op
}

// entries fits the master's CPU cost per journal entry and per operation op. It uses two samples,
// with few and with many callers, which differ in the number of entries per operation.
func (f *fitter) entries(few, many Sample, op *model.Operation) {
	rest := func(s Sample) float64 { return f.master(s) + s.Entries*f.m.Journal.EntryNs }
	f.m.Journal.EntryNs, op.ServerNs = fitLine(few.Entries, rest(few), many.Entries, rest(many))
}

// distance returns the model's total error on the workloads that are sensitive to goroutine
// scheduling. Each error is the absolute log of simulated/real, so that half and double count
// equally. Errors in message counts have half weight, because they already show up in throughput
// and latency.
func (f *fitter) distance() float64 {
	off := func(a, b float64) float64 { return math.Abs(math.Log(max(a, 1e-9) / max(b, 1e-9))) }
	total := 0.0
	for _, real := range []Sample{f.real(opStatus, 8, 0, 0), f.real(opStatus, 64, 0, 0)} {
		s := f.sim(real)
		total += off(s.Throughput, real.Throughput) + off(medianNs(s), medianNs(real)) +
			off(s.Messages, real.Messages)/2
	}

	for _, real := range []Sample{f.real(opWarm, 8, 64*kib, 0), f.real(opMkdir, 8, 0, 0), f.real(opMkdir, 64, 0, 0)} {
		total += off(f.sim(real).Messages, real.Messages) / 2
	}
	return total
}

// copyOf returns a deep copy of m.
func copyOf(m *model.Model) *model.Model {
	c := *m
	c.Methods, c.Operations = map[string]model.Method{}, map[string]model.Operation{}
	maps.Copy(c.Methods, m.Methods)
	maps.Copy(c.Operations, m.Operations)
	return &c
}
