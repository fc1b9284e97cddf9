package master

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// watcher is a client that keeps statuses, by its stream alone.
type watcher struct {
	grpc.ServerStream
	r       *rig
	ctx     context.Context
	cancel  context.CancelFunc
	in      *host.Queue[*proto.CallbackRequest]
	out     *host.Queue[*proto.CallbackResponse]
	session uint64
	id      uint64
	err     error // of the service; valid once over
	over    host.Event
}

func (w *watcher) Context() context.Context             { return w.ctx }
func (w *watcher) Send(r *proto.CallbackResponse) error { return w.out.Send(w.ctx, r) }
func (w *watcher) Recv() (*proto.CallbackRequest, error) {
	r, err := w.in.Recv(w.ctx)
	if errors.Is(err, host.ErrQueueClosed) {
		err = io.EOF
	}
	return r, err
}

// watch opens a session, unless one is given, and a watch in it.
func (r *rig) watch(session uint64) *watcher {
	if session == 0 {
		session = r.must(opSession(r.h.Rand().Uint64())).Session
	}
	w := &watcher{
		r: r, in: host.NewQueue[*proto.CallbackRequest](r.h, 9), out: host.NewQueue[*proto.CallbackResponse](r.h, 9), session: session, over: r.h.NewEvent(),
	}
	w.ctx, w.cancel = r.h.WithCancel(context.Background())
	r.h.Go("watch", func() {
		w.err = rpc.FromStatus((&watchesServer{m: r.m}).Open(w))
		w.cancel() // as gRPC does it
		w.over.Set()
	})
	w.say(&proto.CallbackRequest{Session: session})
	first := w.hear()
	w.id = first.StreamId
	if first.StreamId == 0 || time.Duration(first.LeaseNs) != promiseLease {
		r.t.Fatalf("the watch begins with %v", first)
	}
	return w
}

func (w *watcher) say(r *proto.CallbackRequest) {
	if err := w.in.Send(w.ctx, r); err != nil {
		w.r.t.Fatal(err)
	}
}

// hear is the next response, which must come at once.
func (w *watcher) hear() *proto.CallbackResponse {
	ctx, cancel := w.r.h.WithTimeout(w.ctx, 50*time.Millisecond)
	defer cancel()
	r, err := w.out.Recv(ctx)
	if err != nil {
		w.r.t.Fatalf("the watch is silent: %v, %v", err, w.err)
	}
	return r
}

// lease gets the client a lease.
func (w *watcher) lease(ping uint64) {
	w.say(&proto.CallbackRequest{Ping: ping})
	if r := w.hear(); r.Pong != ping {
		w.r.t.Fatalf("ping %d is answered by %v", ping, r)
	}
}

// ask asks for a status with a promise, and wants one.
func (w *watcher) ask(paths ...string) {
	for _, p := range paths {
		if w.promised(p) == 0 {
			w.r.t.Fatalf("%s is not promised", p)
		}
	}
}

func (w *watcher) promised(p string) time.Duration {
	op := &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: p, StreamId: w.id}}}
	return time.Duration(w.r.must(op).LeaseNs)
}

// opFilter asks for a name that is not there, and for its directory's filter.
func (w *watcher) opFilter(p string, id uint64) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: p, StreamId: w.id, Filter: id}}}
}

// start runs an operation beside the test, as another client.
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

// files makes directories and files, which others may look at.
func (r *rig) files(dirs []string, files ...string) {
	for _, d := range dirs {
		r.must(opMkdir(d))
	}
	for _, f := range files {
		op := opCreate(f, dfs.WriteMustCache)
		op.GetCreateFile().Empty = true
		r.must(op)
	}
}

