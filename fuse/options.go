package fuse

import (
	"cmp"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/server"
	"github.com/forebay/forebay/fuse/supervisor"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/snapshot"
)

// Profile selects the semantics of a mount.
type Profile string

const (
	// General reads and writes with close-to-open consistency.
	General Profile = "general"
	// Dataset is read-only, and lets the kernel open files without a request.
	Dataset Profile = "dataset"
)

// Defaults for Options.
const (
	DefaultStagingBytes  = 64 << 30
	DefaultMetadataBytes = 1 << 30
	MinMetadataBytes     = 1 << 20
	metadataMemoryShare  = 4
	stagingMemoryShare   = 8
	// DefaultPassthroughMinBytes is the size below which reading a file into the page cache costs
	// little more than setting up passthrough.
	DefaultPassthroughMinBytes = 4 << 20
)

// nodeShareBytes is the part of Options.MetadataBytes that one known file may take.
const nodeShareBytes = 400

// Options configure a mount. The zero value selects the defaults.
type Options struct {
	Root       dfs.Path // the directory to mount; the default is the whole namespace
	Source     string   // the name in the mount table; the default is "forebay:" and Root
	Profile    Profile  // see DefaultProfile
	ReadOnly   bool     // implied by Dataset
	NoExec     bool     // forbid executing files
	AllowOther bool     // let other users access the mount, each under their own name
	ACL        bool     // support and enforce POSIX access control lists
	LocalLocks bool     // keep file locks in the kernel, invisible to other mounts; implied by Dataset
	Log        *slog.Logger
	Requests   *metrics.Requests // optional; see RegisterMetrics

	// Hard makes requests wait while the masters are down or overloaded or an under store is away,
	// until that ends or the caller is terminated. Otherwise they fail after the client's timeout.
	// It applies to all other uses of the mount's client too.
	Hard bool

	// NoSymlinks refuses to create symbolic links, with EPERM.
	NoSymlinks bool
	// NoXattrs refuses to set extended attributes and ACLs, with ENOTSUP.
	NoXattrs bool

	// StagingDir holds the files that are being written. The default is a per-user directory under
	// /var/tmp. StagingBytes limits their total size, including files whose upload failed.
	StagingDir   string
	StagingBytes int64
	// YieldDiskSpace, if not nil, has a cache that shares its disk with StagingDir evict until the
	// given bytes are free. What still does not fit is then staged in memory, up to 256 MiB.
	YieldDiskSpace func(bytes int64)

	// NoPassthrough disables passthrough, which otherwise applies to files of at least
	// PassthroughMinBytes that a worker on this machine has cached, and has not packed.
	NoPassthrough       bool
	PassthroughMinBytes int64

	// MetadataBytes limits the memory for the files that the mount knows, about 400 bytes each.
	// Beyond it, the mount asks the kernel to forget files that are not in use. The client's
	// MetadataCacheBytes should be ClientMetadataBytes of it.
	MetadataBytes int64

	// Supervisor, if not nil, lets the mount survive a crash of this process. A daemon that resumes
	// a mount must use the same options as its predecessor.
	Supervisor *supervisor.Link

	// Overrides for tests.
	ttl               time.Duration // negative for no caching
	maxListedNodes    uint64
	beforePassthrough func(*client.Client, *dfs.FileStatus, *fuseclient.VerifiedSet)
	recoveryMemory    []byte // holds the recovery state in tests that have no supervisor
}

// DefaultProfile returns the profile for a mount of root. That is Dataset in a dataset snapshot,
// whose files cannot change.
func DefaultProfile(root dfs.Path) Profile {
	for range snapshot.PossibleRoots(root) {
		return Dataset
	}
	return General
}

// ClientMetadataBytes returns the part of Options.MetadataBytes that is for the client's cache.
func ClientMetadataBytes(total int64) int64 { return cmp.Or(total, defaultMetadataBytes()) / 2 }

// defaultMetadataBytes lowers DefaultMetadataBytes for a process with little memory.
func defaultMetadataBytes() int64 {
	return min(DefaultMetadataBytes, host.MemoryBytes(nil)/metadataMemoryShare)
}

// withDefaults validates o and fills in the defaults.
func (o Options) withDefaults() (Options, error) {
	o.Profile = cmp.Or(o.Profile, DefaultProfile(o.Root))
	switch o.Profile {
	case General:
	case Dataset:
		o.ReadOnly, o.LocalLocks = true, true
	default:
		return o, dfs.Errorf(dfs.InvalidArgument, "mount", string(o.Profile),
			"unknown profile: use %s or %s", General, Dataset)
	}

	o.MetadataBytes = cmp.Or(o.MetadataBytes, defaultMetadataBytes())
	if o.MetadataBytes < MinMetadataBytes {
		return o, dfs.Errorf(dfs.InvalidArgument, "mount", "",
			"%d bytes are too little memory for metadata: allow at least 1MiB", o.MetadataBytes)
	}

	o.ttl, o.maxListedNodes = cmp.Or(o.ttl, time.Second), cmp.Or(o.maxListedNodes, 1<<15)
	o.Root = cmp.Or(o.Root, dfs.Root)
	o.StagingBytes = cmp.Or(max(o.StagingBytes, 0), DefaultStagingBytes)
	o.PassthroughMinBytes = cmp.Or(max(o.PassthroughMinBytes, 0), DefaultPassthroughMinBytes)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return o, nil
}

// kernelOptions returns the options for go-fuse.
func (o Options) kernelOptions() fuse.MountOptions {
	k := fuse.MountOptions{
		FsName: cmp.Or(o.Source, "forebay:"+string(o.Root)), Name: "forebay",
		AllowOther: o.AllowOther, DirectMount: os.Geteuid() == 0,
		Options:  []string{"default_permissions"}, // the kernel checks permissions without a request
		MaxWrite: server.MaxTransferBytes, MaxReadAhead: server.ReadaheadBytes,
		// This limits the asynchronous requests, mostly readahead, of the whole mount. It is high,
		// so that the readers of a store that hangs leave some for the others.
		MaxBackground: 1024,
		// Splicing does not help: replies are already in memory, and the largest do not fit into a
		// pipe.
		DisableSplice: true,
		EnableLocks:   !o.LocalLocks,
		EnableAcl:     o.ACL,
		// HANDLE_KILLPRIV_V2 saves a GETXATTR before each write. ATOMIC_O_TRUNC is left out,
		// because it would truncate a running executable before the kernel could refuse the open.
		ExtraCapabilities: fuse.CAP_HANDLE_KILLPRIV_V2 | fuse.CAP_DIRECT_IO_ALLOW_MMAP,
	}

	if o.ACL {
		k.ExtraCapabilities |= fuse.CAP_DONT_MASK
	}
	if o.NoExec {
		k.Options = append(k.Options, "noexec")
	}

	if o.ReadOnly {
		k.DirectMountFlags = syscall.MS_NOSUID | syscall.MS_NODEV | syscall.MS_RDONLY
		if !k.DirectMount {
			k.Options = append(k.Options, "ro")
		}
	}
	return k
}

// RegisterMetrics adds the metrics of a mount to reg, and returns the value for Options.Requests.
func RegisterMetrics(reg *metrics.Registry) *metrics.Requests {
	return reg.Part("fuse").Requests("Requests from the kernel", "ok or an errno, such as ENOENT")
}
