package session

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// TestSessionAckedBelow checks that ackedBelow is always the oldest mutation in progress.
func TestSessionAckedBelow(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	s := newSession(9)
	var open []uint64
	seen := make(map[uint64]bool)
	for range 5000 {
		if len(open) == 0 || rnd.IntN(2) == 0 {
			sequence := s.Begin()
			if sequence == 0 || seen[sequence] {
				t.Fatalf("Begin returned sequence %d, which is zero or a duplicate", sequence)
			}
			seen[sequence] = true
			open = append(open, sequence)
		} else {
			i := rnd.IntN(len(open))
			s.End(open[i])
			open = slices.Delete(open, i, i+1)
		}

		want := s.next
		if len(open) > 0 {
			want = slices.Min(open)
		}
		if got := s.ackedBelow(); got != want {
			t.Fatalf("ackedBelow = %d, want %d (open: %v)", got, want, open)
		}
	}
}

// TestMutationErrors checks that an error mentions an unknown outcome exactly when there is one.
func TestMutationErrors(t *testing.T) {
	tests := []struct {
		err           error
		indeterminate bool
		unknown       bool
	}{
		{dfs.Errorf(dfs.NotFound, "rename", "/a", "x"), true, false},
		{dfs.Errorf(dfs.SessionExpired, "rename", "/a", "x"), false, false},
		{dfs.Errorf(dfs.SessionExpired, "rename", "/a", "x"), true, true},
		{context.DeadlineExceeded, false, true},
		{context.Canceled, true, true},
	}

	for _, tt := range tests {
		got := mutationError(tt.err, "rename", "/a", tt.indeterminate)
		if unknown := strings.Contains(got.Error(), "outcome is unknown"); unknown != tt.unknown {
			t.Errorf("%v, indeterminate %v: got %q", tt.err, tt.indeterminate, got)
		}
		if dfs.KindOf(got) != dfs.KindOf(tt.err) || !errors.Is(got, tt.err) {
			t.Errorf("%v: the kind or the cause is lost in %v", tt.err, got)
		}
	}
}

func asError(err error, to **dfs.Error) bool { return errors.As(err, to) }

// TestRetriesKeepTheSequence checks that all attempts of a mutation carry the same unique sequence
// number, and that AckedBelow does not pass that number while the mutation is in progress.
func TestRetriesKeepTheSequence(t *testing.T) {
	attempts := map[uint64]int{}
	script := clienttest.SessionsThen(func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		op := b.Operations[0]
		attempts[op.Sequence]++
		if b.Session != 1 || op.Sequence == 0 || b.AckedBelow > op.Sequence {
			t.Errorf("session %d, sequence %d, acked below %d", b.Session, op.Sequence, b.AckedBelow)
		}
		if attempts[op.Sequence] < int(op.Sequence%4)+1 {
			return clienttest.Refuse(dfs.Unavailable, "")
		}
		return clienttest.Respond(&pb.Result{}, nil)
	})

	inVirtualTime(t, Config{}, clienttest.Scripts{script, script}, func(
		h host.Host, c *View, _ []*clienttest.FakeMaster,
	) {
		g := host.NewGroup(h, 0)
		for range 40 {
			_ = g.Go(context.Background(), "caller", func() error {
				_, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary)
				return err
			})
		}

		if err := g.Wait(context.Background()); err != nil {
			t.Error(err)
		}

		for sequence, n := range attempts {
			if sequence > 40 || n != int(sequence%4)+1 {
				t.Errorf("sequence %d had %d attempts", sequence, n)
			}
		}

		if s := c.Conn.Sessions[Unary].Current(); s.ackedBelow() != 41 {
			t.Errorf("ackedBelow = %d after 40 mutations, want 41", s.ackedBelow())
		}
	})
}

