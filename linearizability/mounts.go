package linearizability

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/mountreads"
	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// ReadsResult is the result of RunMountReads.
type ReadsResult struct {
	ReadCounts
	Text   string                // the report of package mountreads
	Faults map[string]FaultReads // by kind
}

// FaultReads counts the faults of one kind, and the reads that returned while they lasted.
type FaultReads struct {
	Injected int
	Affected int64 // the sum of history.Fault.Affected
	Reads    int   // that succeeded, on any mount
}

// RunMountReads starts a cluster that mounts a store with the default sync interval, and runs
// package mountreads on two FUSE mounts of each profile. It injects faults for cfg.Duration, and
// continues until there are minReads successful reads.
//
// It is an error if no fault took place, unless cfg.NoFaults is set. The result is nil if the
// readers did not finish.
func RunMountReads(ctx context.Context, cfg Config, store *target.Target, minReads int) (*ReadsResult, error) {
	if err := CheckFaults(cfg, ReadsFaults(store)); err != nil {
		return nil, err
	}

	logs, err := os.MkdirTemp("", "forebay-check-")
	if err != nil {
		return nil, err
	}

	var result *ReadsResult
	err = withScratch(ctx, []*target.Target{store}, func(dir string) error {
		c := &readsCluster{
			storeCluster: storeCluster{name: "reads"}, cfg: cfg, store: store,
			load: readsLoad{Seed: cfg.Seed, Duration: cfg.Duration, MinReads: minReads, Dir: dir},
		}
		defer c.close()

		err := c.start(ctx, filepath.Join(logs, c.name))
		if err != nil {
			return fmt.Errorf("start the cluster: %w", err)
		}

		result, err = c.run(ctx)
		return errors.Join(err, c.checkProcesses(ctx))
	})

	if cfg.LogDir != "" {
		err = errors.Join(err, copyLogs(logs, cfg.LogDir))
	}
	if err != nil {
		return result, fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, logs)
	}
	return result, os.RemoveAll(logs)
}

// readsCluster is the cluster of RunMountReads.
type readsCluster struct {
	storeCluster
	cfg   Config
	store *target.Target
	load  readsLoad // start adds the store, the masters and the mounts
}

// start starts the cluster in dataDir. The caller must call close even if it fails.
func (c *readsCluster) start(ctx context.Context, dataDir string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	err := c.startServers(ctx, c.cfg, dataDir, "")
	if err != nil {
		return err
	}

	c.load.Store, err = mountOf(ctx, c.store)
	if err != nil {
		return err
	}

	c.load.Masters = c.cluster.Masters()
	if err := c.mountStore(ctx); err != nil {
		return err
	}

	c.load.WriterDir, err = c.mount(ctx, "writer", "general")
	if err != nil {
		return err
	}

	for _, profile := range []string{"general", "dataset"} {
		for _, name := range []string{profile + "-1", profile + "-2"} {
			dir, err := c.mount(ctx, name, profile)
			if err != nil {
				return err
			}

			c.load.Mounts = append(c.load.Mounts,
				mountreads.Mount{Name: name, Profile: profile, Dir: dir, CloseToOpen: profile == "general"})
		}
	}
	return nil
}

func (c *readsCluster) mountStore(ctx context.Context) error {
	mount, err := c.proxiedMount(ctx, c.store)
	if err != nil {
		return err
	}
	mount.SyncInterval = dfs.SyncAuto

	conn, err := c.cluster.Client(nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	return admin.For(conn).Mount(ctx, mount)
}

// mount starts a FUSE mount, and returns the path of the scratch directory in it. Unlike
// testcluster's default, the mount has a supervisor, because only then does the kernel cache
// metadata under leases.
func (c *readsCluster) mount(ctx context.Context, name, profile string) (string, error) {
	n, err := c.cluster.Mount(ctx, name, "--profile", profile, "--restart", "--passthrough", "auto")
	if err != nil {
		return "", err
	}
	return path.Join(n.Point(), sharedName, c.load.Dir), nil
}

// run runs the readers and injects the faults.
func (c *readsCluster) run(ctx context.Context) (*ReadsResult, error) {
	var faults bytes.Buffer
	r := newContentsRun(c.cfg, 0, &faults)
	if err := r.addNemesis(&c.storeCluster, c.cfg.Seed, ReadsFaults(c.store)); err != nil {
		return nil, err
	}

	updates, err := c.runReaders(ctx, r)
	if len(updates) == 0 || !updates[len(updates)-1].Final {
		return nil, err
	}

	last := updates[len(updates)-1]
	result := &ReadsResult{ReadCounts: last.ReadCounts, Text: last.Text}
	if err := r.record.Close(); err != nil {
		return result, err
	}

	h, readErr := history.Read(&faults)
	if readErr != nil {
		return result, errors.Join(err, readErr)
	}

	result.Faults = countFaultReads(h.Faults, updates)
	if err == nil && !c.cfg.NoFaults && len(result.Faults) == 0 {
		err = errors.New("no fault was injected: raise --duration")
	}
	return result, err
}

// runReaders runs RunReaders in a child process, and injects the faults of r from its first update
// on. It returns the updates.
func (c *readsCluster) runReaders(ctx context.Context, r *contentsRun) (updates []readsUpdate, err error) {
	load, err := json.Marshal(c.load)
	if err != nil {
		return nil, err
	}

	cmd := exec.CommandContext(ctx, c.cfg.LabBinary, "check", ReadersCommand)
	cmd.Stdin = bytes.NewReader(load)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the readers: %w", err)
	}

	// A process with a hanging system call on a mount exits only when the caller stops the mount.
	defer func() {
		go func() { _ = cmd.Wait() }() // The last update has the result.
	}()

	faultCtx, stop := context.WithCancel(ctx)
	defer stop()

	var faultErr error
	var injecting sync.WaitGroup
	var u readsUpdate
	for lines := json.NewDecoder(out); !u.Final; {
		if err := lines.Decode(&u); err != nil {
			u.Error = fmt.Sprintf("the readers ended without a result: %v", err)
			break
		}

		u.at = r.now()
		updates = append(updates, u)
		if len(updates) == 1 {
			injecting.Go(func() { faultErr = r.injectFaults(faultCtx) })
		}
	}

	stop()
	injecting.Wait()
	if u.Error != "" {
		return updates, errors.Join(errors.New(u.Error), faultErr)
	}
	return updates, faultErr
}

// countFaultReads returns the value of ReadsResult.Faults. It omits faults that failed.
func countFaultReads(faults []*history.Fault, updates []readsUpdate) map[string]FaultReads {
	counts := map[string]FaultReads{}
	for _, f := range faults {
		if f.Error != "" {
			continue
		}

		c := counts[f.Fault]
		c.Injected++
		c.Affected += f.Affected
		for i := 1; i < len(updates); i++ {
			if f.Begin <= updates[i-1].at && updates[i].at <= f.End {
				c.Reads += updates[i].Succeeded - updates[i-1].Succeeded
			}
		}
		counts[f.Fault] = c
	}
	return counts
}

// checkProcesses returns an error if a process has crashed, which the readers see only as failures.
func (c *readsCluster) checkProcesses(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
	defer cancel()

	errs := []error{c.cluster.Ready(ctx)}
	for _, n := range c.cluster.Nodes("mount") {
		errs = append(errs, n.CheckDaemon())
	}
	return errors.Join(errs...)
}
