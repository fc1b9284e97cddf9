package session

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestExecuteEndsInTime checks that an operation ends by its deadline or Config.Timeout whatever
// the masters do, and quotes their last error.
func TestExecuteEndsInTime(t *testing.T) {
	const timeout = 3 * time.Second
	for name, tt := range map[string]struct {
		script   func(h host.Host, ctx context.Context) (*pb.ResultBatch, error)
		deadline time.Duration // the context's timeout, or 0 for none
		words    string
	}{
		"refuses, no deadline": {func(host.Host, context.Context) (*pb.ResultBatch, error) {
			return clienttest.Refuse(dfs.Unavailable, "")
		}, 0, "scripted"},
		"refuses, deadline": {func(host.Host, context.Context) (*pb.ResultBatch, error) {
			return clienttest.Refuse(dfs.NotLeader, "")
		}, time.Second, "scripted"},
		"is full": {func(host.Host, context.Context) (*pb.ResultBatch, error) {
			return clienttest.Refuse(dfs.ResourceExhausted, "")
		}, 0, "scripted"},
		"hangs, no deadline": {clienttest.Hang, 0, ""},
		"hangs, deadline":    {clienttest.Hang, time.Second, ""},
		"refuses after the deadline": {func(h host.Host, _ context.Context) (*pb.ResultBatch, error) {
			// This master ignores the context, and responds after the deadline.
			_ = h.Sleep(context.Background(), 1500*time.Millisecond)
			return clienttest.Refuse(dfs.Unavailable, "")
		}, time.Second, "scripted"},
	} {
		var h host.Host
		script := func(ctx context.Context, _ *pb.OperationBatch) (*pb.ResultBatch, error) { return tt.script(h, ctx) }
		inVirtualTime(t, Config{Timeout: timeout}, clienttest.Scripts{script, script}, func(
			v host.Host, c *View, _ []*clienttest.FakeMaster,
		) {
			h = v
			ctx := context.Background()
			limit := timeout
			if tt.deadline > 0 {
				bounded, cancel := v.WithTimeout(ctx, tt.deadline)
				defer cancel()
				ctx, limit = bounded, tt.deadline
			}

			var err error
			spent := clienttest.Took(v, func() { _, err = c.Read(ctx, clienttest.ARead(), Unary) })
			if !dfs.IsKind(err, dfs.DeadlineExceeded) || !strings.Contains(err.Error(), tt.words) {
				t.Errorf("%s: got %v, want deadline exceeded with %q", name, err, tt.words)
			}
			if spent > limit+time.Second {
				t.Errorf("%s: took %v, want about %v", name, spent, limit)
			}
		})
	}
}

// TestExecuteIndeterminate checks that Execute reports whether a failed attempt may have taken
// effect.
func TestExecuteIndeterminate(t *testing.T) {
	unavailable := func() (*pb.ResultBatch, error) { return clienttest.Refuse(dfs.Unavailable, "") }
	full := func() (*pb.ResultBatch, error) { return clienttest.Refuse(dfs.ResourceExhausted, "") }
	done := func() (*pb.ResultBatch, error) { return clienttest.Respond(&pb.Result{}, nil) }
	missing := func() (*pb.ResultBatch, error) {
		return clienttest.Respond(nil, dfs.Errorf(dfs.NotFound, "rename", "/a", "x"))
	}
	for name, tt := range map[string]struct {
		answers       []func() (*pb.ResultBatch, error)
		indeterminate bool
		kind          dfs.Kind // the expected error; dfs.Unknown means success
	}{
		"at once":            {[]func() (*pb.ResultBatch, error){done}, false, dfs.Unknown},
		"refused":            {[]func() (*pb.ResultBatch, error){missing}, false, dfs.NotFound},
		"lost, then done":    {[]func() (*pb.ResultBatch, error){unavailable, done}, true, dfs.Unknown},
		"lost, then refused": {[]func() (*pb.ResultBatch, error){unavailable, missing}, true, dfs.NotFound},
		"full, then refused": {[]func() (*pb.ResultBatch, error){full, full, missing}, false, dfs.NotFound},
		"full, lost, full, then refused": {
			[]func() (*pb.ResultBatch, error){full, unavailable, full, missing}, true, dfs.NotFound,
		},
	} {
		at := 0
		script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
			at++
			return tt.answers[at-1]()
		}
		inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(_ host.Host, c *View, _ []*clienttest.FakeMaster) {
			_, indeterminate, err := c.Conn.Execute(context.Background(), c.ReadCaller, clienttest.AMutation(), Unary)
			if indeterminate != tt.indeterminate || (err == nil) != (tt.kind == dfs.Unknown) ||
				(err != nil && dfs.KindOf(err) != tt.kind) {
				t.Errorf("%s: indeterminate %v, %v; want %v, %v", name, indeterminate, err, tt.indeterminate, tt.kind)
			}
			if at != len(tt.answers) {
				t.Errorf("%s: %d attempts, want %d", name, at, len(tt.answers))
			}
		})
	}
}

