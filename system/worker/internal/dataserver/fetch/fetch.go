// Package fetch implements a worker's read-through cache. It serves reads from the block store, and
// on a miss fetches the pages from other workers or the under store, and caches them. Concurrent
// readers of a page share one fetch. Eviction is the job of package blockstore, and RPCs that of
// packages dataserver and peers.
//
// A miss fetches a run of contiguous missing pages with one ranged read, at once. Clients predict
// reads and call Prefetch, whose runs wait for the store's scheduler (package transfer). A short
// read fetches only its own bytes, which stay in memory as fragments (fragments.go), until
// misses show that its page or file is in demand (demand.go).
//
// # Invariants
//
//   - A page has at most one fetch in flight, and none is started for a cached page. The exception
//     is a fetch with more ancestors than a peer's request allows, which another one supersedes.
//   - A peer's request never waits for memory or slots that a fetch from a peer holds, so workers
//     cannot deadlock each other.
//   - Every read from the under store is checked against the reference's fingerprint, so data of
//     another version is never returned. If that is a hash, so is the content (hashes.go).
//   - The limits apply to each under store, so that one that hangs does not stop the others. All
//     stores together use at most twice as much.
//   - Config.MaxBytes bounds the buffers held for readers. Fragments take up to half as much
//     again. A prefetch holds only the page that is arriving, which the scheduler's budget counts.
//   - While readers wait for that memory, a reader that has been stalled for Config.StallTimeout
//     loses all its buffers except the page being sent (memory.go).
package fetch

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/transfer"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/writebehind"
	"github.com/forebay/forebay/system/worker/internal/peers"
)

// The buffers of one store's readers get a share of the process's memory. Fragments get half as much,
// up to maxFragmentBytes.
const (
	readerMemoryShare = 16
	maxFragmentBytes  = 128 << 20
)

// Config configures a Fetcher. Zero fields take their defaults.
type Config struct {
	Store *blockstore.Store
	// Scheduler returns the scheduler of a mount's store. By default, all stores share a new one.
	Scheduler func(dfs.MountID) *transfer.Scheduler
	// Mount returns the under store of a mount.
	Mount       func(ctx context.Context, id dfs.MountID) (ufs.Store, error)
	MaxRunBytes int64         // size of one ranged read; default 8 MiB
	MaxBytes    int64         // memory buffered per store, and half the total; by default 1/16 of the process's
	Timeout     time.Duration // timeout of one ranged read; default 60 s
	// StallTimeout is how long a reader's client may block before the reader's buffers can be
	// reclaimed. The default is 5 s.
	StallTimeout time.Duration
	// Peers reads from other workers. Holders, Range.Peer and broadcasts need it.
	Peers *peers.Client
	// Holders, if not nil, returns the addresses of the workers that may have a block cached. They
	// are tried in order before the under store.
	Holders func(context.Context, dfs.BlockID) []string
	// ReadLive, if not nil, returns a range of a file in a dataset snapshot, if the live file has
	// the same object and is cached. Otherwise it returns nil.
	ReadLive func(ctx context.Context, ref *proto.FileRef, offset, length int64) []byte
	// Adopted, if not nil, is called when a request has made an extra copy an ordinary one.
	Adopted func(dfs.BlockID)
	Logger  *slog.Logger
}

// Counters holds a fetcher's statistics.
type Counters struct {
	Reads, BytesCached, BytesFetched atomic.Int64
	Fetches                          atomic.Int64 // ranged reads of the under store
	SharedPages                      atomic.Int64 // pages for which a reader joined a fetch in flight
	StaleReads                       atomic.Int64 // reads that failed because the file changed in the under store
	ReclaimedBytes                   atomic.Int64 // buffer memory reclaimed from stalled readers
}

// Fetcher serves reads from the cache and the under store. It is safe for concurrent use.
//
// mu guards the fields below it and the readers' memory accounting. It is acquired before the block
// store's lock, and is not held while waiting for a semaphore.
type Fetcher struct {
	h              host.Host
	c              Config
	ctx            context.Context
	cancel         context.CancelFunc
	group          *host.Group
	peerSlots      *overload.Bulkhead[dfs.MountID] // limits fetches from peers
	memory         *overload.Bulkhead[dfs.MountID] // limits bytes buffered for readers
	promotionSlots *host.Semaphore                 // limits concurrent promotions

	// Counters may be read at any time.
	Counters Counters
	// WriteBehind is shared by all that the worker writes back.
	WriteBehind *writebehind.Queue

	mu           sync.Mutex
	inFlight     map[pageKey]*pageFetch
	fragments    fragmentCache
	demands      flow.RecentMap[dfs.FileVersion, *fileDemand]
	hashChecks   flow.RecentMap[dfs.FileVersion, *hashCheck]
	hashedRanges int64               // the lookups in hashChecks
	guesses      map[dfs.MountID]int // the speculative runs that have not ended
	holders      []*reader           // readers that hold memory
	waiting      int                 // readers that are waiting for memory
	reclaiming   bool                // whether the reclaim goroutine is running
}

