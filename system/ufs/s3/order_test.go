package s3_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestListsInNameOrder checks that listings are sorted by name rather than by key, for random names
// with bytes on both sides of "/", small pages and various start positions.
func TestListsInNameOrder(t *testing.T) { testenv.Virtual(t, testListsInNameOrder) }

func testListsInNameOrder(t *testing.T) {
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 2))
		server := s3fake.Start(t)
		server.MaxKeys = r.IntN(5)
		s := openFake(t, server, "s3://bucket/base")

		name := func() string {
			for {
				b := make([]byte, 1+r.IntN(4))
				for i := range b {
					b[i] = "aab!-.+~0"[r.IntN(9)]
				}
				if ufs.WhyUnmappable(string(b)) == "" {
					return string(b)
				}
			}
		}

		isDir := map[string]bool{}
		for range 30 {
			top := name()
			dir, known := isDir[top]
			if !known {
				dir = r.IntN(2) == 0
				isDir[top] = dir
			}

			path := top
			if dir {
				path = ufs.Join(top, name())
			}
			if err := put(s, path, "x"); err != nil {
				t.Fatalf("put %q: %v", path, err)
			}
		}

		var want []string
		for top := range isDir {
			want = append(want, top)
		}

		slices.Sort(want)
		for _, after := range append([]string{"", "a", "a-", "~~~~~"}, want[r.IntN(len(want))]) {
			var got []string
			for e, err := range s.List(t.Context(), "", after) {
				if err != nil {
					t.Fatalf("seed %d: list after %q: %v", seed, after, err)
				}
				if e.Dir != isDir[e.Name] {
					t.Errorf("seed %d: %q is a directory: %v", seed, e.Name, e.Dir)
				}
				got = append(got, e.Name)
			}

			from, _ := slices.BinarySearch(want, after+"\x00")
			if !slices.Equal(got, want[from:]) {
				t.Errorf("seed %d, %d keys per page: after %q got\n%s\nwant\n%s",
					seed, server.MaxKeys, after, strings.Join(got, " "), strings.Join(want[from:], " "))
			}
		}
	}
}
