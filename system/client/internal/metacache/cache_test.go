package metacache

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// fakeLeader is a scripted leader that grants cache leases. Tests change length, the size that it
// reports for all files, to simulate a modification.
type fakeLeader struct {
	pb.CallbacksClient
	h             host.Host
	length        int64
	asked         int
	leased        bool // the Leased flag of the last request
	leaseTime     time.Duration
	files, listed int // of each directory, if the client should list them; and the entries listed so far
	except        []string
	late          host.Event // if not nil, responses wait for it
	silent        bool       // do not respond to pings
	stream        *fakeStream
	streams       uint64
	refused       error
	tries         int               // attempts to open a callback stream
	xattr         map[string][]byte // the extended attributes of every file
	fails         dfs.Kind          // the error for GetStatus; Unknown means success
	c             *testClient
	stopListening func() // removes the invalidation listener
}

func (p *fakeLeader) script(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	if list := b.Operations[0].GetListStatus(); list != nil {
		return p.list(ctx, list)
	}

	get := b.Operations[0].GetGetStatus()
	p.asked, p.leased = p.asked+1, get.Leased
	r := &pb.Result{Status: p.status(get.Path)}
	if p.fails != dfs.Unknown {
		return clienttest.Respond(nil, dfs.Errorf(p.fails, "status", get.Path, "scripted"))
	}
	if p.stream != nil && get.StreamId == p.streams {
		r.CacheLease = p.lease()
	}
	if p.late != nil {
		_ = p.late.Wait(ctx)
	}
	return clienttest.Respond(r, nil)
}

func (p *fakeLeader) status(path string) *pb.FileStatus {
	return &pb.FileStatus{Id: 7, Path: path, Length: p.length, Completed: true, Xattr: maps.Clone(p.xattr)}
}

func (p *fakeLeader) lease() *pb.CacheLease {
	lease := &pb.CacheLease{StatusNs: int64(p.leaseTime)}
	if p.files > 0 {
		lease.ListingNs = int64(p.leaseTime)
		lease.RefreshNs = int64(p.leaseTime / 4 * 3)
		lease.InPages = true
	}
	return lease
}

// Open implements pb.CallbacksClient.
func (p *fakeLeader) Open(
	ctx context.Context, _ ...grpc.CallOption,
) (grpc.BidiStreamingClient[pb.CallbackRequest, pb.CallbackResponse], error) {
	p.tries++
	if p.refused != nil {
		return nil, p.refused
	}
	p.streams++
	p.stream = &fakeStream{p: p, ctx: ctx, out: host.NewQueue[*pb.CallbackResponse](p.h, 100)}
	p.stream.out.TrySend(&pb.CallbackResponse{StreamId: p.streams, LeaseNs: int64(time.Second)})
	return p.stream, nil
}

type fakeStream struct {
	grpc.ClientStream
	p            *fakeLeader
	ctx          context.Context
	out          *host.Queue[*pb.CallbackResponse]
	pings        int
	acknowledged uint64
}

func (w *fakeStream) Recv() (*pb.CallbackResponse, error) { return w.out.Recv(w.ctx) }
func (w *fakeStream) Send(r *pb.CallbackRequest) error {
	if r.Acknowledged != 0 {
		w.acknowledged = r.Acknowledged
	}
	if r.Ping != 0 {
		w.pings++
		if !w.p.silent {
			w.out.TrySend(&pb.CallbackResponse{Pong: r.Ping})
		}
	}
	return nil
}

