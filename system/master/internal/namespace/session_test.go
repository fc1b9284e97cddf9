package namespace

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/testenv"
)

// newStore returns an in-memory inode store.
func newStore(t testing.TB) inodestore.Store {
	t.Helper()
	s, err := inodestore.OpenHeap(host.NewReal(), "")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestSessionResultsModel checks that a running replica and a restarted one hold exactly the
// unacknowledged results, and that fully acknowledged records are deleted.
func TestSessionResultsModel(t *testing.T) { testenv.Virtual(t, testSessionResultsModel) }

func testSessionResultsModel(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 7))
		store := newStore(t)
		table := newSessionTable()
		want := map[uint64]result{}
		const id = dfs.SessionID(9)
		head := sessionHead(77, "user/alice", "client")
		if err := table.observe(idKey(uint64(id)), head); err != nil {
			t.Fatal(err)
		}

		next, acked := uint64(1), uint64(0)
		var late []uint64 // sequence numbers that arrive out of order
		for index := range uint64(300) {
			a := &sessionResults{session: id}
			for range 1 + rng.IntN(5) {
				sequence := next
				next++
				if rng.IntN(4) == 0 {
					late = append(late, sequence)
					continue
				}
				if len(late) > 0 && rng.IntN(2) == 0 {
					sequence, late = late[0], append(late[1:], sequence)
				}
				if sequence < acked { // The evaluator would reject this request.
					continue
				}

				a.results = append(a.results,
					result{sequence, dfs.InodeID(rng.Uint64()), rng.Uint64(), int64(rng.IntN(9)) - 4})
				if rng.IntN(3) == 0 { // As in the evaluator, a request never acknowledges itself.
					a.ackedBelow = max(a.ackedBelow, min(acked+uint64(rng.IntN(8)), sequence))
				}
			}

			if err := store.Apply(index+1, func(b inodestore.Batch) {
				if index == 0 {
					b.PutRecord(inodestore.TableSession, idKey(uint64(id)), head)
				}
				table.applyResults(b, a)
			}); err != nil {
				t.Fatal(err)
			}

			if len(a.results) > 0 {
				acked = max(acked, a.ackedBelow)
			}

			for _, x := range a.results {
				want[x.sequence] = x
			}

			maps.DeleteFunc(want, func(sequence uint64, _ result) bool { return sequence < acked })
			again := newSessionTable()
			if err := again.load(store); err != nil {
				t.Fatal(err)
			}

			for what, s := range map[string]*session{"running": table.byID[id], "restarted": again.byID[id]} {
				if !maps.Equal(s.results, want) || s.ackedBelow != acked || s.nonce != 77 || s.client != "client" {
					t.Fatalf("seed %d, entry %d: the %s replica has %d results from %d on, want %d from %d on",
						seed, index, what, len(s.results), s.ackedBelow, len(want), acked)
				}
				if i := slices.IndexFunc(s.records, func(r resultRecord) bool { return r.last < acked }); i >= 0 {
					t.Fatalf("seed %d, entry %d: the %s replica keeps the fully acknowledged record %+v",
						seed, index, what, s.records[i])
				}
			}
		}

		if acked < 50 || len(want) == 0 {
			t.Errorf("seed %d: too little coverage: acknowledged below %d, %d results", seed, acked, len(want))
		}
	}
}

// TestSessionRecords checks that a session's main record and its result records are distinguished
// by key, that deleting a session deletes its nonce, and that results without a session are
// ignored.
func TestSessionRecords(t *testing.T) {
	table := newSessionTable()
	observe := func(key, value []byte) {
		t.Helper()
		if err := table.observe(key, value); err != nil {
			t.Errorf("%x: %v", key, err)
		}
	}

	one := appendResults(nil, &sessionResults{results: []result{{sequence: 3}}})
	observe(resultsKey(5, 3), one) // Session 5 does not exist, so its results are ignored.
	observe(idKey(5), nil)
	observe([]byte("odd"), one) // A key of an unknown format is ignored.
	observe(nil, nil)
	if len(table.byID)+len(table.byNonce) != 0 {
		t.Errorf("%d sessions and %d nonces, want none", len(table.byID), len(table.byNonce))
	}

	observe(idKey(5), sessionHead(50, "user/alice", "ann"))
	observe(idKey(6), sessionHead(60, "user/alice", ""))
	observe(idKey(7), []byte("cut")) // A truncated session record must not stop the master.
	observe(resultsKey(5, 3), one)
	observe(resultsKey(5, 3), nil) // Results are dropped by acknowledgement, not by record deletion.
	if s := table.byID[5]; s.client != "ann" || len(s.results) != 1 || table.byNonce[50] != 5 ||
		table.byNonce[60] != 6 || table.byID[6].client != "" {
		t.Errorf("%+v, %v", s, table.byNonce)
	}

	observe(idKey(5), nil)
	if _, there := table.byNonce[50]; there || table.byID[5] != nil || table.byNonce[60] != 6 {
		t.Errorf("after the session was deleted: %v", table.byNonce)
	}

	for name, value := range map[string][]byte{
		"empty": {}, "truncated result": one[:len(one)-1],
		"unterminated varint": append(one[:len(one):len(one)], binary.AppendUvarint(nil, 1<<63)[:5]...),
	} {
		if err := table.observe(resultsKey(6, 1), value); !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if n := len(table.byID[6].results); n != 0 {
		t.Errorf("%d results were loaded from damaged records", n)
	}
}

// TestSessionCapacity checks that a session at its result limit accepts only requests that
// acknowledge a result.
func TestSessionCapacity(t *testing.T) {
	s := &session{results: map[uint64]result{}}
	for i := range uint64(maxResultsPerSession) {
		if err := s.checkCapacity(0); err != nil {
			t.Fatalf("with %d results: %v", i, err)
		}
		s.results[100+i] = result{}
	}

	for acked, full := range map[uint64]bool{0: true, 100: true, 101: false, 1 << 40: false} {
		err := s.checkCapacity(acked)
		if dfs.IsKind(err, dfs.ResourceExhausted) != full || (full && !strings.Contains(err.Error(), "acked_below")) {
			t.Errorf("acknowledged below %d: %v, want full %t", acked, err, full)
		}
	}
}
