package simjournal

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// TestStoreModel compares a store with a plain list of entries under random appends, syncs,
// snapshots, trims, truncations and crashes.
func TestStoreModel(t *testing.T) {
	initial := []journal.Member{{ID: "initial"}}
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 3))
		s := &store{}
		all := []entry{{members: initial}} // indexed by log index; element 0 is a sentinel
		changeAt := func(index uint64) []journal.Member {
			for ; all[index].members == nil; index-- {
			}
			return all[index].members
		}

		for step := range 600 {
			last, taken := uint64(len(all)-1), uint64(0)
			if s.snap != nil {
				taken = s.snap.index
			}

			switch k := rng.IntN(12); {
			case k < 6:
				e := entry{index: last + 1, term: all[last].term + uint64(rng.IntN(6)/5), data: []byte("x")}
				if rng.IntN(5) == 0 {
					e.data = nil
					e.members = []journal.Member{{ID: fmt.Sprint(seed, step)}}
				}
				all, s.log = append(all, e), append(s.log, e)
			case k < 8:
				s.synced = last
			case k == 8 && last > taken: // a new leader overwrites uncommitted entries
				from := taken + 1 + rng.Uint64N(last-taken)
				all = all[:from]
				s.truncate(from)
			case k == 9:
				s.crash()
				all = all[:s.synced+1]
			case k == 10 && s.synced > taken: // snapshots cover only synced entries
				index := taken + 1 + rng.Uint64N(s.synced-taken)
				s.snap = &snapshot{index: index, term: all[index].term, members: changeAt(index)}
			case k == 11 && taken > 0:
				s.trim(rng.Uint64N(taken + 1))
			}

			last = uint64(len(all) - 1)
			if s.last() != last || s.synced > last || (s.first() != 0 && s.first() != s.trimmed+1) {
				t.Fatalf("seed %d, step %d: %d to %d, synced %d; want the end at %d",
					seed, step, s.first(), s.last(), s.synced, last)
			}

			if got, want := s.members(initial), changeAt(last); got[0].ID != want[0].ID {
				t.Fatalf("seed %d, step %d: the members are %v, want %v", seed, step, got, want)
			}

			for index := range last + 3 {
				e := s.at(index)
				there := index > s.trimmed && index <= last
				if (e != nil) != there || (there && (e.index != index || e.term != all[index].term)) {
					t.Fatalf("seed %d, step %d: entry %d of %d is %+v", seed, step, index, last, e)
				}
				term, known := s.termAt(index)
				if (there && !known) || (known && (index > last || term != all[index].term)) {
					t.Fatalf("seed %d, step %d: the term at %d is %d, known %t", seed, step, index, term, known)
				}
			}
		}
	}
}

// TestLogMatchingModel checks that entries that a follower has acknowledged always match the
// leader's, even if requests are delayed, duplicated and reordered (section 5.3).
func TestLogMatchingModel(t *testing.T) {
	sharedAll := 0
	for seed := range uint64(25) {
		rng := rand.New(rand.NewPCG(seed, 5))
		// log appends a random suffix to shared. One caller gets even terms and the other odd
		// terms, so that the two suffixes always conflict.
		log := func(shared []entry, parity uint64) []entry {
			out := slices.Clone(shared)
			term := uint64(2 + parity)
			for range 1 + rng.IntN(12) {
				term += 2 * uint64(rng.IntN(4)/3)
				out = append(out, entry{index: uint64(len(out) + 1), term: term, data: []byte("x")})
			}
			return out
		}

		shared := terms(make([]uint64, rng.IntN(4))...)
		theirs, mine := log(shared, 0), log(shared, 1)
		f, m := single(t, mine, 50)
		agreed := uint64(len(shared))
		f.runOn(0, func() {
			for range 60 {
				prev := rng.IntN(len(theirs) + 1)
				entries := theirs[prev : prev+rng.IntN(len(theirs)-prev+1)]
				prevTerm := uint64(0)
				if prev > 0 {
					prevTerm = theirs[prev-1].term
				}

				ok, match, _ := m.appendEntries(50, "m2", uint64(prev), prevTerm, entries,
					rng.Uint64N(uint64(len(theirs)+1)))
				if (ok && match != uint64(prev+len(entries))) || (!ok && match >= uint64(prev)) {
					t.Errorf("seed %d: %d entries after %d got the response %t, %d",
						seed, len(entries), prev, ok, match)
				}
				if ok {
					agreed = max(agreed, match)
				}

				if m.s.last() < agreed || m.s.synced < agreed || m.commit > agreed {
					t.Errorf("seed %d: %d were acknowledged; the log ends at %d, is synced to %d and committed to %d",
						seed, agreed, m.s.last(), m.s.synced, m.commit)
					return
				}

				for i := range agreed {
					if m.s.log[i].term != theirs[i].term {
						t.Errorf("seed %d: entry %d of %d acknowledged ones has term %d, want %d",
							seed, i+1, agreed, m.s.log[i].term, theirs[i].term)
						return
					}
				}
			}
		})

		if agreed == uint64(len(theirs)) {
			sharedAll++
		}
	}

	if sharedAll < 10 {
		t.Errorf("only %d of 25 followers caught up, too few for a meaningful test", sharedAll)
	}
}