// withCache runs body with a client that has a lease and, like a FUSE mount, an invalidation
// listener.
func withCache(
	t *testing.T, h func(host.Host) host.Host, body func(h host.Host, p *fakeLeader, length func(path dfs.Path) int64),
) {
	t.Helper()
	p := &fakeLeader{leaseTime: 20 * time.Second, length: 1}
	inVirtualTime(t, session.Config{MetadataCache: true}, clienttest.Scripts{clienttest.SessionsThen(p.script)}, func(
		v host.Host, c *testClient, m []*clienttest.FakeMaster,
	) {
		p.h, p.c = v, c
		m[0].Callbacks = p
		if h != nil {
			c.Conn.Host = h(v)
		}

		length := func(path dfs.Path) int64 {
			s, err := c.Stat(context.Background(), path)
			if err != nil {
				panic(err)
			}
			return s.Length
		}

		p.stopListening = c.cache.OnInvalidate(func(dfs.Path, Scope) {})
		length("/")
		_ = v.Sleep(context.Background(), 500*time.Millisecond)
		body(v, p, length)
	})
}

// want checks a file's length and the number of requests so far.
func (p *fakeLeader) want(t *testing.T, what string, got, length int64, asked int) {
	t.Helper()
	if got != length || p.asked != asked {
		t.Errorf("%s: length %d after %d requests, want %d after %d", what, got, p.asked, length, asked)
	}
}

// TestCachedStatus checks that a status is requested once, until it is invalidated or a lease ends.
func TestCachedStatus(t *testing.T) {
	wait := func(h host.Host, d time.Duration) { _ = h.Sleep(context.Background(), d) }
	for what, change := range map[string]func(host.Host, *fakeLeader){
		"broken": func(h host.Host, p *fakeLeader) {
			p.stream.out.TrySend(&pb.CallbackResponse{Number: 1, Paths: []string{"/d/f"}})
			wait(h, time.Millisecond)
			if p.stream.acknowledged != 1 {
				t.Error("the invalidation was not acknowledged")
			}
		},
		"directory": func(h host.Host, p *fakeLeader) {
			p.stream.out.TrySend(&pb.CallbackResponse{Number: 1, Trees: []string{"/d"}})
			wait(h, time.Millisecond)
		},
		"recalled": func(h host.Host, p *fakeLeader) {
			p.stream.out.TrySend(&pb.CallbackResponse{Number: 1, Recalled: []string{"/d"}})
			wait(h, time.Millisecond)
		},
		"status lease expired": func(h host.Host, p *fakeLeader) { wait(h, 15*time.Second) },
		"silent":               func(h host.Host, p *fakeLeader) { p.silent = true; wait(h, 950*time.Millisecond) },
		"stream ended":         func(h host.Host, p *fakeLeader) { p.stream.out.Close(); wait(h, time.Second) },
	} {
		t.Run(what, func(t *testing.T) {
			withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
				begun := p.asked
				length("/d/f")
				wait(h, 10*time.Second)
				p.want(t, "cached", length("/d/f"), 1, begun+1)
				p.stream.out.TrySend(&pb.CallbackResponse{Number: 9, Paths: []string{"/d"}, Trees: []string{"/d/fg"}})
				wait(h, time.Millisecond)
				p.want(t, "other paths were invalidated", length("/d/f"), 1, begun+1)
				p.length = 2
				change(h, p)
				p.want(t, what, length("/d/f"), 2, begun+2)
			})
		})
	}
}

// stopped is a host whose clock can jump ahead, as if the process had been stopped.
type stopped struct {
	host.Host
	ahead time.Duration
}

func (s *stopped) Now() time.Time { return s.Host.Now().Add(s.ahead) }

// TestStoppedClient checks that a client that was stopped beyond its lease does not use its cache,
// even before any other goroutine has run.
func TestStoppedClient(t *testing.T) {
	var s *stopped
	withCache(t, func(h host.Host) host.Host {
		s = &stopped{Host: h}
		return s
	}, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
		length("/f")
		begun := p.asked
		p.want(t, "cached", length("/f"), 1, begun)
		p.length, s.ahead = 2, 900*time.Millisecond
		p.want(t, "after the lease", length("/f"), 2, begun+1)
	})
}

// TestSpan checks that a span ends by either the monotonic or the wall clock.
func TestSpan(t *testing.T) { testenv.Virtual(t, testSpan) }

