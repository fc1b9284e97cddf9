package raftjournal

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestLeaderChecks checks that only acknowledgements from voters, in the same term, for requests
// sent after the check began, confirm leadership.
func TestLeaderChecks(t *testing.T) {
	type ack struct {
		id   raft.ServerID
		term uint64
		late bool // sent after the check began
	}

	for name, c := range map[string]struct {
		acks      []ack
		enough    int
		confirmed bool
	}{
		"no acknowledgements":       {nil, 1, false},
		"one of two":                {[]ack{{"b", 3, true}}, 1, true},
		"sent before the check":     {[]ack{{"b", 3, false}, {"c", 3, false}}, 1, false},
		"of another term":           {[]ack{{"b", 2, true}, {"c", 4, true}}, 1, false},
		"one early, one late":       {[]ack{{"b", 3, false}, {"c", 3, true}}, 1, true},
		"one is not enough of five": {[]ack{{"b", 3, true}, {"c", 3, false}}, 2, false},
		"nonvoter":                  {[]ack{{"x", 3, true}}, 1, false},
		"reordered responses":       {[]ack{{"b", 3, true}, {"b", 3, false}}, 1, true},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			p := newLeaderChecks(host.NewReal())
			early := p.current()
			begun := p.begin()
			late := p.current()
			for _, a := range c.acks {
				sent := early
				if a.late {
					sent = late
				}
				p.acknowledged(a.id, a.term, sent)
			}

			ctx, cancel := context.WithCancel(context.Background())
			cancel() // A canceled context makes wait non-blocking.
			err := p.wait(ctx, []raft.ServerID{"b", "c"}, c.enough, 3, begun)
			if confirmed := err == nil; confirmed != c.confirmed {
				t.Errorf("confirmed %v, want %v", confirmed, c.confirmed)
			}
		})
	}
}

// TestLeaderCheckWaits checks that the acknowledgement that completes a majority wakes a waiting
// check.
func TestLeaderCheckWaits(t *testing.T) { testenv.Virtual(t, testLeaderCheckWaits) }

func testLeaderCheckWaits(t *testing.T) {
	p := newLeaderChecks(host.NewReal())
	begun := p.begin()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	confirmed := make(chan error, 1)
	go func() { confirmed <- p.wait(ctx, []raft.ServerID{"b", "c", "d", "e"}, 2, 1, begun) }()
	p.acknowledged("b", 1, p.current())
	p.acknowledged("c", 1, p.current())
	if err := <-confirmed; err != nil {
		t.Fatal(err)
	}
}
