package raftjournal

import (
	"testing"

	"github.com/hashicorp/raft"
)

// unbufferedPipeline imitates the transport's pipeline, which blocks new requests while a response
// is unread.
type unbufferedPipeline struct {
	requests, answers chan raft.AppendFuture
	closed            chan struct{}
}

func newUnbufferedPipeline() *unbufferedPipeline {
	s := &unbufferedPipeline{
		requests: make(chan raft.AppendFuture), answers: make(chan raft.AppendFuture), closed: make(chan struct{}),
	}
	go func() {
		for {
			select {
			case r := <-s.requests:
				select {
				case s.answers <- r:
				case <-s.closed:
					return
				}
			case <-s.closed:
				return
			}
		}
	}()
	return s
}

func (s *unbufferedPipeline) AppendEntries(
	*raft.AppendEntriesRequest, *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	s.requests <- rejectedAppend{}
	return rejectedAppend{}, nil
}

func (s *unbufferedPipeline) Consumer() <-chan raft.AppendFuture { return s.answers }

func (s *unbufferedPipeline) Close() error {
	close(s.closed)
	return nil
}

// TestPipelineWithoutReader checks that sending does not block when responses are not read, and
// that Close delivers a rejection to the reader.
func TestPipelineWithoutReader(t *testing.T) {
	p := newPipeline(newUnbufferedPipeline())
	ended := make(chan struct{})
	go func() { p.run(); close(ended) }()

	for range 100 { // Without the wrapper, the second call would block.
		if _, err := p.AppendEntries(nil, nil); err != nil {
			t.Fatal(err)
		}
	}

	for range 50 {
		if response := <-p.Consumer(); response.Response().Success {
			t.Fatal("a response was modified")
		}
	}

	if err := p.Close(); err != nil {
		t.Fatal(err)
	}

	<-ended
	if response := <-p.Consumer(); response.Error() != nil || response.Response().Success {
		t.Errorf("after Close the reader got %v", response)
	}
}