func testSpan(t *testing.T) {
	now := time.Now()
	s := Span{now, time.Second}
	for i, c := range []struct {
		now  time.Time
		want bool
	}{
		{now, true}, {now.Add(999 * time.Millisecond), true}, {now.Add(time.Second), false},
		{now.Add(-1), false}, {now.Round(0).Add(time.Second), false}, {now.Round(0).Add(-time.Hour), false},
	} {
		if got := s.Holds(c.now); got != c.want {
			t.Errorf("%d: %v", i, got)
		}
	}
}

// TestInvalidatedInFlight checks that a response that is overtaken by its invalidation is returned
// but not cached.
func TestInvalidatedInFlight(t *testing.T) {
	for what, invalidated := range map[string]*pb.CallbackResponse{
		"file": {Number: 1, Paths: []string{"/d/f"}}, "directory": {Number: 1, Trees: []string{"/"}}, "stream": nil,
		"recall": {Number: 1, Recalled: []string{"/d"}},
	} {
		t.Run(what, func(t *testing.T) {
			withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
				p.late = h.NewEvent()
				answered := h.NewEvent()
				h.Go("request", func() { length("/d/f"); answered.Set() })
				_ = h.Sleep(context.Background(), time.Millisecond)

				if invalidated != nil {
					p.stream.out.TrySend(invalidated)
				} else {
					p.stream.out.Close()
				}

				_ = h.Sleep(context.Background(), time.Second)
				p.length = 2
				p.late.Set()
				_ = answered.Wait(context.Background())
				begun := p.asked
				p.want(t, "second lookup", length("/d/f"), 2, begun+1)
			})
		})
	}
}

// TestIdleClient checks that an idle client stops pinging, and resumes at the next lookup.
func TestIdleClient(t *testing.T) {
	withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
		length("/f")
		_ = h.Sleep(context.Background(), time.Hour/2)
		if p.stream.pings < idleRounds-5 || p.stream.pings > idleRounds+5 {
			t.Errorf("%d pings in an idle half hour, want about idleRounds", p.stream.pings)
		}
		begun := p.asked
		length("/f")
		_ = h.Sleep(context.Background(), time.Millisecond)
		p.want(t, "the lease is renewed", length("/f"), 1, begun+1)
	})
}

// TestLeaseRenewalIsProportional checks that a client with rare lookups sends no pings to renew its
// lease, and that one with frequent lookups serves most of them from the cache.
func TestLeaseRenewalIsProportional(t *testing.T) {
	for _, tt := range []struct {
		pause        time.Duration
		asked, pings int // upper bounds on GetStatus requests and pings
	}{{10 * time.Second, 100, 0}, {time.Second, 100, 0}, {500 * time.Millisecond, 5, 170},
		{10 * time.Millisecond, 2, 5}} {
		withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
			p.stopListening()
			_ = h.Sleep(context.Background(), time.Minute)
			p.asked, p.stream.pings = 0, 0
			for range 100 {
				length("/f")
				_ = h.Sleep(context.Background(), tt.pause)
			}
			if p.asked > tt.asked || p.stream.pings > tt.pings {
				t.Errorf("%+v: %d requests and %d pings", tt, p.asked, p.stream.pings)
			}
		})
	}
}

// TestSlowLeader checks that a client reconnects less and less often to an unresponsive leader,
// unless it has invalidation listeners, as a FUSE mount does.
func TestSlowLeader(t *testing.T) {
	for _, mount := range []bool{false, true} {
		withCache(t, nil, func(h host.Host, p *fakeLeader, _ func(dfs.Path) int64) {
			p.silent = true
			if !mount {
				p.stopListening()
			}
			_ = h.Sleep(context.Background(), 25*time.Second)
			if (mount && p.streams < 12) || (!mount && p.streams > 5) {
				t.Errorf("a mount: %v; %d streams", mount, p.streams)
			}
		})
	}
}

