package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/content"
)

// The systems of the security experiment.
const (
	insecureCluster = "insecure"
	securedCluster  = "TLS"
	auditedCluster  = "TLS and audit log"
)

type securityScenario struct {
	Callers    int           `yaml:"callers"`    // of metadata operations
	SmallFiles int           `yaml:"smallFiles"` // of 100 KiB
	LargeMiB   int           `yaml:"largeMiB"`
	Phase      time.Duration `yaml:"phase"` // how long each case repeats, at least
	Runs       int           `yaml:"runs"`
}

func securityCost() Experiment {
	return define(Experiment{Name: "security", Suite: SuiteMain, Question: "What does security cost?"},
		securityScenario{256, 1000, 512, 2 * time.Second, 5}, securityScenario{8, 16, 8, 50 * time.Millisecond, 1},
		func(ctx context.Context, e *env, s securityScenario) error {
			var trials []func(int) error
			for _, system := range []string{insecureCluster, securedCluster, auditedCluster} {
				trials = append(trials, func(run int) error {
					return (&securityTrial{e, s, system, run, nil}).run(ctx)
				})
			}
			e.result.Note(
				"The secured clusters have an ordinary user as their client, and no limit on that user's rate.")
			return harness.Repeat(ctx, s.Runs, false, trials...)
		}, func(r *harness.Result) []plot.Figure {
			panel := func(name, unit, metric string) plot.Panel { return r.Panel(name+" ("+unit+")", name, 0, metric) }
			return withData(
				bars("metadata", "Metadata operations",
					panel("stat", "operations/s", "ops_per_s"), panel("create", "operations/s", "ops_per_s")),
				bars("reads", "Reads of cached data",
					panel("large, remote", "MB/s", "mb_per_s"), panel("large, local", "MB/s", "mb_per_s"),
					panel("small, remote", "files/s", "files_per_s"), panel("small, local", "files/s", "files_per_s")))
		})
}

// securityTrial measures one system once.
type securityTrial struct {
	*env
	securityScenario
	system  string
	number  int
	cluster *testcluster.Cluster
}

func (t *securityTrial) run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "forebay-security-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	cfg := testcluster.Config{
		Binary: t.Binary, Dir: dir, Masters: 1, Workers: 1, Capacity: fmt.Sprintf("%dMiB", 2*t.LargeMiB+t.SmallFiles),
		RootURI: filepath.Join(dir, "under"), TLS: t.system != insecureCluster,
		Env: []string{"FOREBAY_SECURITY_RATE=0"},
	}

	switch t.system {
	case insecureCluster:
		cfg.Env = append(cfg.Env, "FOREBAY_SECURITY_INSECURE=true")
	case securedCluster:
		cfg.Env = append(cfg.Env, "FOREBAY_SECURITY_AUDIT=")
	}

	if err := errors.Join(os.Mkdir(cfg.RootURI, 0o700), os.Chmod(cfg.RootURI, 0o777)); err != nil {
		return err
	}

	t.cluster, err = testcluster.Start(cfg)
	if err != nil {
		return err
	}
	defer t.cluster.Close()

	var credentials client.Credentials
	if err = t.cluster.Ready(ctx); err == nil && cfg.TLS {
		credentials.Dir, err = t.cluster.Certs("user/alice")
	}

	for _, where := range []string{"remote", "local"} {
		var c *client.Client
		if err == nil {
			c, err = client.New(client.Config{
				Masters: t.cluster.Masters(), Credentials: credentials, Identity: dfs.Identity{User: "alice"},
				DisableShortCircuit: where == "remote", WriteType: dfs.WriteMustCache,
			})
		}

		if err != nil {
			return err
		}
		if where == "remote" {
			err = t.write(ctx, c)
		}

		err = errors.Join(err, t.reads(ctx, c, where))
		if where == "local" && err == nil {
			err = t.metadata(ctx, c)
		}
		_ = c.Close() // All writes have been acknowledged.
	}
	return err
}

const securityFileBytes = 100 << 10

func (t *securityTrial) write(ctx context.Context, c *client.Client) error {
	put := func(ctx context.Context, name string, size int64) error {
		w, err := c.Create(ctx, name, client.WithWriteType(dfs.WriteCacheThrough))
		if err != nil {
			return err
		}
		_, err = w.ReadFrom(io.NewSectionReader(content.Of(name, 0), 0, size))
		return w.CloseWithError(err)
	}

	return errors.Join(put(ctx, "/large", int64(t.LargeMiB)<<20),
		workloads.Parallel(ctx, host.NewReal(), 8, t.SmallFiles, func(ctx context.Context, i int) error {
			return put(ctx, fmt.Sprint("/small-", i), securityFileBytes)
		}))
}

// measure repeats a round of work for the phase's duration. Each round does amount units of work.
func (t *securityTrial) measure(name, metric string, amount float64, round func(number int) error) error {
	if err := round(0); err != nil { // Warm up.
		return fmt.Errorf("%s, %s: %w", t.system, name, err)
	}

	m := harness.Metrics{}
	rounds := 0
	began := time.Now()
	stop := harness.Watch(harness.ProcessesOf(t.cluster))

	for rounds == 0 || time.Since(began) < t.Phase {
		rounds++
		if err := round(rounds); err != nil {
			return fmt.Errorf("%s, %s: %w", t.system, name, err)
		}
	}

	m[metric] = amount * float64(rounds) / time.Since(began).Seconds()
	stop(m)
	t.result.Add(harness.Point{Case: name, System: t.system}, t.number, m)
	return nil
}

func (t *securityTrial) reads(ctx context.Context, c *client.Client, where string) error {
	read := func(ctx context.Context, name string, size int64) error {
		f, err := c.Open(ctx, name)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		n, err := f.WriteTo(io.Discard) // The client verifies the checksums.
		if err == nil && n != size {
			err = fmt.Errorf("read %s: %w", name, workloads.ErrWrongData)
		}
		return err
	}

	size := int64(t.LargeMiB) << 20
	return errors.Join(
		t.measure("large, "+where, "mb_per_s", float64(size)/1e6, func(int) error { return read(ctx, "/large", size) }),
		t.measure("small, "+where, "files_per_s", float64(t.SmallFiles), func(int) error {
			return workloads.Parallel(ctx, host.NewReal(), 8, t.SmallFiles, func(ctx context.Context, i int) error {
				return read(ctx, fmt.Sprint("/small-", i), securityFileBytes)
			})
		}))
}

func (t *securityTrial) metadata(ctx context.Context, c *client.Client) error {
	perRound := 64 * t.Callers
	each := func(name string, do func(ctx context.Context, round, i int) error) error {
		return t.measure(name, "ops_per_s", float64(perRound), func(round int) error {
			return workloads.Parallel(ctx, host.NewReal(), t.Callers, perRound, func(ctx context.Context, i int) error {
				return do(ctx, round, i)
			})
		})
	}

	return errors.Join(each("stat", func(ctx context.Context, _, i int) error {
		_, err := c.Stat(ctx, fmt.Sprint("/small-", i%t.SmallFiles), client.WithoutSync())
		return err
	}), each("create", func(ctx context.Context, round, i int) error {
		return c.WriteFile(ctx, fmt.Sprintf("/created/%d/%d", round, i), nil, client.WithParents())
	}))
}
