package blockstore

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/tier"
)

// Config configures a Store. Zero fields take their defaults.
type Config struct {
	Tiers  []tier.Config // fastest first
	Policy string        // see eviction.New
	// PackBelowBytes is the length below which persisted files are packed into segments. The
	// default and the maximum are 1 MiB. A negative value disables packing.
	PackBelowBytes int64
	// EagerIndexBytes is how much of the segments' indexes Open reads before it returns. The
	// default is 64 MiB, or about two million files.
	EagerIndexBytes int64
	// MaxOpenFiles limits how many cached files are open at once. Each uses two descriptors, for
	// its data file and its meta file. As many further descriptors are used for segments. The
	// default is 1024.
	MaxOpenFiles int
	// WriteWait and FillWait are how long a write and a cache fill wait for the evictor to free
	// space. After that, a write fails and a fill is skipped. The defaults are 5 s and 100 ms. A
	// fill with Ref.Prefetched waits as long as a write.
	WriteWait, FillWait time.Duration
	// DemoteBytesPerSecond limits the rate at which evicted blocks are moved to a slower tier.
	// Blocks that would exceed the limit are dropped instead. The default is 256 MiB. A negative
	// value disables demotion.
	DemoteBytesPerSecond int64
	// PromoteBytesPerSecond limits moves to the fastest tier; blocks beyond the limit are promoted
	// by a later read. The default is 64 MiB. A negative value disables promotion.
	PromoteBytesPerSecond int64
	// ScrubBytesPerSecond is the rate of background checksum verification. The default is 8 MiB. A
	// negative value disables scrubbing.
	ScrubBytesPerSecond int64
	// ReportFilter limits the files whose changes TakeChanges returns.
	ReportFilter ReportFilter
	// MaxChanges limits the block changes buffered for TakeChanges. The default is 100,000.
	MaxChanges int
	// AttachTier, if not nil, is called for each tier before its files are read. A Conflict or
	// Corrupted error makes Open fail. ReadOnly makes the tier read-only, and any other error marks
	// it as failed.
	AttachTier func(*tier.Tier) error
	Logger     *slog.Logger
}

// descriptorShare keeps the open files, which take two descriptors each, to a quarter of the process's.
const descriptorShare = 8

// defaultOpenFiles is the default of Config.MaxOpenFiles.
var defaultOpenFiles = host.NewLimit("blockstore.defaultOpenFiles", 1024, 1)

func (c *Config) setDefaults(h host.Host) {
	setDefault(&c.PackBelowBytes, dfs.PageSizeBytes)
	c.PackBelowBytes = min(c.PackBelowBytes, dfs.PageSizeBytes)
	setDefault(&c.EagerIndexBytes, 64<<20)
	setDefault(&c.MaxOpenFiles, int(min(int64(defaultOpenFiles.On(h)), max(host.Descriptors(h)/descriptorShare, 1))))
	setDefault(&c.WriteWait, 5*time.Second)
	setDefault(&c.FillWait, 100*time.Millisecond)
	setDefault(&c.DemoteBytesPerSecond, 256<<20)
	setDefault(&c.PromoteBytesPerSecond, 64<<20)
	setDefault(&c.ScrubBytesPerSecond, 8<<20)
	setDefault(&c.MaxChanges, 100_000)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

// setDefault sets *field to value if it is zero.
func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// Ref identifies a file version and carries the caller's view of its metadata.
type Ref struct {
	File      dfs.FileVersion
	Length    int64 // in bytes; ignored by Writer
	BlockSize int64
	Persisted bool // the under store has this version
	Pinned    bool
	Mount     dfs.MountID
	Name      string // path in the under store, for error messages, cache shares and idle directories
	// Prefetched makes a block that Fill creates count as unread.
	Prefetched bool
	// Extra makes a block that Fill creates an extra copy, if the file is persisted. It overrides
	// Prefetched.
	Extra bool
	// WriteType tells NewWriter whether the write can do without the cache, and whether other
	// writes may expect the file to be persisted.
	WriteType dfs.WriteType
}

func (r *Ref) geometry() geometry { return geometry{r.BlockSize, r.Length} }

// Check returns InvalidArgument if the reference, which comes from the network, is malformed.
func (r *Ref) Check(op string) error {
	if r.File.Inode == 0 || !r.geometry().valid() {
		return dfs.Errorf(dfs.InvalidArgument, op, r.describe(),
			"invalid file reference with block size %d and length %d: stat the file again", r.BlockSize, r.Length)
	}
	return nil
}

// BlockAt returns the block that contains offset.
func (r *Ref) BlockAt(offset int64) dfs.BlockID {
	index, _ := r.geometry().locate(offset)
	return dfs.BlockID{File: r.File, Index: index}
}

// describe returns the file's path, or its ID if the path is unknown.
func (r *Ref) describe() string {
	if r.Name != "" {
		return r.Name
	}
	return r.File.String()
}

// PageSpan returns the range [start, end) of the page that contains offset. A page ends early at
// the end of a block or of the file.
func (r *Ref) PageSpan(offset int64) (start, end int64) {
	g := r.geometry()
	return g.span(g.locate(offset))
}

// Counters holds statistics since the store was opened.
type Counters struct {
	Hits, Misses    atomic.Int64 // page lookups
	Filled          atomic.Int64 // pages cached by Fill
	FillsRefused    atomic.Int64 // pages that Fill could not cache
	EvictedBlocks   atomic.Int64
	EvictedBytes    atomic.Int64
	DemotedBlocks   atomic.Int64
	PromotedBlocks  atomic.Int64
	BadPages        atomic.Int64 // pages that failed verification
	LostPages       atomic.Int64 // bad pages that were unpersisted
	ScrubbedPages   atomic.Int64
	RecoveredBlocks atomic.Int64

	AdmittedBytes atomic.Int64 // of file data, from fills and writes
	WrittenBytes  atomic.Int64 // to the tiers, including moves and compaction

	PrefetchedBytes atomic.Int64 // filled into unread blocks
	UnreadBytes     atomic.Int64 // the part of those that is cached and still unread
	WastedBytes     atomic.Int64 // the part that left the cache unread

	ExtraBytes       atomic.Int64 // the space that extra copies take now
	HandedOverBlocks atomic.Int64 // turned into extra copies by SetExtra
}