// TestSiblingsAreRenewed checks that one reply renews the statuses of its directory, and no others.
func TestSiblingsAreRenewed(t *testing.T) {
	withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
		for _, path := range []dfs.Path{"/d/a", "/d/b", "/d/changed", "/e/a"} {
			length(path)
		}
		_ = h.Sleep(context.Background(), p.leaseTime)
		p.stream.out.TrySend(&pb.CallbackResponse{Paths: []string{"/d/changed"}})
		_ = h.Sleep(context.Background(), time.Millisecond)

		p.length, p.files = 2, 1
		if length("/d/a") != 2 || length("/d/b") != 1 || length("/d/changed") != 2 || length("/e/a") != 2 {
			t.Error("want only /d/b from the cache")
		}
	})
}

// TestStatusesAreCopied checks that modifying a returned status does not affect the cache.
func TestStatusesAreCopied(t *testing.T) {
	withCache(t, nil, func(_ host.Host, p *fakeLeader, length func(dfs.Path) int64) {
		p.xattr = map[string][]byte{"k": []byte("v")}
		begun := p.asked

		for i := range 3 {
			s, err := p.c.Stat(context.Background(), "/f")
			if err != nil || s.Length != 1 || string(s.Xattr["k"]) != "v" || len(s.Xattr) != 1 {
				t.Fatalf("response %d: %+v, %v", i, s, err)
			}
			s.Length, s.Xattr["other"] = 9, nil
			delete(s.Xattr, "k")
		}
		p.want(t, "cached", length("/f"), 1, begun+1)
	})
}

// TestStatusPerIdentity checks that identities do not share cached statuses, that at most
// maxIdentities are cached per path, and that errors are not cached.
func TestStatusPerIdentity(t *testing.T) {
	withCache(t, nil, func(_ host.Host, p *fakeLeader, _ func(dfs.Path) int64) {
		var users []*testClient
		for i := range maxIdentities + 1 {
			users = append(users, p.c.As(dfs.Identity{User: fmt.Sprint("user", i)}))
		}

		ask := func(what string, c *testClient, path dfs.Path, asked int, kind dfs.Kind) {
			t.Helper()
			begun := p.asked
			if _, err := c.Stat(context.Background(), path); p.asked != begun+asked ||
				(err != nil) != (kind != dfs.Unknown) || (err != nil && !dfs.IsKind(err, kind)) {
				t.Errorf("%s: %d requests, %v", what, p.asked-begun, err)
			}
		}

		for i, c := range users {
			ask(fmt.Sprint("first lookup of user ", i), c, "/f", 1, dfs.Unknown)
			ask(fmt.Sprint("second lookup of user ", i), c, "/f", 0, dfs.Unknown)
		}

		ask("an evicted identity", users[0], "/f", 1, dfs.Unknown)
		ask("the most recent identity", users[maxIdentities], "/f", 0, dfs.Unknown)
		p.fails = dfs.NotFound
		ask("missing file", users[0], "/none", 1, dfs.NotFound)
		ask("missing file, second lookup", users[0], "/none", 1, dfs.NotFound)
		p.fails = dfs.Unknown
		ask("after the file was created", users[0], "/none", 1, dfs.Unknown)
	})
}

// TestRefusedStreams checks that nothing is cached without a callback stream, and that the client
// keeps reconnecting.
func TestRefusedStreams(t *testing.T) {
	for _, test := range []struct {
		refused     dfs.Kind
		least, most int           // bounds on the connection attempts in ten minutes
		after       time.Duration // time to reconnect
	}{
		{dfs.Unavailable, 200, 400, rpc.Backoff.Max},
		{dfs.NotLeader, 200, 400, rpc.Backoff.Max},
		{dfs.SessionExpired, 200, 400, rpc.Backoff.Max},
	} {
		withCache(t, nil, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
			length("/f")
			p.refused = rpc.ToStatus(dfs.Errorf(test.refused, "stream", "", "scripted"))
			p.stream.out.Close()
			_ = h.Sleep(context.Background(), time.Second)
			p.tries = 0

			for i := range 10 {
				begun := p.asked
				p.length = int64(i)
				p.want(t, fmt.Sprint("without a stream: ", test.refused), length("/f"), int64(i), begun+1)
				_ = h.Sleep(context.Background(), time.Minute)
			}

			if p.tries < test.least || p.tries > test.most {
				t.Errorf("%v: %d attempts in ten minutes, want %d to %d", test.refused, p.tries, test.least, test.most)
			}

			p.refused = nil
			_ = h.Sleep(context.Background(), test.after)
			length("/f")
			_ = h.Sleep(context.Background(), time.Second)
			length("/f")
			begun := p.asked
			p.want(t, fmt.Sprint("after reconnecting: ", test.refused), length("/f"), p.length, begun)
		})
	}
}

