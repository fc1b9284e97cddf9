package master

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// watchMany opens a stream with the channels 1 and 2, which have leases and were promised /f and /g.
func (r *rig) watchMany() *watcher {
	r.files(nil, "/f", "/g")
	w := &watcher{r: r, in: host.NewQueue[*proto.CallbackRequest](r.h, 9), out: host.NewQueue[*proto.CallbackResponse](r.h, 9), over: r.h.NewEvent()}
	w.ctx, w.cancel = r.h.WithCancel(context.Background())
	r.h.Go("watch", func() {
		w.err = rpc.FromStatus((&watchesServer{m: r.m}).OpenMany(w))
		w.cancel()
		w.over.Set()
	})
	for i, path := range []string{"/f", "/g"} {
		channel := uint64(i + 1)
		w.session = r.must(opSession(channel + 100)).Session
		w.say(&proto.CallbackRequest{Channel: channel, Session: w.session})
		w.id = w.hearIn(channel).StreamId
		w.leaseIn(channel, 1)
		w.ask(path)
	}
	return w
}

func (w *watcher) hearIn(channel uint64) *proto.CallbackResponse {
	r := w.hear()
	if r.Channel != channel {
		w.r.t.Fatalf("%v, want a response in channel %d", r, channel)
	}
	return r
}

func (w *watcher) leaseIn(channel, ping uint64) {
	w.say(&proto.CallbackRequest{Channel: channel, Ping: ping})
	if r := w.hearIn(channel); r.Pong != ping {
		w.r.t.Fatalf("ping %d is answered by %v", ping, r)
	}
}

// wantWatches waits until all leases have ended.
func (r *rig) wantWatches(want int) {
	r.sleep(2 * promiseLease)
	marked, err := r.m.machine.CachingSessions()
	if _, watches := r.m.leader.Load().promises.Len(); watches != want || len(marked) != want || err != nil {
		r.t.Errorf("%d watches and %d marked sessions, want %d; %v", watches, len(marked), want, err)
	}
}

// TestChannelsAcknowledgeApart: a change waits for the client that was promised, and no neighbour can answer for that one.
func TestChannelsAcknowledgeApart(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		w := r.watchMany()
		defer w.cancel()
		answered := r.start(opMode("/f", 0o600, false))
		told := w.hearIn(1)
		if !slices.Equal(told.Paths, []string{"/f"}) {
			t.Errorf("told %v", told)
		}
		for _, channel := range []uint64{2, 7, 1} {
			w.say(&proto.CallbackRequest{Channel: channel, Acknowledged: told.Number})
			if r.sleep(time.Millisecond); answered.IsSet() != (channel == 1) {
				t.Errorf("after channel %d has acknowledged the change is answered: %v", channel, answered.IsSet())
			}
		}
	})
}

// TestChannelsEndApart: however a watch ends, its client hears of it, the master keeps nothing of it, and its neighbour goes on.
func TestChannelsEndApart(t *testing.T) {
	for _, c := range []struct {
		what    string
		end     func(*rig, *watcher)
		channel uint64
		kind    dfs.Kind
		left    int
	}{
		{"leaves", func(_ *rig, w *watcher) { w.say(&proto.CallbackRequest{Channel: 1, Close: true}) }, 1, dfs.DeadlineExceeded, 1},
		{"leaves while it is being opened", func(r *rig, w *watcher) {
			w.say(&proto.CallbackRequest{Channel: 3, Session: r.must(opSession(9)).Session})
			w.say(&proto.CallbackRequest{Channel: 3, Close: true})
		}, 3, dfs.Canceled, 2},
		{"has no session", func(_ *rig, w *watcher) { w.say(&proto.CallbackRequest{Channel: 3, Session: 1 << 40}) }, 3, dfs.SessionExpired, 2},
		{"does not acknowledge", func(r *rig, w *watcher) {
			r.must(opMode("/f", 0o600, false))
			w.hearIn(1)
		}, 1, dfs.DeadlineExceeded, 1},
	} {
		t.Run(c.what, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				w := r.watchMany()
				c.end(r, w)
				if err := rpc.ErrorFromProto(w.hearIn(c.channel).End); !dfs.IsKind(err, c.kind) {
					t.Errorf("it ends with %v, want %v", err, c.kind)
				}
				w.say(&proto.CallbackRequest{Channel: c.channel, Ping: 2}) // too late, and no harm
				w.leaseIn(2, 2)
				r.wantWatches(c.left)
				w.say(&proto.CallbackRequest{Channel: 9, Session: r.must(opSession(10)).Session})
				w.in.Close()
				r.wantWatches(0)
			})
		})
	}
}

// TestChannelsEndWithTheLeadership: clients are sent on, all at once.
func TestChannelsEndWithTheLeadership(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		w := r.watchMany()
		r.m.leader.Load().promises.End()
		if r.sleep(time.Millisecond); !w.over.IsSet() || !dfs.IsKind(w.err, dfs.NotLeader) {
			t.Errorf("over: %v, with %v", w.over.IsSet(), w.err)
		}
	})
}

// TestAheadLeavesTheStoreAlone: a status that nobody wants yet is not worth a request there.
func TestAheadLeavesTheStoreAlone(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.files(nil, "/known")
		r.must(opMount("/m", "mem://ahead", false))
		for path, answered := range map[string]bool{"/known": true, "/m/unknown": false} {
			op := opStat(path)
			op.GetGetStatus().Statahead, op.GetGetStatus().SyncOverride = true, true
			if got := r.must(op); (got.Status != nil) != answered {
				t.Errorf("%s: %v", path, got)
			}
		}
	})
}
