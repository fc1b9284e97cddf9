package namespace

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// hasIntent reports whether a retry of r finds an intent.
func (l *leader) hasIntent(t *testing.T, r Request) bool {
	t.Helper()
	r.HasIntent = false
	if err := l.e.FindIntent(&r); err != nil {
		t.Fatal(err)
	}
	return r.HasIntent
}

// TestIntents checks that only retries of the same mutation find its intent record. The record must
// exist from LogIntent until the mutation is logged, DropIntent is called, or the session ends.
func TestIntents(t *testing.T) { testenv.Virtual(t, testIntents) }

func testIntents(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 1)
	r.Sequence = 5

	intend := func(r *Request) {
		t.Helper()
		if err := l.e.LogIntent(background, r, nil); err != nil || !r.HasIntent {
			t.Fatalf("intended %t: %v", r.HasIntent, err)
		}
	}

	intend(&r)
	other, foreign := r, r
	other.Sequence = 6
	foreign.Session = l.session(t, 2)
	if !l.hasIntent(t, r) || l.hasIntent(t, other) || l.hasIntent(t, foreign) {
		t.Errorf("found by its retry %t, by another mutation %t, by another session %t",
			l.hasIntent(t, r), l.hasIntent(t, other), l.hasIntent(t, foreign))
	}

	out, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	done(t, out, err)
	if l.hasIntent(t, r) {
		t.Error("the intent remains after the mutation's entry")
	}

	intend(&other)
	l.e.DropIntent(background, other)
	if l.hasIntent(t, other) {
		t.Error("the intent remains after DropIntent")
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
		t.Errorf("intents %v remain after CloseSession: %v", all, err)
	}

	other.Sequence, other.HasIntent = 10, false
	if err := l.e.LogIntent(background, &other, nil); !dfs.IsKind(err, dfs.SessionExpired) || other.HasIntent ||
		l.hasIntent(t, other) {
		t.Errorf("LogIntent in a closed session: %v, want SessionExpired and no intent", err)
	}
}

// TestNoIntentWithoutSession checks that no intent is logged for a request that cannot be retried.
func TestNoIntentWithoutSession(t *testing.T) { testenv.Virtual(t, testNoIntentWithoutSession) }

func testNoIntentWithoutSession(t *testing.T) {
	l := newLeader(t)
	for _, r := range []Request{asRoot, {Session: l.session(t, 1)}, {Sequence: 3}} {
		if err := l.e.LogIntent(background, &r, nil); err != nil || r.HasIntent || l.hasIntent(t, r) {
			t.Errorf("session %d, sequence %d: HasIntent = %t, %v", r.Session, r.Sequence, r.HasIntent, err)
		}
		l.e.DropIntent(background, r)
	}
}

// TestIntentSurvivesFailover checks that the next leader finds the intent record of an interrupted
// mkdir, and that the retry gives the existing directory the requested attributes.
func TestIntentSurvivesFailover(t *testing.T) { testenv.Virtual(t, testIntentSurvivesFailover) }

func testIntentSurvivesFailover(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 1)
	r.Sequence = 1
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

	made := l.mkdir(t, "/d") // Create the directory as if a sync had found it in the meantime.
	r.Identity = dfs.Identity{User: "ann", Groups: []string{"staff"}}
	if _, err := l.e.AdoptDirectory(background, r, "/d", &proto.MakeDirectory{}); err == nil {
		t.Error("a user has adopted a directory that she could not have made")
	}

	r.Superuser = "ann"
	out, err := l.e.AdoptDirectory(background, r, "/d", &proto.MakeDirectory{Mode: 0o2750})
	if n := done(t, out, err); n.ID != made.ID || n.Mode != 0o2750 || n.Owner != "ann" {
		t.Errorf("adopted is %+v", n)
	}

	again, err := l.e.AdoptDirectory(background, r, "/d", &proto.MakeDirectory{Mode: 0o700})
	if err != nil || !again.Proposal.Replayed || l.peek(t, "/d").Mode != 0o2750 {
		t.Errorf("second retry: %+v, %v, mode %o", again.Proposal, err, l.peek(t, "/d").Mode)
	}

	if l.hasIntent(t, r) {
		t.Error("the intent remains")
	}
}

// TestAcknowledge checks that Acknowledge records a result for a change that an earlier attempt
// made. The result of a removal has no inode.
func TestAcknowledge(t *testing.T) { testenv.Virtual(t, testAcknowledge) }

func testAcknowledge(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 1)
	file := l.create(t, r, "/f", dfs.WriteMustCache)
	for i, c := range []struct {
		path dfs.Path
		want dfs.InodeID
	}{{"/f", file.ID}, {"/removed", 0}} {
		r.Sequence = uint64(i + 1)
		out, err := l.e.Acknowledge(background, r, c.path)
		if n := done(t, out, err); (n == nil) != (c.want == 0) || (n != nil && n.ID != c.want) {
			t.Errorf("%s: %+v", c.path, n)
		}
		if again, err := l.e.Acknowledge(background, r, c.path); err != nil || !again.Proposal.Replayed {
			t.Errorf("%s, retried: %v", c.path, err)
		}
	}
}

// TestIntentOfAnotherOperation checks that a client cannot pass a new operation off as a retry.
func TestIntentOfAnotherOperation(t *testing.T) { testenv.Virtual(t, testIntentOfAnotherOperation) }

func testIntentOfAnotherOperation(t *testing.T) {
	mkdir := func(path string) *proto.Operation {
		return &proto.Operation{Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{Path: path}}}
	}

	l := newLeader(t)
	r := asRoot
	r.Session = l.session(t, 1)
	r.Sequence = 1
	r.Operation = mkdir("/mine")
	if err := l.e.LogIntent(background, &r, nil); err != nil {
		t.Fatal(err)
	}
	if err := l.e.FindIntent(&r); err != nil {
		t.Fatal(err)
	}

	r.Operation = mkdir("/yours")
	if err := l.e.FindIntent(&r); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("got %v, want InvalidArgument", err)
	}
}
