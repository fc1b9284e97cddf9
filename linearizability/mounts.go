package linearizability

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/linearizability/mountreads"
	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// RunMountReads starts a cluster that mounts store with the default sync interval, and runs package
// mountreads on two FUSE mounts of each profile until there are minReads successful reads. It uses
// Binary, Duration, Seed and LogDir of cfg. The report is nil if the cluster did not start.
func RunMountReads(ctx context.Context, cfg Config, store *target.Target, minReads int) (*mountreads.Report, error) {
	logs, err := os.MkdirTemp("", "forebay-check-")
	if err != nil {
		return nil, err
	}

	var report *mountreads.Report
	err = withScratch(ctx, []*target.Target{store}, func(dir string) error {
		c := &readsCluster{
			storeCluster: storeCluster{name: "reads"}, store: store, dir: dir, daemons: map[*testcluster.Node]int{},
			reads: mountreads.Config{Seed: cfg.Seed, Duration: cfg.Duration, MinReads: minReads},
		}
		defer c.close()

		err := c.start(ctx, cfg.Binary, filepath.Join(logs, c.name))
		if err != nil {
			return fmt.Errorf("start the cluster: %w", err)
		}

		report, err = mountreads.Run(ctx, c.reads)

		// A crash shows in the report only as failed reads.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
		defer cancel()
		return errors.Join(err, c.cluster.Ready(ctx), c.checkDaemons())
	})

	if cfg.LogDir != "" {
		err = errors.Join(err, copyLogs(logs, cfg.LogDir))
	}
	if err != nil {
		return report, fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, logs)
	}
	return report, os.RemoveAll(logs)
}

// readsCluster is the cluster of RunMountReads.
type readsCluster struct {
	storeCluster
	store *target.Target
	dir   string            // the scratch directory in store
	reads mountreads.Config // start adds the mounts and the replacers

	daemons map[*testcluster.Node]int // the PID of each mount's first FUSE daemon
}

// start starts the cluster in dataDir. The caller must call close even if it fails.
func (c *readsCluster) start(ctx context.Context, binary, dataDir string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	err := os.Mkdir(dataDir, 0o700)
	if err != nil {
		return err
	}

	c.cluster, err = testcluster.Start(testcluster.Config{
		Binary: binary, Dir: dataDir, Masters: 1, Workers: 1, Capacity: "512MiB",
	})
	if err != nil {
		return err
	}
	if err := c.cluster.Ready(ctx); err != nil {
		return err
	}

	if err := c.mountStore(ctx); err != nil {
		return err
	}
	return c.startMounts(ctx)
}

// mountStore mounts the store, and adds the replacers that need no FUSE mount.
func (c *readsCluster) mountStore(ctx context.Context) error {
	mount, err := mountOf(ctx, c.store)
	if err != nil {
		return err
	}
	mount.SyncInterval = dfs.SyncAuto

	conn, err := c.cluster.Client(nil)
	if err != nil {
		return err
	}

	dir := path.Join(string(mount.Path), c.dir)
	c.addReplacer("go", c.add("go", &target.Cluster{Client: conn, Dir: dir}))

	c.reads.Replacers = append(c.reads.Replacers, mountreads.Replacer{
		Name: "outside",
		Replace: func(ctx context.Context, name string, data []byte) error {
			return c.store.Put(ctx, path.Join(c.dir, name), data, false)
		},
		Refresh: func(ctx context.Context, name string) error {
			_, err := conn.Stat(ctx, path.Join(dir, name), client.WithSyncInterval(0))
			return err
		},
	})
	return admin.For(conn).Mount(ctx, mount)
}

// startMounts starts the FUSE mounts, and adds the replacers that use them.
func (c *readsCluster) startMounts(ctx context.Context) error {
	writer, err := c.mount(ctx, "writer")
	if err != nil {
		return err
	}

	// Only this mount truncates, because readers on the same mount must see a truncation.
	c.addReplacer("rename-writer", &target.Path{Dir: writer})
	c.reads.Replacers = append(c.reads.Replacers, mountreads.Replacer{
		Name: "truncate-writer", Replace: (&target.Path{Dir: writer}).Rewrite,
	})

	for _, name := range []string{"general-1", "general-2"} {
		dir, err := c.mount(ctx, name)
		if err != nil {
			return err
		}

		c.addReplacer("rename-"+name, &target.Path{Dir: dir})
		c.reads.Mounts = append(c.reads.Mounts,
			mountreads.Mount{Name: name, Profile: "general", Dir: dir, CloseToOpen: true})
	}

	for _, name := range []string{"dataset-1", "dataset-2"} {
		dir, err := c.mount(ctx, name, "--profile", "dataset")
		if err != nil {
			return err
		}
		c.reads.Mounts = append(c.reads.Mounts, mountreads.Mount{Name: name, Profile: "dataset", Dir: dir})
	}
	return nil
}

// mount starts a FUSE mount, and returns the path of the scratch directory in it. Unlike
// testcluster's default, the mount has a supervisor, because only then does the kernel cache
// metadata under leases.
func (c *readsCluster) mount(ctx context.Context, name string, args ...string) (string, error) {
	n, err := c.cluster.Mount(ctx, name, append(args, "--restart")...)
	if err != nil {
		return "", err
	}

	c.daemons[n], err = n.DaemonPID()
	return filepath.Join(n.Point(), sharedName, c.dir), err
}

// checkDaemons returns an error if a FUSE daemon has died, which its supervisor would hide.
func (c *readsCluster) checkDaemons() error {
	for _, n := range c.cluster.Nodes("mount") {
		if pid, err := n.DaemonPID(); err != nil || pid != c.daemons[n] {
			return fmt.Errorf("the FUSE daemon of %s has died; its log:\n%s", n.Name, n.Log(20))
		}
	}
	return nil
}

func (c *readsCluster) addReplacer(name string, files target.Files) {
	c.reads.Replacers = append(c.reads.Replacers, mountreads.Replacer{
		Name:    name,
		Replace: func(ctx context.Context, name string, data []byte) error { return files.Put(ctx, name, data, false) },
	})
}
