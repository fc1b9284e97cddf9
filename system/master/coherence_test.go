package master

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// cachingClient plays a caching client on a callback stream.
type cachingClient struct {
	grpc.ServerStream
	r       *rig
	ctx     context.Context
	cancel  context.CancelFunc
	in      *host.Queue[*proto.CallbackRequest]
	out     *host.Queue[*proto.CallbackResponse]
	session uint64
	id      uint64
	err     error // the RPC's result; valid once ended is set
	ended   host.Event
}

func (w *cachingClient) Context() context.Context             { return w.ctx }
func (w *cachingClient) Send(r *proto.CallbackResponse) error { return w.out.Send(w.ctx, r) }
func (w *cachingClient) Recv() (*proto.CallbackRequest, error) {
	r, err := w.in.Recv(w.ctx)
	if errors.Is(err, host.ErrQueueClosed) {
		err = io.EOF
	}
	return r, err
}

// openStream opens a callback stream for session, or for a new session if that is 0.
func (r *rig) openStream(session uint64) *cachingClient {
	if session == 0 {
		session = r.must(opSession(r.h.Rand().Uint64())).Session
	}

	w := &cachingClient{
		r: r, in: host.NewQueue[*proto.CallbackRequest](r.h, 9), out: host.NewQueue[*proto.CallbackResponse](r.h, 9),
		session: session, ended: r.h.NewEvent(),
	}
	w.ctx, w.cancel = r.h.WithCancel(context.Background())
	r.h.Go("callbacks", func() {
		w.err = rpc.FromStatus((&callbacksServer{m: r.m}).Open(w))
		w.cancel() // gRPC also cancels the context when the handler returns.
		w.ended.Set()
	})

	w.send(&proto.CallbackRequest{Session: session})
	first := w.receive()
	w.id = first.StreamId
	if first.StreamId == 0 || time.Duration(first.LeaseNs) != coherence.StreamLease {
		r.t.Fatalf("the stream starts with %v", first)
	}
	return w
}

func (w *cachingClient) send(r *proto.CallbackRequest) {
	if err := w.in.Send(w.ctx, r); err != nil {
		w.r.t.Fatal(err)
	}
}

// receive returns the next response, which must arrive immediately.
func (w *cachingClient) receive() *proto.CallbackResponse {
	ctx, cancel := w.r.h.WithTimeout(w.ctx, 50*time.Millisecond)
	defer cancel()
	r, err := w.out.Recv(ctx)
	if err != nil {
		w.r.t.Fatalf("no response on the stream: %v, %v", err, w.err)
	}
	return r
}

// renew sends a ping and waits for its pong.
func (w *cachingClient) renew(ping uint64) {
	w.send(&proto.CallbackRequest{Ping: ping})
	if r := w.receive(); r.Pong != ping {
		w.r.t.Fatalf("ping %d is answered by %v", ping, r)
	}
}

// mustLease gets the status of each path, and requires a cache lease for it.
func (w *cachingClient) mustLease(paths ...string) {
	for _, p := range paths {
		if w.leaseOn(p) == 0 {
			w.r.t.Fatalf("no cache lease for %s", p)
		}
	}
}

// leaseOn returns how long the status of p may be cached without further replies.
func (w *cachingClient) leaseOn(p string) time.Duration {
	op := &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: p, StreamId: w.id}}}
	res := w.r.must(op)
	return time.Duration(res.CacheLease.GetStatusNs())
}

// opPage returns a listing of p that requests a cache lease.
func (w *cachingClient) opPage(p string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_ListStatus{ListStatus: &proto.ListStatus{Path: p, StreamId: w.id}}}
}

// start runs an operation in the background as another client.
func (r *rig) start(op *proto.Operation) (answered host.Event) {
	answered = r.h.NewEvent()
	other := &rig{t: r.t, h: r.h, m: r.m, user: "root"}
	r.h.Go("another client", func() {
		other.must(op)
		answered.Set()
	})
	r.sleep(time.Millisecond)
	return answered
}

