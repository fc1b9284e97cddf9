package blockio

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	pb "github.com/forebay/forebay/system/proto"
)

// When many clients want a block, its root, the worker that ranks first, refers each of them to a
// relay. That is the worker on the client's machine, if there is one. A relay is only a shortcut:
// after any failure the client returns to the root, whose answer counts.
const (
	// relayLifetime is how long a referral, or the failure of a relay, is remembered. Use does not
	// extend it, so copies stop spreading when the demand ends.
	relayLifetime = 30 * time.Second
	maxReferrals  = 4096
	// maxFailedRelays is the limit of Reader.failed_relays.
	maxFailedRelays = 8
	// maxRelayAttempts is the number of referrals or failed relays after which a read stays with
	// the root.
	maxRelayAttempts = 3

	// minLocalCopyBytes is the length from which a file is worth a call to the worker on this
	// machine, to see if an earlier broadcast has left a copy. After a miss, an open file does not
	// ask again for localCopyRetry.
	minLocalCopyBytes = 4 << 20
	localCopyRetry    = time.Second
)

var (
	// errReferred ends a stream whose worker has named a relay instead of sending data.
	errReferred = errors.New("the worker has named a relay")

	probeRelayFailed = host.NewProbe("a reader returns from a relay that has failed")
)

// relayTable holds a client's referrals. It is safe for concurrent use.
type relayTable struct {
	h host.Host

	mu        sync.Mutex
	reader    *pb.Reader  // never modified, but replaced when its failed relays change
	failedAt  []time.Time // indexed like reader.FailedRelays
	referrals flow.RecentMap[span, referral]
}

// span is a page, a block or the whole of a file.
type span struct {
	file       dfs.FileVersion
	start, end int64
}

type referral struct {
	relay *Worker
	at    time.Time
}

func newRelayTable(h host.Host, machine, zone string) *relayTable {
	r := &relayTable{h: h, reader: &pb.Reader{Id: h.Rand().Uint64() | 1, Machine: machine, Zone: zone}}
	r.referrals.Limit = maxReferrals
	return r
}

// describe returns the description of this client for a request.
func (r *relayTable) describe() *pb.Reader {
	r.mu.Lock()
	defer r.mu.Unlock()

	for len(r.failedAt) > 0 && (len(r.failedAt) > maxFailedRelays || r.expired(r.failedAt[0])) {
		r.failedAt = r.failedAt[1:]
		r.setFailed(r.reader.FailedRelays[1:])
	}
	return r.reader
}

func (r *relayTable) expired(t time.Time) bool { return r.h.Now().Sub(t).Abs() >= relayLifetime }

// setFailed replaces the list of failed relays. The caller must hold mu.
func (r *relayTable) setFailed(addresses []string) {
	r.reader = &pb.Reader{Id: r.reader.Id, Machine: r.reader.Machine, Zone: r.reader.Zone, FailedRelays: addresses}
}

// fail records that the relay at address has failed.
func (r *relayTable) fail(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !slices.Contains(r.reader.FailedRelays, address) {
		r.failedAt = append(r.failedAt, r.h.Now())
		r.setFailed(append(slices.Clip(r.reader.FailedRelays), address))
	}
}

func (r *relayTable) hasFailed(address string) bool {
	return slices.Contains(r.describe().FailedRelays, address)
}

// add records a referral for some spans.
func (r *relayTable) add(relay *Worker, spans ...span) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, s := range spans {
		r.referrals.Put(s, referral{relay, r.h.Now()})
	}
}

// find returns the relay of the first span that has a working one, or nil.
func (r *relayTable) find(spans ...span) *Worker {
	failed := r.describe().FailedRelays

	r.mu.Lock()
	defer r.mu.Unlock()

	for _, s := range spans {
		found := r.referrals.Get(s)
		if found.relay != nil && !r.expired(found.at) && !slices.Contains(failed, found.relay.Address) {
			return found.relay
		}
	}
	return nil
}

// mayBroadcast reports whether reads of a file may make extra copies of it.
func mayBroadcast(s *dfs.FileStatus, readType dfs.ReadType) bool {
	return readType != dfs.ReadNoCache && s.Persist == dfs.Persisted && s.ReplicationMax == 0
}

