package inodestore

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host/disk"
)

// Options configure the Pebble driver. The zero value suits up to a billion files.
type Options struct {
	// InodeCacheBytes is the size of the cache of decoded inodes. The default is 256 MiB, and a
	// negative value disables the cache.
	InodeCacheBytes int64
	// BlockCacheBytes is the size of Pebble's block cache. The default is 256 MiB.
	BlockCacheBytes int64
	// MemTableBytes is the size at which a memtable is flushed. Up to four can exist, and a restart
	// after a crash replays their contents from the journal. The default is 64 MiB.
	MemTableBytes uint64
	// CompactionTasks is the maximum number of concurrent compactions. The default is 1.
	CompactionTasks int
	// Logger receives Pebble's errors. The default is slog.Default().
	Logger *slog.Logger
	// Reserve, if not nil, provides space on a full disk for the writes that must not fail, such as
	// those of the manifest. The caller refills it.
	Reserve *disk.Reserve
	// Fatal is called if Pebble cannot continue, for example because a full disk refuses the write
	// of its manifest. It must end the process; a restart recovers from the journal. If it is nil
	// or returns, the store panics.
	Fatal func(error)
}

// withDefaults returns o with its zero fields set to their defaults.
func (o Options) withDefaults() Options {
	if o.InodeCacheBytes == 0 {
		o.InodeCacheBytes = 256 << 20
	}
	if o.BlockCacheBytes == 0 {
		o.BlockCacheBytes = 256 << 20
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = 64 << 20
	}
	if o.CompactionTasks <= 0 {
		o.CompactionTasks = 1
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return o
}

const (
	// formatVersion is pinned, because upgrading an existing store is irreversible.
	formatVersion = pebble.FormatTableFormatV6
	// tableFormat is row-oriented, which takes less space for inodes than Pebble's columnar format.
	tableFormat     = sstable.TableFormatPebblev4
	blockBytes      = 16 << 10
	indexBlockBytes = 4 << 10
	restartInterval = 64
	tableBytes      = 32 << 20
	filterBits      = 10
)

// pebble returns the database options.
//
// The write-ahead log is disabled, because the journal serves that purpose. Four memtables bound
// the replay after a crash; Apply blocks when all are full. Compaction starts at 12 L0 sublevels
// instead of the default 4, which cut the CPU time of a create on three masters by a third.
// L0StopWritesThreshold is far higher, so that only a disk that cannot keep up stops writes.
func (o Options) pebble(fs vfs.FS, cache *pebble.Cache) *pebble.Options {
	po := &pebble.Options{
		FS:                          fs,
		Cache:                       cache,
		Comparer:                    pebble.DefaultComparer,
		FormatMajorVersion:          formatVersion,
		DisableWAL:                  true,
		MemTableSize:                o.MemTableBytes,
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       12,
		L0StopWritesThreshold:       64,
		MaxOpenFiles:                4096,
		CompactionConcurrencyRange:  func() (int, int) { return 1, o.CompactionTasks },
		Logger:                      pebbleLogger{to: o.Logger, fatal: o.Fatal},
	}

	po.TargetFileSizes[0] = tableBytes / 2
	for i := range po.TargetFileSizes[1:] {
		po.TargetFileSizes[i+1] = tableBytes
	}

	po.Experimental.EnableColumnarBlocks = func() bool { return false }
	// Without a write-ahead log, a table that is ingested through the memtable would not be
	// durable.
	po.Experimental.DisableIngestAsFlushable = func() bool { return true }

	for i := range po.Levels {
		o.level(&po.Levels[i], i, len(po.Levels)-1)
	}

	// Pebble retries after background errors, and calls pebbleLogger.Fatalf for unrecoverable ones.
	po.EventListener = &pebble.EventListener{
		BackgroundError: func(err error) { o.Logger.Error("inode store: background error", "err", err.Error()) },
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			o.Logger.Error("inode store: corrupted table", "path", info.Path, "err", info.Details)
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			o.Logger.Warn("inode store: writes are stalled", "reason", info.Reason)
		},
	}

	po.EventListener.EnsureDefaults(silentLogger{})
	return po
}

// level configures level i. The last two levels hold nearly all data and use Zstandard; the others
// are rewritten soon and use Snappy. The last level has no Bloom filters, because those of a large
// store would not fit into the block cache, and reading one costs more than the lookup that it
// saves.
func (o Options) level(l *pebble.LevelOptions, i, last int) {
	l.BlockSize = blockBytes
	l.IndexBlockSize, l.BlockRestartInterval = indexBlockBytes, restartInterval
	profile := sstable.SnappyCompression
	if i >= last-1 {
		profile = sstable.ZstdCompression
	}

	l.Compression = func() *block.CompressionProfile { return profile }
	l.FilterPolicy = bloom.FilterPolicy(filterBits)
	if i == last {
		l.FilterPolicy = pebble.NoFilterPolicy
	}
}

// pebbleLogger forwards Pebble's log to slog, with informational messages at debug level.
type pebbleLogger struct {
	to    *slog.Logger
	fatal func(error) // may be nil
}

func (l pebbleLogger) enabled() bool { return l.to.Enabled(context.Background(), slog.LevelDebug) }

// Infof implements pebble.Logger.
func (l pebbleLogger) Infof(format string, args ...any) {
	if l.enabled() {
		l.to.Debug("pebble: " + fmt.Sprintf(format, args...))
	}
}

// Errorf implements pebble.Logger.
func (l pebbleLogger) Errorf(format string, args ...any) {
	l.to.Error("pebble: " + fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. Pebble calls it for unrecoverable errors, such as a failed
// manifest write, and requires that it not return.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	if l.fatal != nil {
		l.fatal(fmt.Errorf(format, args...))
	}
	panic("inode store: fatal Pebble error: " + fmt.Sprintf(format, args...))
}

// silentLogger discards the Pebble events that have no listener.
type silentLogger struct{}

// Infof implements pebble.Logger.
func (silentLogger) Infof(string, ...any) {}

// Errorf implements pebble.Logger.
func (silentLogger) Errorf(string, ...any) {}

// Fatalf implements pebble.Logger.
func (silentLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
