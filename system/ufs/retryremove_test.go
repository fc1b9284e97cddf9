package ufs_test

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// recreated is a store that loses the reply to a removal, after which another program creates the path.
type recreated struct {
	ufs.Store
	removals int
}

func (s *recreated) Remove(_ context.Context, path string) error {
	s.removals++
	return dfs.Errorf(dfs.Unavailable, "remove", path, "the reply was lost")
}

func (s *recreated) Stat(_ context.Context, path string) (ufs.Entry, error) {
	return ufs.Entry{Name: path, ModTime: h.Now()}, nil
}

// TestRetrySparesRecreatedFile (seed 4030) checks that a retried removal does not delete a file that
// was created after the first attempt.
func TestRetrySparesRecreatedFile(t *testing.T) {
	inner := &recreated{}
	err := ufs.Retry(h, inner, ufs.RetryOptions{Base: time.Millisecond}).Remove(t.Context(), "x")
	if !dfs.IsKind(err, dfs.Conflict) || inner.removals != 1 {
		t.Errorf("%v after %d removals", err, inner.removals)
	}
}
