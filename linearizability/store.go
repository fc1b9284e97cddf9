package linearizability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"

	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/node/testcluster"
)

const (
	sharedName        = "shared" // the under-store mount in each cluster, and so the gateway's bucket
	targetsPerCluster = 3
)

// RunStore is like RunTargets for two new clusters that mount store with a sync interval of zero.
// The targets are the store itself, and each cluster's Go client, S3 gateway and FUSE mount. The
// mounts only write. Faults strike both clusters independently.
//
// The error of a failed run names the directory with the clusters' logs.
func RunStore(ctx context.Context, cfg Config, store *target.Target, out io.Writer) error {
	logs, err := os.MkdirTemp("", "forebay-check-")
	if err != nil {
		return err
	}

	r := newContentsRun(cfg, 1+2*targetsPerCluster, out)
	err = withScratch(ctx, []*target.Target{store}, func(dir string) error {
		targets := []*target.Target{store}
		clusters := []*storeCluster{{name: "a"}, {name: "b"}}
		for i, c := range clusters {
			defer c.close()
			if err := c.start(ctx, cfg, filepath.Join(logs, c.name), store); err != nil {
				return fmt.Errorf("start cluster %s: %w", c.name, err)
			}
			if err := r.addNemesis(c, cfg.Seed+uint64(i), StoreFaults(store)); err != nil {
				return err
			}
			targets = append(targets, c.targets...)
		}

		if err := r.run(ctx, targets, dir); err != nil {
			return err
		}

		// A crash shows in the history only as unknown outcomes.
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		return errors.Join(clusters[0].cluster.Ready(ctx), clusters[1].cluster.Ready(ctx))
	})

	if cfg.LogDir != "" {
		err = errors.Join(err, copyLogs(logs, cfg.LogDir))
	}
	if err := errors.Join(err, r.record.Close()); err != nil {
		return fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, logs)
	}
	return os.RemoveAll(logs)
}

// copyLogs copies each file CLUSTER/NODE.log below from to CLUSTER-NODE.log in to.
func copyLogs(from, to string) error {
	names, err := fs.Glob(os.DirFS(from), "*/*.log")
	if err != nil {
		return err
	}

	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(to, strings.ReplaceAll(name, "/", "-")), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// storeCluster is a cluster with two workers, whose traffic passes through the proxies of network.
type storeCluster struct {
	name    string
	cluster *testcluster.Cluster
	network *nemesis.Network
	targets []*target.Target
}

// startServers starts the masters and workers in dir, and waits until they serve. The caller must
// call close even if it fails.
func (c *storeCluster) startServers(ctx context.Context, cfg Config, dir, rootURI string) (err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	var running atomic.Pointer[testcluster.Cluster]
	c.network = nemesis.NewNetwork(nemesis.Identify(running.Load))
	c.cluster, err = testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: cfg.Masters, Workers: 2, Capacity: "256MiB", RootURI: rootURI,
		JournalProxy: c.network.Front, RPCProxy: c.network.Front,
	})
	if err != nil {
		return err
	}

	running.Store(c.cluster)
	return c.cluster.Ready(ctx)
}

// mountOf returns the under-store mount through which a cluster sees the same files as store.
func mountOf(ctx context.Context, store *target.Target) (m admin.Mount, err error) {
	m.Path = "/" + sharedName
	switch files := store.Files.(type) {
	case *target.Path:
		m.URI, err = filepath.Abs(files.Dir)
	case *target.Bucket:
		m.URI, m.Options, err = files.Mount(ctx)
	default:
		err = errors.New("the store must be a directory or an S3 bucket")
	}
	return m, err
}

// proxiedMount is like mountOf, but leads through a proxy of c.network if the store allows that.
func (c *storeCluster) proxiedMount(ctx context.Context, store *target.Target) (admin.Mount, error) {
	m, err := mountOf(ctx, store)
	address := httpAddress(store)
	if err != nil || address == "" {
		return m, err
	}

	proxy, err := c.network.Front(nemesis.Store, address)
	m.Options["endpoint"] = "http://" + proxy
	return m, err
}

// start starts a cluster of RunStore in dir. The caller must call close even if it fails.
func (c *storeCluster) start(ctx context.Context, cfg Config, dir string, store *target.Target) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	if err := c.startServers(ctx, cfg, dir, ""); err != nil {
		return err
	}

	mount, err := c.proxiedMount(ctx, store)
	if err != nil {
		return err
	}

	// The clusters differ in their optional paths, so that one run covers both settings.
	alternative := c.name == "b"
	client, err := c.cluster.Client(func(cfg *hostclient.Config) {
		cfg.MetadataCache = !alternative
		cfg.DisableShortCircuit = alternative
	})
	if err != nil {
		return err
	}

	c.add("go", &target.Cluster{Client: client, Dir: string(mount.Path)})
	if err := admin.For(client).Mount(ctx, mount); err != nil {
		return err
	}

	bucket, err := c.startGateway(ctx)
	if err != nil {
		return err
	}
	bucket.Multipart = alternative
	c.add("s3", target.NewBucket(bucket))

	fuse, err := c.cluster.Mount(ctx, "fuse")
	if err != nil {
		return err
	}
	c.add("fuse", &target.Path{Dir: path.Join(fuse.Point(), sharedName)}).WriteOnly = true
	return nil
}

func (c *storeCluster) add(kind string, files target.Files) *target.Target {
	t := &target.Target{Name: kind + "-" + c.name, Files: files}
	c.targets = append(c.targets, t)
	return t
}

// startGateway starts a gateway, and returns how to reach the store through it.
func (c *storeCluster) startGateway(ctx context.Context) (target.BucketConfig, error) {
	gateway, err := c.cluster.Gateway(ctx, "gateway")
	if err != nil {
		return target.BucketConfig{}, err
	}

	command := append(c.cluster.CLI(), "auth", "key", "create", "root")
	text, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	if err != nil {
		return target.BucketConfig{}, fmt.Errorf("create an access key: %w: %s", err, text)
	}

	var id, secret string
	if _, err := fmt.Sscanf(string(text), "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s", &id, &secret); err != nil {
		return target.BucketConfig{}, fmt.Errorf("parse the new access key: %w", err)
	}

	return target.BucketConfig{Name: sharedName, AWS: aws.Config{
		BaseEndpoint: new("http://" + gateway.S3),
		Credentials:  credentials.NewStaticCredentialsProvider(id, secret, ""),
	}}, nil
}

func (c *storeCluster) close() {
	for _, t := range c.targets {
		_ = t.Close() // No operation is in flight.
	}
	if c.network != nil {
		defer c.network.Close() // The mounts need it until they have stopped.
	}
	if c.cluster == nil {
		return
	}

	for _, n := range c.cluster.Nodes("mount") {
		n.Unmount()
	}
	c.cluster.Close()
}
