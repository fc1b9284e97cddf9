//go:build e2e

package inodestore

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

func TestRoundTrip(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	rng := rand.New(rand.NewPCG(1, 2))
	for i := range 20000 {
		n := defaults(dfs.FileType(i % 2))
		fill(rng, &n)
		record := AppendInode(nil, &n)
		got, err := DecodeInode(n.Parent, n.Name, record)
		if err != nil {
			t.Fatalf("%d: %+v: %v", i, n, err)
		}
		if !reflect.DeepEqual(*got, n) {
			t.Fatalf("%d: got\n%+v, want\n%+v", i, *got, n)
		}
		if again := AppendInode(nil, got); !bytes.Equal(again, record) {
			t.Fatalf("%d: a second encoding differs: %x and %x", i, again, record)
		}

		for cut := range record { // No prefix of a record may decode.
			if got, err := DecodeInode(n.Parent, n.Name, record[:cut]); !dfs.IsKind(err, dfs.Corrupted) {
				t.Fatalf("%d: the first %d of %d bytes: %+v, %v", i, cut, len(record), got, err)
			}
		}
	}
}
