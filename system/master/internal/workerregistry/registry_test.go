package workerregistry

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

var start = time.Unix(1000, 0)

func beat(worker string, lease uint64) *proto.HeartbeatRequest {
	return &proto.HeartbeatRequest{Worker: worker, Lease: lease}
}

func TestWorkerLifecycle(t *testing.T) {
	r := New(nil, 10*time.Second)
	if _, ok := r.Heartbeat(beat("w", 1), start); ok {
		t.Error("the heartbeat of an unknown worker was accepted")
	}

	lease := r.Begin(&proto.WorkerInfo{Id: "w", Address: "a:1"}, nil, start)
	if r.AllReported() {
		t.Error("AllReported during a registration")
	}
	if !r.Complete("w", lease, start) || !r.AllReported() || !r.Live("w") {
		t.Error("not AllReported after the registration")
	}
	if lost := r.Expire(start.Add(9 * time.Second)); len(lost) != 0 {
		t.Errorf("lost too early: %v", lost)
	}
	if _, ok := r.Heartbeat(beat("w", lease), start.Add(9*time.Second)); !ok {
		t.Error("heartbeat refused")
	}
	if lost := r.Expire(start.Add(18 * time.Second)); len(lost) != 0 {
		t.Errorf("lost despite a heartbeat: %v", lost)
	}
	if lost := r.Expire(start.Add(20 * time.Second)); len(lost) != 1 || lost[0] != "w" || r.Live("w") {
		t.Errorf("silent for 11 s and not lost: %v", lost)
	}
	if _, ok := r.Heartbeat(beat("w", lease), start.Add(21*time.Second)); ok {
		t.Error("the heartbeat of a lost worker was accepted")
	}
	if w := r.List(); len(w) != 1 || w[0].Live || w[0].Address != "a:1" {
		t.Errorf("list %v", w)
	}
}

func TestSecondRegistrationEndsTheFirst(t *testing.T) {
	r := New(nil, time.Minute)
	first := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	second := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	if r.Complete("w", first, start) || r.Touch("w", first, start) {
		t.Error("the first lease still counts")
	}
	if !r.Touch("w", second, start) || !r.Complete("w", second, start) {
		t.Error("the second lease does not count")
	}
}

func commandsOf(response *proto.HeartbeatResponse, _ bool) []*proto.WorkerCommand {
	return response.GetCommands()
}

func TestCommandsAreBoundedAndInOrder(t *testing.T) {
	r := New(nil, time.Minute)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	r.Complete("w", lease, start)

	for i := range commandsPerHeartbeat.Default + 5 {
		r.Enqueue("w", &proto.WorkerCommand{Inode: uint64(i)})
	}

	r.Enqueue("unknown", &proto.WorkerCommand{})
	first, _ := r.Heartbeat(beat("w", lease), start)
	again, _ := r.Heartbeat(beat("w", lease), start) // The first response was lost.
	heard := beat("w", lease)
	heard.AckedSequence = again.Sequence
	got := again.Commands
	rest := commandsOf(r.Heartbeat(heard, start))
	if len(first.Commands) != commandsPerHeartbeat.Default || len(got) != commandsPerHeartbeat.Default ||
		len(rest) != 5 || got[1].Inode != 1 || int(rest[0].Inode) != commandsPerHeartbeat.Default {
		t.Fatalf("%d, %d again, then %d commands", len(first.Commands), len(got), len(rest))
	}

	for range maxCommands + 1 {
		r.Enqueue("w", &proto.WorkerCommand{})
	}

	if _, ok := r.Heartbeat(beat("w", lease), start); ok {
		t.Error("a heartbeat was accepted after the queue overflowed")
	}

	lease = r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	if c, ok := r.Heartbeat(beat("w", lease), start); !ok || len(c.Commands) != 0 {
		t.Errorf("after registering again: %d commands, %v", len(c.Commands), ok)
	}
}

