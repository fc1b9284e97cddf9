package raftjournal

import (
	"context"
	"log/slog"
	"math"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

// Config configures a member. Host, ID and Dir are required; other zero fields take their defaults.
type Config struct {
	Host host.Host
	// ID is the member's permanent name.
	ID string
	// Dir holds the lock file, log and snapshots. It should be on the same file system as the state
	// machine's files, so that snapshots can hard-link them.
	Dir string
	// BindAddr is the transport's listen address. The default is "127.0.0.1:0".
	BindAddr string
	// AdvertiseAddr is the host:port that other members dial. A name is resolved for each
	// connection. The default is the bound address.
	AdvertiseAddr string
	// Peers lists the initial members, including this one, and must be the same on each of them. If
	// it is empty, this member waits for the leader to add it. Once the member has history, the
	// membership in its log takes precedence.
	Peers []journal.Member
	// ForceBootstrap lets an empty member create a cluster although a minority of Peers does not
	// answer. A peer that answers and has history still prevents it.
	ForceBootstrap bool
	// Health, if not nil, returns why this member should not lead, such as a full disk. It is
	// called about twice a second. If it blocks, the disk counts as stalled.
	// An error that wraps disk.ErrLockLost stops the member.
	Health func() error
	// Reserve, if not nil, provides space for the log when the disk is full. The caller refills it.
	Reserve *disk.Reserve
	// Authenticator, if not nil, authenticates the other members before any message is read.
	Authenticator Authenticator

	Timing Timing

	// SnapshotEntries and SnapshotBytes trigger a snapshot when the log has grown by either amount
	// since the last one. The defaults are 100,000 and 256 MiB.
	SnapshotEntries uint64
	SnapshotBytes   int64
	// TrailingLogs and TrailingBytes bound the entries retained before a snapshot, which let a
	// slightly lagging follower catch up from the log. The defaults are 10,000 and 64 MiB.
	TrailingLogs  uint64
	TrailingBytes int64
	// SegmentBytes is the preallocated size of a log segment. The default is 64 MiB.
	SegmentBytes int

	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// Authenticator secures the connections between members. Each method returns the connection to use
// instead of raw, or an error if the other end is not a master of this cluster. After an error, the
// caller closes raw.
type Authenticator interface {
	Accept(raw net.Conn) (net.Conn, error)
	Connect(ctx context.Context, raw net.Conn) (net.Conn, error)
}

// Timing holds Raft's timeouts. Writes resume about 1.5 times Heartbeat after the leader stops
// responding. If its process exits, they resume within 100 ms whatever the timeouts are.
type Timing struct {
	// Heartbeat is the heartbeat timeout: a follower starts an election after one to two times this
	// long without contact. The leader sends ten heartbeats per timeout. The default is 1 s, as in
	// etcd.
	Heartbeat time.Duration
	// Election is the election timeout: a candidate waits one to two times this long for votes. The
	// default is Heartbeat.
	Election time.Duration
	// Lease is how long a leader continues without contact with a majority. It must not exceed
	// Heartbeat. The default is Heartbeat.
	Lease time.Duration
	// Stall is how long a disk operation may take before this member leaves the leadership to the
	// others. The default is disk.DefaultStallTimeout.
	Stall time.Duration
	// TrimInterval is how often the size of the log is checked. The default is 1 s.
	TrimInterval time.Duration
}

const (
	// MaxInFlight is the maximum number of proposals in Raft at a time. Three keep the disk busy:
	// one being prepared, one being synced and one being applied. Meanwhile, further operations
	// accumulate into larger batches. The measured rate was 296,000 operations per second with this
	// limit, and 105,000 without it.
	MaxInFlight = 3
	// maxAppendEntries is the maximum number of entries per AppendEntries request and per Apply
	// call.
	maxAppendEntries = 64
	// cacheBytes is the size of the in-memory cache of recent entries.
	cacheBytes = 16 << 20
)

// setDefaults fills in zero fields and validates the configuration.
func (c *Config) setDefaults() error {
	if c.Host == nil || c.ID == "" || c.Dir == "" {
		return dfs.Errorf(dfs.InvalidArgument, "open journal", c.Dir, "Host, ID and Dir are required")
	}

	setDefault(&c.BindAddr, "127.0.0.1:0")
	setDefault(&c.Timing.Heartbeat, time.Second)
	setDefault(&c.Timing.Election, c.Timing.Heartbeat)
	setDefault(&c.Timing.Lease, c.Timing.Heartbeat)
	setDefault(&c.Timing.Stall, disk.DefaultStallTimeout)
	setDefault(&c.Timing.TrimInterval, time.Second)
	setDefault(&c.SnapshotEntries, 100_000)
	setDefault(&c.SnapshotBytes, 256<<20)
	setDefault(&c.TrailingLogs, 10_000)
	setDefault(&c.TrailingBytes, 64<<20)
	setDefault(&c.SegmentBytes, 64<<20)
	setDefault(&c.Logger, slog.Default())

	if len(c.Peers) > 0 {
		for _, p := range c.Peers {
			if p.ID == c.ID {
				return nil
			}
		}
		return dfs.Errorf(dfs.InvalidArgument, "open journal", c.Dir,
			"the initial peers do not include this member, %q", c.ID)
	}
	return nil
}

// setDefault sets *field to value if it is zero.
func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// never is an interval long enough to disable Raft's periodic snapshots.
const never = 24 * 365 * time.Hour

// raft returns the hashicorp/raft configuration. It differs from the library's defaults in three
// ways. A removed member keeps running until it is closed. Open, rather than Raft, restores the
// snapshot at startup. And trimLoop, rather than Raft, schedules snapshots.
func (c *Config) raft() *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.ID)
	rc.HeartbeatTimeout = c.Timing.Heartbeat
	rc.ElectionTimeout = c.Timing.Election
	rc.LeaderLeaseTimeout = c.Timing.Lease
	rc.CommitTimeout = 20 * time.Millisecond
	rc.MaxAppendEntries = maxAppendEntries
	rc.BatchApplyCh = true
	rc.ShutdownOnRemove = false
	rc.NoSnapshotRestoreOnStart = true
	rc.NoLegacyTelemetry = true
	rc.TrailingLogs = c.TrailingLogs
	rc.SnapshotInterval = never
	rc.SnapshotThreshold = math.MaxUint64
	return rc
}
