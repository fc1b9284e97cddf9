package metacache

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// promiser is a leader that gives promises, as the test says. It tells versions of files by their
// length.
type promiser struct {
	pb.CallbacksClient
	h         host.Host
	length    int64
	asked     int
	leased    bool // the last question said so
	leaseTime time.Duration
	late      host.Event // answers wait for it; nil: they do not
	silent    bool       // pings are not answered
	watch     *watchStream
	watches   uint64
	refused   error
	tries     int               // to watch
	xattr     map[string][]byte // of all files
	fails     dfs.Kind          // what statuses are answered; Unknown: as they should
	c         *testClient
	unhear    func() // makes it a client that is no mount's
}

func (p *promiser) script(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	get := b.Operations[0].GetGetStatus()
	p.asked, p.leased = p.asked+1, get.Leased
	r := &pb.Result{
		Status: &pb.FileStatus{Id: 7, Path: get.Path, Length: p.length, Completed: true, Xattr: maps.Clone(p.xattr)},
	}
	if p.fails != dfs.Unknown {
		return clienttest.Respond(nil, dfs.Errorf(p.fails, "status", get.Path, "scripted"))
	}
	if p.watch != nil && get.StreamId == p.watches {
		r.LeaseNs = int64(p.leaseTime)
	}
	if p.late != nil {
		_ = p.late.Wait(ctx)
	}
	return clienttest.Respond(r, nil)
}

// Watch implements pb.CallbacksClient.
func (p *promiser) Open(
	ctx context.Context, _ ...grpc.CallOption,
) (grpc.BidiStreamingClient[pb.CallbackRequest, pb.CallbackResponse], error) {
	if p.tries++; p.refused != nil {
		return nil, p.refused
	}
	p.watches++
	p.watch = &watchStream{p: p, ctx: ctx, out: host.NewQueue[*pb.CallbackResponse](p.h, 100)}
	p.watch.out.TrySend(&pb.CallbackResponse{StreamId: p.watches, LeaseNs: int64(time.Second)})
	return p.watch, nil
}

type watchStream struct {
	grpc.ClientStream
	p            *promiser
	ctx          context.Context
	out          *host.Queue[*pb.CallbackResponse]
	pings        int
	acknowledged uint64
}

func (w *watchStream) Recv() (*pb.CallbackResponse, error) { return w.out.Recv(w.ctx) }
func (w *watchStream) Send(r *pb.CallbackRequest) error {
	if r.Acknowledged != 0 {
		w.acknowledged = r.Acknowledged
	}
	if r.Ping != 0 {
		if w.pings++; !w.p.silent {
			w.out.TrySend(&pb.CallbackResponse{Pong: r.Ping})
		}
	}
	return nil
}

// keeping runs body with a client that keeps statuses as a mount does, and has a lease.
func keeping(
	t *testing.T, h func(host.Host) host.Host, body func(h host.Host, p *promiser, length func(path dfs.Path) int64),
) {
	t.Helper()
	p := &promiser{leaseTime: 20 * time.Second, length: 1}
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
		p.unhear = c.cache.OnInvalidate(func(dfs.Path, bool) {})
		length("/")
		_ = v.Sleep(context.Background(), 500*time.Millisecond)
		body(v, p, length)
	})
}

// want asks for the length of a file, and tells whether that and the number of questions are right.
func (p *promiser) want(t *testing.T, what string, got, length int64, asked int) {
	t.Helper()
	if got != length || p.asked != asked {
		t.Errorf("%s: length %d after %d questions, want %d after %d", what, got, p.asked, length, asked)
	}
}