// createFiles creates directories and empty, world-readable files.
func (r *rig) createFiles(dirs []string, files ...string) {
	for _, d := range dirs {
		r.must(opMkdir(d))
	}
	for _, f := range files {
		op := opCreate(f, dfs.WriteMustCache)
		op.GetCreateFile().Empty = true
		r.must(op)
	}
}

// TestChangesWaitForInvalidation checks that a change, and every read that would reveal it, waits
// until the caching client acknowledges the invalidation. Unrelated operations do not wait.
func TestChangesWaitForInvalidation(t *testing.T) {
	type ops = []*proto.Operation
	for _, c := range []struct {
		what         string
		change       *proto.Operation
		paths, trees []string
		held, free   ops
	}{
		{"attribute", opMode("/d/f", 0o600, false), []string{"/d/f"}, nil,
			ops{opStat("/d/f"), opList("/d"), opMode("/d/f", 0o640, false)},
			ops{opStat("/d/g"), opStat("/d"), opList("/e"), opMode("/e/x", 0o640, false)}},
		{"rename away", opRename("/d/f", "/e/h"), []string{"/d/f"}, nil,
			ops{opStat("/e/h"), opList("/e"), opList("/d"), opRename("/e/h", "/e/i")},
			ops{opStat("/d/g"), opList("/")}},
		{"rename over", opRename("/e/x", "/d/f"), []string{"/d/f"}, nil, ops{opStat("/d/f"), opList("/e")},
			ops{opStat("/d/g")}},
		{"remove", opRemove("/d/f", false), []string{"/d/f"}, nil, ops{opList("/d")}, ops{opStat("/d/g")}},
		{"mode of the directory", opMode("/d", 0o700, false), nil, []string{"/d"},
			ops{opStat("/d/f"), opStat("/d/g"), opStat("/d")}, ops{opStat("/e/x")}},
		{"rename of the directory", opRename("/d", "/c"), nil, []string{"/d"},
			ops{opStat("/c/g"), opList("/c"), opList("/")}, ops{opStat("/e/x")}},
	} {
		t.Run(c.what, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				r.createFiles([]string{"/d", "/e"}, "/d/f", "/d/g", "/e/x")
				w := r.openStream(0)
				w.renew(1)
				w.mustLease("/d/f")

				answers := []host.Event{r.start(c.change)}
				for _, op := range c.held {
					answers = append(answers, r.start(op))
				}

				for i, op := range c.free {
					if !r.start(op).IsSet() {
						t.Errorf("unrelated operation %d is blocked: %v", i, op)
					}
				}

				if broken := w.receive(); !slices.Equal(broken.Paths, c.paths) ||
					!slices.Equal(broken.Trees, c.trees) || broken.Number != 1 {
					t.Errorf("the stream received %v", broken)
				}

				for i, a := range answers {
					if a.IsSet() {
						t.Errorf("operation %d did not wait for the invalidation", i)
					}
				}

				w.send(&proto.CallbackRequest{Acknowledged: 1})
				r.sleep(time.Millisecond)

				for i, a := range answers {
					if !a.IsSet() {
						t.Errorf("operation %d is still blocked", i)
					}
				}
				w.cancel()
			})
		})
	}
}

// TestPendingInvalidationBlocksDependents checks two things that must wait while another client has
// not acknowledged an invalidation: returning a page of a directory that would reveal a
// removal, and creating an entry below a new or renamed directory.
func TestPendingInvalidationBlocksDependents(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles([]string{"/d", "/e", "/e/below", "/other"}, "/d/f")
		slow, quick := r.openStream(0), r.openStream(0)
		slow.renew(1)
		slow.mustLease("/d/f")
		r.start(opRemove("/d/f", false))

		listed := r.h.NewEvent()
		r.h.Go("list", func() {
			if res, _ := r.do(quick.opPage("/d")); !res.GetCacheLease().GetAbsence() {
				t.Errorf("the result has no lease: %v", res)
			}
			listed.Set()
		})

		r.sleep(time.Millisecond)
		if listed.IsSet() {
			t.Error("the page was returned before the acknowledgement")
		}

		slow.send(&proto.CallbackRequest{Acknowledged: slow.receive().Number})
		_ = listed.Wait(context.Background())

		r.start(opRename("/e", "/d"))
		made := r.start(opMkdir("/d/below/new"))
		if made.IsSet() || !r.start(opMkdir("/other/new")).IsSet() {
			t.Error("mkdir below the renamed directory was not blocked, or an unrelated mkdir was")
		}
		slow.send(&proto.CallbackRequest{Acknowledged: slow.receive().Number})
		_ = made.Wait(context.Background())

		_, _ = r.do(slow.opPage("/other"))
		r.start(opMkdir("/other/unknown"))
		made = r.start(opMkdir("/other/unknown/new"))
		if made.IsSet() {
			t.Error("mkdir below a directory that a client knows to be absent was not blocked")
		}
		slow.send(&proto.CallbackRequest{Acknowledged: slow.receive().Number})
		_ = made.Wait(context.Background())
		slow.cancel()
		quick.cancel()
	})
}