// TestCanceledMutationIsIndeterminate checks that a mutation reports an unknown outcome if its
// response is lost and it is canceled before the retry.
func TestCanceledMutationIsIndeterminate(t *testing.T) {
	for name, end := range map[string]func(cancel func(), c *View){
		"caller canceled":   func(cancel func(), _ *View) { cancel() },
		"the client closed": func(_ func(), c *View) { c.Conn.end() },
	} {
		var during func()
		script := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
			during()
			return clienttest.Refuse(dfs.Unavailable, "")
		})
		inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(h host.Host, c *View, _ []*clienttest.FakeMaster) {
			ctx, cancel := h.WithCancel(context.Background())
			defer cancel()
			during = func() { end(cancel, c) }
			_, err := c.Mutate(ctx, "rename", "/a", clienttest.AMutation(), Unary)
			if !dfs.IsKind(err, dfs.Canceled) || !strings.Contains(err.Error(), "outcome is unknown") {
				t.Errorf("%s: error %v does not mention the unknown outcome", name, err)
			}
		})
	}
}

// TestFailoverFollowsHints checks the order in which masters are tried, and that the next operation
// goes straight to the leader.
func TestFailoverFollowsHints(t *testing.T) {
	for name, tt := range map[string]struct {
		hints []string // the leader that each master names, or "leads" if it is the leader
		asked []int    // expected requests per master for two operations
	}{
		"first master is the leader": {[]string{"leads", "", ""}, []int{2, 0, 0}},
		"named":                      {[]string{"c:1", "", "leads"}, []int{1, 0, 2}},
		"no hints":                   {[]string{"", "", "leads"}, []int{1, 1, 2}},
		"wrong hint":                 {[]string{"b:1", "c:1", "leads"}, []int{1, 1, 2}},
		"hint points to itself":      {[]string{"a:1", "leads", ""}, []int{1, 2, 0}},
		"circular hints":             {[]string{"b:1", "a:1", "leads"}, nil}, // The leader is never reached.
	} {
		var all clienttest.Scripts
		for _, hint := range tt.hints {
			all = append(all, func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
				if hint == "leads" {
					return clienttest.Respond(&pb.Result{}, nil)
				}
				return clienttest.Refuse(dfs.NotLeader, hint)
			})
		}

		inVirtualTime(t, Config{Timeout: time.Second}, all, func(
			_ host.Host, c *View, masters []*clienttest.FakeMaster,
		) {
			for range 2 {
				_, err := c.Read(context.Background(), clienttest.ARead(), Unary)
				if tt.asked == nil {
					clienttest.WantKind(t, err, dfs.DeadlineExceeded)
				} else if err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}

			for i, want := range tt.asked {
				if got := len(masters[i].Requests); got != want {
					t.Errorf("%s: master %d received %d requests, want %d", name, i, got, want)
				}
			}
		})
	}
}

