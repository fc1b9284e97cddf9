package client

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc"
)

// Defaults of Config.
const (
	DefaultTimeout         = 30 * time.Second
	DefaultKeepAlive       = 30 * time.Second
	DefaultWorkerListAge   = 2 * time.Second
	DefaultReadaheadBytes  = 64 << 20
	DefaultReadBufferBytes = 512 << 20
	DefaultListPageEntries = 1000
)

// Config says how a client reaches its cluster, and its habits. Only Host and Masters are required; what is zero or negative
// elsewhere means the default. Of the masters one that lives is enough: answers name the leader.
type Config struct {
	Host     host.Host
	Masters  []string     // "host:port" of every master
	Identity dfs.Identity // on whose behalf; As makes others
	Name     string       // of this client, for people who look at sessions

	Timeout       time.Duration // of operations whose context has no deadline
	KeepAlive     time.Duration // between signs of life of the session
	WorkerListAge time.Duration // how old the known worker list may get

	ReadType       dfs.ReadType
	WriteType      dfs.WriteType
	BlockSizeBytes int64 // of new files; 0: the master's default
	Replication    int32 // workers that acknowledge an ASYNC_THROUGH block; 0: one
	ReadaheadBytes int64 // the largest range asked of a worker ahead of sequential reads
	NotLocal       bool  // have workers on this machine send their bytes, too, instead of reading their files

	// ReadBufferBytes bounds what all open files together hold ahead of their readers. Beyond it each has a page at most.
	ReadBufferBytes int64

	// KeepStatuses has Stat remember statuses which the leader has promised to tell changes of. They are as good as asked for each time. It is for processes
	// that look at the same files again and again, such as mounts; changes that others make of those wait for this client to hear of them.
	KeepStatuses bool

	// Carrier, if set, is a client whose connections and streams this one uses, for processes with hundreds of clients, such as one for each tenant. Sessions,
	// locks and kept statuses stay its own. Host, Masters, Coalescer and WorkerListAge are the carrier's, and it is closed with the carrier at the latest.
	Carrier *Client

	// Pin records the cluster that answers first. The client then refuses every other cluster,
	// where its open files and cached IDs would name other data. If Pin is nil, the client uses the
	// pin of Carrier, or else creates one.
	Pin *rpc.ClusterPin

	Coalescer rpc.CoalescerConfig
}

// withDefaults fills in what is not set, and refuses what has no default.
func (c Config) withDefaults() (Config, error) {
	if c.Carrier != nil {
		c.Host, c.Masters = c.Carrier.core.h, c.Carrier.core.cfg.Masters
		c.Pin = c.Carrier.core.cfg.Pin
	}
	if c.Pin == nil {
		c.Pin = new(rpc.ClusterPin)
	}
	if c.Host == nil {
		return c, dfs.Errorf(dfs.InvalidArgument, "make client", "", "Config.Host is missing: give host.NewReal()")
	}
	if len(c.Masters) == 0 {
		return c, dfs.Errorf(dfs.InvalidArgument, "make client", "",
			"no master is named: give at least one host:port, with -master or FOREBAY_MASTERS")
	}
	setDefault(&c.Timeout, DefaultTimeout)
	setDefault(&c.KeepAlive, DefaultKeepAlive)
	setDefault(&c.WorkerListAge, DefaultWorkerListAge)
	setDefault(&c.ReadaheadBytes, DefaultReadaheadBytes)
	setDefault(&c.ReadBufferBytes, DefaultReadBufferBytes)
	setDefault(&c.Coalescer.CallTimeout, c.Timeout)
	if c.Name == "" {
		c.Name = "forebay-client"
	}
	return c, nil
}

// setDefault gives value the standard unless it is set; negative values count as not set.
// It is for what has no meaning at zero.
func setDefault[T int64 | time.Duration](value *T, standard T) {
	if *value <= 0 {
		*value = standard
	}
}

// options are the settings of one call.
// What is zero means the master's or the mount's own setting, where there is one.
type options struct {
	readType    dfs.ReadType
	writeType   dfs.WriteType
	blockSize   int64
	replication int32
	minReplicas int32
	maxReplicas int32
	mode        uint32
	overwrite   bool
	recursive   bool
	ttl         time.Duration
	ttlAction   dfs.TTLAction
	sync        *time.Duration
	locations   bool
	modTime     time.Time
	symlink     string
	startAfter  string
	special     string
	exact       bool
	access      bool
	checks      *Checks
	expected    dfs.FileVersion
	noTakeover  bool
	unmappable  func(dfs.Unmappable)
}