// TestSessionIsOpenedOnce checks that concurrent mutations share one session, and that retries of
// OpenSession use one nonce.
func TestSessionIsOpenedOnce(t *testing.T) {
	opens, nonces := 0, map[uint64]bool{}
	inner := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	})
	script := func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if open := b.Operations[0].GetOpenSession(); open != nil {
			opens++
			nonces[open.Nonce] = true
			if open.Client != "tester" || open.Nonce == 0 {
				t.Errorf("opened as %+v", open)
			}
			if opens < 4 {
				return clienttest.Refuse(dfs.Unavailable, "")
			}
		}
		return inner(ctx, b)
	}

	inVirtualTime(t, Config{Name: "tester"}, clienttest.Scripts{script}, func(
		h host.Host, c *View, _ []*clienttest.FakeMaster,
	) {
		g := host.NewGroup(h, 0)
		for range 20 {
			_ = g.Go(context.Background(), "caller", func() error {
				_, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary)
				return err
			})
		}

		if err := g.Wait(context.Background()); err != nil {
			t.Error(err)
		}
		if opens != 4 || len(nonces) != 1 {
			t.Errorf("%d attempts to open with %d nonces, want 4 with one", opens, len(nonces))
		}
	})
}

// TestSessionWithoutID checks that a response without a session is an error and is not cached.
func TestSessionWithoutID(t *testing.T) {
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	}
	inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(
		_ host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		for range 2 {
			_, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary)
			clienttest.WantKind(t, err, dfs.Unknown)
		}
		if n := masters[0].Count(clienttest.IsOpenSession); n != 2 {
			t.Errorf("%d OpenSession calls, want 2", n)
		}
	})
}

// TestExpiredSessionIsReplaced checks that a mutation moves to a new session a bounded number of
// times, and never if its outcome is unknown.
func TestExpiredSessionIsReplaced(t *testing.T) {
	for name, tt := range map[string]struct {
		expire        int  // mutations to reject with SessionExpired
		indeterminate bool // lose the first response
		kind          dfs.Kind
		sessions      int
	}{
		"never":                         {0, false, dfs.Unknown, 1},
		"once":                          {1, false, dfs.Unknown, 2},
		"thrice":                        {3, false, dfs.Unknown, 4},
		"always":                        {100, false, dfs.SessionExpired, maxReopens + 1},
		"indeterminate":                 {1, true, dfs.SessionExpired, 1},
		"indeterminate, always expired": {100, true, dfs.SessionExpired, 1},
	} {
		expired, lost := 0, false
		script := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
			if tt.indeterminate && !lost {
				lost = true
				return clienttest.Refuse(dfs.Unavailable, "")
			}
			expired++
			if expired <= tt.expire {
				return clienttest.Refuse(dfs.SessionExpired, "")
			}
			return clienttest.Respond(&pb.Result{}, nil)
		})

		inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(
			_ host.Host, c *View, masters []*clienttest.FakeMaster,
		) {
			_, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary)
			if (err == nil) != (tt.kind == dfs.Unknown) || (err != nil && !dfs.IsKind(err, tt.kind)) {
				t.Errorf("%s: got %v", name, err)
			}
			if tt.indeterminate && !strings.Contains(err.Error(), "outcome is unknown") {
				t.Errorf("%s: error %v does not mention the unknown outcome", name, err)
			}
			if n := masters[0].Count(clienttest.IsOpenSession); n != tt.sessions {
				t.Errorf("%s: %d sessions were opened, want %d", name, n, tt.sessions)
			}
			if held := c.Conn.Sessions[Unary].Slots.Held(); held != 0 {
				t.Errorf("%s: %d mutation slots were leaked", name, held)
			}
		})
	}
}

// TestKeepAlive checks that a session is renewed at its interval until it expires, and that its
// replacement is renewed too.
func TestKeepAlive(t *testing.T) {
	forgotten := false
	var acked []uint64
	inner := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	})
	script := func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if clienttest.IsKeepAlive(b.Operations[0]) {
			acked = append(acked, b.AckedBelow)
			if forgotten {
				return clienttest.Refuse(dfs.SessionExpired, "")
			}
		}
		return inner(ctx, b)
	}

	inVirtualTime(t, Config{KeepAlive: 10 * time.Second}, clienttest.Scripts{script}, func(
		h host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		ctx := context.Background()
		do := func() {
			if _, err := c.Mutate(ctx, "rename", "/a", clienttest.AMutation(), Unary); err != nil {
				t.Error(err)
			}
		}

		_ = h.Sleep(ctx, time.Minute)
		if n := masters[0].Count(clienttest.IsKeepAlive); n != 0 {
			t.Errorf("%d renewals without a session", n)
		}

		do()
		_ = h.Sleep(ctx, 65*time.Second)
		if n := masters[0].Count(clienttest.IsKeepAlive); n != 6 {
			t.Errorf("renewed %d times in 65 seconds, want 6", n)
		}
		if acked[0] != 2 {
			t.Errorf("AckedBelow = %d after one mutation, want 2", acked[0])
		}

		forgotten = true
		_ = h.Sleep(ctx, 60*time.Second)
		if n := masters[0].Count(clienttest.IsKeepAlive); n != 7 {
			t.Errorf("an expired session was renewed %d times more, want once", n-6)
		}

		forgotten = false
		do()
		_ = h.Sleep(ctx, 60*time.Second)
		if n := masters[0].Count(clienttest.IsKeepAlive); n != 13 {
			t.Errorf("the second session was renewed %d times in a minute", n-7)
		}
	})
}

