package client

import (
	"context"
	"errors"
	"runtime"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Bounds of what is asked for together. A small file costs its worker less than a call does.
const (
	keptTogetherBytes = 256 << 10 // of one range, at most
	keptTogether      = 64        // ranges in one call
	keepCallsInFlight = 2         // to one worker
)

// errKeepAlone means that a range must be retried in its own call, because its batch failed.
var errKeepAlone = errors.New("keep alone")

// keeps packs what concurrent callers want one worker to cache into calls. A caller alone is not delayed: whatever comes while
// keepCallsInFlight are unanswered goes into the next call.
type keeps struct {
	h     host.Host
	life  context.Context // the client's
	mu    sync.Mutex
	lines map[string]*keepLine // by address; those that have callers
}

// keepLine is what one worker is asked for.
type keepLine struct {
	waiting []*kept
	senders int
}

// kept is one caller's range, and its answer once done is set.
type kept struct {
	request *pb.PrefetchRange
	done    host.Event
	fetched int64
	err     error
}

func newKeeps(life context.Context, h host.Host) *keeps {
	return &keeps{h: h, life: life, lines: map[string]*keepLine{}}
}

// keep has the worker behind stub cache a small range. A caller whose ctx ends leaves its range in the call: it may be cached all the
// same.
func (k *keeps) keep(ctx context.Context, stub pb.DataClient, address string, r *pb.PrefetchRange) (fetched int64, err error) {
	own := &kept{request: r, done: k.h.NewEvent()}
	k.mu.Lock()
	l := k.lines[address]
	if l == nil {
		l = &keepLine{}
		k.lines[address] = l
	}
	l.waiting = append(l.waiting, own)
	if l.senders < keepCallsInFlight {
		l.senders++
		k.h.Go("keep-ranges", func() { k.send(stub, address, l) })
	}
	k.mu.Unlock()
	if err := own.done.Wait(ctx); err != nil {
		return 0, rpc.FromStatus(err)
	}
	return own.fetched, own.err
}

// send makes one call after the other until nobody waits.
func (k *keeps) send(stub pb.DataClient, address string, l *keepLine) {
	for {
		runtime.Gosched() // callers that are ready to run come along
		k.mu.Lock()
		n := min(len(l.waiting), keptTogether)
		together := l.waiting[:n:n]
		l.waiting = l.waiting[n:]
		if n == 0 {
			if l.senders--; l.senders == 0 {
				delete(k.lines, address)
			}
			k.mu.Unlock()
			return
		}
		k.mu.Unlock()
		k.ask(stub, together)
	}
}

// ask makes one call. What it brings no answer for is for its callers to ask alone, who then see why.
// The call has the client's life for its context and not a caller's, since one who gives up must not end it for the others.
func (k *keeps) ask(stub pb.DataClient, together []*kept) {
	ranges := make([]*pb.PrefetchRange, len(together))
	for i, o := range together {
		ranges[i] = o.request
	}
	ctx, cancel := k.h.WithTimeout(k.life, cacheBase)
	results, err := prefetch(ctx, stub, ranges...)
	cancel()
	for i, o := range together {
		switch {
		case err == nil:
			o.fetched, o.err = results[i].FetchedBytes, rpc.ErrorFromProto(results[i].Error)
		case len(together) == 1:
			o.err = err
		default:
			o.err = errKeepAlone
		}
		o.done.Set()
	}
}

// prefetch calls the Prefetch RPC. Unless the call fails, it returns one result for each range.
func prefetch(ctx context.Context, stub pb.DataClient, ranges ...*pb.PrefetchRange) ([]*pb.PrefetchResult, error) {
	response, err := stub.Prefetch(ctx, &pb.PrefetchRequest{Ranges: ranges})
	if err != nil {
		return nil, rpc.FromStatus(err)
	}
	if len(response.Results) != len(ranges) {
		return nil, dfs.Errorf(dfs.Corrupted, "prefetch", "", "the worker returned %d results for %d ranges",
			len(response.Results), len(ranges))
	}
	return response.Results, nil
}
