package spec

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// KindCrashDaemon is the fault that crashes the daemon of a FUSE mount.
const KindCrashDaemon = "crash-daemon"

// FUSEOperations lists the operations that use FUSE mounts.
var FUSEOperations = []string{
	"fuse-read", "fuse-replace", "fuse-stale", "fuse-append", "fuse-follow", "fuse-patch", "fuse-lock", "fuse-local",
	"fuse-save", "fuse-tree", "fuse-unsent", "fuse-disk", "fuse-ranges", "fuse-expire", "fuse-conflict",
	"fuse-external",
}

// FUSE configures the FUSE mounts, which exist once an operation has used them.
type FUSE struct {
	Passthrough bool   `yaml:"passthrough,omitempty"`
	Leases      bool   `yaml:"leases,omitempty"`      // the kernel caches metadata under cache leases
	StagingSize Size   `yaml:"stagingSize,omitempty"` // 0 means enough for every operation
	WriteType   string `yaml:"writeType,omitempty"`   // empty means CACHE_THROUGH
}

func (f FUSE) check() error {
	err := checkRange("fuse.stagingSize", int(f.StagingSize), 0, maxFileSize)
	if _, bad := dfs.ParseWriteType(f.WriteType); bad != nil && f.WriteType != "" {
		err = errors.Join(err, fmt.Errorf("fuse.writeType: %w", bad))
	}
	return err
}

// fuseProfile concentrates on FUSE mounts. None of its faults destroys unpersisted data.
var fuseProfile = Profile{
	name:       "fuse",
	operations: []string{"fuse-read", "fuse-replace", "fuse-append", "fuse-tree"},
	moreOperations: []string{
		"fuse-stale", "fuse-follow", "fuse-patch", "fuse-lock", "fuse-local", "fuse-save", "fuse-unsent", "fuse-disk",
		"fuse-ranges", "fuse-expire", "fuse-conflict",
	},
	oneOf: []string{KindCrashDaemon, KindCrashDaemon, KindKillLeader},
	moreFaults: []string{
		KindCrashDaemon, KindKillLeader, KindCutLeader, "cut-client", "isolate-client", "restart-worker",
		KindLostReplies,
	},
	configure: func(s *Scenario, rng *rand.Rand) {
		s.Workers = 1 + rng.IntN(2)
		s.Rate /= 4
		s.FileSize = Size(5000 + rng.IntN(60_000))
		s.SessionTimeout = time.Duration(3+rng.IntN(6)) * time.Second // A dead daemon's locks last this long.
		s.FUSE.Passthrough = rng.IntN(2) == 0
		if rng.IntN(3) == 0 {
			s.FUSE.StagingSize = Size(32+rng.IntN(200)) << 10
		}
		if rng.IntN(4) == 0 {
			s.FUSE.WriteType = dfs.WriteAsyncThrough.String()
		}
		s.FUSE.Leases = rng.IntN(4) > 0
	},
	// The files are small, so make the code treat them as large ones.
	buggify:            []string{"a mount"},
	buggifyProbability: 0.5,
	calmOdds:           5,
}