// TestLease checks that the result of Lease is zero for any status but the cached one, and that
// listeners are notified if the leader stops responding within the returned time.
func TestLease(t *testing.T) {
	for _, leased := range []time.Duration{5 * time.Second, time.Hour} {
		withCache(t, nil, func(h host.Host, p *fakeLeader, _ func(dfs.Path) int64) {
			p.leaseTime = leased
			s, _ := p.c.Stat(context.Background(), "/f")
			older := *s
			older.Mode++
			remaining := func(s *dfs.FileStatus) time.Duration {
				_, left := p.c.cache.Lease(p.c.View, s, 10*time.Minute)
				return left
			}

			left := remaining(s)
			if left < 4*time.Second || left > min(leased, 10*time.Minute) || remaining(&older) != 0 {
				t.Errorf("%v of a %v lease remain, or it is nonzero for an uncached status", left, leased)
			}

			lost := false
			defer p.c.cache.OnInvalidate(func(path dfs.Path, scope Scope) { lost = path.IsRoot() && scope == Tree })()

			_ = h.Sleep(context.Background(), left-time.Second)
			p.silent = true
			if _ = h.Sleep(context.Background(), 2*time.Second); !lost || remaining(s) != 0 {
				t.Errorf("listeners were not notified when the leader stopped responding within %v", left)
			}
		})
	}
}

// TestOnInvalidate checks that listeners see all invalidations, even of uncached paths, until they
// stop.
func TestOnInvalidate(t *testing.T) {
	withCache(t, nil, func(h host.Host, p *fakeLeader, _ func(dfs.Path) int64) {
		heard := ""
		stop := p.c.cache.OnInvalidate(func(path dfs.Path, scope Scope) { heard += fmt.Sprintf("%s %v;", path, scope) })
		for number := range uint64(2) {
			p.stream.out.TrySend(&pb.CallbackResponse{Number: number + 1, Paths: []string{"/f"}, Trees: []string{"/d"}})
			_ = h.Sleep(context.Background(), time.Millisecond)
			stop()
		}
		if heard != fmt.Sprintf("/f %v;/d %v;", Entry, Tree) {
			t.Errorf("notified of %q", heard)
		}
	})
}

// TestLeasedFlag checks that a request has Leased set only while the lease is valid.
func TestLeasedFlag(t *testing.T) {
	var s *stopped
	for what, c := range map[string]struct {
		change func(host.Host, *fakeLeader)
		leased bool
	}{
		"valid lease": {func(host.Host, *fakeLeader) {}, true},
		"silent": {func(h host.Host, p *fakeLeader) {
			p.silent = true
			_ = h.Sleep(context.Background(), 950*time.Millisecond)
		}, false},
		"stopped": {func(host.Host, *fakeLeader) { s.ahead = 900 * time.Millisecond }, false},
	} {
		withCache(t, func(h host.Host) host.Host {
			s = &stopped{Host: h}
			return s
		}, func(h host.Host, p *fakeLeader, length func(dfs.Path) int64) {
			c.change(h, p)
			length("/f")
			if p.leased != c.leased {
				t.Errorf("%s: Leased is %v", what, p.leased)
			}
		})
	}
}
