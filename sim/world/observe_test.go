package world

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
)

// listener is an Observer that records events as text.
type listener struct {
	w      *World
	events []string
	id     map[uint64]bool
}

func (l *listener) Call(s CallStep) {
	names := map[Step]string{
		CallBegan: "began", CallSent: "sent", CallArrived: "arrived", CallReceived: "took", CallAnswered: "answered",
		CallEnded: "ended",
	}
	at := s.From
	if s.AtServer {
		at = s.To
	}

	text := fmt.Sprintf("%s at %s", names[s.Step], at)
	switch m := s.Message.(type) {
	case *testpb.SimpleRequest:
		text += fmt.Sprintf(", %d bytes", len(m.Payload.GetBody()))
	case *testpb.SimpleResponse:
		text += fmt.Sprintf(", %d bytes back", len(m.Payload.GetBody()))
	case *testpb.StreamingOutputCallRequest:
		text += fmt.Sprintf(", %d bytes", len(m.Payload.GetBody()))
	case *testpb.StreamingOutputCallResponse:
		text += fmt.Sprintf(", %d bytes back", len(m.Payload.GetBody()))
	}

	if s.Err != nil && !errors.Is(s.Err, io.EOF) {
		text += ", " + status.Code(s.Err).String()
	}

	l.id[s.ID] = true
	l.events = append(l.events, text)
}

func (l *listener) Note(node, kind, text string) {
	l.events = append(l.events, kind+" "+node+" "+text)
}

// observed runs task on the client and returns the observed events and the number of calls.
func observed(t *testing.T, task func(p *pair, c testpb.TestServiceClient)) (events []string, calls int) {
	p := newPair(t, 1)
	l := &listener{w: p.w, id: map[uint64]bool{}}
	p.w.Observe(l)
	p.run(func(c testpb.TestServiceClient) { task(p, c) })
	return l.events, len(l.id)
}

// TestObserver checks the order of the steps of unary and streaming calls at both endpoints.
func TestObserver(t *testing.T) {
	for _, test := range []struct {
		name  string
		do    func(p *pair, c testpb.TestServiceClient)
		want  []string
		calls int
	}{
		{"unary", func(p *pair, c testpb.TestServiceClient) {
			ctx, cancel := p.client.WithTimeout(background, time.Second)
			defer cancel()
			_, _ = c.UnaryCall(ctx, &testpb.SimpleRequest{Payload: payload(5)})
		}, []string{
			"began at client", "sent at client, 5 bytes", "arrived at server", "took at server, 5 bytes",
			"answered at server", "ended at client, 5 bytes back",
		}, 1},
		{"refused by the handler", func(p *pair, c testpb.TestServiceClient) {
			_, _ = c.UnaryCall(background, &testpb.SimpleRequest{}) // it has no deadline
		}, []string{
			"began at client", "sent at client, 0 bytes", "arrived at server", "answered at server, InvalidArgument",
			"ended at client, InvalidArgument",
		}, 1},
		{"given up", func(p *pair, c testpb.TestServiceClient) {
			// The handler's timeout starts when the request arrives. A slow request ensures that
			// the cancellation arrives before it ends.
			const slow = 10 * time.Millisecond
			usual := p.w.Net.Topology
			p.w.Net.Topology = Topology{Rack: slow, Zone: slow, Far: slow}
			p.w.Sched.After(time.Second/2, func() { p.w.Net.Topology = usual })

			p.echo.delay = time.Minute
			_ = p.call(c, time.Second)
			_ = p.client.Sleep(background, time.Second)
		}, []string{
			"began at client", "sent at client, 10 bytes", "arrived at server", "took at server, 10 bytes",
			"ended at client, DeadlineExceeded", "answered at server, Canceled",
		}, 1},
		{"no server after a restart", func(p *pair, c testpb.TestServiceClient) {
			p.w.Sched.After(0, func() { p.server.Crash(); p.server.Restart() })
			_ = p.client.Sleep(background, time.Millisecond)
			_ = p.call(c, time.Second)
		}, []string{
			"process server crashes", "process server restarts, incarnation 2", "began at client",
			"ended at client, Unavailable",
		}, 1},
		{"a stream", func(p *pair, c testpb.TestServiceClient) {
			s, _ := c.FullDuplexCall(background)
			_ = s.Send(&testpb.StreamingOutputCallRequest{Payload: payload(3)})
			_, _ = s.Recv()
			_ = s.CloseSend()
			_, _ = s.Recv()
		}, []string{
			"began at client", "sent at client, 3 bytes", "arrived at server", "took at server, 3 bytes",
			"sent at server, 3 bytes back", "took at client, 3 bytes back", "answered at server", "ended at client",
		}, 1},
		{"paused", func(p *pair, _ testpb.TestServiceClient) {
			p.server.Pause()
			p.server.Pause()
			p.server.Resume()
			p.server.Resume()
		}, []string{"process server is paused", "process server resumes"}, 0},
	} {
		got, calls := observed(t, test.do)
		if !slices.Equal(got, test.want) || calls != test.calls {
			t.Errorf("%s: %d calls\n%q\nwant\n%q", test.name, calls, got, test.want)
		}
	}
}

