package peers

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// A timeout cannot tell a slow parent from a slow store or network. The whole tree would time out
// at once, and overrun its root. So a worker leaves its parent only on evidence: the parent does
// not respond at all, or a higher ancestor has the page and would have sent it several times over.
const (
	// tick is the interval at which a stream is checked.
	tick = 100 * time.Millisecond
	// pingInterval is how often a silent peer is asked whether it is alive.
	pingInterval = 2 * time.Second

	// The speed of a higher ancestor is measured with sampleBytes. The parent then gets the time in
	// which that ancestor would send gracePages, and at least minGrace.
	sampleBytes = 64 << 10
	gracePages  = 4
	minGrace    = 200 * time.Millisecond

	// maxOptionalSilence is how long an optional source may be silent during one transfer, in all.
	maxOptionalSilence = 3 * time.Second
	// maxPageWait limits the wait for one page. It exceeds the root's timeout for the under store,
	// whose error therefore arrives first.
	maxPageWait = 90 * time.Second
)

const nothingAwaited = -1

var (
	errSlow   error = dfs.Errorf(dfs.Unavailable, opRead, "", "the peer is too slow: check its network and disks")
	probeSlow       = host.NewProbe("a worker leaves a slow peer")
)

// watchdog decides when to give up one stream from a peer.
type watchdog struct {
	source
	c    *Client
	peer *peer
	file *proto.FileRef

	totalSilence *atomic.Int64 // see Transfer.silence

	awaited atomic.Int64          // the offset that the stream waits for, or nothingAwaited
	verdict atomic.Pointer[error] // why the stream was given up

	// These fields belong to run.
	silence silence
	grace   time.Duration // from the last sample
}

// silence is a period in which the peer has sent nothing on any stream. The streams of a connection
// queue behind each other, so the silence of one says little. All times count from its start.
type silence struct {
	length               time.Duration
	lastPing, lastSample time.Duration
	deadline             time.Duration // 0 until a higher ancestor has the page
}

// run returns when ctx ends, or after it has set the verdict.
func (w *watchdog) run(ctx context.Context) {
	offset := w.awaited.Load()
	pages := w.peer.pages.Load()
	var waited time.Duration
	for w.c.h.Sleep(ctx, tick) == nil {
		var err error
		waited += tick
		switch awaited := w.awaited.Load(); {
		case awaited != offset || awaited == nothingAwaited:
			offset = awaited
			waited = 0
			w.silence = silence{}
		case waited >= maxPageWait:
			err = errSlow
		case w.peer.pages.Load() != pages:
			w.silence = silence{}
		default:
			err = w.checkSilence(ctx, offset)
			if w.peer.pages.Load() != pages { // A page has arrived during the check.
				continue
			}
		}

		if err != nil && ctx.Err() == nil {
			w.verdict.Store(&err)
			return
		}
		pages = w.peer.pages.Load()
	}
}

// checkSilence is called for each tick of a silence. It returns the reason to give up, if any.
func (w *watchdog) checkSilence(ctx context.Context, offset int64) error {
	s := &w.silence
	s.length += tick
	total := time.Duration(w.totalSilence.Add(int64(tick)))

	switch {
	case w.optional && total < maxOptionalSilence:
		return nil
	case w.optional && s.length == total:
		return dfs.Errorf(dfs.Unavailable, opRead, w.address, "it sent nothing for %v", s.length)
	case w.optional || (s.deadline > 0 && s.length >= s.deadline):
		probeSlow.Reached(w.c.h)
		return errSlow
	case s.length-s.lastPing >= pingInterval:
		s.lastPing = s.length
		_, err := w.sample(ctx, w.address, offset, 1)
		return err
	case s.deadline == 0 && s.length >= max(w.grace, s.lastSample+min(s.lastSample, pingInterval)):
		s.lastSample = s.length
		return w.compare(ctx, offset)
	}
	return nil
}

// compare sets the deadline of the silence if the next working ancestor has the awaited page. It
// returns an error if it finds that the peer does not respond.
func (w *watchdog) compare(ctx context.Context, offset int64) error {
	for _, address := range w.ancestors {
		if w.c.hasFailed(address) {
			continue
		}

		began := w.c.h.Now()
		found, err := w.sample(ctx, address, offset, sampleBytes)
		if err != nil && ctx.Err() == nil {
			w.c.record(address, err)
			if w.c.h.Now().Sub(began) >= callTimeout {
				return w.pingRelays(ctx, offset)
			}
		}

		if found {
			w.grace = max(w.c.h.Now().Sub(began)*(gracePages*dfs.PageSizeBytes/sampleBytes), minGrace)
			w.silence.deadline = w.silence.length + w.grace
		}
		break
	}
	return nil
}

// pingRelays pings the peer and the relays above it, and returns the peer's error. Machines often
// vanish together, and waiting for each in turn would exceed the client's timeout.
func (w *watchdog) pingRelays(ctx context.Context, offset int64) error {
	g := host.NewGroup(w.c.h, 0)
	for _, address := range w.ancestors[:len(w.ancestors)-1] {
		if w.c.hasFailed(address) {
			continue
		}

		// A group without a limit never rejects a goroutine.
		_ = g.Go(ctx, "ping-relay", func() error {
			if _, err := w.sample(ctx, address, offset, 1); err != nil && ctx.Err() == nil {
				w.c.record(address, err)
			}
			return nil
		})
	}

	_, err := w.sample(ctx, w.address, offset, 1)
	_ = g.Wait(context.WithoutCancel(ctx)) // Each ping has a timeout.
	return err
}

// sample reads a few bytes from a peer's cache, and reports whether it has them.
func (w *watchdog) sample(ctx context.Context, address string, offset, length int64) (found bool, err error) {
	stub, _, err := w.c.connect(address)
	if err != nil {
		return false, err
	}

	ctx, cancel := w.c.h.WithTimeout(ctx, callTimeout)
	defer cancel()

	stream, err := stub.ReadForPeer(ctx,
		&proto.ReadForPeerRequest{File: w.file, Offset: offset, Length: length, CachedOnly: true}, rpc.PageCodec())
	if err == nil {
		_, err = stream.Recv()
	}

	err = rpc.FromStatus(err)
	if dfs.IsKind(err, dfs.NotFound) {
		return false, nil
	}
	return err == nil, err
}
