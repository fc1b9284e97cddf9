//go:build e2e

package fidelity

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// inSimulator runs f with a driver on a ready simulated cluster.
func inSimulator(t *testing.T, f func(ctx context.Context, s *simulation)) {
	t.Helper()
	w := world.New(1)
	defer w.Close()

	c := cluster.New(w, cluster.Config{Masters: 1, Workers: 1, Model: testModel(), OneMachine: true})
	n := w.NewNode("client", c.NodeConfig(0))
	s := &simulation{
		cluster: c, node: n, driver: driver{h: n, counts: &counts{}},
		background: w.NewNode("neighbours", c.NodeConfig(0)),
	}
	s.writeSource = s.put

	n.Go("driver", func() {
		defer w.Sched.Stop()
		ctx := context.Background()
		_ = n.Sleep(ctx, simWarmUp)
		var err error
		s.c, err = c.ClientOn(n, func(cfg *hostclient.Config) {
			cfg.Host = counting{host.Host(n), s.counts}
		})
		if err != nil {
			t.Error(err)
			return
		}

		f(ctx, s)
		s.done = true
	})

	if err := w.Sched.Run(time.Hour); err != nil || !s.done {
		t.Fatalf("%v, done %v", err, s.done)
	}
}

// TestDriverVerifiesResults checks that wrong results and unknown operations are errors.
func TestDriverVerifiesResults(t *testing.T) {
	inSimulator(t, func(ctx context.Context, s *simulation) {
		dir, err := s.dir(ctx)
		if err != nil {
			t.Error(err)
		}

		if err := s.mutate(ctx, Workload{Op: opWrite, Type: dfs.WriteMustCache}, dir, 0,
			make([]byte, 100)); err != nil {
			t.Error(err)
		}
		if err := s.list(ctx, dir, 1); err != nil {
			t.Error(err)
		}
		if err := s.list(ctx, dir, 2); err == nil || !strings.Contains(err.Error(), "want 2") {
			t.Errorf("a listing that lacks an entry: %v", err)
		}
		if err := s.read(ctx, name(dir, 0), 100); err != nil {
			t.Error(err)
		}

		for _, size := range []int{99, 101} {
			if err := s.read(ctx, name(dir, 0), size); err == nil {
				t.Errorf("a file of 100 bytes was accepted as %d bytes", size)
			}
		}

		if err := s.mutate(ctx, Workload{Op: opMkdir}, dir, 0, nil); !dfs.IsKind(err, dfs.AlreadyExists) {
			t.Errorf("mkdir over a file: %v", err)
		}
		if _, err := s.prepare(ctx, Workload{Op: "sleep", Ops: 1, Callers: 1}); err == nil {
			t.Error("an unknown operation was accepted")
		}
	})
}

// TestDriverStopsAtAnError checks that the first error stops all callers, and that a run whose
// operations hang times out.
func TestDriverStopsAtAnError(t *testing.T) {
	inSimulator(t, func(ctx context.Context, s *simulation) {
		boom := errors.New("boom")
		done := 0
		_, err := s.run(ctx, 4, job{1000, func(ctx context.Context, i int) error {
			done++
			if i == 10 {
				return boom
			}
			return s.node.Sleep(ctx, time.Millisecond)
		}})
		if !errors.Is(err, boom) || done > 20 {
			t.Errorf("%v after %d operations", err, done)
		}

		start := s.node.Now()
		_, err = s.run(ctx, 2, job{4, func(ctx context.Context, _ int) error { return s.node.Sleep(ctx, time.Hour) }})
		if err == nil || s.node.Now().Sub(start) > 2*maxSlice {
			t.Errorf("a slice that hangs ended after %v: %v", s.node.Now().Sub(start), err)
		}
	})
}