// TestMajorities checks that, for any cluster size, the leader commits the highest index that a
// majority has and ignores non-members (section 5.4.2).
func TestMajorities(t *testing.T) {
	f, m := single(t, terms(3, 3, 3, 3, 3, 3, 3, 3, 3), 3)
	rng := rand.New(rand.NewPCG(1, 8))
	f.runOn(0, func() {
		defer func() { m.role = follower }()
		for range 500 {
			members := []journal.Member{{ID: "m1"}}
			m.role = leader
			m.commit = 0
			m.peers = map[string]*progress{"former": {match: 9}, "stranger": {match: 9}}
			m.s.synced = rng.Uint64N(10)
			have := []uint64{m.s.synced}
			for i := range rng.IntN(7) {
				id := fmt.Sprint("p", i)
				members, have = append(members, journal.Member{ID: id}), append(have, 0)
				if rng.IntN(5) > 0 {
					// The remaining members simulate newly added peers, which have no progress
					// entry yet.
					have[i+1] = rng.Uint64N(10)
					m.peers[id] = &progress{match: have[i+1]}
				}
			}

			rng.Shuffle(len(members), func(a, b int) { members[a], members[b] = members[b], members[a] })
			m.q.initial = members
			m.advanceCommit()

			want := uint64(0)
			for index := range uint64(10) {
				n := 0
				for _, h := range have {
					if h >= index {
						n++
					}
				}
				if 2*n > len(have) {
					want = index
				}
			}

			if m.commit != want {
				t.Errorf("members have %v: committed is %d, want %d", have, m.commit, want)
			}

			votes := map[string]bool{"former": true, "stranger": true}
			for i, x := range members {
				if got := m.majority(func(id string) bool { return votes[id] }); got != (2*i > len(members)) {
					t.Errorf("%d votes of %d are a majority: %t", i, len(members), got)
				}
				votes[x.ID] = true
			}
		}
		m.commit = 0
	})
}

// TestCommitIndexSkipsInternalEntries checks that CommitIndex returns only indexes that reach the
// state machine.
func TestCommitIndexSkipsInternalEntries(t *testing.T) {
	log := terms(1, 1, 1, 1, 1, 1)
	log[0].data, log[3].data, log[4].data = nil, nil, nil // elections and barriers
	f, m := single(t, log, 1)
	f.runOn(0, func() {
		for commit, want := range map[uint64]uint64{0: 0, 1: 0, 2: 2, 3: 3, 4: 3, 5: 3, 6: 6} {
			m.commit = commit
			if got := m.CommitIndex(); got != want {
				t.Errorf("commit %d: CommitIndex = %d, want %d", commit, got, want)
			}
		}
		m.commit = 0
	})
}

// TestTransferTarget checks that a transfer picks the most advanced follower, and the first in
// membership order on a tie.
func TestTransferTarget(t *testing.T) {
	f, m := single(t, terms(1), 1)
	f.runOn(0, func() {
		for _, c := range []struct {
			match map[string]uint64
			want  string
		}{
			{nil, ""}, {map[string]uint64{"m2": 3, "m3": 4}, "m3"}, {map[string]uint64{"m2": 4, "m3": 4}, "m2"},
			{map[string]uint64{"m3": 0}, "m3"},
			{map[string]uint64{"m2": 1, "m3": 0, "former": 9}, "m2"},
		} {
			m.peers = map[string]*progress{}
			for id, match := range c.match {
				m.peers[id] = &progress{match: match}
			}
			if got := m.mostAdvanced(); got != c.want {
				t.Errorf("%v: target = %q, want %q", c.match, got, c.want)
			}
		}
	})
}

