//go:build e2e

package world

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// This differential test runs the same random RPCs over real gRPC and over the simulated network,
// and compares what both endpoints observe. Scripts avoid races: a client cancels only when
// the server is known to be waiting.

// script describes one RPC.
type script struct {
	Kind     int   // unary or a kind of stream
	Sends    []int // sizes of the client's messages
	Replies  []int // sizes of the server's messages
	Echo     bool  // in a bidirectional stream, the server echoes each message
	Code     codes.Code
	Header   bool // the server sends a header immediately
	Trailer  bool
	End      int // how the call ends
	Metadata string
}

const (
	unary = iota
	serverStreams
	clientStreams
	bothStream
	kinds
)

// Values of script.End.
const (
	normally       = iota
	canceled       // the client cancels while the server waits
	timedOut       // the deadline expires while the server waits
	alreadyExpired // the deadline has passed before the call begins
	ends
)

func randomScript(rng *rand.Rand) script {
	sizes := func(limit int) []int {
		out := make([]int, rng.IntN(limit))
		for i := range out {
			out[i] = []int{0, 1, 100, 70_000, 300_000}[rng.IntN(5)]
		}
		return out
	}

	s := script{Kind: rng.IntN(kinds), Sends: sizes(5), Replies: sizes(5), Echo: rng.IntN(2) == 0,
		Header: rng.IntN(2) == 0, Trailer: rng.IntN(2) == 0, Metadata: fmt.Sprint("v", rng.IntN(100))}
	if rng.IntN(3) == 0 {
		s.Code = codes.Code(1 + rng.IntN(16))
	}
	if rng.IntN(3) == 0 {
		s.End = rng.IntN(ends)
	}
	if s.End != normally {
		// Send no responses in a call that is cut short, because they may or may not arrive.
		s.Replies, s.Header = nil, false
	}
	return s
}

// transcript records what one endpoint observed.
type transcript struct {
	mu    sync.Mutex
	lines []string
}

func (s *transcript) record(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, fmt.Sprintf(format, args...))
}

// scriptServer is the server side of a script.
type scriptServer struct {
	testpb.UnimplementedTestServiceServer
	h          host.Host
	script     script
	transcript *transcript
	waits      host.Event // set when the handler starts waiting for cancellation
	through    host.Event // set when the handler returns
}

// begin records the request's metadata and sends the header.
func (s *scriptServer) begin(ctx context.Context) {
	md, _ := metadata.FromIncomingContext(ctx)
	_, bounded := ctx.Deadline()
	s.transcript.record("metadata %v, deadline %v", md.Get("x-script"), bounded)
	if s.script.Header {
		s.transcript.record("header sent: %v", grpc.SendHeader(ctx, metadata.Pairs("x-header", "h")) == nil)
		s.transcript.record("second header: %v", grpc.SendHeader(ctx, metadata.Pairs("x-header", "late")) == nil)
	}
	if s.script.Trailer {
		_ = grpc.SetTrailer(ctx, metadata.Pairs("x-trailer", "t"))
	}
}

// end waits for cancellation if the script requires it, and returns the script's status.
func (s *scriptServer) end(ctx context.Context) error {
	defer s.through.Set()
	if s.script.End == canceled || s.script.End == timedOut {
		s.waits.Set()
		err := s.h.Sleep(ctx, time.Hour)
		s.transcript.record("gave up: %v", err != nil) // the error depends on which endpoint's deadline fires first
		return status.FromContextError(err).Err()
	}

	if s.script.Code != codes.OK {
		return status.Error(s.script.Code, "as the script says")
	}
	return nil
}

func (s *scriptServer) UnaryCall(ctx context.Context, in *testpb.SimpleRequest) (*testpb.SimpleResponse, error) {
	s.begin(ctx)
	s.transcript.record("got %d", len(in.GetPayload().GetBody()))
	if err := s.end(ctx); err != nil {
		return nil, err
	}
	return &testpb.SimpleResponse{Payload: payload(len(s.script.Replies) * 1000)}, nil
}

func (s *scriptServer) StreamingOutputCall(
	in *testpb.StreamingOutputCallRequest, stream grpc.ServerStreamingServer[testpb.StreamingOutputCallResponse],
) error {
	s.begin(stream.Context())
	s.transcript.record("got %d", len(in.GetPayload().GetBody()))
	for _, size := range s.script.Replies {
		s.transcript.record("sent: %v", stream.Send(&testpb.StreamingOutputCallResponse{Payload: payload(size)}) == nil)
	}
	return s.end(stream.Context())
}