// TestSilentCachingClient checks that an unresponsive client delays only one change, for the
// duration of its lease, and then loses its stream and its cache leases.
func TestSilentCachingClient(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil, "/f", "/g")
		w := r.openStream(0)
		w.renew(1)
		w.mustLease("/f", "/g")
		began := r.h.Now()
		r.must(opMode("/f", 0o600, false))
		if d := r.h.Now().Sub(began); d < coherence.StreamLease*9/10 || d > coherence.StreamLease*11/10 {
			t.Errorf("the change waited %v, want a lease", d)
		}

		began = r.h.Now()
		r.must(opMode("/g", 0o600, false))
		if d := r.h.Now().Sub(began); d > 10*time.Millisecond {
			t.Errorf("the second change waited %v", d)
		}
		if _ = w.ended.Wait(context.Background()); !dfs.IsKind(w.err, dfs.DeadlineExceeded) {
			t.Errorf("the stream ended with %v", w.err)
		}
		if n, streams := r.m.leader.Load().leases.Len(); n != 0 || streams != 0 {
			t.Errorf("%d leases of %d streams are left", n, streams)
		}
	})
}

// TestPingsWithoutAcknowledgement checks that a client cannot block a change forever by renewing
// its lease without acknowledging the invalidation.
func TestPingsWithoutAcknowledgement(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil, "/f")
		w := r.openStream(0)
		w.renew(1)
		w.mustLease("/f")
		changed := r.start(opMode("/f", 0o600, false))

		for ping := range uint64(8) {
			if !w.ended.IsSet() {
				w.send(&proto.CallbackRequest{Ping: ping + 2})
			}
			r.sleep(coherence.StreamLease / 5)
		}

		if !changed.IsSet() {
			t.Error("the change still waits")
		}
	})
}

// TestClientWithoutLease checks that changes do not wait for a client whose stream lease has
// expired, and that the client receives its invalidations before its next lease.
func TestClientWithoutLease(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil, "/f", "/g")
		w := r.openStream(0)
		w.renew(1)
		w.mustLease("/f", "/g")
		r.sleep(10 * coherence.StreamLease)
		if !r.start(opMode("/f", 0o600, false)).IsSet() {
			t.Error("the change waits for a client without a lease")
		}

		w.send(&proto.CallbackRequest{Ping: 2})
		r.sleep(time.Millisecond)
		if first := w.receive(); !slices.Equal(first.Paths, []string{"/f"}) {
			t.Errorf("first response: %v, want the invalidation", first)
		}
		if second := w.receive(); second.Pong != 2 {
			t.Errorf("second response: %v, want the pong", second)
		}
		if r.start(opMode("/g", 0o600, false)).IsSet() {
			t.Error("the change does not wait, although the client has a lease again")
		}

		w.cancel()
		r.sleep(2 * coherence.StreamLease)
	})
}

