package blockstore_test

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/proto"
)

// TestUnsignedPathChoosesNoShare checks that only a path that a block token covers moves a file to
// another share.
func TestUnsignedPathChoosesNoShare(t *testing.T) {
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
		if shares, _ := s.Shares(); (shares[1].UsedBytes == mib) != signed {
			t.Errorf("signed %v: %v", signed, shares)
		}
	}
}
