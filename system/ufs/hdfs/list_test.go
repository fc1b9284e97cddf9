package hdfs

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/ufs"
)

// TestListPass checks that passes over names in the NameNode's order yield them in byte order, with
// little memory.
func TestListPass(t *testing.T) {
	defer func(n int) { maxHeldEntries = n }(maxHeldEntries)
	maxHeldEntries = 5
	signed := func(a, b string) int {
		return slices.CompareFunc([]byte(a), []byte(b), func(x, y byte) int { return int(int8(x)) - int(int8(y)) })
	}
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		names := make([]string, 60)
		for i := range names {
			for range 1 + r.IntN(3) {
				names[i] += []string{"a", "b", "z", "é", "日"}[r.IntN(5)]
			}
		}

		slices.SortFunc(names, signed)
		names = slices.Compact(names)
		after := []string{"", names[r.IntN(len(names))]}[seed%2]
		var got []string
		yield := func(e ufs.Entry, _ error) bool { got = append(got, e.Name); return true }
		for o, first := (listPass{limit: after}), true; first || o.limit != ""; first = false {
			o = listPass{after: o.limit, yield: yield}
			from := ""
			for _, name := range names {
				if signed(name, from) > 0 {
					o.add(ufs.Entry{Name: name})
					from = skipAhead(name, o.after)
				}
			}
			o.release("")
		}

		want := slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(name string) bool { return name <= after })
		if !slices.Equal(got, want) {
			t.Fatalf("after %q: %q, want %q", after, got, want)
		}
	}
}