// Option changes one setting of one call; those that a call has no use for are ignored by it.
//
// Of two that set the same the last wins, so that helpers put their own first and callers can change them.
type Option func(*options)

// WithUnmappable makes List and WalkDir call f for each directory whose under store has entries that
// no path can name, before the directory's first entry. Listings omit such entries, so a caller that
// must account for everything in the store needs this option.
func WithUnmappable(f func(dfs.Unmappable)) Option { return func(o *options) { o.unmappable = f } }

// WithReadType says what reading does to the cache.
func WithReadType(t dfs.ReadType) Option { return func(o *options) { o.readType = t } }

// WithWriteType says where data must be before Close returns.
// MUST_CACHE data dies with its workers, ASYNC_THROUGH data until it is persisted.
func WithWriteType(t dfs.WriteType) Option { return func(o *options) { o.writeType = t } }

// WithBlockSize sets a new file's block size in bytes.
// 0 is the master's default. A reader and a worker learn it from the file, so that it can be chosen for each.
func WithBlockSize(bytes int64) Option { return func(o *options) { o.blockSize = bytes } }

// WithDurableReplicas sets how many workers must have a block of an ASYNC_THROUGH write before it is acknowledged.
// Fewer live workers than that make the write wait for more, and fail in the end, with Unavailable or with
// its context's error.
func WithDurableReplicas(n int32) Option { return func(o *options) { o.replication = n } }

// WithReplication sets how many cached copies of a new file to keep: at least least, at most most (0: no limit).
func WithReplication(least, most int32) Option {
	return func(o *options) { o.minReplicas, o.maxReplicas = least, most }
}

// WithMode sets a new file's or directory's permission bits.
// Without it a file gets 0o644 and a directory 0o755.
func WithMode(mode uint32) Option { return func(o *options) { o.mode = mode } }

// WithModTime sets the time of modification that a written file gets at Close.
// Without it that is the time of Close, by the master's clock.
func WithModTime(t time.Time) Option { return func(o *options) { o.modTime = t } }

// WithOverwrite lets Create replace a file that exists.
// The old content stays readable until Close, and stays for good when the write fails.
func WithOverwrite() Option { return func(o *options) { o.overwrite = true } }

// WithIfVersion makes Create a conditional overwrite of exactly this file at this version. Create
// returns Stale if the path leads to another file, another version or nothing. Version 0 matches
// any version of the file. Close returns Stale if another client has removed the file or taken the
// write over, or if another program has changed it in the under store. Nothing is replaced in
// either case: Stat the file WithSyncInterval(0), read it again and retry.
func WithIfVersion(v dfs.FileVersion) Option {
	return func(o *options) { o.overwrite, o.expected = true, v }
}

// WithoutTakeover makes Create return Incomplete while another write of the file is open. By
// default an overwrite takes that write over, and its Close fails.
func WithoutTakeover() Option { return func(o *options) { o.noTakeover = true } }

// WithParents makes missing parents, and lets Mkdir succeed when the directory exists.
func WithParents() Option { return func(o *options) { o.recursive = true } }

// WithTTL gives a new file a time to live, and what happens at its end.
func WithTTL(ttl time.Duration, action dfs.TTLAction) Option {
	return func(o *options) { o.ttl, o.ttlAction = ttl, action }
}

// WithSyncInterval overrides the mount's: metadata older than d is compared with the under store first. 0 compares at
// once, a negative d never.
func WithSyncInterval(d time.Duration) Option { return func(o *options) { o.sync = &d } }

// WithThisVersion has OpenStatus read the version that the status tells of, or none: the first read is Stale when it is gone.
func WithThisVersion() Option { return func(o *options) { o.exact = true } }

// WithLocations asks Stat and List for the bytes cached on workers.
func WithLocations() Option { return func(o *options) { o.locations = true } }

// WithAccess asks Stat and List for when files were last read.
func WithAccess() Option { return func(o *options) { o.access = true } }

// WithStartAfter has List begin behind this name, which need not be there.
func WithStartAfter(name string) Option { return func(o *options) { o.startAfter = name } }

// options are the client's settings, changed by those of one call, the last of which win.
func (c *Client) options(given []Option) options {
	cfg := &c.core.cfg
	o := options{readType: cfg.ReadType, writeType: cfg.WriteType, blockSize: cfg.BlockSizeBytes, replication: cfg.Replication}
	for _, set := range given {
		set(&o)
	}
	return o
}

// syncFields are the two sync fields of a request.
// Without override the master goes by the mount's own interval.
func (o *options) syncFields() (interval int64, override bool) {
	if o.sync == nil {
		return 0, false
	}
	return int64(*o.sync), true
}
