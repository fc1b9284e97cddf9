package namespace

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/proto"
)

// found asks as a retry does, which knows nothing of an earlier try.
func (l *leader) found(t *testing.T, r Request) bool {
	t.Helper()
	r.HasIntent = false
	if err := l.e.FindIntent(&r); err != nil {
		t.Fatal(err)
	}
	return r.HasIntent
}

// TestIntents (INV-2): an intent is found by retries of its own mutation alone, from the moment
// that Intend returns until the mutation's entry, a refusal, or the session's end takes it away.
func TestIntents(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session, r.Sequence = l.session(t, 1), 5
	intend := func(r *Request) {
		t.Helper()
		if err := l.e.LogIntent(background, r, nil); err != nil || !r.HasIntent {
			t.Fatalf("intended %t: %v", r.HasIntent, err)
		}
	}
	intend(&r)
	other, foreign := r, r
	other.Sequence, foreign.Session = 6, l.session(t, 2)
	if !l.found(t, r) || l.found(t, other) || l.found(t, foreign) {
		t.Errorf("found by its retry %t, by another mutation %t, by another session %t",
			l.found(t, r), l.found(t, other), l.found(t, foreign))
	}
	out, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	done(t, out, err)
	if l.found(t, r) {
		t.Error("the mutation's entry left its intent")
	}

	intend(&other)
	l.e.DropIntent(background, other)
	if l.found(t, other) {
		t.Error("a refusal left the intent")
	}

	for _, sequence := range []uint64{9, 7, 8} {
		other.Sequence, other.HasIntent = sequence, false
		intend(&other)
	}
	if all, err := l.e.intents(r.Session); err != nil || !slices.Equal(all, []uint64{7, 8, 9}) {
		t.Errorf("the session's intents are %v: %v", all, err)
	}
	if err := l.e.CloseSession(background, r.Session); err != nil {
		t.Fatal(err)
	}
	if all, err := l.e.intents(r.Session); err != nil || len(all) != 0 {
		t.Errorf("the session's end left %v: %v", all, err)
	}
	other.Sequence, other.HasIntent = 10, false
	if err := l.e.LogIntent(background, &other, nil); !dfs.IsKind(err, dfs.SessionExpired) || other.HasIntent ||
		l.found(t, other) {
		t.Errorf("an intent of a session that has ended, which nobody would remove: %v", err)
	}
}

// TestIntentsOfNobody: a request that cannot be retried leaves nothing in the journal.
func TestIntentsOfNobody(t *testing.T) {
	l := newLeader(t)
	for _, r := range []Request{asRoot, {Session: l.session(t, 1)}, {Sequence: 3}} {
		if err := l.e.LogIntent(background, &r, nil); err != nil || r.HasIntent || l.found(t, r) {
			t.Errorf("session %d, sequence %d: intended %t, %v", r.Session, r.Sequence, r.HasIntent, err)
		}
		l.e.DropIntent(background, r)
	}
}

// TestIntentSurvivesItsLeader (INV-1): the next leader finds what the one before was about to do,
// and answers the retry as if it had done it itself: with the directory that is there, as the
// mutation wanted it.
func TestIntentSurvivesItsLeader(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session, r.Sequence = l.session(t, 1), 1
	if err := l.e.LogIntent(background, &r, nil); err != nil {
		t.Fatal(err)
	}
	l.e.Close()
	next, err := NewEvaluator(l.h, l.tee.StateMachine, memjournal.Open(l.h, l.tee), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(next.Close)
	l.e = next
	r.HasIntent = false
	if err := l.e.FindIntent(&r); err != nil || !r.HasIntent {
		t.Fatalf("found %t: %v", r.HasIntent, err)
	}
	made := l.mkdir(t, "/d") // it came in from the store meanwhile
	r.Identity = dfs.Identity{User: "ann", Groups: []string{"staff"}}
	out, err := l.e.AdoptDirectory(background, r, "/d", &proto.MakeDirectory{Mode: 0o2750})
	if n := done(t, out, err); n.ID != made.ID || n.Mode != 0o2750 || n.Owner != "ann" {
		t.Errorf("adopted is %+v", n)
	}
	again, err := l.e.AdoptDirectory(background, r, "/d", &proto.MakeDirectory{Mode: 0o700})
	if err != nil || !again.Proposal.Replayed || l.peek(t, "/d").Mode != 0o2750 {
		t.Errorf("asked once more: %+v, %v, mode %o", again.Proposal, err, l.peek(t, "/d").Mode)
	}
	if l.found(t, r) {
		t.Error("the intent is left")
	}
}

// TestAcknowledge: of what an earlier try has done only the answer is new, and a removal has
// nothing to show.
func TestAcknowledge(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 1)
	file := l.begin(t, r, "/f", dfs.WriteMustCache)
	for i, c := range []struct {
		path dfs.Path
		want dfs.InodeID
	}{{"/f", file.ID}, {"/removed", 0}} {
		r.Sequence = uint64(i + 1)
		out, err := l.e.Acknowledge(background, r, c.path)
		if n := done(t, out, err); (n == nil) != (c.want == 0) || n != nil && n.ID != c.want {
			t.Errorf("%s: %+v", c.path, n)
		}
		if again, err := l.e.Acknowledge(background, r, c.path); err != nil || !again.Proposal.Replayed {
			t.Errorf("%s, once more: %v", c.path, err)
		}
	}
}