// TestKeptStatus: what was promised is asked for once, until it is broken, runs out, or the lease
// does.
func TestKeptStatus(t *testing.T) {
	wait := func(h host.Host, d time.Duration) { _ = h.Sleep(context.Background(), d) }
	for what, change := range map[string]func(host.Host, *promiser){
		"broken": func(h host.Host, p *promiser) {
			p.watch.out.TrySend(&pb.CallbackResponse{Number: 1, Paths: []string{"/d/f"}})
			wait(h, time.Millisecond)
			if p.watch.acknowledged != 1 {
				t.Error("what was broken is not acknowledged")
			}
		},
		"directory": func(h host.Host, p *promiser) {
			p.watch.out.TrySend(&pb.CallbackResponse{Number: 1, Trees: []string{"/d"}})
			wait(h, time.Millisecond)
		},
		"promise out": func(h host.Host, p *promiser) { wait(h, 15*time.Second) },
		"silent":      func(h host.Host, p *promiser) { p.silent = true; wait(h, 950*time.Millisecond) },
		"watch ended": func(h host.Host, p *promiser) { p.watch.out.Close(); wait(h, time.Second) },
	} {
		t.Run(what, func(t *testing.T) {
			keeping(t, nil, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
				begun := p.asked
				length("/d/f")
				wait(h, 10*time.Second)
				p.want(t, "kept", length("/d/f"), 1, begun+1)
				p.watch.out.TrySend(&pb.CallbackResponse{Number: 9, Paths: []string{"/d"}, Trees: []string{"/d/fg"}})
				wait(h, time.Millisecond)
				p.want(t, "others were broken", length("/d/f"), 1, begun+1)
				p.length = 2
				change(h, p)
				p.want(t, what, length("/d/f"), 2, begun+2)
			})
		})
	}
}

// stopped is the host of a process that can be stopped, or whose machine can sleep: the clocks go
// on, or one of them, and nothing runs.
type stopped struct {
	host.Host
	ahead time.Duration
}

func (s *stopped) Now() time.Time { return s.Host.Now().Add(s.ahead) }

// TestStoppedClient: a client that was stopped for longer than its lease answers nothing from what
// it keeps when it wakes up, before any of its tasks has run.
func TestStoppedClient(t *testing.T) {
	var s *stopped
	keeping(t, func(h host.Host) host.Host {
		s = &stopped{Host: h}
		return s
	}, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
		length("/f")
		begun := p.asked
		p.want(t, "kept", length("/f"), 1, begun)
		p.length, s.ahead = 2, 900*time.Millisecond
		p.want(t, "after the lease", length("/f"), 2, begun+1)
	})
}

// TestSpan: a span has ended when one of the clocks says so. A machine that sleeps stops the one
// for spans, and people set the other.
func TestSpan(t *testing.T) {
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

// TestBrokenMeanwhile: the word of a change can come before the answer that it makes old, by the
// other stream. Such an answer is given, and not kept.
func TestBrokenMeanwhile(t *testing.T) {
	for what, broken := range map[string]*pb.CallbackResponse{
		"file": {Number: 1, Paths: []string{"/d/f"}}, "directory": {Number: 1, Trees: []string{"/"}}, "watch": nil,
	} {
		t.Run(what, func(t *testing.T) {
			keeping(t, nil, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
				p.late = h.NewEvent()
				answered := h.NewEvent()
				h.Go("question", func() { length("/d/f"); answered.Set() })
				_ = h.Sleep(context.Background(), time.Millisecond)
				if broken != nil {
					p.watch.out.TrySend(broken)
				} else {
					p.watch.out.Close()
				}
				_ = h.Sleep(context.Background(), time.Second)
				p.length = 2
				p.late.Set()
				_ = answered.Wait(context.Background())
				begun := p.asked
				p.want(t, "asked again", length("/d/f"), 2, begun+1)
			})
		})
	}
}

// TestIdleClient: a client that nobody asks sends no pings after a while, and begins again with the
// next question.
func TestIdleClient(t *testing.T) {
	keeping(t, nil, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
		length("/f")
		_ = h.Sleep(context.Background(), time.Hour/2)
		if p.watch.pings < idleRounds-5 || p.watch.pings > idleRounds+5 {
			t.Errorf("%d pings in half an hour without a question", p.watch.pings)
		}
		begun := p.asked
		length("/f")
		_ = h.Sleep(context.Background(), time.Millisecond)
		p.want(t, "the lease is renewed", length("/f"), 1, begun+1)
	})
}

// TestLeasesArePaidFor: who asks seldom sends no pings, and who asks often no questions.
func TestLeasesArePaidFor(t *testing.T) {
	for _, tt := range []struct {
		pause        time.Duration
		asked, pings int // at most
	}{{10 * time.Second, 100, 0}, {time.Second, 100, 0}, {500 * time.Millisecond, 5, 170},
		{10 * time.Millisecond, 2, 5}} {
		keeping(t, nil, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
			p.unhear()
			_ = h.Sleep(context.Background(), time.Minute)
			p.asked, p.watch.pings = 0, 0
			for range 100 {
				length("/f")
				_ = h.Sleep(context.Background(), tt.pause)
			}
			if p.asked > tt.asked || p.watch.pings > tt.pings {
				t.Errorf("%+v: %d questions and %d pings", tt, p.asked, p.watch.pings)
			}
		})
	}
}