// TestAttemptsCarryRemainingTime checks that each attempt carries the remaining time, which is
// positive and decreasing.
func TestAttemptsCarryRemainingTime(t *testing.T) {
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Refuse(dfs.Unavailable, "")
	}
	for name, deadline := range map[string]time.Duration{"own": 2 * time.Second, "Config.Timeout": 0} {
		inVirtualTime(t, Config{Timeout: time.Second}, clienttest.Scripts{script}, func(
			h host.Host, c *View, masters []*clienttest.FakeMaster,
		) {
			ctx := context.Background()
			most := time.Second
			if deadline > 0 {
				bounded, cancel := h.WithTimeout(ctx, deadline)
				defer cancel()
				ctx, most = bounded, deadline
			}

			_, err := c.Read(ctx, clienttest.ARead(), Unary)
			clienttest.WantKind(t, err, dfs.DeadlineExceeded)

			before := int64(most) + 1
			for i, b := range masters[0].Requests {
				if b.TimeoutNs <= 0 || b.TimeoutNs >= before {
					t.Fatalf("%s: timeout of attempt %d = %v, want positive and less than %v",
						name, i, time.Duration(b.TimeoutNs), time.Duration(before))
				}
				before = b.TimeoutNs
			}
		})
	}
}

// TestAttemptsArePaced checks that the backoff grows to seconds and stays there.
func TestAttemptsArePaced(t *testing.T) {
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Refuse(dfs.Unavailable, "")
	}
	inVirtualTime(t, Config{Timeout: 5 * time.Minute}, clienttest.Scripts{script}, func(
		_ host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		_, err := c.Read(context.Background(), clienttest.ARead(), Unary)
		clienttest.WantKind(t, err, dfs.DeadlineExceeded)
		least := int(5 * time.Minute / rpc.Backoff.Max)
		if n := len(masters[0].Requests); n < least || n > 2*least {
			t.Errorf("%d attempts in five minutes, want %d to %d", n, least, 2*least)
		}
	})
}

// TestOutageCostsLittle checks that a client's attempts during an outage do not grow with the
// number of its operations, and that all operations resume when it ends.
func TestOutageCostsLittle(t *testing.T) {
	const operations, lasts = 500, time.Minute
	down := true
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		if down {
			return clienttest.Refuse(dfs.NotLeader, "")
		}
		return clienttest.Respond(&pb.Result{}, nil)
	}

	inVirtualTime(t, Config{Timeout: 10 * time.Second}, clienttest.Scripts{script}, func(
		h host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		c.Conn.Hard.Store(true)
		group := host.NewGroup(h, 0)
		for range operations {
			_ = group.Go(ctx, "read", func() error {
				_, err := c.Read(ctx, clienttest.ARead(), Unary)
				return err
			})
			_ = h.Sleep(ctx, lasts/operations)
		}

		most := 1 + budgetBurst + int(lasts.Seconds())*budgetPerSecond
		if n := len(masters[0].Requests); n > most {
			t.Errorf("%d attempts, want at most %d", n, most)
		}

		down = false
		var err error
		if took := clienttest.Took(h, func() { err = group.Wait(ctx) }); err != nil || took > rpc.Backoff.Max {
			t.Errorf("the operations ended with %v, %v after the outage", err, took)
		}
	})
}

// TestRetryAfter checks that a client pauses for as long as the master asks.
func TestRetryAfter(t *testing.T) {
	const asked = 2 * time.Second
	refused := false
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		if refused {
			return clienttest.Respond(&pb.Result{}, nil)
		}
		refused = true
		return &pb.ResultBatch{Error: rpc.ErrorToProto(&dfs.Error{Kind: dfs.ResourceExhausted, RetryAfter: asked})}, nil
	}

	inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(h host.Host, c *View, _ []*clienttest.FakeMaster) {
		var err error
		took := clienttest.Took(h, func() { _, err = c.Read(context.Background(), clienttest.ARead(), Unary) })
		if err != nil || took < asked || took > 2*asked+time.Second {
			t.Errorf("got %v after %v, want success after %v to twice that", err, took, asked)
		}
	})
}

// TestEmptyBudgetDelays checks that an empty retry budget delays an operation instead of failing
// it.
func TestEmptyBudgetDelays(t *testing.T) {
	left := 3
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		left--
		if left > 0 {
			return clienttest.Refuse(dfs.Unavailable, "")
		}
		return clienttest.Respond(&pb.Result{}, nil)
	}

	inVirtualTime(t, Config{Timeout: time.Minute}, clienttest.Scripts{script}, func(
		h host.Host, c *View, _ []*clienttest.FakeMaster,
	) {
		// Overdraw the budget by two seconds' worth of retries.
		c.Conn.masters.outage.budget.Charge(budgetBurst + 2*budgetPerSecond)
		began := h.Now()
		defer func() {
			if waited := h.Now().Sub(began); waited < 2*time.Second {
				t.Errorf("retried after %v, although the budget was empty", waited)
			}
		}()
		if _, err := c.Read(context.Background(), clienttest.ARead(), Unary); err != nil {
			t.Error(err)
		}
	})
}