// TestPromiseKept: who changes what somebody was promised is answered when that one has forgotten it; who reads it then, under any of
// the names that the change concerns, waits as long. Everybody else is answered at once.
func TestPromiseKept(t *testing.T) {
	type ops = []*proto.Operation
	for _, c := range []struct {
		what         string
		change       *proto.Operation
		paths, trees []string
		held, free   ops
	}{
		{"attribute", opMode("/d/f", 0o600, false), []string{"/d/f"}, nil,
			ops{opStat("/d/f"), opList("/d"), opMode("/d/f", 0o640, false)}, ops{opStat("/d/g"), opStat("/d"), opList("/e"), opMode("/d/g", 0o640, false)}},
		{"rename away", opRename("/d/f", "/e/h"), []string{"/d/f"}, nil,
			ops{opStat("/e/h"), opList("/e"), opList("/d"), opRename("/e/h", "/e/i")}, ops{opStat("/d/g"), opList("/")}},
		{"rename over", opRename("/e/x", "/d/f"), []string{"/d/f"}, nil, ops{opStat("/d/f"), opList("/e")}, ops{opStat("/d/g")}},
		{"remove", opRemove("/d/f", false), []string{"/d/f"}, nil, ops{opList("/d")}, ops{opStat("/d/g")}},
		{"rights of the directory", opMode("/d", 0o700, false), nil, []string{"/d"}, ops{opStat("/d/f"), opStat("/d/g"), opStat("/d")}, ops{opStat("/e/x")}},
		{"rename of the directory", opRename("/d", "/c"), nil, []string{"/d"}, ops{opStat("/c/g"), opList("/c"), opList("/")}, ops{opStat("/e/x")}},
	} {
		t.Run(c.what, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				r.files([]string{"/d", "/e"}, "/d/f", "/d/g", "/e/x")
				w := r.watch(0)
				w.lease(1)
				w.ask("/d/f")
				answers := []host.Event{r.start(c.change)}
				for _, op := range c.held {
					answers = append(answers, r.start(op))
				}
				for i, op := range c.free {
					if !r.start(op).IsSet() {
						t.Errorf("free operation %d waits: %v", i, op)
					}
				}
				if broken := w.hear(); !slices.Equal(broken.Paths, c.paths) || !slices.Equal(broken.Trees, c.trees) || broken.Number != 1 {
					t.Errorf("the watch is told %v", broken)
				}
				for i, a := range answers {
					if a.IsSet() {
						t.Errorf("answer %d did not wait", i)
					}
				}
				w.say(&proto.CallbackRequest{Acknowledged: 1})
				r.sleep(time.Millisecond)
				for i, a := range answers {
					if !a.IsSet() {
						t.Errorf("answer %d still waits", i)
					}
				}
				w.cancel()
			})
		})
	}
}

// TestNobodyOvertakesARecall: a filter shows no removal that another watch does not know of yet, and nothing is made below a directory that a watch
// does not know of yet.
func TestNobodyOvertakesARecall(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files([]string{"/d", "/e", "/e/below", "/other"}, "/d/f")
		slow, quick := r.watch(0), r.watch(0)
		slow.lease(1)
		slow.ask("/d/f")
		r.start(opRemove("/d/f", false))
		filtered := r.h.NewEvent()
		r.h.Go("filter", func() {
			if res, _ := r.do(quick.opFilter("/d/none", 5)); len(res.GetNames()) != dfs.NameFilterBytes {
				t.Errorf("no filter is given: %v", res)
			}
			filtered.Set()
		})
		if r.sleep(time.Millisecond); filtered.IsSet() {
			t.Error("the filter is given at once")
		}
		slow.say(&proto.CallbackRequest{Acknowledged: slow.hear().Number})
		_ = filtered.Wait(context.Background())

		r.start(opRename("/e", "/d"))
		made := r.start(opMkdir("/d/below/new"))
		if made.IsSet() || !r.start(opMkdir("/other/new")).IsSet() {
			t.Error("what is made below the new directory does not wait, or what is made elsewhere does")
		}
		slow.say(&proto.CallbackRequest{Acknowledged: slow.hear().Number})
		_ = made.Wait(context.Background())

		_, _ = r.do(slow.opFilter("/other/none", 7))
		r.start(opMkdir("/other/unknown"))
		if made = r.start(opMkdir("/other/unknown/new")); made.IsSet() {
			t.Error("what is made below a directory that a filter does not have does not wait")
		}
		slow.say(&proto.CallbackRequest{Acknowledged: slow.hear().Number})
		_ = made.Wait(context.Background())
		slow.cancel()
		quick.cancel()
	})
}