// A ranged read has a size limit, toward which each page counts as at least minFetchBytes. This
// bounds the number of pages per ranged read for files with tiny blocks.
const minFetchBytes = 64 << 10

// New returns a fetcher. The caller must close it.
func New(h host.Host, c Config) *Fetcher {
	setDefault(&c.MaxRunBytes, 8<<20)
	setDefault(&c.MaxBytes, host.MemoryBytes(h)/readerMemoryShare)
	setDefault(&c.Timeout, time.Minute)
	setDefault(&c.StallTimeout, 5*time.Second)
	if c.Scheduler == nil {
		shared := transfer.NewBudget(h).NewScheduler()
		c.Scheduler = func(dfs.MountID) *transfer.Scheduler { return shared }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	f := &Fetcher{
		h: h, c: c, group: host.NewGroup(h, 0),
		peerSlots:      overload.NewBulkhead[dfs.MountID](h, maxPeerFetches),
		memory:         overload.NewBulkhead[dfs.MountID](h, c.MaxBytes),
		promotionSlots: host.NewSemaphore(h, 2), inFlight: map[pageKey]*pageFetch{},
		guesses: map[dfs.MountID]int{},
	}

	f.fragments.limit = min(c.MaxBytes/2, maxFragmentBytes)
	f.fragments.pages.Limit = maxHistoryEntries
	f.demands.Limit = maxHistoryEntries
	f.hashChecks.Limit = maxHashChecks
	f.ctx, f.cancel = h.WithCancel(context.Background())
	f.WriteBehind = writebehind.New(f.ctx, h, f.group)
	return f
}

// setDefault sets *field to value if it is zero.
func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// Close cancels all fetches and waits for them to end. Waiting readers, and later reads that miss,
// fail with Unavailable.
func (f *Fetcher) Close() {
	f.cancel()
	_ = f.group.Wait(context.WithoutCancel(f.ctx)) // This wait is bounded, because f.ctx was just canceled.
}

// Ref validates a FileRef and converts it to a block store reference.
func Ref(m *proto.FileRef) (*blockstore.Ref, error) {
	if m == nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read", "", "the request names no file")
	}
	r := &blockstore.Ref{File: dfs.FileVersion{Inode: dfs.InodeID(m.Inode), Version: m.Version}, Length: m.Length,
		BlockSize: m.BlockSize, Persisted: m.Persisted, Pinned: m.Pinned, Mount: dfs.MountID(m.MountId),
		Name: m.UfsPath}
	return r, r.Check("read")
}

// Piece is a part of a read's result that lies within one page.
type Piece struct {
	Offset int64
	Data   []byte
	Buffer *rpc.PageBuffer // backs Data; freed by the fetcher when the consumer returns
	CRC32C uint32
	Cached bool
	// CachedByPeer is set for a miss that another worker's cache has served.
	CachedByPeer bool
}

// Role is the capacity in which a worker serves a read.
type Role int

// The roles.
const (
	AsRoot  Role = iota // for a client that has chosen this worker by the block's ranking
	AsRelay             // for a client that the block's root has sent here
	ForPeer             // for another worker
)

// Request describes one read.
type Request struct {
	File           *proto.FileRef
	Offset, Length int64
	ReadType       dfs.ReadType
	CachedOnly     bool
	NoFooter       bool // see proto.ReadRequest
	FromKernel     bool // likewise
	Role           Role
	Ancestors      []string // with ForPeer; see proto.ReadForPeerRequest
	// BeforeLookup, if not nil, is called before the cache is searched for an offset. An error ends
	// the read.
	BeforeLookup func(offset int64) error
}

// Read passes the bytes of a range to consume, in order and in pieces of at most one page. A range
// beyond the end of the file is truncated.
//
// It returns NotFound if the data is not cached and the request is CachedOnly or the file is
// unpersisted, Stale if the file has changed in the under store, and Corrupted or DataLost if the
// only copy is bad.
func (f *Fetcher) Read(ctx context.Context, q Request, consume func(Piece) error) error {
	ref, err := Ref(q.File)
	if err != nil {
		return err
	}

	if q.Offset < 0 || q.Length < 0 {
		return dfs.Errorf(dfs.InvalidArgument, "read", q.File.UfsPath, "range %d+%d: both must be at least 0",
			q.Offset, q.Length)
	}

	f.Counters.Reads.Add(1)
	if q.Offset >= ref.Length {
		return nil
	}

	end := q.Offset + min(q.Length, ref.Length-q.Offset) // cannot overflow
	r := &reader{f: f, ctx: ctx, q: &q, ref: ref, next: q.Offset, end: end, consume: consume}
	r.setAncestors(q.Ancestors)
	defer r.close()
	return r.run()
}