// TestMalformedResponses checks that a response with the wrong number of results is an error and is
// not retried.
func TestMalformedResponses(t *testing.T) {
	for name, b := range map[string]*pb.ResultBatch{
		"none": {}, "two": {Results: []*pb.Result{{}, {}}},
	} {
		script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) { return b, nil }
		inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(
			_ host.Host, c *View, masters []*clienttest.FakeMaster,
		) {
			_, err := c.Read(context.Background(), clienttest.ARead(), Unary)
			if !dfs.IsKind(err, dfs.Unknown) || !strings.Contains(err.Error(), "log") || len(masters[0].Requests) != 1 {
				t.Errorf("%s results: %v after %d attempts", name, err, len(masters[0].Requests))
			}
		})
	}

	script := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	})
	inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(_ host.Host, c *View, _ []*clienttest.FakeMaster) {
		_, err := StatusOf(&pb.Result{}, "stat", "/a")
		clienttest.WantKind(t, err, dfs.Unknown)
		if _, err := c.Read(context.Background(), clienttest.ARead(), Unary); err != nil {
			t.Error(err)
		}
	})
}

// TestErrorsNameTheMaster checks that AtAddress fills in only a missing path.
func TestErrorsNameTheMaster(t *testing.T) {
	for _, tt := range []struct{ path, want string }{{"", "a:1"}, {"/own", "/own"}} {
		got := AtAddress(dfs.Errorf(dfs.Unavailable, "call", tt.path, "x"), "a:1")
		var e *dfs.Error
		if !asError(got, &e) || e.Path != tt.want {
			t.Errorf("path %q became %v", tt.path, got)
		}
	}

	if err := AtAddress(nil, "a:1"); err != nil {
		t.Errorf("AtAddress(nil) = %v, want nil", err)
	}
	if hint := rpc.LeaderHint(context.Canceled); hint != "" {
		t.Errorf("unexpected hint %q", hint)
	}
}

// TestWaitEnds checks that Wait ends promptly, with the right error, on a deadline, on
// Config.Timeout and on Close.
func TestWaitEnds(t *testing.T) {
	for name, tt := range map[string]struct {
		timeout time.Duration // the context's timeout, or 0 for none
		closes  time.Duration // when to close the client; 0 for never
		want    dfs.Kind
		after   time.Duration
	}{
		"Config.Timeout":           {0, 0, dfs.DeadlineExceeded, 2 * time.Second},
		"shorter context deadline": {700 * time.Millisecond, 0, dfs.DeadlineExceeded, 700 * time.Millisecond},
		"longer context deadline":  {5 * time.Second, 0, dfs.DeadlineExceeded, 5 * time.Second},
		"client closed":            {0, time.Second, dfs.Canceled, time.Second},
	} {
		inVirtualTime(t, Config{Timeout: 2 * time.Second}, clienttest.Scripts{nil}, func(
			h host.Host, c *View, _ []*clienttest.FakeMaster,
		) {
			ctx := context.Background()
			if tt.timeout > 0 {
				bounded, cancel := h.WithTimeout(ctx, tt.timeout)
				defer cancel()
				ctx = bounded
			}

			if tt.closes > 0 {
				h.Go("close", func() {
					_ = h.Sleep(context.Background(), tt.closes)
					_ = c.Conn.Close()
				})
			}

			r := c.Conn.NewRetrier(ctx)
			var err error
			took := clienttest.Took(h, func() {
				for err == nil {
					err = r.Wait(ctx, nil)
				}
			})
			if dfs.KindOf(err) != tt.want || took < tt.after || took > tt.after+rpc.Backoff.Max {
				t.Errorf("%s: %v after %v, want %v after %v", name, err, took, tt.want, tt.after)
			}
		})
	}
}