func TestCommandsSurviveReRegistration(t *testing.T) {
	r := New(nil, time.Minute)
	r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	r.Enqueue("w", &proto.WorkerCommand{Inode: 5})
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	if c := commandsOf(r.Heartbeat(beat("w", lease), start)); len(c) != 1 || c[0].Inode != 5 {
		t.Errorf("commands %v", c)
	}

	r.Reset()
	if len(r.List()) != 0 || r.Live(dfs.WorkerID("w")) {
		t.Error("something is left after Reset")
	}
}

func TestHeartbeatUpdatesTiers(t *testing.T) {
	r := New(nil, time.Minute)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	req := beat("w", lease)
	req.Tiers = []*proto.TierInfo{{Name: "MEM", UsedBytes: 7}}
	r.Heartbeat(req, start)
	if w := r.List()[0]; len(w.Tiers) != 1 || w.Tiers[0].UsedBytes != 7 || w.LastHeartbeat != start.UnixNano() {
		t.Errorf("worker %v", w)
	}
}

// TestAbortedRegistration checks that Abort ends an incomplete registration but not a complete or
// newer one.
func TestAbortedRegistration(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	r := New(nil, time.Minute)
	info := &proto.WorkerInfo{Id: "w", Address: "w:1"}
	beat := func(lease uint64) bool {
		_, ok := r.Heartbeat(&proto.HeartbeatRequest{Worker: "w", Lease: lease}, now)
		return ok
	}
	first := r.Begin(info, nil, now)
	r.Abort("w", first, now)
	if beat(first) || beat(0) {
		t.Error("an aborted registration still has a lease")
	}
	if r.AllReported() {
		t.Error("AllReported after an aborted registration")
	}

	second := r.Begin(info, nil, now)
	r.Abort("w", first, now)
	if !r.Complete("w", second, now) || !beat(second) {
		t.Error("an old stream's end broke the new registration")
	}

	r.Abort("w", second, now)
	if !beat(second) {
		t.Error("Abort ended a complete registration")
	}
	r.Abort("unknown", 1, now)
}

// TestLostWorkersAreForgotten checks that a lost worker is removed from the list after a day.
func TestLostWorkersAreForgotten(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	r := New(nil, time.Minute)
	r.Touch("w", r.Begin(&proto.WorkerInfo{Id: "w", Address: "w:1"}, nil, now), now)

	for _, c := range []struct {
		after time.Duration
		known int
	}{{time.Second, 1}, {2 * time.Minute, 1}, {23 * time.Hour, 1}, {25 * time.Hour, 0}} {
		r.Expire(now.Add(c.after))
		if n := len(r.List()); n != c.known {
			t.Errorf("after %v: %d workers are listed, want %d", c.after, n, c.known)
		}
	}
}

// TestLostWhileRegistering checks that a worker that is lost during its registration cannot
// continue it, but can start a new one.
func TestLostWhileRegistering(t *testing.T) {
	r := New(nil, 10*time.Second)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	if !r.Touch("w", lease, start.Add(9*time.Second)) {
		t.Error("a live registration was ended")
	}

	if lost := r.Expire(start.Add(18 * time.Second)); len(lost) != 0 {
		t.Errorf("lost between two batches: %v", lost)
	}
	if lost := r.Expire(start.Add(20 * time.Second)); len(lost) != 1 {
		t.Errorf("lost %v", lost)
	}
	if r.Touch("w", lease, start.Add(21*time.Second)) || r.Complete("w", lease, start.Add(21*time.Second)) {
		t.Error("the registration of a lost worker goes on")
	}

	again := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start.Add(22*time.Second))
	if !r.Live("w") || !r.Complete("w", again, start.Add(22*time.Second)) || !r.AllReported() {
		t.Error("the worker cannot register again")
	}

	if r.Touch("never", 1, start) || r.Complete("never", 1, start) || r.Live("never") {
		t.Error("an unknown worker has a lease")
	}

	r.Abort("never", 1, start)
	r.Enqueue("never", &proto.WorkerCommand{})
}