func (s *scriptServer) StreamingInputCall(
	stream grpc.ClientStreamingServer[testpb.StreamingInputCallRequest, testpb.StreamingInputCallResponse],
) error {
	s.begin(stream.Context())
	total := int32(0)
	for {
		in, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		total += int32(len(in.GetPayload().GetBody()))
	}

	s.transcript.record("got %d in all", total)
	if err := s.end(stream.Context()); err != nil {
		return err
	}
	return stream.SendAndClose(&testpb.StreamingInputCallResponse{AggregatedPayloadSize: total})
}

func (s *scriptServer) FullDuplexCall(
	stream grpc.BidiStreamingServer[testpb.StreamingOutputCallRequest, testpb.StreamingOutputCallResponse],
) error {
	s.begin(stream.Context())
	for {
		in, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			s.transcript.record("half-closed")
			break
		}
		if err != nil {
			return err
		}

		s.transcript.record("got %d", len(in.GetPayload().GetBody()))
		if s.script.Echo {
			s.transcript.record("sent: %v",
				stream.Send(&testpb.StreamingOutputCallResponse{Payload: in.GetPayload()}) == nil)
		}
	}

	for _, size := range s.script.Replies {
		s.transcript.record("sent: %v", stream.Send(&testpb.StreamingOutputCallResponse{Payload: payload(size)}) == nil)
	}
	return s.end(stream.Context())
}

// runScript runs a script and returns the transcripts of the client and the server.
func runScript(client, server host.Host, listen string, sc script) (seen, served []string, err error) {
	listener, err := server.Listen(listen)
	if err != nil {
		return nil, nil, err
	}

	ours, theirs := &transcript{}, &transcript{}
	t := &scriptServer{h: server, script: sc, transcript: theirs, waits: server.NewEvent(), through: server.NewEvent()}
	testpb.RegisterTestServiceServer(listener, t)
	listener.Serve()
	conn, err := client.Dial(listener.Addr())
	if err != nil {
		return nil, nil, err
	}

	ctx, cancel := client.WithTimeout(context.Background(), time.Minute)
	switch sc.End {
	case timedOut:
		ctx, cancel = client.WithTimeout(context.Background(), 150*time.Millisecond)
	case alreadyExpired:
		ctx, cancel = client.WithTimeout(context.Background(), -time.Second)
	}

	if sc.End == canceled {
		client.Go("cancel", func() {
			_ = t.waits.Wait(context.Background())
			cancel()
		})
	}

	runClient(metadata.AppendToOutgoingContext(ctx, "x-script", sc.Metadata),
		testpb.NewTestServiceClient(conn), sc, ours)

	if sc.End != alreadyExpired {
		waitCtx, done := server.WithTimeout(context.Background(), 20*time.Second)
		if t.through.Wait(waitCtx) != nil {
			err = errNotReceived
		}
		done()
	}

	cancel()
	_ = conn.Close()
	stop, cancelStop := server.WithTimeout(context.Background(), 10*time.Second)
	listener.Stop(stop)
	cancelStop()
	return ours.lines, theirs.lines, err
}

// errNotReceived means that the server never received the call.
var errNotReceived = errors.New("the server did not receive the call within 20 s")

// runClient runs the client side of a script.
func runClient(ctx context.Context, c testpb.TestServiceClient, sc script, saw *transcript) {
	var header, trailer metadata.MD
	opts := []grpc.CallOption{grpc.Header(&header), grpc.Trailer(&trailer)}
	var err error
	switch sc.Kind {
	case unary:
		var out *testpb.SimpleResponse
		out, err = c.UnaryCall(ctx, &testpb.SimpleRequest{Payload: payload(len(sc.Sends) * 500)},
			opts...)
		if err == nil {
			saw.record("got %d", len(out.GetPayload().GetBody()))
		}
	case serverStreams:
		var stream grpc.ServerStreamingClient[testpb.StreamingOutputCallResponse]
		stream, err = c.StreamingOutputCall(ctx,
			&testpb.StreamingOutputCallRequest{Payload: payload(len(sc.Sends) * 500)}, opts...)
		if err == nil {
			err = drain(stream, saw)
		}
	case clientStreams:
		var stream grpc.ClientStreamingClient[testpb.StreamingInputCallRequest, testpb.StreamingInputCallResponse]
		stream, err = c.StreamingInputCall(ctx, opts...)
		if err == nil {
			for _, size := range sc.Sends {
				if stream.Send(&testpb.StreamingInputCallRequest{Payload: payload(size)}) != nil {
					break
				}
			}
			var out *testpb.StreamingInputCallResponse
			out, err = stream.CloseAndRecv()
			if err == nil {
				saw.record("got %d in all", out.GetAggregatedPayloadSize())
			}
		}
	case bothStream:
		err = bidirectional(ctx, c, sc, saw, opts)
	}

	st := status.Convert(err)
	message := st.Message()
	after := trailer.Get("x-trailer")
	if sc.End == timedOut || sc.End == alreadyExpired { // gRPC's message varies
		message = ""
	}

	// Both endpoints have the same deadline, so the trailer may or may not arrive.
	if st.Code() == codes.DeadlineExceeded {
		after = nil
	}
	saw.record("status %v %q, header %v, trailer %v", st.Code(), message, header.Get("x-header"), after)
}

