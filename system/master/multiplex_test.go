package master

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// openMany opens a multiplexed stream whose channels 1 and 2 hold leases on /f and /g.
func (r *rig) openMany() *cachingClient {
	r.createFiles([]string{"/d"}, "/f", "/d/g")
	w := &cachingClient{
		r: r, in: host.NewQueue[*proto.CallbackRequest](r.h, 9), out: host.NewQueue[*proto.CallbackResponse](r.h, 9),
		ended: r.h.NewEvent(),
	}
	w.ctx, w.cancel = r.h.WithCancel(context.Background())
	r.h.Go("callbacks", func() {
		w.err = rpc.FromStatus((&callbacksServer{m: r.m}).OpenMany(w))
		w.cancel()
		w.ended.Set()
	})

	for i, path := range []string{"/f", "/d/g"} {
		channel := uint64(i + 1)
		w.session = r.must(opSession(channel + 100)).Session
		w.send(&proto.CallbackRequest{Channel: channel, Session: w.session})
		w.id = w.receiveIn(channel).StreamId
		w.renewIn(channel, 1)
		w.mustLease(path)
	}
	return w
}

func (w *cachingClient) receiveIn(channel uint64) *proto.CallbackResponse {
	r := w.receive()
	if r.Channel != channel {
		w.r.t.Fatalf("%v, want a response in channel %d", r, channel)
	}
	return r
}

func (w *cachingClient) renewIn(channel, ping uint64) {
	w.send(&proto.CallbackRequest{Channel: channel, Ping: ping})
	if r := w.receiveIn(channel); r.Pong != ping {
		w.r.t.Fatalf("ping %d is answered by %v", ping, r)
	}
}

// wantStreams waits until all leases have expired, and then checks the number of callback streams
// and of sessions recorded as caching.
func (r *rig) wantStreams(want int) {
	r.sleep(2 * coherence.StreamLease)
	marked, err := r.m.state.CachingSessions()
	if _, streams := r.m.leader.Load().leases.Len(); streams != want || len(marked) != want || err != nil {
		r.t.Errorf("%d streams and %d marked sessions, want %d; %v", streams, len(marked), want, err)
	}
}

// TestChannelsAcknowledgeSeparately checks that one channel cannot acknowledge another's
// invalidation.
func TestChannelsAcknowledgeSeparately(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		w := r.openMany()
		defer w.cancel()

		answered := r.start(opMode("/f", 0o600, false))
		invalidation := w.receiveIn(1)
		if !slices.Equal(invalidation.Paths, []string{"/f"}) {
			t.Errorf("received %v", invalidation)
		}

		for _, channel := range []uint64{2, 7, 1} {
			w.send(&proto.CallbackRequest{Channel: channel, Acknowledged: invalidation.Number})
			r.sleep(time.Millisecond)
			if answered.IsSet() != (channel == 1) {
				t.Errorf("after an acknowledgement on channel %d, the change finished: %v", channel, answered.IsSet())
			}
		}
	})
}

// TestChannelsEndSeparately checks each way in which one channel of a multiplexed callback stream
// can end. The client must be notified, the channel's state released, and the other channels
// unaffected.
func TestChannelsEndSeparately(t *testing.T) {
	for _, c := range []struct {
		what    string
		end     func(*rig, *cachingClient)
		channel uint64
		kind    dfs.Kind
		left    int
	}{
		{"closes", func(_ *rig, w *cachingClient) {
			w.send(&proto.CallbackRequest{Channel: 1, Close: true})
		}, 1, dfs.DeadlineExceeded, 1},
		{"closes while it is being opened", func(r *rig, w *cachingClient) {
			w.send(&proto.CallbackRequest{Channel: 3, Session: r.must(opSession(9)).Session})
			w.send(&proto.CallbackRequest{Channel: 3, Close: true})
		}, 3, dfs.Canceled, 2},
		{"has no session", func(_ *rig, w *cachingClient) {
			w.send(&proto.CallbackRequest{Channel: 3, Session: 1 << 40})
		}, 3, dfs.SessionExpired, 2},
		{"does not acknowledge", func(r *rig, w *cachingClient) {
			r.must(opMode("/f", 0o600, false))
			w.receiveIn(1)
		}, 1, dfs.DeadlineExceeded, 1},
	} {
		t.Run(c.what, func(t *testing.T) {
			onVirtualTime(t, func(r *rig) {
				w := r.openMany()
				c.end(r, w)
				if err := rpc.ErrorFromProto(w.receiveIn(c.channel).End); !dfs.IsKind(err, c.kind) {
					t.Errorf("it ends with %v, want %v", err, c.kind)
				}

				w.send(&proto.CallbackRequest{Channel: c.channel, Ping: 2}) // A late ping is ignored.
				w.renewIn(2, 2)
				r.wantStreams(c.left)
				w.send(&proto.CallbackRequest{Channel: 9, Session: r.must(opSession(10)).Session})
				w.in.Close()
				r.wantStreams(0)
			})
		})
	}
}

// TestChannelsEndWithTheEpoch checks that the multiplexed stream ends with NotLeader.
func TestChannelsEndWithTheEpoch(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		w := r.openMany()
		r.m.leader.Load().leases.End()
		r.sleep(time.Millisecond)
		if !w.ended.IsSet() || !dfs.IsKind(w.err, dfs.NotLeader) {
			t.Errorf("stream ended: %v, with %v", w.ended.IsSet(), w.err)
		}
	})
}