// TestDriverIsAClosedLoop checks that each operation runs once, with exactly the requested
// concurrency.
func TestDriverIsAClosedLoop(t *testing.T) {
	inSimulator(t, func(ctx context.Context, s *simulation) {
		var times [100]int
		now, maximum := 0, 0
		out, err := s.run(ctx, 7, job{len(times), func(ctx context.Context, i int) error {
			times[i]++
			now++
			maximum = max(maximum, now)
			err := s.node.Sleep(ctx, time.Duration(1+i%3)*time.Millisecond)
			now--
			return err
		}})
		if err != nil || maximum != 7 {
			t.Errorf("%v; %d at a time", err, maximum)
		}

		for i, n := range times {
			if n != 1 || out.Latencies[i] != time.Duration(1+i%3)*time.Millisecond {
				t.Errorf("operation %d was done %d times, in %v", i, n, out.Latencies[i])
			}
		}

		if minimum := 200 * time.Millisecond / 7; out.Wall < minimum || out.Wall > minimum+10*time.Millisecond {
			t.Errorf("200 ms by 7 callers took %v", out.Wall)
		}
	})
}

// TestBackgroundLoad checks that background load gets its share of a busy machine and slows the
// driver accordingly.
func TestBackgroundLoad(t *testing.T) {
	for _, share := range []float64{0, 0.3, 0.6} {
		inSimulator(t, func(ctx context.Context, s *simulation) {
			s.others = share
			s.startBackgroundLoad()
			start := s.node.Now()
			before := s.background.CPUTime()
			work := job{4000, func(context.Context, int) error { return s.node.Compute(ctx, time.Millisecond) }}
			if _, err := s.run(ctx, 4, work); err != nil {
				t.Error(err)
			}

			wall := s.node.Now().Sub(start)
			if got := float64(s.background.CPUTime()-before) / float64(wall) / 2; got < share-0.02 || got > share+0.02 {
				t.Errorf("background load used %.3f of the machine, want %v", got, share)
			}

			want := time.Duration(2 * float64(time.Second) / (1 - share)) // 4 s of work on 2 cores
			if wall < want*95/100 || wall > want*105/100 {
				t.Errorf("with background load %v the work took %v, want %v", share, wall, want)
			}
		})
	}
}

// TestCounting checks that metadata and data messages are counted separately, once each.
func TestCounting(t *testing.T) { testenv.Virtual(t, testCounting) }

func testCounting(t *testing.T) {
	h := counting{host.Host(host.NewReal()), &counts{}}
	server, err := h.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	proto.RegisterMetadataServer(server, metadataEcho{})
	proto.RegisterDataServer(server, dataEcho{})
	server.Serve()
	defer server.Stop(context.Background())

	conn, err := h.Dial(server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	master := proto.NewMetadataClient(conn)
	if _, err := master.Execute(ctx, &proto.OperationBatch{}); err != nil {
		t.Fatal(err)
	}
	if m, d := h.counts.metadata.Load(), h.counts.data.Load(); m != 2 || d != 0 {
		t.Errorf("a call counts %d and %d", m, d)
	}

	s, err := master.Stream(ctx)
	if err != nil {
		t.Fatal(err)
	}

	for range 3 {
		if err := s.Send(&proto.OperationBatch{}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Recv(); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := proto.NewDataClient(conn).Check(ctx, &proto.CheckRequest{}); err != nil {
		t.Fatal(err)
	}
	if m, d := h.counts.metadata.Load(), h.counts.data.Load(); m != 8 || d != 2 {
		t.Errorf("counted %d and %d, want 8 and 2", m, d)
	}
}

type metadataEcho struct {
	proto.UnimplementedMetadataServer
}

func (metadataEcho) Execute(context.Context, *proto.OperationBatch) (*proto.ResultBatch, error) {
	return &proto.ResultBatch{}, nil
}

func (metadataEcho) Stream(s grpc.BidiStreamingServer[proto.OperationBatch, proto.ResultBatch]) error {
	for {
		if _, err := s.Recv(); err != nil {
			return nil
		}
		if err := s.Send(&proto.ResultBatch{}); err != nil {
			return err
		}
	}
}

type dataEcho struct{ proto.UnimplementedDataServer }

func (dataEcho) Check(context.Context, *proto.CheckRequest) (*proto.CheckResponse, error) {
	return &proto.CheckResponse{}, nil
}