// TestSlowLeader: clients open watches ever more rarely at a leader that answers no ping; a mount,
// whose kernel must be told, does not wait longer.
func TestSlowLeader(t *testing.T) {
	for _, mount := range []bool{false, true} {
		keeping(t, nil, func(h host.Host, p *promiser, _ func(dfs.Path) int64) {
			if p.silent = true; !mount {
				p.unhear()
			}
			_ = h.Sleep(context.Background(), 25*time.Second)
			if mount && p.watches < 12 || !mount && p.watches > 5 {
				t.Errorf("a mount: %v; %d watches", mount, p.watches)
			}
		})
	}
}

// TestStatusesAreBounded: beyond the bound others are forgotten, and the index leads to what is
// there.
func TestStatusesAreBounded(t *testing.T) {
	s := New(&session.Conn{Host: host.NewReal()})
	s.started = true
	keep := func(path string) {
		_, a := s.find(nil, dfs.Path(path))
		s.complete(a, &dfs.FileStatus{}, time.Hour)
	}
	for i := range maxEntries + 1000 {
		keep(fmt.Sprintf("/%d/%d", i%10, i))
	}
	if len(s.entries) != maxEntries || len(s.list) != maxEntries || len(s.requests) != 0 {
		t.Errorf("%d paths, %d in the index, %d questions", len(s.entries), len(s.list), len(s.requests))
	}
	s.forgetLocked(dfs.Path(fmt.Sprint("/", rand.IntN(10))))
	for i, k := range s.list {
		if k.index != i || s.entries[k.path] != k {
			t.Fatalf("%s is at %d, and says %d", k.path, i, k.index)
		}
	}
}

// TestKeptStatusesAreOnesOwn: who changes a status that it got changes nobody else's, whether it
// came from the leader or was kept.
func TestKeptStatusesAreOnesOwn(t *testing.T) {
	keeping(t, nil, func(_ host.Host, p *promiser, length func(dfs.Path) int64) {
		p.xattr = map[string][]byte{"k": []byte("v")}
		begun := p.asked
		for i := range 3 {
			s, err := p.c.Stat(context.Background(), "/f")
			if err != nil || s.Length != 1 || string(s.Xattr["k"]) != "v" || len(s.Xattr) != 1 {
				t.Fatalf("answer %d: %+v, %v", i, s, err)
			}
			s.Length, s.Xattr["other"] = 9, nil
			delete(s.Xattr, "k")
		}
		p.want(t, "kept", length("/f"), 1, begun+1)
	})
}

// TestViewsOfAPath: what one user may see is never told to another one. The oldest views of a path
// go when there are too many; a failure is not kept.
func TestViewsOfAPath(t *testing.T) {
	keeping(t, nil, func(_ host.Host, p *promiser, _ func(dfs.Path) int64) {
		var users []*testClient
		for i := range maxIdentities + 1 {
			users = append(users, p.c.As(dfs.Identity{User: fmt.Sprint("user", i)}))
		}
		ask := func(what string, c *testClient, path dfs.Path, asked int, kind dfs.Kind) {
			t.Helper()
			begun := p.asked
			if _, err := c.Stat(context.Background(), path); p.asked != begun+asked ||
				(err != nil) != (kind != dfs.Unknown) || err != nil && !dfs.IsKind(err, kind) {
				t.Errorf("%s: %d questions, %v", what, p.asked-begun, err)
			}
		}
		for i, c := range users {
			ask(fmt.Sprint("the first question of user ", i), c, "/f", 1, dfs.Unknown)
			ask(fmt.Sprint("the second question of user ", i), c, "/f", 0, dfs.Unknown)
		}
		ask("one whose view has gone", users[0], "/f", 1, dfs.Unknown)
		ask("the last one", users[maxIdentities], "/f", 0, dfs.Unknown)
		p.fails = dfs.NotFound
		ask("a file that is not there", users[0], "/none", 1, dfs.NotFound)
		ask("and is asked for again", users[0], "/none", 1, dfs.NotFound)
		p.fails = dfs.Unknown
		ask("and is there by then", users[0], "/none", 1, dfs.Unknown)
	})
}

