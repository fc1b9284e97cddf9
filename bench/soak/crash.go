package soak

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
)

// CrashConfig configures Crash.
type CrashConfig struct {
	Binary   string
	Kills    int
	Duration time.Duration // minimum length of the run, regardless of Kills
	// LoseDisks restarts killed workers with empty disks, and shrinks the tiers so that files are
	// evicted continuously. The load then uses only write types that keep another copy.
	LoseDisks bool
	// Seed determines the victims and the pauses. The load's interleaving depends on timing.
	Seed uint64
	Out  io.Writer
}

const (
	crashReaders = 2
	crashFiles   = 1024
)

// crashProfile is the state of one call of Crash.
type crashProfile struct {
	cfg     CrashConfig
	run     *run
	writers []*writer
	clients []*client.Client
	// pause is read-locked during each step of the load. Locking it stops the load.
	pause sync.RWMutex
}

// Crash kills one random master or worker after another, under a load of every write type. Its
// results are like those of Run.
func Crash(ctx context.Context, cfg CrashConfig) (*Report, error) {
	capacity := "4GiB"
	if cfg.LoseDisks {
		capacity = "64MiB"
	}

	return execute(Config{Binary: cfg.Binary, Files: crashFiles, Seed: cfg.Seed, Out: cfg.Out}, func(r *run) error {
		if err := r.startCluster(ctx, capacity); err != nil {
			return err
		}

		p := &crashProfile{cfg: cfg, run: r}
		defer p.closeClients()
		return p.load(ctx)
	})
}

// connect returns the interface of a new Go client that uses one write type.
func (p *crashProfile) connect(writeType dfs.WriteType) (*access, error) {
	c, err := p.run.cluster.Client(func(cfg *hostclient.Config) {
		cfg.WriteType = writeType
		if p.cfg.LoseDisks {
			cfg.DurableReplicas = 2 // A worker may lose its disk before the file is persisted.
		}
	})
	if err != nil {
		return nil, err
	}
	p.clients = append(p.clients, c)

	a := goAccess(c, writeType)
	a.name = writeType.String()
	return a, nil
}

func (p *crashProfile) closeClients() {
	for _, c := range p.clients {
		_ = c.Close() // No write is in progress.
	}
}

// load runs a writer for each write type and the readers until the last kill, and then the final
// checks.
func (p *crashProfile) load(ctx context.Context) error {
	types := append([]dfs.WriteType{dfs.WriteMustCache}, persistentTypes...)
	if p.cfg.LoseDisks {
		types[0] = dfs.WriteAsyncThrough
	}

	separate, err := p.connect(dfs.WriteThrough)
	if err != nil {
		return err
	}
	readOnly := &access{name: "reader", weight: separate.weight, read: separate.read}

	var steps []func(context.Context) error
	var interfaces []*access
	var files []*file
	for i, writeType := range types {
		a, err := p.connect(writeType)
		if err != nil {
			return err
		}

		w := newWriter(p.run, i, []*access{a, readOnly})
		w.cacheOnly = writeType == dfs.WriteMustCache
		p.writers = append(p.writers, w)
		steps = append(steps, w.step)
		interfaces = append(interfaces, a)
		files = append(files, w.files...)
	}

	for i := range crashReaders {
		reader := newWriter(p.run, len(types)+i, []*access{readOnly})
		steps = append(steps, func(ctx context.Context) error { return reader.verifyAny(ctx, files) })
	}

	if err := p.repeatDuringKills(ctx, steps); err != nil {
		return err
	}
	if err := p.verifyAll(ctx); err != nil {
		return fmt.Errorf("at the end: %w", err)
	}
	return p.run.judgeInterfaces(interfaces)
}

// repeatDuringKills repeats each step in a goroutine of its own, until the last kill or the first
// error.
func (p *crashProfile) repeatDuringKills(ctx context.Context, steps []func(context.Context) error) error {
	g, ctx := errgroup.WithContext(ctx)
	var done atomic.Bool
	for _, step := range steps {
		g.Go(func() (err error) {
			for err == nil && !done.Load() {
				p.pause.RLock()
				err = step(ctx)
				p.pause.RUnlock()
			}
			return err
		})
	}

	g.Go(func() error {
		defer done.Store(true)
		return killloop.Run(ctx, p.run.cluster, p.schedule())
	})
	return g.Wait()
}

// schedule returns kills of random servers, until both their number and the duration are reached.
func (p *crashProfile) schedule() killloop.Schedule {
	rng := rand.New(rand.NewPCG(p.cfg.Seed, 1))
	nodes := p.run.cluster.Nodes("")
	began := time.Now()

	delay := func(turn int) (time.Duration, bool) {
		if turn > 0 && turn%10 == 0 {
			p.run.printProgress(time.Since(began))
		}
		more := turn < p.cfg.Kills || time.Since(began) < p.cfg.Duration
		return time.Duration(rng.IntN(300)) * time.Millisecond, more
	}

	choose := func(context.Context, int) (killloop.Fault, error) {
		n := nodes[rng.IntN(len(nodes))]
		f := killloop.Fault{Node: n, Method: killloop.Kill, Downtime: time.Duration(rng.IntN(500)) * time.Millisecond}
		if p.cfg.LoseDisks && n.Role == "worker" {
			f.Method = killloop.Erase
		}

		f.Recovered = func(ctx context.Context, _ killloop.Times) error {
			p.run.update(func(report *Report) { report.Kills[n.Role]++ })
			if f.Method == killloop.Erase {
				// Some files have one copy left, and must be persisted before the next loss.
				return p.verifyAll(ctx)
			}
			return nil
		}

		p.run.logf("killing %s", n.Name)
		return f, nil
	}
	return killloop.Schedule{Delay: delay, Choose: choose}
}

// verifyAll pauses the load, and compares every file with the cluster and the under store.
func (p *crashProfile) verifyAll(ctx context.Context) error {
	p.pause.Lock()
	defer p.pause.Unlock()

	for _, w := range p.writers {
		if err := w.verifyAll(ctx); err != nil {
			return err
		}
	}
	return nil
}