// TestKeepAliveAtADeadMaster checks that renewals time out and continue while the master hangs.
func TestKeepAliveAtADeadMaster(t *testing.T) {
	var h host.Host
	dead := false
	inner := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	})
	script := func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if dead {
			return clienttest.Hang(h, ctx)
		}
		return inner(ctx, b)
	}

	inVirtualTime(t, Config{KeepAlive: 2 * time.Second}, clienttest.Scripts{script}, func(
		v host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		h = v
		if _, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary); err != nil {
			t.Error(err)
		}

		dead = true
		_ = v.Sleep(context.Background(), 21*time.Second)
		if n := masters[0].Count(clienttest.IsKeepAlive); n < 4 || n > 6 {
			t.Errorf("%d renewals in 21 seconds, want one every 4 seconds", n)
		}
		if c.Conn.Sessions[Unary].Current() == nil {
			t.Error("the session was dropped while its master was unresponsive")
		}
	})
}

// TestViewsShareASession checks that Views with different identities share one session, and that
// each View reuses its own rpc.Caller.
func TestViewsShareASession(t *testing.T) {
	users := map[string]uint64{}
	script := clienttest.SessionsThen(func(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		users[b.Identity.User] = b.Session
		return clienttest.Respond(&pb.Result{}, nil)
	})
	inVirtualTime(t, Config{Identity: dfs.Identity{User: "root"}}, clienttest.Scripts{script}, func(
		_ host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		ann := c.Conn.As(dfs.Identity{User: "ann", Groups: []string{"g"}})
		for _, view := range []*View{c, ann, c, ann} {
			if _, err := view.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary); err != nil {
				t.Error(err)
			}
		}

		if len(users) != 2 || users["root"] != users["ann"] || masters[0].Count(clienttest.IsOpenSession) != 1 {
			t.Errorf("sessions by user: %v, %d opened", users, masters[0].Count(clienttest.IsOpenSession))
		}

		s := c.Conn.Sessions[Unary].Current()
		if first, second := ann.Caller(s, Unary), ann.Caller(s, Unary); first != second || first == c.Caller(s, Unary) {
			t.Error("want exactly one distinct Caller per View")
		}
		if other := newSession(9); ann.Caller(other, Unary).Session != 9 {
			t.Error("the Caller of an old session was reused for a new session")
		}
		if ann.Identity().User != "ann" {
			t.Errorf("Identity() = %v, want user ann", ann.Identity())
		}
	})
}

// TestMutationsAreBounded checks that callers block at the limit of outstanding mutations.
func TestMutationsAreBounded(t *testing.T) {
	script := clienttest.SessionsThen(func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	})
	inVirtualTime(t, Config{Timeout: time.Second}, clienttest.Scripts{script}, func(
		_ host.Host, c *View, masters []*clienttest.FakeMaster,
	) {
		buf := c.Conn.Sessions[Unary].Slots
		if err := buf.Acquire(context.Background(), int64(maxOutstandingMutations.Default)); err != nil {
			t.Error(err)
		}

		_, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary)
		clienttest.WantKind(t, err, dfs.DeadlineExceeded)
		if n := masters[0].Count(clienttest.IsMutation); n != 0 {
			t.Errorf("%d mutations were sent beyond the limit, want 0", n)
		}

		buf.Release(1)
		if _, err := c.Mutate(context.Background(), "rename", "/a", clienttest.AMutation(), Unary); err != nil {
			t.Errorf("Mutate after a slot was released: %v", err)
		}
		buf.Release(int64(maxOutstandingMutations.Default) - 1)
	})
}
