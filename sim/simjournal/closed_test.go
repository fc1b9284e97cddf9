package simjournal

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// TestAfterClose checks that a closed member rejects all calls and leaves its store unchanged.
func TestAfterClose(t *testing.T) {
	for _, size := range []int{1, 3} {
		f := newTestCluster(t, 1, size)
		f.run(5 * time.Second)

		i := f.leader()
		m := f.live[i]
		f.runOn(i, func() {
			if err := m.Close(); err != nil {
				t.Error(err)
			}

			term, last := m.s.term, m.s.last()
			_, snapshot := m.Snapshot(background)
			_, members := m.Members(background)
			_, proposed := m.Propose(background, []byte("late")).Wait(background)
			for what, err := range map[string]error{
				"add":    m.Add(background, journal.Member{ID: "late", Address: "late:1"}),
				"remove": m.Remove(background, m.id), "transfer": m.Transfer(background, ""),
				"barrier": m.Barrier(background),
				"verify":  m.VerifyLeader(background), "snapshot": snapshot, "members": members, "propose": proposed,
			} {
				if !dfs.IsKind(err, dfs.Unavailable) && !dfs.IsKind(err, dfs.NotLeader) {
					t.Errorf("%d members: %s after Close: %v", size, what, err)
				}
			}

			if err := m.Close(); err != nil {
				t.Errorf("closed twice: %v", err)
			}
			if m.s.term != term || m.s.last() != last {
				t.Errorf("%d members: the log ended at %d of term %d, and now at %d of term %d",
					size, last, term, m.s.last(), m.s.term)
			}
		})
	}
}