// TestPromisesOfNames: a status that was promised of a file with several names is broken by whatever changes the file, by any of its names, and by what changes how many it
// has or where it lies. What concerns other files, or other names alone, breaks nothing. Nobody is promised what another name than the first one leads to.
func TestPromisesOfNames(t *testing.T) {
	for _, c := range []struct {
		what   string
		change *proto.Operation
		broken bool
	}{
		{"mode, by the first name", opMode("/d/f", 0o600, false), true},
		{"mode, by another name", opMode("/e/h", 0o600, false), true},
		{"one more name", opLink("/e/h", "/e/i"), true},
		{"one name less", opRemove("/e/h", false), true},
		{"the first name less", opRemove("/d/f", false), true},
		{"a file over one of its names", opRename("/e/x", "/e/h"), true},
		{"another name renamed", opRename("/e/h", "/e/i"), false},
		{"rights of the directory where it lies", opMode("/d", 0o711, false), true},
		{"another file", opMode("/e/x", 0o600, false), false},
	} {
		onVirtualTime(t, func(r *rig) {
			r.files([]string{"/d", "/e"}, "/d/f", "/e/x")
			r.must(opLink("/d/f", "/e/g"))
			r.must(opLink("/d/f", "/e/h"))
			w := r.watch(0)
			w.lease(1)
			if w.ask("/d/f"); w.promised("/e/g") != 0 {
				t.Errorf("%s: another name is promised", c.what)
			}
			answered := r.start(c.change)
			if waits := !answered.IsSet(); waits != c.broken {
				t.Errorf("%s: the promise is broken: %v, want %v", c.what, waits, c.broken)
			} else if waits {
				told := w.hear()
				if len(told.Paths)+len(told.Trees) == 0 {
					t.Errorf("%s: the watch is told %v", c.what, told)
				}
				w.say(&proto.CallbackRequest{Acknowledged: told.Number})
				r.sleep(time.Millisecond)
				if !answered.IsSet() {
					t.Errorf("%s: it still waits", c.what)
				}
			}
			w.cancel()
		})
	}
}

// TestSilentWatcher: a client that does not answer holds a change up until its lease has ended, once. Then it has no promises any more, and
// hears that.
func TestSilentWatcher(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/f", "/g")
		w := r.watch(0)
		w.lease(1)
		w.ask("/f", "/g")
		began := r.h.Now()
		r.must(opMode("/f", 0o600, false))
		if d := r.h.Now().Sub(began); d < promiseLease*9/10 || d > promiseLease*11/10 {
			t.Errorf("the change waited %v, want a lease", d)
		}
		began = r.h.Now()
		r.must(opMode("/g", 0o600, false))
		if d := r.h.Now().Sub(began); d > 10*time.Millisecond {
			t.Errorf("the second change waited %v", d)
		}
		if _ = w.over.Wait(context.Background()); !dfs.IsKind(w.err, dfs.DeadlineExceeded) {
			t.Errorf("the watch ended with %v", w.err)
		}
		if n, watches := r.m.promises(); n != 0 || watches != 0 {
			t.Errorf("%d promises of %d watches are left", n, watches)
		}
	})
}

// TestPingsWithoutAcknowledgement: a client that asks for leases and acknowledges nothing cannot hold a change up for longer than any other.
func TestPingsWithoutAcknowledgement(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/f")
		w := r.watch(0)
		w.lease(1)
		w.ask("/f")
		changed := r.start(opMode("/f", 0o600, false))
		for ping := range uint64(8) {
			if !w.over.IsSet() {
				w.say(&proto.CallbackRequest{Ping: ping + 2})
			}
			r.sleep(promiseLease / 5)
		}
		if !changed.IsSet() {
			t.Error("the change still waits")
		}
	})
}

// TestWatcherWithoutLease: nobody waits for a client that has no lease, whose promises go on; and what was broken meanwhile it hears before
// it gets one.
func TestWatcherWithoutLease(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/f", "/g")
		w := r.watch(0)
		w.lease(1)
		w.ask("/f", "/g")
		r.sleep(10 * promiseLease)
		if !r.start(opMode("/f", 0o600, false)).IsSet() {
			t.Error("the change waits for a client without a lease")
		}
		w.say(&proto.CallbackRequest{Ping: 2})
		r.sleep(time.Millisecond)
		if first := w.hear(); !slices.Equal(first.Paths, []string{"/f"}) {
			t.Errorf("first it hears %v", first)
		}
		if second := w.hear(); second.Pong != 2 {
			t.Errorf("then it hears %v", second)
		}
		if r.start(opMode("/g", 0o600, false)).IsSet() {
			t.Error("the change does not wait, although the client has a lease again")
		}
		w.cancel()
		r.sleep(2 * promiseLease)
	})
}