// TestRetriedChange checks that the reply to a retried mutation waits for cache invalidations, like
// the reply to the first attempt.
func TestRetriedChange(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil, "/f")
		w := r.openStream(0)
		w.renew(1)
		w.mustLease("/f")
		other := &rig{t: r.t, h: r.h, m: r.m, user: "root", session: r.must(opSession(77)).Session}
		op := opMode("/f", 0o600, false)
		op.Sequence = 1
		answers := []host.Event{r.h.NewEvent(), r.h.NewEvent()}
		for _, a := range answers {
			r.h.Go("attempt", func() { other.must(op); a.Set() })
			r.sleep(time.Millisecond)
		}

		w.receive()
		if answers[0].IsSet() || answers[1].IsSet() {
			t.Error("an attempt returned before the invalidation was acknowledged")
		}

		w.send(&proto.CallbackRequest{Acknowledged: 1})
		r.sleep(time.Millisecond)
		if !answers[0].IsSet() || !answers[1].IsSet() {
			t.Error("an attempt is still blocked")
		}
		w.cancel()
	})
}

// newEpoch starts a new epoch, as an election would.
func (r *rig) newEpoch() {
	l := r.m.leader.Swap(nil)
	l.end()
	r.m.lead(l.term)
}

// TestGracePeriod checks that a new leader replies only after all caching clients have reconnected
// or their leases have expired. It also checks that clients that did not reconnect are no longer
// recorded as caching.
func TestGracePeriod(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.createFiles(nil, "/f")
		r.newEpoch()
		if !r.start(opStat("/f")).IsSet() || !r.start(opMode("/f", 0o600, false)).IsSet() {
			t.Error("the new leader waits although no client was caching")
		}

		one, two := r.openStream(0), r.openStream(0)
		gone := r.openStream(0)
		gone.cancel()
		r.sleep(2 * coherence.StreamLease) // Wait until the closed session is no longer recorded as caching.
		one.renew(1)
		one.mustLease("/f")
		r.newEpoch()
		read, written := r.start(opStat("/f")), r.start(opMode("/f", 0o640, false))
		if _ = one.ended.Wait(context.Background()); !dfs.IsKind(one.err, dfs.NotLeader) {
			t.Errorf("the stream at the old leader ended with %v", one.err)
		}

		one = r.openStream(one.session)
		if read.IsSet() || written.IsSet() {
			t.Error("the new leader replied before all caching clients reconnected")
		}

		r.openStream(two.session)
		r.sleep(time.Millisecond)
		if !read.IsSet() || !written.IsSet() {
			t.Error("the new leader does not reply although all caching clients reconnected")
		}

		r.newEpoch()
		r.openStream(one.session)
		began := r.h.Now()
		r.must(opStat("/f"))
		if d := r.h.Now().Sub(began); d < coherence.StreamLease*9/10 {
			t.Errorf("the leader replied after only %v although a caching client was missing", d)
		}

		r.sleep(time.Millisecond)
		if left, err := r.m.state.CachingSessions(); err != nil ||
			!slices.Equal(left, []dfs.SessionID{dfs.SessionID(one.session)}) {
			t.Errorf("caching sessions: %v, %v", left, err)
		}
	})
}

// TestLeaseDuration checks that a cache lease ends when the path's next metadata sync with the
// under store is due.
func TestLeaseDuration(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		for i, interval := range []time.Duration{-1, 0, time.Minute} {
			uri := fmt.Sprint("mem://", i)
			if w, err := r.space.Open(r.h, fmt.Sprint(i)).Create(context.Background(), "f",
				ufs.CreateOptions{}); err != nil {
				t.Fatal(err)
			} else if _, err := w.Commit(context.Background(), ufs.CommitOptions{Mode: 0o644}); err != nil {
				t.Fatal(err)
			}
			op := opMount(fmt.Sprint("/", i), uri, false)
			op.GetMount().SyncInterval = int64(interval)
			r.must(op)
		}

		w := r.openStream(0)
		w.leaseOn("/2/f")
		r.sleep(20 * time.Second)

		// The last quarter of the interval is left for refreshing the status.
		for path, want := range map[string]time.Duration{
			"/0/f": math.MaxInt64, "/1/f": 0, "/2/f": 25 * time.Second, "/": math.MaxInt64,
		} {
			if got := w.leaseOn(path); got.Round(time.Second) != want.Round(time.Second) {
				t.Errorf("%s has a lease of %v, want %v", path, got, want)
			}
		}
		w.cancel()
	})
}
