package world

import (
	"errors"
	"runtime"
	"testing"
	"time"
	"weak"

	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// TestStreamMessagesTakeCores checks that each stream message queues for a server core, and that
// Queue and CPUTime reflect this.
func TestStreamMessagesTakeCores(t *testing.T) {
	const messages, cost = 20, 10 * time.Millisecond
	p := newPair(t, 1)
	p.w.CPU = func(_ string, bytes int) time.Duration {
		if bytes == 0 {
			return 0 // opening the stream is free
		}
		return cost
	}

	if p.server.Queue() != 0 || p.server.CPUTime() != 0 || p.server.Cores() != defaultCores {
		t.Errorf("at rest: a queue of %v, %v used, %d cores", p.server.Queue(), p.server.CPUTime(), p.server.Cores())
	}

	for i := range p.server.on.cores { // busy for a second
		p.server.on.cores[i] = int64(time.Second)
	}

	if q := p.server.Queue(); q != time.Second {
		t.Errorf("the queue is %v, want 1s", q)
	}

	p.run(func(c testpb.TestServiceClient) {
		stream, err := c.FullDuplexCall(background)
		if err != nil {
			t.Error(err)
			return
		}

		for range messages {
			if err := errors.Join(stream.Send(&testpb.StreamingOutputCallRequest{}), receive(stream)); err != nil {
				t.Error(err)
			}
		}

		if at := p.w.Sched.Elapsed(); at < time.Second+messages*cost ||
			at > time.Second+messages*cost+100*time.Millisecond {
			t.Errorf("%d messages were answered at %v", messages, at)
		}
	})

	if used := p.server.CPUTime(); used != messages*cost {
		t.Errorf("%v used, want %v", used, messages*cost)
	}
}

func receive(stream testpb.TestService_FullDuplexCallClient) error {
	_, err := stream.Recv()
	return err
}

// TestRegistrationsCost checks that DefaultCPU charges about 7 ms, the measured time, for a block
// report of 10,000 single-block files.
func TestRegistrationsCost(t *testing.T) {
	const batch = 10_000 * 14
	if d := DefaultCPU(registerStream, batch); d < 6*time.Millisecond || d > 8*time.Millisecond {
		t.Errorf("a batch costs %v, want about 7ms", d)
	}
}

// TestCrashedServersAreCollected checks that a client's connection does not keep a crashed server's
// services in memory.
func TestCrashedServersAreCollected(t *testing.T) {
	p := newPair(t, 1)
	p.run(func(c testpb.TestServiceClient) {
		if _, err := c.EmptyCall(background, &testpb.Empty{}); err == nil {
			t.Error("a call without a deadline succeeded")
		}
	})

	service := weak.Make(p.echo)
	p.echo = nil
	p.server.Crash()
	runtime.GC()

	if service.Value() != nil {
		t.Error("the service of a dead process is still in memory")
	}
	runtime.KeepAlive(p.w)
}