// spansAt returns the spans that contain offset.
func (t *content) spansAt(offset int64) (page, block, file span) {
	version := t.status.File()
	index, blockEnd := t.blockAt(offset)
	blockStart := int64(index) * t.status.BlockSize
	pageStart := offset - (offset-blockStart)%dfs.PageSizeBytes

	page = span{version, pageStart, min(pageStart+dfs.PageSizeBytes, blockEnd)}
	return page, span{version, blockStart, blockEnd}, span{version, 0, t.status.Length}
}

// relayFor returns the relay for a read at offset, or nil. A relay fetches whole pages, so a short
// read uses one only for a page that was hot itself.
func (t *content) relayFor(readType dfs.ReadType, offset int64, short bool) *Worker {
	if !mayBroadcast(t.status, readType) {
		return nil
	}

	page, block, file := t.spansAt(offset)
	if short {
		return t.c.core.relays.find(page)
	}
	return t.c.core.relays.find(block, file)
}

// acceptRelay records the relay that a worker has named for the data at offset. relay may be nil.
func (t *content) acceptRelay(relay *pb.Relay, offset int64) {
	if relay == nil {
		return
	}

	w := &Worker{ID: dfs.WorkerID(relay.Id), Address: relay.Address}
	page, block, file := t.spansAt(offset)
	if !relay.Local {
		t.c.core.relays.add(w, page, block)
		return
	}

	w.Machine = t.c.core.Config.Machine
	t.c.core.relays.add(w, page, block, file)
	if from := max(offset-t.fromRootBytes.Swap(0), block.start); from < page.start {
		t.completeLocalCopy(w, from, page.start)
	}
}

// completeLocalCopy has the local relay fetch, in the background, a range that was read before its
// block became hot. Passthrough needs the whole file. Errors only leave the copy incomplete.
func (t *content) completeLocalCopy(relay *Worker, offset, end int64) {
	core := t.c.core
	if !core.cacheFills.TryAcquire(1) {
		return
	}

	// One byte makes the relay fetch its page.
	q := &pb.ReadRequest{File: t.fileRef(), Offset: end - 1, Length: 1, Relayed: true}
	for at := offset; at < end && len(q.ExtraRanges) < rangesInRequest.On(t.c.Conn.Host); at += dfs.PageSizeBytes {
		q.ExtraRanges = append(q.ExtraRanges, &pb.Range{Offset: at, Length: 1})
	}

	core.Host.Go("complete-local-copy", func() {
		defer core.cacheFills.Release(1)
		ctx, cancel := core.Host.WithTimeout(core.Context, cacheBase)
		defer cancel()

		stub, err := t.c.DataClient(relay.Address)
		if err != nil {
			return
		}

		stream, err := stub.Read(ctx, q)
		for err == nil {
			_, err = stream.Recv()
		}
	})
}

// relayFailed handles an error from a relay, and reports whether another relay might do better.
func (c *engine) relayFailed(relay *Worker, err error) (tryAnother bool) {
	probeRelayFailed.Reached(c.Host)
	switch dfs.KindOf(err) {
	case dfs.Unavailable, dfs.DeadlineExceeded, dfs.Corrupted, dfs.ResourceExhausted, dfs.Unknown:
		c.relays.fail(relay.Address)
		return true
	}
	return false
}

// findLocalCopy asks for the extra copy that the worker on this machine may have of the data at
// offset, unless that is the block's root. It reports whether the place is now known.
func (t *content) findLocalCopy(ctx context.Context, readType dfs.ReadType, offset int64) bool {
	core := t.c.core
	if t.status.Length < minLocalCopyBytes || !mayBroadcast(t.status, readType) {
		return false
	}

	began := core.Host.Now()
	if missed := t.localCopyMissed.Load(); missed != nil && began.Sub(*missed).Abs() < localCopyRetry {
		return false
	}

	index, _ := t.blockAt(offset)
	candidates, err := t.candidates(ctx, index)
	if err != nil || candidates[0].Machine == core.Config.Machine {
		return false
	}

	live, _ := core.workers.cached()
	w := live.OnMachine(core.Config.Machine, t.status.File())
	if w == nil || core.relays.hasFailed(w.Address) {
		return false
	}

	found := t.askForPlace(ctx, w, readType, offset)
	if !found {
		t.localCopyMissed.Store(new(core.Host.Now()))
	}
	if core.Host.Now().Sub(began) >= localTimeout {
		core.relays.fail(w.Address)
	}
	return found
}
