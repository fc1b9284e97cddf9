package client

import (
	"context"
	"errors"
	"runtime"
	"sync"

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

// errKeepAlone tells that a range has to be asked for by itself: the call that it went with failed, or the worker is of a version that
// answers one range at a time.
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
	request *pb.KeepRequest
	done    host.Event
	fetched int64
	err     error
}

func newKeeps(life context.Context, h host.Host) *keeps {
	return &keeps{h: h, life: life, lines: map[string]*keepLine{}}
}

// keep has the worker behind stub cache a small range. A caller whose ctx ends leaves its range in the call: it may be cached all the
// same.
func (k *keeps) keep(ctx context.Context, stub pb.DataClient, address string, r *pb.KeepRequest) (fetched int64, err error) {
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
	first := together[0].request
	if len(together) > 1 { // the caller's request stays as it is
		first = &pb.KeepRequest{File: first.File, Offset: first.Offset, Length: first.Length}
		for _, o := range together[1:] {
			first.More = append(first.More, o.request)
		}
	}
	ctx, cancel := k.h.WithTimeout(k.life, cacheBase)
	answer, err := stub.Keep(ctx, first)
	cancel()
	for i, o := range together {
		one := answer
		if i > 0 && err == nil {
			if one = nil; len(answer.More) == len(first.More) {
				one = answer.More[i-1]
			}
		}
		switch {
		case err != nil && len(together) == 1:
			o.err = rpc.FromStatus(err)
		case err != nil || one == nil:
			o.err = errKeepAlone
		default:
			o.fetched, o.err = one.Fetched, rpc.ErrorFromProto(one.Error)
		}
		o.done.Set()
	}
}