// TestRefusedWatches: without a watch every status is asked for, and nothing else suffers. The
// client goes on trying: soon where a master is to come back, and seldom where one does not know
// what a watch is.
func TestRefusedWatches(t *testing.T) {
	for _, test := range []struct {
		refused     dfs.Kind
		least, most int           // tries in ten minutes
		after       time.Duration // it watches again, once it may
	}{
		{dfs.Unavailable, 1000, 10_000, time.Second},
		{dfs.NotLeader, 1000, 10_000, time.Second},
		{dfs.SessionExpired, 1000, 10_000, time.Second},
	} {
		keeping(t, nil, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
			length("/f")
			p.refused = rpc.ToStatus(dfs.Errorf(test.refused, "watch", "", "scripted"))
			p.watch.out.Close()
			_ = h.Sleep(context.Background(), time.Second)
			p.tries = 0
			for i := range 10 {
				begun := p.asked
				p.length = int64(i)
				p.want(t, fmt.Sprint("without a watch: ", test.refused), length("/f"), int64(i), begun+1)
				_ = h.Sleep(context.Background(), time.Minute)
			}
			if p.tries < test.least || p.tries > test.most {
				t.Errorf("%v: %d tries in ten minutes, want %d to %d", test.refused, p.tries, test.least, test.most)
			}
			p.refused = nil
			_ = h.Sleep(context.Background(), test.after)
			length("/f")
			_ = h.Sleep(context.Background(), time.Second)
			length("/f")
			begun := p.asked
			p.want(t, fmt.Sprint("with one again: ", test.refused), length("/f"), p.length, begun)
		})
	}
}

// TestPromised: a promise is passed on for the status that it was given for, no longer than it
// lasts, and no longer than a silent leader would be noticed.
func TestPromised(t *testing.T) {
	for _, leased := range []time.Duration{5 * time.Second, time.Hour} {
		keeping(t, nil, func(h host.Host, p *promiser, _ func(dfs.Path) int64) {
			p.leaseTime = leased
			s, _ := p.c.Stat(context.Background(), "/f")
			older := *s
			older.Mode++
			left := p.c.cache.LeaseRemaining(p.c.View, "/f", s)
			if left < 4*time.Second || left > leased || p.c.cache.LeaseRemaining(p.c.View, "/f", &older) != 0 ||
				p.c.cache.LeaseRemaining(p.c.View, "/g", s) != 0 {
				t.Errorf("%v are left of %v, or another status is promised", left, leased)
			}
			lost := false
			defer p.c.cache.OnInvalidate(func(path dfs.Path, below bool) { lost = path.IsRoot() && below })()
			_ = h.Sleep(context.Background(), left-time.Second)
			p.silent = true
			if _ = h.Sleep(context.Background(), 2*time.Second); !lost ||
				p.c.cache.LeaseRemaining(p.c.View, "/f", s) != 0 {
				t.Errorf("a leader that falls silent within %v is not told of", left)
			}
		})
	}
}

// TestOnRecall: what is broken is told, kept here or not, until nobody wants to hear.
func TestOnRecall(t *testing.T) {
	keeping(t, nil, func(h host.Host, p *promiser, _ func(dfs.Path) int64) {
		heard := ""
		stop := p.c.cache.OnInvalidate(func(path dfs.Path, below bool) { heard += fmt.Sprintf("%s %v;", path, below) })
		for number := range uint64(2) {
			p.watch.out.TrySend(&pb.CallbackResponse{Number: number + 1, Paths: []string{"/f"}, Trees: []string{"/d"}})
			_ = h.Sleep(context.Background(), time.Millisecond)
			stop()
		}
		if heard != "/f false;/d true;" {
			t.Errorf("heard %q", heard)
		}
	})
}

// TestLeaseIsTold: a question spares the leader its proof only while the lease holds, by rounds and
// by the clock.
func TestLeaseIsTold(t *testing.T) {
	var s *stopped
	for what, c := range map[string]struct {
		change func(host.Host, *promiser)
		leased bool
	}{
		"it holds": {func(host.Host, *promiser) {}, true},
		"silent": {func(h host.Host, p *promiser) {
			p.silent = true
			_ = h.Sleep(context.Background(), 950*time.Millisecond)
		}, false},
		"stopped": {func(host.Host, *promiser) { s.ahead = 900 * time.Millisecond }, false},
	} {
		keeping(t, func(h host.Host) host.Host {
			s = &stopped{Host: h}
			return s
		}, func(h host.Host, p *promiser, length func(dfs.Path) int64) {
			c.change(h, p)
			if length("/f"); p.leased != c.leased {
				t.Errorf("%s: the question says %v", what, p.leased)
			}
		})
	}
}
