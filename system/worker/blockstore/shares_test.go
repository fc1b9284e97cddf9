package blockstore_test

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestUnsignedPathChoosesNoShare checks that only a path that a block token covers moves a file to
// another share.
func TestUnsignedPathChoosesNoShare(t *testing.T) {
	testenv.Virtual(t, testUnsignedPathChoosesNoShare)
}

func testUnsignedPathChoosesNoShare(t *testing.T) {
	s := open(t, newNode(vfs.NewMem()), tiers(16))
	s.SetShares(&proto.ShareTable{Version: 1, Entries: []*proto.ShareTable_Entry{
		{Id: 7, Guaranteed: 0.5, Roots: []*proto.ShareTable_Root{{UfsPath: "team"}}},
	}})

	r := ref(1, mib, mib)
	fill(t, s, r, 0, mib)
	r.Name = "team/file"

	for _, signed := range []bool{false, true} {
		r.Persisted = signed
		if _, hit, err := s.Read(t.Context(), r, 0, make([]byte, 1)); !hit {
			t.Fatalf("the read missed: %v", err)
		}
		if shares, _ := s.Shares(); (shares[1].UsedBytes == page) != signed {
			t.Errorf("signed %v: %v", signed, shares)
		}
	}
}

// TestSpeculationRespectsGuarantee checks that speculative fetches in a full cache evict no idle
// file of a share within its guarantee, whether they are its own or forge its path.
func TestSpeculationRespectsGuarantee(t *testing.T) {
	testenv.Virtual(t, testSpeculationRespectsGuarantee)
}

func testSpeculationRespectsGuarantee(t *testing.T) {
	node := newNode(vfs.NewMem())
	s := open(t, node, tiers(40))
	table := &proto.ShareTable{Version: 1, Entries: []*proto.ShareTable_Entry{
		{Id: 7, Guaranteed: 0.5, Roots: []*proto.ShareTable_Root{{UfsPath: "team"}}},
	}}
	s.SetShares(table)
	own := ref(1, 8*mib, mib)
	own.Name = "team/old"
	fill(t, s, own, 0, own.Length)
	s.Close()

	s = open(t, node, tiers(40)) // Recovered blocks are idle.
	s.SetShares(table)
	other := ref(2, 26*mib, mib)
	fill(t, s, other, 0, other.Length)

	for _, test := range []struct {
		signed bool
		bytes  int64
	}{{true, 3 * mib}, {false, 16 * mib}} {
		r := ref(3, test.bytes, mib)
		r.Name = "team/new"
		r.Persisted = test.signed
		done, ok := s.AdmitSpeculative(r, r.Length)
		if ok {
			done()
		}

		if shares, _ := s.Shares(); ok != test.signed || shares[1].UsedBytes != 8*page {
			t.Errorf("%+v: admitted %v, with the shares %v", test, ok, shares)
		}
	}
}
