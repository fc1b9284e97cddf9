package ufs_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// sortedKeys is a store that has only a flat listing, with ten keys per request.
type sortedKeys struct {
	ufs.Store
	keys     []string
	requests int
}

func (s *sortedKeys) ListKeys(_ context.Context, _ string, r ufs.KeyRange) (page []ufs.Entry, more bool, err error) {
	s.requests++
	for _, key := range s.keys {
		if key > r.After {
			page = append(page, ufs.Entry{Name: key})
		}
	}
	return page[:min(len(page), 10)], len(page) > 10, nil
}

// TestTreeListingSeeksPastRepository checks that a repository of any size costs one request.
func TestTreeListingSeeksPastRepository(t *testing.T) {
	testenv.Virtual(t, testTreeListingSeeksPastRepository)
}

func testTreeListingSeeksPastRepository(t *testing.T) {
	const repository = "d/" + ufs.SnapshotRepository + "/"
	s := &sortedKeys{keys: []string{"a", "z", repository + "\U0010FFFFx"}}
	for i := range 1000 {
		s.keys = append(s.keys, fmt.Sprint(repository, i))
	}
	slices.Sort(s.keys)

	got := ufstest.ListTree(t, s, "", "")
	if !slices.Equal(got, []string{"a", repository, "z"}) || s.requests != 2 {
		t.Errorf("listed %q with %d requests", got, s.requests)
	}
}
