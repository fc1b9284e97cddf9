package namespace

import (
	"fmt"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestPositionsFollowTheJournal: they grow in the order of evaluation, within an entry and from one
// to the next.
func TestPositionsFollowTheJournal(t *testing.T) {
	l := newLeader(t)
	r, last := asRoot, uint64(0)
	r.More = 1
	for entry := range 3 {
		var together []Outcome
		for i := range 4 {
			out, err := l.e.MakeDirectory(background, r, dfs.Path(fmt.Sprintf("/d%d-%d", entry, i)),
				&proto.MakeDirectory{}, false)
			if err != nil {
				t.Fatal(err)
			}
			together = append(together, out)
		}
		for i, out := range together {
			done(t, out, nil)
			at := out.Proposal.Position()
			if at <= last || at>>offsetBits != l.tee.AppliedIndex() {
				t.Errorf("change %d of entry %d is at %#x, after %#x", i, l.tee.AppliedIndex(), at, last)
			}
			last = at
		}
	}
}

// TestReplayHasNoPosition: a request that comes again, before its entry is written or after, does
// not claim a place of its own.
func TestReplayHasNoPosition(t *testing.T) {
	l := newLeader(t)
	r := asRoot
	r.Session, r.Sequence, r.More = l.session(t, 5), 1, 1
	first, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	for _, when := range []string{"before", "after"} {
		again, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
		if done(t, again, err); again.Proposal.Position() != 0 {
			t.Errorf("%s: it is at %#x", when, again.Proposal.Position())
		}
	}
	if done(t, first, err); first.Proposal.Position() == 0 {
		t.Error("the first has no position")
	}
}
