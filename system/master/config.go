package master

import (
	"log/slog"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// Config configures a Master. Host, ID, Address, Store, OpenJournal, OpenStore and Superuser are
// required.
type Config struct {
	Host    host.Host
	ID      string // the journal member ID
	Address string // the address that clients and workers dial
	// Store is the inode store that holds the state machine's data. OpenJournal opens a journal
	// that applies its entries to that state machine. Master.Stop closes the store and the journal.
	Store       inodestore.Store
	OpenJournal func(journal.StateMachine) (journal.Journal, error)
	OpenStore   understore.OpenFunc
	// Disk, if not nil, tells the leader when to spare its disks.
	Disk namespace.Disk
	// Requests, if not nil, records each metadata operation.
	Requests *metrics.Requests
	// Diagnostics, if not nil, implements the GetDiagnostics RPC.
	Diagnostics func(*proto.GetDiagnosticsRequest) *proto.Diagnostics
	Superuser   string // bypasses permission checks and owns the root directory
	Group       string // the group that owns the root directory
	Version     string
	Log         *slog.Logger
	Security    security.Config
	// HealthInterval is how often the leader checks the other masters and the under stores. If it
	// is 0, only doctor checks them.
	HealthInterval time.Duration
	// RootURI, if not empty, is mounted at / in a new cluster.
	RootURI     string
	RootOptions map[string]string
	// RootSyncInterval is how often the metadata of the under store at RootURI is checked for
	// outside changes. Nil means dfs.SyncAuto.
	RootSyncInterval *time.Duration
	BlockSizeBytes   int64 // the default for new files; 0 means dfs.DefaultBlockSizeBytes

	WorkerLostAfter time.Duration // 0 means DefaultWorkerLostAfter
	SessionTimeout  time.Duration // 0 means DefaultSessionTimeout
	// SafeStart is how long a new leader waits for block reports before it repairs
	// replicas. Zero means DefaultSafeStart; the leader then also waits WorkerLostAfter before it
	// declares any block lost.
	SafeStart  time.Duration
	Placement  string // one of placement.Names; empty means the default
	JobHistory job.History

	awaitWorkers time.Duration // see blockmanager.Config.AwaitWorkers
}

// Defaults for Config.
const (
	DefaultWorkerLostAfter = 30 * time.Second
	DefaultSessionTimeout  = 10 * time.Minute
	DefaultSafeStart       = 10 * time.Second // how long a new leader waits before it repairs replicas
)

// withDefaults fills in the zero fields of cfg. Package config has validated the others.
func withDefaults(cfg Config) Config {
	if cfg.WorkerLostAfter == 0 {
		cfg.WorkerLostAfter = DefaultWorkerLostAfter
	}
	if cfg.SessionTimeout == 0 {
		cfg.SessionTimeout = DefaultSessionTimeout
	}
	if cfg.SafeStart == 0 {
		cfg.SafeStart, cfg.awaitWorkers = DefaultSafeStart, cfg.WorkerLostAfter
	}
	if cfg.RootSyncInterval == nil {
		cfg.RootSyncInterval = new(dfs.SyncAuto)
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return cfg
}
