package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/alluxio"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/ufs/ufstest/minioserver"
)

// These kinds exist only as a Pair.
const (
	Standalone Kind = "forebay-standalone" // forebay mount of a store, without a cluster
	Alluxio    Kind = "alluxio"            // a cluster, through Alluxio's FUSE daemon
)

// Pair describes two FUSE mounts of the bucket by one system, as two machines would have them.
// Unlike a System, it is not tuned: whatever it does not set has the system's default.
type Pair struct {
	Kind Kind // FUSE, Standalone, Rclone, S3FS or Alluxio
	// Flags are added to the command of each mount. For Alluxio they are flags of the JVM.
	Flags []string
	// SyncInterval, if not nil, is that of the bucket in a Forebay cluster.
	SyncInterval *time.Duration
	// AlluxioInstall is the directory in which Alluxio is installed.
	AlluxioInstall string
}

// UseMinIO starts a MinIO server, which pairs then use in place of the embedded store. It must be
// called before anything else is started.
func (b *Testbed) UseMinIO(ctx context.Context, binary string) (err error) {
	b.result.RecordVersion(ctx, "MinIO", binary, "--version")
	b.minIO, err = minioserver.Start(binary, b.dir, remotestore.AccessKey, remotestore.SecretKey)
	if err != nil {
		return err
	}
	return b.createBucket(ctx, "http://"+b.minIO.Address)
}

// Endpoint returns the URL of the S3 server that has been started.
func (b *Testbed) Endpoint() string { return b.endpoint }

// MountOptions returns the options with which a cluster mounts a bucket of that server.
func (b *Testbed) MountOptions() map[string]string {
	return map[string]string{
		"endpoint": b.endpoint, "access_key": remotestore.AccessKey, "secret_key": remotestore.SecretKey,
		"path_style": "true", "region": remotestore.Region,
	}
}

// StartPair starts two mounts after UseMinIO, and returns the bucket's directory in each. The
// caller must close the instance.
func (b *Testbed) StartPair(ctx context.Context, p Pair) (_ *Instance, paths [2]string, err error) {
	dir, err := b.TempDir(string(p.Kind))
	if err != nil {
		return nil, paths, err
	}

	in := &Instance{Processes: harness.Processes{}}
	in.stops = append(in.stops, func() error { return os.RemoveAll(dir) })
	defer func() {
		if err != nil {
			err = errors.Join(err, in.Close())
		}
	}()

	mount, err := b.startServers(ctx, in, p, dir)
	if err != nil {
		return nil, paths, err
	}

	for i := range paths {
		paths[i], err = mount(fmt.Sprint("mount-", i))
		if err != nil {
			return nil, paths, err
		}
	}

	// If an Alluxio worker's first writes to a bucket are concurrent, it can shut down its pool of
	// upload threads, and all later uploads fail. So the first write comes alone.
	if p.Kind == Alluxio {
		if err := os.WriteFile(filepath.Join(paths[0], filepath.Base(dir)), []byte("first"), 0o644); err != nil {
			return nil, paths, err
		}
	}
	return in, paths, nil
}

// mountFunc starts a FUSE mount, and returns the bucket's directory in it.
type mountFunc func(name string) (path string, err error)

// startServers starts what the mounts of a pair share.
func (b *Testbed) startServers(ctx context.Context, in *Instance, p Pair, dir string) (mountFunc, error) {
	daemonCtx := context.WithoutCancel(ctx) // A daemon must outlive ctx, until it has been unmounted.
	var command func(point, cache string) (*exec.Cmd, error)

	switch p.Kind {
	case FUSE:
		return b.startClusterForPair(ctx, in, p, dir)
	case Standalone:
		command = func(point, cache string) (*exec.Cmd, error) { return b.standaloneMount(point, cache, p.Flags), nil }
	case Rclone:
		command = func(point, cache string) (*exec.Cmd, error) {
			args := []string{"mount", "store:" + Bucket, point, "--cache-dir", cache}
			return b.rcloneCommand(daemonCtx, append(args, p.Flags...)...)
		}
	case S3FS:
		command = func(point, _ string) (*exec.Cmd, error) { return b.s3fsCommand(daemonCtx, point, p.Flags...) }
	case Alluxio:
		cluster, err := alluxio.Start(ctx, alluxio.Config{
			Install: p.AlluxioInstall, Dir: filepath.Join(dir, "cluster"), CacheBytes: 8 << 30,
			Endpoint: b.endpoint, Bucket: Bucket, AccessKey: remotestore.AccessKey, SecretKey: remotestore.SecretKey,
			// Speed is not measured here, and the optimizing compiler is expensive.
			JVMFlags: []string{"-XX:TieredStopAtLevel=1"},
		})
		if err != nil {
			return nil, err
		}

		in.stops = append(in.stops, cluster.Close)
		command = func(point, _ string) (*exec.Cmd, error) { return cluster.FUSECommand(point, p.Flags), nil }
	default:
		return nil, fmt.Errorf("a system of kind %q cannot be mounted", p.Kind)
	}

	return func(name string) (string, error) {
		point := filepath.Join(dir, name, "mnt")
		if err := os.MkdirAll(point, 0o755); err != nil {
			return "", err
		}

		cmd, err := command(point, filepath.Join(dir, name, "cache"))
		if err != nil {
			return "", err
		}
		return point, in.startDaemon(ctx, cmd, string(p.Kind), point)
	}, nil
}

func (b *Testbed) startClusterForPair(ctx context.Context, in *Instance, p Pair, dir string) (mountFunc, error) {
	if err := b.startCluster(ctx, in, Of(Forebay), nil, dir); err != nil {
		return nil, err
	}

	if p.SyncInterval != nil {
		err := admin.For(in.Client).UpdateMount(ctx, DataPath, admin.MountUpdate{SyncInterval: p.SyncInterval})
		if err != nil {
			return nil, err
		}
	}

	return func(name string) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()

		mount, err := in.Cluster.Mount(ctx, name, p.Flags...)
		if err != nil {
			return "", err
		}
		in.stops = append(in.stops, func() error { mount.Unmount(); return nil })
		return mount.Point() + DataPath, nil
	}, nil
}

// standaloneMount returns the command that mounts the bucket with Forebay, without a cluster. It
// has no supervisor, so that killing one process ends it.
func (b *Testbed) standaloneMount(point, cache string, flags []string) *exec.Cmd {
	args := []string{"mount", "s3://" + Bucket, point, "--cache-dir", cache, "--restart=false"}
	cmd := exec.Command(b.cfg.Binary, slices.Concat(args, flags)...)
	cmd.Env = append(os.Environ(), "AWS_ENDPOINT_URL_S3="+b.endpoint, "AWS_REGION="+remotestore.Region,
		"AWS_ACCESS_KEY_ID="+remotestore.AccessKey, "AWS_SECRET_ACCESS_KEY="+remotestore.SecretKey)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	return cmd
}
