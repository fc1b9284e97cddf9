package fidelity

import (
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/dfs"
)

// concurrentStatus fits the server's cost of a stat under high concurrency.
func (f *fitter) concurrentStatus() {
	op := f.m.Operations[model.Status]
	f.solveIn(func() {
		f.m.Operations[model.Status] = op
	}, []goal{{&op.ServerNs, f.real(opStatus, 64, 0, 0), typicalNs, 32}})
}

// lists fits the costs of a unary call and of a listing entry.
func (f *fitter) lists() {
	short, long := f.real(opList, 4, 10, 0), f.real(opList, 4, 500, 0)
	x, op := f.m.Methods[executeMethod], f.m.Operations[model.List]
	f.solveIn(func() { f.m.Methods[executeMethod] = x; f.m.Operations[model.List] = op }, []goal{
		{&x.Client.MessageNs, short, f.client, 1}, {&op.ClientEntryNs, long, f.client, 500},
		{&x.Server.MessageNs, short, f.master, 1}, {&op.ServerEntryNs, long, f.master, 500},
	})
	f.logStage("list")
}

// mutations fits the costs of journal entries, mkdir and create.
func (f *fitter) mutations() {
	single, few, many := f.real(opMkdir, 1, 0, 0), f.real(opMkdir, 8, 0, 0), f.real(opMkdir, 64, 0, 0)
	op := f.m.Operations[model.Mkdir]
	f.entries(few, many, &op)
	f.solveIn(func() { f.m.Operations[model.Mkdir] = op }, []goal{
		{&op.ClientNs, many, f.client, 1}, {&op.ServerNs, many, typicalNs, 64},
		{&f.m.SleepNs, single, f.client, 1}, {&f.m.Journal.SyncNs, single, medianNs, 1},
	})
	made := f.real(opCreate, 64, 0, 0)
	half := f.m.Operations[model.Create] // create and complete are assumed to cost the same
	f.solveIn(func() { f.m.Operations[model.Create], f.m.Operations[model.Complete] = half, half }, []goal{
		{&half.ClientNs, made, f.client, 1}, {&half.ServerNs, made, typicalNs, 128},
	})
	f.logStage("mkdir and create")
}

// reads fits the per-byte cost of warm reads on large files, where the per-call cost is negligible,
// and then the per-call cost on small files.
func (f *fitter) reads() {
	small, large := f.real(opWarm, 8, 64*kib, 0), f.real(opWarm, 4, 4*mib, 0)
	x := f.m.Methods[readMethod]
	f.solveIn(func() { f.m.Methods[readMethod] = x }, []goal{
		{&x.Client.KiBNs, large, f.client, 4 * mib / kib}, {&x.Client.CallNs, small, typicalNs, 3},
		{&x.Server.KiBNs, large, workerCPU, 4 * mib / kib}, {&x.Server.CallNs, small, workerCPU, 1},
	})
	f.logStage("warm reads")
}

// writes fits the costs of writes and cold reads. It assumes that a write stream costs a worker as
// much as a read stream. The write types separate the costs of the under store, the cache tier and
// syncs. Cold reads come last, because they also write to a tier.
func (f *fitter) writes() {
	through := func(callers, size int) Sample { return f.real(opWrite, callers, size, dfs.WriteThrough) }
	both := func(callers, size int) Sample { return f.real(opWrite, callers, size, dfs.WriteCacheThrough) }
	cached := func(callers, size int) Sample { return f.real(opWrite, callers, size, dfs.WriteMustCache) }
	cold := f.real(opCold, 8, 64*kib, 0)
	x, disk, store := f.m.Methods[writeMethod], &f.m.Disk, &f.m.Store
	x.Server = f.m.Methods[readMethod].Server
	perKiB := 1024e9 / disk.BytesPerSecond
	set := func() {
		f.m.Methods[writeMethod] = x
		disk.BytesPerSecond = 1024e9 / max(perKiB, 10)
	}
	f.solveIn(set, []goal{
		{&x.Client.KiBNs, through(4, 4*mib), f.client, 4 * mib / kib},
		{&x.Client.CallNs, through(8, 64*kib), f.client, 1},
		{&store.WriteKiBNs, through(4, 4*mib), workerCPU, 4 * mib / kib},
		{&store.WriteNs, through(8, 64*kib), workerCPU, 1},
		{&disk.WriteKiBNs, cached(4, 4*mib), workerCPU, 4 * mib / kib}, {&disk.CreateNs, both(8, 64*kib), workerCPU, 1},
		// A cold read also creates a cache file, so its total cost bounds CreateNs.
		{&store.OpenNs, cold, workerCPU, 1}, {&disk.CreateNs, cold, workerCPU, 1},
		{&disk.SyncCPUNs, cached(8, 64*kib), workerCPU, 1},
		{&perKiB, cached(4, 4*mib), medianNs, 4 * mib / kib}, {&disk.SyncNs, cached(1, 64*kib), medianNs, 1},
		{&store.FlushKiBNs, through(4, 4*mib), medianNs, 4 * mib / kib},
		{&store.CommitNs, through(1, 64*kib), medianNs, 1},
	})
	f.logStage("writes")
	f.solveIn(func() {}, []goal{
		{&store.ReadKiBNs, f.real(opCold, 4, 4*mib, 0), workerCPU, 4 * mib / kib}, {&store.OpenNs, cold, workerCPU, 1},
	})
	f.logStage("cold reads")
}

// goal is a parameter and the measurement to fit it to.
type goal struct {
	param  *float64
	real   Sample
	metric func(Sample) float64
	units  float64 // minimum number of times an operation incurs the parameter; 0 means 1
}

// solveIn solves the goals in order, each using the results of the earlier ones. set copies
// parameters that are held outside the model into it.
func (f *fitter) solveIn(set func(), goals []goal) {
	f.set = set
	for _, g := range goals {
		f.solve(g.param, g.real, g.metric, max(g.units, 1))
		set()
	}
	f.set = nil
}

// slack computes the model's Slack from the idle time during CPU-bound workloads. It does so only
// for up to four cores, because these workloads cannot saturate more.
func (f *fitter) slack() {
	full := []Sample{f.real(opWarm, 8, 64*kib, 0), f.real(opWarm, 4, 4*mib, 0), f.real(opCold, 8, 64*kib, 0)}
	busy := medianOf(full, func(s Sample) float64 {
		return (s.ClientCPU+s.MasterCPU+s.WorkerCPU)*s.Throughput/1e6/float64(f.m.Cores) + s.Others
	})
	if f.m.Cores <= 4 && busy > 0.5 && busy < 1 {
		f.m.Slack = 1/busy - 1
	}
}
