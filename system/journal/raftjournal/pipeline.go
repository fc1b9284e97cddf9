package raftjournal

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// pipeline works around a replication deadlock in hashicorp/raft
// (https://github.com/hashicorp/raft/issues/612). Raft sends entries in one goroutine and reads
// responses in another, which exits at the first rejection. The transport then blocks delivering
// the next response, and the sender blocks behind it. The follower receives no more entries, and
// Raft's shutdown hangs.
//
// pipeline avoids this by draining and buffering responses. The transport still limits the number
// of requests in flight.
type pipeline struct {
	raft.AppendPipeline
	responses chan raft.AppendFuture // has capacity 1; only run sends on it
	closing   sync.Once
	closed    chan struct{}
}

// maxBufferedResponses bounds the responses buffered for a slow or exited reader.
const maxBufferedResponses = 1024

// AppendEntriesPipeline implements raft.Transport.
func (t memberTransport) AppendEntriesPipeline(
	id raft.ServerID, target raft.ServerAddress,
) (raft.AppendPipeline, error) {
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	p := newPipeline(inner)
	t.detector.host.Go("journal pipeline", p.run)
	return fencedPipeline{p, &t.detector.fenced}, nil
}

func newPipeline(inner raft.AppendPipeline) *pipeline {
	return &pipeline{AppendPipeline: inner, responses: make(chan raft.AppendFuture, 1), closed: make(chan struct{})}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.closing.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

// run forwards responses until Close.
func (p *pipeline) run() {
	var buffered []raft.AppendFuture
	for {
		in := p.AppendPipeline.Consumer()
		out := chan<- raft.AppendFuture(nil)
		next := raft.AppendFuture(nil)
		if len(buffered) > 0 {
			out, next = p.responses, buffered[0]
		}
		if len(buffered) == maxBufferedResponses {
			in = nil
		}

		select {
		case response := <-in:
			buffered = append(buffered, response)
		case out <- next:
			buffered = buffered[1:]
		case <-p.closed:
			// guardedLog may have ended Raft's goroutine that sends entries, without notifying the
			// goroutine that reads responses. Deliver a rejection, which makes the reading
			// goroutine exit too.
			select {
			case <-p.responses:
			default:
			}
			p.responses <- rejectedAppend{}
			return
		}
	}
}

// rejectedAppend is a synthetic unsuccessful AppendEntries response.
type rejectedAppend struct{}

func (rejectedAppend) Error() error                          { return nil }
func (rejectedAppend) Start() time.Time                      { return time.Time{} }
func (rejectedAppend) Request() *raft.AppendEntriesRequest   { return &raft.AppendEntriesRequest{} }
func (rejectedAppend) Response() *raft.AppendEntriesResponse { return &raft.AppendEntriesResponse{} }