// TestObserverChangesNothing checks that an observer does not change the history.
func TestObserverChangesNothing(t *testing.T) {
	history := func(o Observer) uint64 {
		p := newPair(t, 1)
		p.w.Observe(o)

		p.run(func(c testpb.TestServiceClient) {
			for range 5 {
				_ = p.call(c, time.Second)
			}
			p.server.Pause()
			_ = p.call(c, time.Second)
			p.server.Resume()
		})
		return p.w.Sched.History()
	}

	if with, without := history(&listener{id: map[uint64]bool{}}), history(nil); with != without {
		t.Errorf("history %x with an observer, %x without", with, without)
	}
}

// TestNotes checks the notes for disk, NIC and network changes, and that large partitions are
// abbreviated.
func TestNotes(t *testing.T) {
	w := New(1)
	defer w.Close()

	var names []string
	for i := range 12 {
		names = append(names, w.NewNode(fmt.Sprint("n", i), NodeConfig{}).Name())
	}

	l := &listener{w: w, id: map[uint64]bool{}}
	w.Observe(l)
	n := w.Nodes()[0]
	_ = n.SetDiskFaults(DiskFaults{Full: true, ReadErrors: 0.1, Slow: 2, RotWrites: 3})
	_ = n.SetDiskFaults(DiskFaults{ReadErrors: 9})
	_ = n.SetDiskFaults(DiskFaults{})
	n.SetNICRate(2e6)
	w.Net.Cut("n0", "n1")
	w.Net.Cut("n0", "n1")
	w.Net.Heal("n0", "n1")
	w.Net.Heal("n0", "n1")
	w.Net.Partition(names[:1], names[1:3])
	w.Net.Join(names[:1], names[1:3])

	want := []string{
		"disk n0 disk is full, fails 0.1 of reads, is slow by 2, flips 3 bits per MiB written",
		"disk n0 disk is healthy",
		"nic n0 NIC rate is 2e+06 bytes per second",
		"network n0 cannot send to n1",
		"network n0 can send again to n1",
		"network n0 is partitioned from n1, n2",
		"network n0 is reconnected to n1, n2",
	}
	if !slices.Equal(l.events, want) {
		t.Errorf("told\n%q\nwant\n%q", l.events, want)
	}

	l.events = nil
	w.Net.Partition(names, names[:9])

	if len(l.events) != 8 ||
		l.events[0] != "network n0 is partitioned from n0, n1, n2, n3, n4, n5, n6, n7 and 1 more" ||
		l.events[7] != "network n7 is partitioned from n0, n1, n2, n3, n4, n5, n6, n7 and 1 more, as are 4 more nodes" {
		t.Errorf("told %q", l.events)
	}
}