// stateAt is a stub state machine that has only an applied index.
type stateAt struct {
	journal.StateMachine
	applied uint64
}

func (s stateAt) AppliedIndex() uint64 { return s.applied }

// TestRecover checks the applied index after a restart for combinations of state, log and snapshot,
// and that gaps between them are reported.
func TestRecover(t *testing.T) {
	log := terms(1, 1, 1, 1, 1, 1, 1)
	snap := func(index, state uint64) *snapshot { return &snapshot{index: index, term: 1, state: state} }
	for _, c := range []struct {
		name    string
		s       store
		state   uint64
		applied uint64 // also the expected commit index
		wantErr string
	}{
		{"the first start", store{}, 0, 0, ""},
		{"a state that is behind", store{log: log}, 3, 3, ""},
		{"a state that has all", store{log: log}, 7, 7, ""},
		{"a state without its log", store{log: log[:2]}, 3, 0, "acknowledged are missing"},
		{"a state after the snapshot", store{log: log[4:], trimmed: 4, snap: snap(4, 4)}, 6, 6, ""},
		{"at the snapshot", store{log: log[4:], trimmed: 4, snap: snap(4, 4)}, 4, 4, ""},
		{"a snapshot with an untrimmed log", store{log: log, snap: snap(5, 5)}, 5, 5, ""},
		{"a snapshot whose state is ahead of its index", store{log: log[:5], snap: snap(4, 6)}, 6, 5, ""},
		{"a state that is ahead of both", store{log: log[:5], snap: snap(4, 6)}, 7, 0, "acknowledged are missing"},
		{"a log that begins too late", store{log: log[4:], trimmed: 4}, 2, 0, "the log begins at 5"},
		{"a log that begins where the state ends", store{log: log[4:], trimmed: 4}, 4, 4, ""},
	} {
		m := &Member{id: "m1", s: &c.s, sm: stateAt{applied: c.state}}
		err := m.recover()
		if (err == nil) != (c.wantErr == "") ||
			(err != nil && (!dfs.IsKind(err, dfs.Corrupted) || !strings.Contains(err.Error(), c.wantErr))) {
			t.Errorf("%s: %v, want %q", c.name, err, c.wantErr)
		}
		if err == nil && (m.applied != c.applied || m.commit != c.applied) {
			t.Errorf("%s: committed to %d, applied to %d, want %d", c.name, m.commit, m.applied, c.applied)
		}
	}
}

// TestWaiting checks that notify wakes only the waiters whose condition holds, that a timed-out
// waiter is removed, and that Close wakes all.
func TestWaiting(t *testing.T) {
	f, m := single(t, nil, 1)
	f.runOn(0, func() {
		before := len(m.waiters)
		woken := map[string]error{}
		value := 0
		wait := func(name string, within time.Duration, least int) {
			f.nodes[0].Go(name, func() {
				ctx, cancel := f.nodes[0].WithTimeout(background, within)
				defer cancel()
				woken[name] = m.waitUntil(ctx, "wait", func() bool { return value >= least })
			})
		}

		wait("soon", time.Minute, 1)
		wait("later", time.Minute, 2)
		wait("never", time.Millisecond, 3)
		wait("at the end", time.Minute, 4)
		pause := func() { _ = f.nodes[0].Sleep(background, 10*time.Millisecond) }
		pause()
		if err, gone := woken["never"]; len(woken) != 1 || !gone || err == nil || len(m.waiters) != before+3 {
			t.Errorf("after a timeout: %v, %d waiting", woken, len(m.waiters)-before)
		}

		for value = 1; value <= 2; value++ {
			m.notify()
			pause()
			if len(woken) != 1+value || len(m.waiters) != before+3-value {
				t.Errorf("at %d: %v, %d wait", value, woken, len(m.waiters)-before)
			}
		}

		if woken["soon"] != nil || woken["later"] != nil {
			t.Errorf("%v", woken)
		}

		value = 2
		if err := m.Close(); err != nil {
			t.Error(err)
		}

		pause()
		if !dfs.IsKind(woken["at the end"], dfs.Unavailable) || len(m.waiters) != 0 {
			t.Errorf("after Close: %v, %d waiting", woken["at the end"], len(m.waiters))
		}
	})
}
