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
)

// newStore is a store in memory.
func newStore(t testing.TB) inodestore.Store {
	t.Helper()
	s, err := inodestore.OpenHeap(host.NewReal(), "")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestAnswersModel: a replica that follows, one that starts again at any moment and a plain table
// of what was answered and not yet acknowledged remember the same; and the store keeps no record of
// which all is acknowledged.
func TestAnswersModel(t *testing.T) {
	for seed := range uint64(10) {
		rng, store := rand.New(rand.NewPCG(seed, 7)), newStore(t)
		table, want := newSessionTable(), map[uint64]result{}
		const id = dfs.SessionID(9)
		head := sessionHead(77, "client")
		if err := table.observe(idKey(uint64(id)), head); err != nil {
			t.Fatal(err)
		}
		next, acked := uint64(1), uint64(0)
		var late []uint64 // sequences that were overtaken on their way
		for index := range uint64(300) {
			a := &sessionResults{session: id}
			for range 1 + rng.IntN(5) {
				sequence := next
				if next++; rng.IntN(4) == 0 {
					late = append(late, sequence)
					continue
				}
				if len(late) > 0 && rng.IntN(2) == 0 {
					sequence, late = late[0], append(late[1:], sequence)
				}
				if sequence < acked { // refused before it is evaluated
					continue
				}
				a.results = append(a.results,
					result{sequence, dfs.InodeID(rng.Uint32()), rng.Uint32(), int64(rng.IntN(9)) - 4})
				if rng.IntN(3) == 0 { // as commit has it: nobody acknowledges what it asks now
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
			for what, s := range map[string]*session{"follows": table.byID[id], "starts again": again.byID[id]} {
				if !maps.Equal(s.results, want) || s.ackedBelow != acked || s.nonce != 77 || s.client != "client" {
					t.Fatalf("seed %d, entry %d: who %s has %d answers from %d on, want %d from %d on",
						seed, index, what, len(s.results), s.ackedBelow, len(want), acked)
				}
				if i := slices.IndexFunc(s.records, func(r resultRecord) bool { return r.last < acked }); i >= 0 {
					t.Fatalf("seed %d, entry %d: who %s keeps %+v, of which all is acknowledged",
						seed, index, what, s.records[i])
				}
			}
		}
		if acked < 50 || len(want) == 0 {
			t.Errorf("seed %d: acknowledged below %d, %d answers: the test shows little", seed, acked, len(want))
		}
	}
}

// TestSessionRecords: heads and answers are told apart by their keys, a session's end takes its
// nonce along, and what belongs to nobody leaves nothing behind.
func TestSessionRecords(t *testing.T) {
	table := newSessionTable()
	observe := func(key, value []byte) {
		t.Helper()
		if err := table.observe(key, value); err != nil {
			t.Errorf("%x: %v", key, err)
		}
	}
	one := appendResults(nil, &sessionResults{results: []result{{sequence: 3}}})
	observe(resultsKey(5, 3), one) // of a session that has ended
	observe(idKey(5), nil)
	observe([]byte("odd"), one) // of no version
	observe(nil, nil)
	if len(table.byID)+len(table.byNonce) != 0 {
		t.Errorf("%d sessions, %d nonces from nothing", len(table.byID), len(table.byNonce))
	}
	observe(idKey(5), sessionHead(50, "ann"))
	observe(idKey(6), sessionHead(60, ""))
	observe(idKey(7), []byte("cut")) // a head that is cut off names nobody, and must not stop a master
	observe(resultsKey(5, 3), one)
	observe(resultsKey(5, 3), nil) // the table forgets by what is acknowledged, and not by this
	if s := table.byID[5]; s.client != "ann" || len(s.results) != 1 || table.byNonce[50] != 5 ||
		table.byNonce[60] != 6 || table.byID[6].client != "" {
		t.Errorf("%+v, %v", s, table.byNonce)
	}
	observe(idKey(5), nil)
	if _, there := table.byNonce[50]; there || table.byID[5] != nil || table.byNonce[60] != 6 {
		t.Errorf("after the end: %v", table.byNonce)
	}
	for name, value := range map[string][]byte{
		"empty": {}, "half an answer": one[:len(one)-1],
		"a number too long": append(one[:len(one):len(one)], binary.AppendUvarint(nil, 1<<63)[:5]...),
	} {
		if err := table.observe(resultsKey(6, 1), value); !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if n := len(table.byID[6].results); n != 0 {
		t.Errorf("%d answers of damaged records", n)
	}
}

// TestRoomForAnswers: a session is full at its bound, unless the request that asks makes the room
// that it needs.
func TestRoomForAnswers(t *testing.T) {
	s := &session{results: map[uint64]result{}}
	for i := range uint64(maxResultsPerSession) {
		if err := s.checkCapacity(0); err != nil {
			t.Fatalf("with %d answers: %v", i, err)
		}
		s.results[100+i] = result{}
	}
	for acked, full := range map[uint64]bool{0: true, 100: true, 101: false, 1 << 40: false} {
		err := s.checkCapacity(acked)
		if dfs.IsKind(err, dfs.ResourceExhausted) != full || full && !strings.Contains(err.Error(), "acked_below") {
			t.Errorf("acknowledged below %d: %v, want full %t", acked, err, full)
		}
	}
}
