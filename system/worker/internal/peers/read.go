package peers

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
)

const opRead = "read from peer"

var (
	probeNextAncestor = host.NewProbe("a relay turns to a higher ancestor")
	probeNextRoot     = host.NewProbe("a relay has no ancestor left")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Transfer is a range of a persisted file that is being read from peers. Next advances with each
// piece, so that another source can continue where one has ended.
type Transfer struct {
	File      *proto.FileRef
	Ref       *blockstore.Ref // the same file
	Next, End int64
	// Deliver receives the verified bytes from Next to the end of their page or of the range, and
	// must free them. cached is false if they have just come from the under store. It must not
	// wait for a client.
	Deliver func(data *rpc.PageBuffer, cached bool) error

	err error // ends the transfer, because another source would fail too
	// silence is the time.Duration for which the current source has been silent, in all.
	silence atomic.Int64
}

func (t *Transfer) ended() bool { return t.Next == t.End || t.err != nil }

// ReadFromHolders reads as much of t as the given peers have cached and send promptly. It fails
// only if ctx ends or Deliver fails.
func (c *Client) ReadFromHolders(ctx context.Context, t *Transfer, holders []string) error {
	for _, address := range holders {
		if !t.ended() && !c.hasFailed(address) && !c.isSlow(address) {
			_ = c.read(ctx, t, source{address: address, cachedOnly: true, optional: true}) // The next may have it.
		}
	}
	return t.err
}

// ReadFrom reads all of t from the cache of one peer, however slowly. It returns NotFound if the
// peer lacks a part of it.
func (c *Client) ReadFrom(ctx context.Context, t *Transfer, address string) error {
	return c.read(ctx, t, source{address: address, cachedOnly: true})
}

// ReadFromTree reads t from the nearest of this worker's ancestors that works. If none does, it
// joins the tree of the next root. If that fails too, it returns nil with t unfinished.
//
// It fails if ctx ends, Deliver fails, or the root reports an error of the under store, which the
// other workers of the tree must not all repeat.
func (c *Client) ReadFromTree(ctx context.Context, t *Transfer, ancestors []string) error {
	c.climb(ctx, t, ancestors)
	if t.ended() {
		return t.err
	}

	probeNextRoot.Reached(c.h)
	if others, err := c.Ancestors(ctx, t.Ref, t.Next); err == nil {
		// A deeper place could be below a worker that waits for this transfer.
		c.climb(ctx, t, others[max(len(others)-len(ancestors), 0):])
	}
	return t.err
}

// climb tries the ancestors in order. It does not skip a root that is merely slow, because another
// root would read the under store again.
func (c *Client) climb(ctx context.Context, t *Transfer, ancestors []string) {
	for i, address := range ancestors {
		above := ancestors[i+1:]
		if t.ended() || c.hasFailed(address) || (len(above) > 0 && c.isSlow(address)) {
			continue
		}

		if i > 0 {
			probeNextAncestor.Reached(c.h)
		}
		if err := c.read(ctx, t, source{address: address, ancestors: above}); concernsData(err) {
			t.err = err
		}
	}
}

// concernsData reports whether err is a working peer's statement about the file or its under store.
func concernsData(err error) bool {
	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.NotDirectory, dfs.IsDirectory, dfs.Conflict, dfs.Stale, dfs.PermissionDenied,
		dfs.UnderStore, dfs.StoreUnavailable:
		return true
	}
	return false
}

// source is a peer, and the way to read from it.
type source struct {
	address    string
	ancestors  []string // the peer's own
	cachedOnly bool
	optional   bool // the under store is a good alternative
}

// read reads the rest of t from one peer, and records how the peer has done.
func (c *Client) read(ctx context.Context, t *Transfer, from source) error {
	stub, p, err := c.connect(from.address)
	if err != nil {
		return err
	}

	watched, cancel := c.h.WithCancel(ctx)
	defer cancel()

	w := &watchdog{c: c, source: from, peer: p, file: t.File, totalSilence: &t.silence}
	w.awaited.Store(t.Next)
	c.h.Go("watch-peer", func() {
		defer cancel()
		w.run(watched)
	})

	err = c.receive(watched, stub, t, w)
	if verdict := w.verdict.Load(); err != nil && verdict != nil {
		err = *verdict
	}

	if err != nil && !concernsData(err) {
		t.silence.Store(0)
	}

	switch {
	case t.err != nil:
	case err != nil && ctx.Err() != nil:
		t.err = dfs.Wrap(ctx.Err(), opRead, from.address)
	case concernsData(err):
		c.record(from.address, nil)
	default:
		c.record(from.address, err)
	}
	return err
}

// receive requests the rest of t, and delivers what arrives.
func (c *Client) receive(ctx context.Context, stub proto.DataClient, t *Transfer, w *watchdog) error {
	stream, err := stub.ReadForPeer(ctx, &proto.ReadForPeerRequest{
		File: t.File, Offset: t.Next, Length: t.End - t.Next, CachedOnly: w.cachedOnly, Ancestors: w.ancestors,
	}, rpc.PageCodec(), host.BulkData{})
	if err != nil {
		return rpc.FromStatus(err)
	}

	page := rpc.NewReadPage()
	defer page.Free()

	for !t.ended() {
		w.awaited.Store(t.Next)
		err := stream.RecvMsg(page)
		w.awaited.Store(nothingAwaited)
		if errors.Is(err, io.EOF) {
			return dfs.Errorf(dfs.Unavailable, opRead, w.address, "it ended the stream %d bytes early", t.End-t.Next)
		}
		if err != nil {
			return rpc.FromStatus(err)
		}

		_, end := t.Ref.PageSpan(t.Next)
		end = min(end, t.End)
		intact := crc32.Checksum(page.Data, castagnoli) == page.Crc32C
		if page.Offset != t.Next || int64(len(page.Data)) != end-t.Next || !intact {
			return dfs.Errorf(dfs.Corrupted, opRead, w.address,
				"it sent wrong or damaged data for bytes [%d,%d): check its disks and memory", t.Next, end)
		}

		w.peer.pages.Add(1)
		c.Counters.ReceivedBytes.Add(end - t.Next)
		t.err = t.Deliver(bufferOf(page), page.Cached)
		t.Next = end
	}
	return t.err
}

// bufferOf returns the data of a received page in a buffer that the caller must free.
func bufferOf(page *rpc.ReadPage) *rpc.PageBuffer {
	if page.Buffer != nil {
		page.Buffer.Ref()
		return page.Buffer
	}

	buffer := rpc.NewPageBuffer(len(page.Data))
	copy(buffer.Bytes(), page.Data)
	return buffer
}