func bidirectional(
	ctx context.Context, c testpb.TestServiceClient, sc script, saw *transcript, opts []grpc.CallOption,
) error {
	stream, err := c.FullDuplexCall(ctx, opts...)
	if err != nil {
		return err
	}

	for _, size := range sc.Sends {
		if stream.Send(&testpb.StreamingOutputCallRequest{Payload: payload(size)}) != nil {
			break
		}
		if sc.Echo {
			out, err := stream.Recv()
			if err != nil {
				return err
			}
			saw.record("echo %d", len(out.GetPayload().GetBody()))
		}
	}

	if sc.Header && sc.Echo && len(sc.Sends) > 0 {
		md, err := stream.Header()
		saw.record("header %v, %v", md.Get("x-header"), err)
	}

	saw.record("half-closed: %v", stream.CloseSend() == nil)
	return drain(stream, saw)
}

// drain reads a stream to its end and returns its status.
func drain(stream interface {
	Recv() (*testpb.StreamingOutputCallResponse, error)
}, saw *transcript) error {
	for {
		out, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			saw.record("end")
			return nil
		}
		if err != nil {
			return err
		}
		saw.record("got %d", len(out.GetPayload().GetBody()))
	}
}

// simulated runs a script in a new simulated world.
func simulated(t *testing.T, seed uint64, sc script) (seen, served []string) {
	t.Helper()
	w := New(seed)
	defer w.Close()

	client, server := w.NewNode("client", NodeConfig{}), w.NewNode("server", NodeConfig{})
	var err error
	client.Go("conversation", func() {
		seen, served, err = runScript(client, server, "server:1", sc)
		w.Sched.Stop()
	})
	if runErr := w.Sched.Run(time.Hour); runErr != nil || err != nil {
		t.Fatalf("%+v: %v, %v", sc, runErr, err)
	}
	return seen, served
}

// TestMatchesRealGRPC checks that thousands of random RPCs produce the same messages, metadata,
// statuses and cancellations on real gRPC and in the simulator.
func TestMatchesRealGRPC(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	testenv.Virtual(t, testMatchesRealGRPC)
}

func testMatchesRealGRPC(t *testing.T) {
	const scripts = 2000
	scriptsByEnd := map[int]int{}
	real := host.NewReal()
	for seed := range uint64(scripts) {
		sc := randomScript(rand.New(rand.NewPCG(seed, 42)))
		scriptsByEnd[sc.End]++

		wantSeen, wantServed, err := runScript(real, real, "127.0.0.1:0", sc)
		if err != nil {
			t.Fatal(err)
		}

		seen, served := simulated(t, seed, sc)
		if sc.End == alreadyExpired { // the server may or may not receive the call
			served, wantServed = nil, nil
		}

		if !slices.Equal(seen, wantSeen) || !slices.Equal(served, wantServed) {
			t.Fatalf("seed %d: %+v\nclient, real:\n  %s\nclient, simulated:\n  %s\nserver, real:\n  %s\nserver, "+
				"simulated:\n  %s", seed, sc,
				strings.Join(wantSeen, "\n  "), strings.Join(seen, "\n  "), strings.Join(wantServed, "\n  "),
				strings.Join(served, "\n  "))
		}
	}

	t.Logf("%d conversations; canceled %d, timed out %d, too late %d",
		scripts, scriptsByEnd[canceled], scriptsByEnd[timedOut], scriptsByEnd[alreadyExpired])
}
