package node

import (
	"os"
	"runtime/debug"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/host"
)

const (
	// heapPercent is the part of the memory limit at which the garbage collector works harder. The
	// rest is for the program's code, and for the kernel's sockets and page cache.
	heapPercent = 70
	// The shares of the memory limit for the caches and buffers whose keys are not set.
	metadataCacheShare = 8
	privateCacheShare  = 16 // of a master that shares its process
	readBufferShare    = 8
)

// LimitProcess sizes this process by memory.limit, or else by its cgroup or the machine. It must be
// called before any server or client is created. GOMEMLIMIT in the environment still applies.
func LimitProcess(cfg *config.Config) {
	limit := int64(cfg.Memory.Limit)
	if limit == 0 {
		limit = availableMemory()
	}

	descriptors := syscall.Rlimit{Cur: uint64(host.Descriptors(nil))}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &descriptors) // It cannot fail with these arguments.

	host.SetCapacity(limit, int64(min(descriptors.Cur, 1<<30)))
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit / 100 * heapPercent)
	}
	fitMemory(cfg, metadataCacheShare)
}

// availableMemory returns the limit of the process's cgroup, or the machine's memory if that is less.
func availableMemory() int64 {
	bytes, err := memlimit.FromSystem()
	if err != nil {
		return host.MemoryBytes(nil)
	}
	if group, err := memlimit.FromCgroup(); err == nil {
		bytes = min(bytes, group)
	}
	return int64(bytes)
}

// fitMemory lowers the sizes that have their defaults to their shares of the process's memory.
func fitMemory(cfg *config.Config, cacheShare int64) {
	defaults := config.Default()
	fit := func(size *config.Size, unset config.Size, share int64) {
		if *size == unset {
			*size = min(unset, config.Size(host.MemoryBytes(nil)/share))
		}
	}

	cache, unset := &cfg.Master.Metadata.Cache, defaults.Master.Metadata.Cache
	fit(&cache.Size, unset.Size, cacheShare)
	fit(&cache.Blocks, unset.Blocks, cacheShare)
	fit(&cfg.Client.ReadBuffers, defaults.Client.ReadBuffers, readBufferShare)
}
