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
	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/ufs"
)

// Profile selects the semantics of a mount.
type Profile string

const (
	// General reads and writes with close-to-open consistency.
	General Profile = "general"
	// Dataset is read-only, and sees changes only after Options.MetadataTTL.
	Dataset Profile = "dataset"
)

// Defaults for Options.
const (
	DefaultStagingBytes = 64 << 30
	// DefaultPassthroughMinBytes is the size below which reading a file into the page cache costs
	// little more than setting up passthrough.
	DefaultPassthroughMinBytes = 4 << 20
)

// maxMetadataTTL is the upper limit of Options.MetadataTTL. A dataset mount learns that a file in
// the page cache is still in use only when the kernel repeats its lookup. With a longer TTL,
// caching policies would consider such a file unused.
const maxMetadataTTL = access.Interval

// Options configure a mount. The zero value selects the defaults.
type Options struct {
	Root       dfs.Path // the directory to mount; the default is the whole namespace
	Source     string   // the name in the mount table; the default is "forebay:" and Root
	Profile    Profile  // the default is General
	ReadOnly   bool     // implied by Dataset
	NoExec     bool     // forbid executing files
	AllowOther bool     // let other users access the mount, each under their own name
	ACL        bool     // support and enforce POSIX access control lists
	LocalLocks bool     // keep file locks in the kernel, invisible to other mounts; implied by Dataset
	Log        *slog.Logger
	Requests   *metrics.Requests // optional; see RegisterMetrics

	// Hard makes requests wait while the masters are down or overloaded, until the masters return
	// or the caller is terminated. Otherwise they fail with ETIMEDOUT after the client's timeout.
	// It applies to all other uses of the mount's client too.
	Hard bool

	// NoSymlinks refuses to create symbolic links, with EPERM.
	NoSymlinks bool
	// NoXattrs refuses to set extended attributes and ACLs, with ENOTSUP.
	NoXattrs bool
	// MinModes, if not nil, are the modes that files and directories would get if their metadata
	// were lost. A request for less access, or for another owner or group, fails with EPERM.
	MinModes *ufs.Modes

	// StagingDir holds the files that are being written. The default is a per-user directory under
	// /var/tmp. StagingBytes limits their total size, including files whose upload failed.
	StagingDir   string
	StagingBytes int64

	// NoPassthrough disables passthrough, which otherwise applies to files of at least
	// PassthroughMinBytes that a worker on this machine has cached, and has not packed.
	NoPassthrough       bool
	PassthroughMinBytes int64

	// MetadataTTL is how long the kernel caches names and attributes with the Dataset profile. The
	// default is one minute.
	MetadataTTL time.Duration

	// Supervisor, if not nil, lets the mount survive a crash of this process. A daemon that resumes
	// a mount must use the same options as its predecessor.
	Supervisor *supervisor.Link

	// Overrides for tests.
	ttl               time.Duration // negative for no caching
	maxListedNodes    uint64
	beforePassthrough func(*client.Client, *dfs.FileStatus, *fuseclient.VerifiedSet)
	recoveryMemory    []byte // holds the recovery state in tests that have no supervisor
}

// withDefaults validates o and fills in the defaults.
func (o Options) withDefaults() (Options, error) {
	o.Profile = cmp.Or(o.Profile, General)
	switch o.Profile {
	case General:
		o.ttl, o.maxListedNodes = cmp.Or(o.ttl, time.Second), cmp.Or(o.maxListedNodes, 1<<15)
	case Dataset:
		// maxListedNodes is higher than in the general profile. The daemon can batch block lookups
		// only for files that have a node in the inode table.
		o.ttl, o.maxListedNodes = cmp.Or(o.ttl, o.MetadataTTL, time.Minute), cmp.Or(o.maxListedNodes, 1<<18)
		o.ReadOnly, o.LocalLocks = true, true
	default:
		return o, dfs.Errorf(dfs.InvalidArgument, "mount", string(o.Profile),
			"unknown profile: use %s or %s", General, Dataset)
	}

	if ttl := o.MetadataTTL; ttl != 0 && (o.Profile != Dataset || ttl < time.Second || ttl > maxMetadataTTL) {
		return o, dfs.Errorf(dfs.InvalidArgument, "mount", "",
			"invalid metadata TTL %v: it requires the %s profile and must be from 1s to %v",
			ttl, Dataset, maxMetadataTTL)
	}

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
