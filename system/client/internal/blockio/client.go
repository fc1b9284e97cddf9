// Package blockio moves file data between a client and the workers.
//
// A File reads one version of a file, and the type content tracks where that version's blocks are.
// Cached small files have a cheaper way (smallfiles.go).
// A File prefers a short-circuit read from a place that a worker has named. Otherwise a rangeReader
// streams the data from the workers that may have the block, trying them in the order in which
// package placement ranks them. It verifies each chunk, and after a failure continues at the same
// offset on the next worker. Package readahead decides how far ahead of a read to stream, and the
// File's streamCache keeps those streams for the following reads. Package prefetch sees all reads,
// and has workers fetch the other small files of the directories being read. A worker may refer
// the reader of a hot block to a relay (relay.go).
//
// A Writer cuts data into pages and passes them to a sink, which implements the write type. The
// sink uses one upload per destination worker. An upload buffers the data that it has sent, so that
// it can resend the data to another worker after a failure. Close commits the sink and then
// completes the file at the master.
//
// Locks that are held while blocking are taken in this order: File.readMu, cachedStream.mu,
// File.reopenMu, workerList.loading.
package blockio

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client/internal/prefetch"
	"github.com/forebay/forebay/system/client/internal/readahead"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Client transfers data as one identity.
type Client struct {
	*session.View
	core *engine
}

// engine holds the state that is shared by all Clients of one connection, whatever their identity.
type engine struct {
	*session.Conn
	workers        *workerList
	relays         *relayTable
	shortCircuit   *shortCircuit
	prefetches     *batcher[*pb.PrefetchRange, *pb.PrefetchResult]
	smallReads     *batcher[*pb.FileRef, *pb.FileData]
	smallMisses    callBackoff[string] // of smallReads, by the worker's address
	prefetcher     *prefetch.Prefetcher
	replay         *host.Semaphore // limits the bytes that uploads keep for resending
	detector       *readahead.Detector
	readahead      readaheadBudget
	accessed       accessReporter
	localReads     localReporter
	rereads        rereadReporter
	abandonRetries *host.Semaphore
	cacheFills     *host.Semaphore
	loadingBytes   atomic.Int64 // that workers have been asked to cache
}

// New returns the first Client of view's connection; use As for further ones. If transport is not
// nil, the new Client shares transport's list of workers.
func New(view *session.View, transport *Client) *Client {
	conn := view.Conn
	e := &engine{
		Conn: conn, shortCircuit: newShortCircuit(conn),
		prefetches: newBatcher(conn, cacheBase, callLoad), replay: host.NewSemaphore(conn.Host, replayBytes(conn.Host)),
		relays:         newRelayTable(conn.Host, conn.Config.Machine, conn.Config.Zone),
		abandonRetries: host.NewSemaphore(conn.Host, maxAbandonRetries),
		cacheFills:     host.NewSemaphore(conn.Host, maxCacheFills),
		localReads:     localReporter{conn: conn, sending: host.NewMutex(conn.Host)},
		prefetcher:     prefetch.New(conn.Context, conn.Host, !conn.Config.DisablePrefetch),
		detector:       readahead.New(conn.Context, conn.Host, conn.Config.ReadaheadBytes),
	}

	e.localReads.records = &e.shortCircuit.records
	e.localReads.unreported = e.noteAccess
	e.smallReads = newBatcher(conn, smallReadTimeout, e.callReadSmall)
	e.readahead.limit = conn.Config.ReadBufferBytes

	if transport != nil {
		e.workers = transport.core.workers
	} else {
		e.workers = newWorkerList(conn)
		conn.OnWorkersVersion = e.workers.observe
	}
	return &Client{view, e}
}

// As returns a Client for another view of the same connection.
func (c *Client) As(view *session.View) *Client { return &Client{view, c.core} }

// Workers fetches the details of all workers, including lost ones.
func (c *Client) Workers(ctx context.Context) ([]Worker, error) { return c.core.workers.all(ctx) }

// UpdateWorkers loads the worker list if the client has none, or knows that it has changed.
func (c *Client) UpdateWorkers(ctx context.Context) error {
	w := c.core.workers
	w.mu.Lock()
	current := w.live != nil && !w.stale
	w.mu.Unlock()

	if current {
		return nil
	}
	_, err := w.get(ctx)
	return err
}

// Buffers describes a client's use of memory and descriptors.
type Buffers struct {
	Readahead, PeakReadahead, Replay int64 // in bytes
	ReadaheadsRefused                int64
	OpenExtents                      int64
}

// Buffers returns the current usage.
func (c *Client) Buffers() Buffers {
	b := Buffers{Replay: c.core.replay.Held(), OpenExtents: c.core.shortCircuit.open.Load()}
	b.Readahead, b.PeakReadahead, b.ReadaheadsRefused = c.core.readahead.counts()
	return b
}

// Options holds the settings of one call, as set by the options of package client.
type Options struct {
	session.StatOptions
	StartAfter  string
	Resumed     bool  // StartAfter is the end of an earlier page
	PageEntries int32 // the default is ListPageEntries
	WalkBegan   time.Time
	Walker      uint32 // tells the threads of one client apart; see pb.ListStatus
	Unmappable  func(dfs.Unmappable)
	SyncPrefix  string
	SyncedUntil func(key string) // nil unless the sync may be partial
	// CompleteListing makes unmappable data an error, if Unmappable is nil.
	CompleteListing bool

	ReadType    dfs.ReadType
	ThisVersion bool
	Verified    *VerifiedSet
	ForKernel   bool // the reads are a kernel's

	WriteType                                         dfs.WriteType
	BlockSize                                         int64
	DurableReplicas, MinReplicas, MaxReplicas         int32
	Mode, Umask                                       uint32
	ExactMode                                         bool // Umask applies only to missing parents
	ModTime                                           time.Time
	Symlink, Special                                  string
	Properties                                        []byte // an encoded dfs.Properties, or nil
	Overwrite, Atomic, Parents, NoTakeover, NoReplace bool
	ImplicitParents, Readable, Provisional            bool
	IfVersion                                         dfs.FileVersion
	Sources                                           []Source
	Completion                                        *pb.UploadCompletion // nil unless that is the content
}
