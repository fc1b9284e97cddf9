package namespace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// The kinds of Op.
const (
	Stat   = "stat"
	Create = "create"
	Remove = "remove"
	Mkdir  = "mkdir" // only for CreateWith
)

// Op is one operation. Size is the expected length for Stat.
type Op struct {
	Kind, Path string
	Size       int64
}

// Threads is the number of concurrent operations in a measurement.
const Threads = 32

// Runner performs operations on Threads threads. It returns the time for all, and the latency of
// each. It fails if an operation fails or has an unexpected result.
type Runner func(ctx context.Context, ops []Op) (time.Duration, []time.Duration, error)

// runnerOf returns a Runner for a function that performs one operation and returns its Size.
func runnerOf(do func(context.Context, Op) (int64, error)) Runner {
	return func(ctx context.Context, ops []Op) (time.Duration, []time.Duration, error) {
		latencies := make([]time.Duration, len(ops))
		began := time.Now()
		err := parallel(ctx, Threads, len(ops), func(ctx context.Context, i int) error {
			began := time.Now()
			size, err := do(ctx, ops[i])
			latencies[i] = time.Since(began)
			if err == nil && size != ops[i].Size {
				err = fmt.Errorf("%s %s: the size is %d, not %d", ops[i].Kind, ops[i].Path, size, ops[i].Size)
			}
			return err
		})
		return time.Since(began), latencies, err
	}
}

// GRPC returns a Runner that uses the Go client, without a metadata cache.
func (c *Cluster) GRPC() Runner {
	return runnerOf(func(ctx context.Context, op Op) (_ int64, err error) {
		switch op.Kind {
		case Stat:
			s, err := c.client.Stat(ctx, op.Path)
			if err != nil {
				return 0, err
			}
			return s.Length, nil
		case Create:
			_, err = c.client.CreateEmpty(ctx, op.Path)
		case Remove:
			err = c.client.Remove(ctx, op.Path, client.RemoveOptions{})
		}
		return 0, err
	})
}

// FUSE returns a Runner that uses the FUSE mount at point.
func FUSE(point string) Runner {
	return runnerOf(func(_ context.Context, op Op) (int64, error) {
		switch p := point + op.Path; op.Kind {
		case Stat:
			info, err := os.Stat(p)
			if err != nil {
				return 0, err
			}
			return info.Size(), nil
		case Create:
			return 0, os.WriteFile(p, nil, 0o644)
		default:
			return 0, os.Remove(p)
		}
	})
}

// Phase is a named list of operations.
type Phase struct {
	Name string
	Ops  []Op
}

// Phases returns the operations of one run on t, n per phase. They leave the tree unchanged.
// Each seed selects other files, except for the hot set.
func (t *Tree) Phases(n int, seed uint64) []Phase {
	const hotFiles = 1000
	var hot, cold, creates, removes []Op
	hotSet, sample := t.Sample(hotFiles, 1<<63), t.Sample(n+Threads, 1<<62+seed)
	for i, e := range sample[:n] {
		hot = append(hot, Op{Stat, hotSet[i%hotFiles].Name, hotSet[i%hotFiles].Size})
		cold = append(cold, Op{Stat, e.Name, e.Size})
		name := fmt.Sprintf("%s/new-%d-%d", path.Dir(sample[n+i%Threads].Name), seed, i)
		creates = append(creates, Op{Kind: Create, Path: name})
		removes = append(removes, Op{Kind: Remove, Path: name})
	}
	return []Phase{{"hot stat", hot}, {"cold stat", cold}, {Create, creates}, {Remove, removes}}
}

// Measure runs a phase, and returns its rate and latency quantiles, and the resources that the
// processes used.
func (run Runner) Measure(ctx context.Context, p Phase, processes harness.Processes) (harness.Metrics, error) {
	stop := harness.Watch(processes)
	wall, latencies, err := run(ctx, p.Ops)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name, err)
	}

	m := harness.Metrics{"operations_per_s": float64(len(p.Ops)) / wall.Seconds()}
	stop(m)

	var histogram harness.Latencies
	histogram.Record(latencies...)
	histogram.AddTo(m)
	return m, nil
}

// DiskUsageTime returns how long the command "forebay fs du /" takes, including its start.
func (c *Cluster) DiskUsageTime(ctx context.Context, t *Tree) (time.Duration, error) {
	began := time.Now()
	files, err := c.countWithCommand(ctx)
	if err == nil && files != t.Files() {
		err = fmt.Errorf("forebay fs du counted %d files, not %d", files, t.Files())
	}
	return time.Since(began), err
}