// TestRetriedChange: the answer that a session remembers is worth no more than the first one: it waits as well.
func TestRetriedChange(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/f")
		w := r.watch(0)
		w.lease(1)
		w.ask("/f")
		other := &rig{t: r.t, h: r.h, m: r.m, user: "root", session: r.must(opSession(77)).Session}
		op := opMode("/f", 0o600, false)
		op.Sequence = 1
		answers := []host.Event{r.h.NewEvent(), r.h.NewEvent()}
		for _, a := range answers {
			r.h.Go("try", func() { other.must(op); a.Set() })
			r.sleep(time.Millisecond)
		}
		w.hear()
		if answers[0].IsSet() || answers[1].IsSet() {
			t.Error("a try was answered before the change was acknowledged")
		}
		w.say(&proto.CallbackRequest{Acknowledged: 1})
		r.sleep(time.Millisecond)
		if !answers[0].IsSet() || !answers[1].IsSet() {
			t.Error("a try still waits")
		}
		w.cancel()
	})
}

// lead has the master begin a new leadership, as after an election.
func (r *rig) lead() {
	l := r.m.leader.Swap(nil)
	l.end()
	r.m.lead(l.term)
}

// TestNewLeader: a new leader answers at once where nobody watched. Otherwise it waits until all who did have come back, or a lease has passed; whom
// it waited for in vain the next one does not wait for.
func TestNewLeader(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/f")
		r.lead()
		if !r.start(opStat("/f")).IsSet() || !r.start(opMode("/f", 0o600, false)).IsSet() {
			t.Error("nobody watched, and the new leader does not answer")
		}
		one, two := r.watch(0), r.watch(0)
		gone := r.watch(0)
		gone.cancel()
		r.sleep(2 * promiseLease) // so that its mark is gone
		one.lease(1)
		one.ask("/f")
		r.lead()
		read, written := r.start(opStat("/f")), r.start(opMode("/f", 0o640, false))
		if _ = one.over.Wait(context.Background()); !dfs.IsKind(one.err, dfs.NotLeader) {
			t.Errorf("the watch at the former leader ended with %v", one.err)
		}
		one = r.watch(one.session)
		if read.IsSet() || written.IsSet() {
			t.Error("the new leader answers before all watchers are back")
		}
		r.watch(two.session)
		r.sleep(time.Millisecond)
		if !read.IsSet() || !written.IsSet() {
			t.Error("all watchers are back, and the new leader does not answer")
		}
		r.lead()
		r.watch(one.session)
		began := r.h.Now()
		r.must(opStat("/f"))
		if d := r.h.Now().Sub(began); d < promiseLease*9/10 {
			t.Errorf("the leader answered after %v, and one watcher was missing", d)
		}
		r.sleep(time.Millisecond)
		if left, err := r.m.machine.CachingSessions(); err != nil || !slices.Equal(left, []dfs.SessionID{dfs.SessionID(one.session)}) {
			t.Errorf("marked are %v: %v", left, err)
		}
	})
}

// TestPromisedUntil: a promise lasts until the under store has to be asked again, and there is none where it is asked each time.
func TestPromisedUntil(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		for i, interval := range []time.Duration{-1, 0, time.Minute} {
			uri := fmt.Sprint("mem://", i)
			if w, err := r.space.Open(r.h, fmt.Sprint(i)).Create(context.Background(), "f", ufs.CreateOptions{Mode: 0o644}); err != nil {
				t.Fatal(err)
			} else if _, err := w.Commit(context.Background()); err != nil {
				t.Fatal(err)
			}
			op := opMount(fmt.Sprint("/", i), uri, false)
			op.GetMount().SyncInterval = int64(interval)
			r.must(op)
		}
		w := r.watch(0)
		w.promised("/2/f")
		r.sleep(20 * time.Second)
		for path, want := range map[string]time.Duration{"/0/f": maxPromised, "/1/f": 0, "/2/f": 40 * time.Second, "/": maxPromised} {
			if got := w.promised(path); got.Round(time.Second) != want {
				t.Errorf("%s is promised for %v, want %v", path, got, want)
			}
		}
		w.cancel()
	})
}
