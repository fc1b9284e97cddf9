// Package detached runs the file system of a FUSE mount without a kernel connection. The caller
// plays the kernel: it calls the request handlers, and receives the invalidations. The simulator
// uses it to run the same code as a real mount, in virtual time.
package detached

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/dataset"
	"github.com/forebay/forebay/fuse/internal/general"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/kernelcache"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

// TTL is how long the kernel may cache names and attributes.
const TTL = time.Second

type (
	// BackingFiles supplies the files for passthrough.
	BackingFiles = content.BackingFiles
	// BackingFile is a file that the kernel reads directly.
	BackingFile = content.BackingFile
)

// maxListedNodes is lower than that of a real mount, so that small listings exceed it.
const maxListedNodes = 6

// Kernel receives invalidations.
type Kernel interface {
	metadata.Kernel
	kernelcache.Kernel
}

// Config configures a file system.
type Config struct {
	Host         host.Host
	Client       *client.Client
	Kernel       Kernel
	BackingFiles BackingFiles // nil disables passthrough
	Log          *slog.Logger
	Root         dfs.Path // the default is the whole namespace
	Dataset      bool     // selects the dataset profile instead of the general one
	Leases       bool     // lets the kernel cache metadata under cache leases

	StagingDir   string // on the host's disk; created if necessary
	StagingBytes int64
	// Recovery is the memory that a supervisor would keep. It must be zeroed at first, and be the
	// same after a crash.
	Recovery []byte
}

// ClusterName returns the name in the cluster of a name or a link's target that the kernel sends.
func ClusterName(raw string) string { return inode.Escape(raw) }

// KernelName reverses ClusterName.
func KernelName(name string) string { return inode.Unescape(name) }

// profile is the file system of either profile.
type profile interface {
	fuse.RawFileSystem
	Restore(*recovery.Records) (finish func(), err error)
	Start(context.Context)
}

// Start restores the state in cfg.Recovery, if any, and starts background work that runs until ctx
// ends. Requests can be sent, and resent, as soon as it returns. The cancel channel of each must be
// nil.
func Start(ctx context.Context, cfg Config) (fuse.RawFileSystem, error) {
	if err := disk.MakePrivateDir(disk.Of(cfg.Host), cfg.StagingDir); err != nil {
		return nil, fmt.Errorf("create the staging directory: %w", err)
	}

	state := recovery.New(cfg.Recovery)
	records, err := state.Recover()
	if err != nil {
		return nil, err
	}

	fs, shared := newProfile(cfg, state)
	finish, err := fs.Restore(records)
	if err != nil {
		return nil, err
	}

	fs.Start(ctx)
	if cfg.Leases {
		shared.Leases.Start(ctx, shared.Client, cfg.Kernel, true)
	}
	cfg.Host.Go("fuse recovery", finish)
	return fs, nil
}

func newProfile(cfg Config, state *recovery.State) (profile, *metadata.FS) {
	shared := metadata.Config{
		Host: cfg.Host, Client: fuseclient.For(cfg.Client).AsGateway(), Kernel: cfg.Kernel, Recovery: state,
		Log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), Root: cmp.Or(cfg.Root, dfs.Root), TTL: TTL,
		MaxListedNodes: maxListedNodes,
	}
	if cfg.Dataset {
		fs := dataset.New(shared)
		return fs, fs.FS
	}

	fs := general.New(general.Config{
		Config: shared, BackingFiles: cfg.BackingFiles, CanMapDirect: func() bool { return true },
		Staging: staging.New(cfg.Host, cfg.StagingDir, cfg.StagingBytes, state),
	})
	return fs, fs.FS
}