// RestartTime kills the only master with SIGKILL and starts it again. It returns the time from the
// kill until a new client has read a random file's attributes and created a file.
func (c *Cluster) RestartTime(ctx context.Context, t *Tree, seed uint64) (time.Duration, error) {
	master := c.Nodes("master")[0]
	file := t.Sample(1, 1<<60+seed)[0]
	began := time.Now()
	master.Kill()
	if err := master.Start(); err != nil {
		return 0, err
	}

	fresh, err := c.newClient(nil)
	if err != nil {
		return 0, err
	}
	defer fresh.Close()

	s, err := fresh.Stat(ctx, file.Name)
	if err == nil {
		_, err = fresh.CreateEmpty(ctx, file.Name+".new")
	}
	if err != nil {
		return 0, fmt.Errorf("after a restart: %w; the master's log:\n%s", err, master.Log(10))
	}

	took := time.Since(began)
	return took, errors.Join(compare(s, &file), fresh.Remove(ctx, file.Name+".new", client.RemoveOptions{}))
}

// Crowd runs the given number of clients, each with its own session, over shared connections. Each
// creates a file, reads the attributes of a random file and removes its file again, with the given
// pause in between. Latency counts from when an operation was due. Any error fails the run.
func (c *Cluster) Crowd(ctx context.Context, t *Tree, clients int, pause time.Duration) (harness.Metrics, error) {
	const connections, steps = 64, 3
	var all []*client.Client
	defer func() {
		_ = parallel(context.Background(), verifyThreads, len(all), func(_ context.Context, i int) error {
			_ = all[len(all)-1-i].Close() // Those that own a connection are closed last.
			return nil
		})
	}()

	for i := range connections + clients {
		var shared *client.Client
		if i >= connections {
			shared = all[i%connections]
		}
		next, err := c.newClient(shared)
		if err != nil {
			return nil, err
		}
		all = append(all, next)
	}

	files := t.Sample(clients, 1<<59)
	var latencies harness.Latencies
	began := time.Now()
	m, err := harness.Time("operations", harness.ProcessesOf(c.Cluster), func() (int64, error) {
		return int64(steps * clients), parallel(ctx, clients, clients, func(ctx context.Context, i int) error {
			own, name := all[connections+i], fmt.Sprint(files[i].Name, ".", i)
			for step, do := range [steps]func() error{
				func() error { _, err := own.CreateEmpty(ctx, name); return err },
				func() error { _, err := own.Stat(ctx, files[(i+1)%clients].Name); return err },
				func() error { return own.Remove(ctx, name, client.RemoveOptions{}) },
			} {
				due := began.Add(pause*time.Duration(step) + pause*time.Duration(i)/time.Duration(clients))
				if err := errors.Join(host.NewReal().Sleep(ctx, time.Until(due)), do()); err != nil {
					return err
				}
				latencies.Record(time.Since(due))
			}
			return nil
		})
	})
	if err == nil {
		latencies.AddTo(m)
		m["clients"] = float64(clients)
	}
	return m, err
}

// countWithCommand returns the number of files that "forebay fs du /" reports.
func (c *Cluster) countWithCommand(ctx context.Context) (int64, error) {
	out, err := exec.CommandContext(ctx, c.cfg.Binary, "fs", "du", "/", "--json", "--master", c.Masters()[0]).Output()
	var usage []struct{ Files int64 }
	if err == nil {
		err = json.Unmarshal(out, &usage)
	}
	if err != nil || len(usage) != 1 {
		return 0, fmt.Errorf("forebay fs du printed %q: %w", out, err)
	}
	return usage[0].Files, nil
}

// CreateWith creates the directories of t, and its files as empty ones, with one operation each.
// The runner must support Mkdir.
func (t *Tree) CreateWith(ctx context.Context, run Runner) error {
	if _, _, err := run(ctx, []Op{{Kind: Mkdir, Path: Root}}); err != nil {
		return err
	}

	for after, more := "", true; more; {
		page, rest, err := t.ListKeys(ctx, "", ufs.KeyRange{After: after})
		var files []Op
		for i := 0; i < len(page) && err == nil; i++ {
			after = page[i].Name
			if page[i].Dir {
				_, _, err = run(ctx, []Op{{Kind: Mkdir, Path: path.Join(Root, after)}})
			} else {
				files = append(files, Op{Kind: Create, Path: path.Join(Root, after)})
			}
		}

		more = rest
		if err == nil && len(files) > 0 {
			_, _, err = run(ctx, files)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