// TestQueuedRegistration checks that a worker does not expire while its registration is queued, and
// that its timeout starts when the stream ends.
func TestQueuedRegistration(t *testing.T) {
	r := New(nil, 10*time.Second)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, start)
	later := start.Add(time.Hour)
	if lost := r.Expire(later); len(lost) != 0 || !r.Live("w") || r.AllReported() {
		t.Errorf("queued: lost %v, live %v, all reported %v", lost, r.Live("w"), r.AllReported())
	}

	r.Abort("w", lease, later)
	if lost := r.Expire(later.Add(10 * time.Second)); len(lost) != 0 {
		t.Errorf("lost 10 s after its stream ended: %v", lost)
	}
	if lost := r.Expire(later.Add(11 * time.Second)); len(lost) != 1 {
		t.Errorf("silent for 11 s since its stream ended, and lost are %v", lost)
	}
}

// TestRegistryAgainstModel compares the registry with a model under random operations.
func TestRegistryAgainstModel(t *testing.T) {
	type life struct {
		lease    uint64
		seen     time.Time
		live     bool
		waiting  bool
		complete bool
		queued   int
		sent     int // commands in the last response
		sequence uint64
	}

	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 2))
		r := New(nil, 10*time.Second)
		model := map[string]*life{}
		now := start
		for step := range 2000 {
			id := []string{"a", "b", "c"}[rng.IntN(3)]
			w := dfs.WorkerID(id)
			state := model[id]
			lease := uint64(rng.IntN(3)) // This random lease is usually invalid.
			if state != nil && rng.IntN(4) > 0 {
				lease = state.lease
			}

			valid := state != nil && state.live && lease == state.lease && lease != 0
			var got, want any
			op := rng.IntN(8)
			switch op {
			case 0:
				queued := 0
				if state != nil {
					queued = state.queued
				}
				lease := r.Begin(&proto.WorkerInfo{Id: id}, nil, now)
				got, want = lease > 0, true
				model[id] = &life{lease: lease, seen: now, live: true, waiting: true, queued: queued}
			case 1:
				got = r.Complete(w, lease, now)
				want = valid
				if valid {
					state.complete = true
					state.seen = now
					state.waiting = false
				}
			case 2:
				got = r.Touch(w, lease, now)
				want = valid
				if valid {
					state.seen, state.waiting = now, false
				}
			case 3:
				req := beat(id, lease)
				if state != nil && rng.IntN(2) == 0 {
					req.AckedSequence = state.sequence
				}

				response, ok := r.Heartbeat(req, now)
				got = fmt.Sprint(ok, len(response.GetCommands()))
				want = "false 0"
				if valid {
					if req.AckedSequence == state.sequence {
						state.queued, state.sent = state.queued-state.sent, 0
					}
					want = fmt.Sprint(true, state.queued)
					state.seen = now
					state.sent = state.queued
					state.sequence = response.GetSequence()
					state.waiting = false
				}
			case 4:
				r.Abort(w, lease, now)
				if state != nil && lease == state.lease && !state.complete {
					state.lease = 0
					if state.waiting {
						state.seen, state.waiting = now, false
					}
				}
			case 5:
				r.Enqueue(w, &proto.WorkerCommand{})
				if state != nil && state.live {
					state.queued++
				}
			case 6:
				now = now.Add(time.Duration(rng.IntN(8)) * time.Second)
			case 7:
				lost := []dfs.WorkerID{}
				for _, id := range []string{"a", "b", "c"} {
					if l := model[id]; l != nil && l.live && !l.waiting && now.Sub(l.seen) > 10*time.Second {
						l.live = false
						l.complete = false
						l.queued = 0
						l.sent = 0
						lost = append(lost, dfs.WorkerID(id))
					}
				}
				got, want = fmt.Sprint(r.Expire(now)), fmt.Sprint(lost)
			}

			if got != want {
				t.Fatalf("seed %d, step %d: operation %d on %s with lease %d: %v, want %v",
					seed, step, op, id, lease, got, want)
			}

			settled := len(model) > 0
			for id, l := range model {
				settled = settled && (!l.live || l.complete)
				if r.Live(dfs.WorkerID(id)) != l.live {
					t.Fatalf("seed %d, step %d: %s is live: %v", seed, step, id, !l.live)
				}
			}

			if r.AllReported() != settled {
				t.Fatalf("seed %d, step %d: AllReported is %v", seed, step, !settled)
			}
		}
	}
}
