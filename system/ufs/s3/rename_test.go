package s3_test

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestRenameSparesFilledTarget interrupts a directory rename at each request, and then lets another
// program write to the target. A later rename with the same paths must not replace that object, and
// neither must the same rename.
func TestRenameSparesFilledTarget(t *testing.T) { testenv.Virtual(t, testRenameSparesFilledTarget) }

func testRenameSparesFilledTarget(t *testing.T) {
	for at := int64(1); ; at++ {
		server := s3fake.Start(t)
		server.Put("from/f", "source")
		s := openFake(t, server, "s3://bucket")

		var requests atomic.Int64
		server.Fail(func(*http.Request) *s3fake.Failure {
			if requests.Add(1) >= at {
				return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"} // not retried
			}
			return nil
		})
		if s.Rename(t.Context(), "from", "to", ufs.RenameOptions{ID: 1}) == nil {
			return
		}

		server.Fail(nil)
		server.Put("from/f", "source")
		server.Put("to/f", "another program's")

		for _, o := range []ufs.RenameOptions{{ID: 2}, {ID: 2, Resume: true}, {ID: 1, Resume: true}} {
			err := s.Rename(t.Context(), "from", "to", o)
			refused := dfs.IsKind(err, dfs.NotEmpty) || (o.ID == 1 && dfs.IsKind(err, dfs.Conflict))
			if got, _ := server.Get("to/f"); !refused || got != "another program's" {
				t.Fatalf("after request %d, rename %d returned %v, and the target holds %q", at, o.ID, err, got)
			}
		}
	}
}

// TestRenameSparesConcurrentTarget lets another program write to the target of a directory rename
// just before the copy to the same key. The rename must fail, and remove only its own copies.
func TestRenameSparesConcurrentTarget(t *testing.T) {
	testenv.Virtual(t, testRenameSparesConcurrentTarget)
}

func testRenameSparesConcurrentTarget(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("from/a", "a")
	server.Put("from/b", "b")
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPut && r.URL.Path == "/bucket/to/b" {
			server.Put("to/b", "another program's")
		}
		return nil
	})

	err := openFake(t, server, "s3://bucket").Rename(t.Context(), "from", "to", ufs.RenameOptions{})
	keys := strings.Join(server.Keys(), " ")
	if got, _ := server.Get("to/b"); !dfs.IsKind(err, dfs.Conflict) || got != "another program's" {
		t.Errorf("the rename returned %v, and the target holds %q", err, got)
	} else if keys != "from/a from/b to/b" {
		t.Errorf("the bucket has %s", keys)
	}
}

// TestRenameDeletesAfterCommit checks that a source stays if the commit fails, and that a rename
// that is resumed after its commit deletes only the objects of which the target has a copy.
func TestRenameDeletesAfterCommit(t *testing.T) { testenv.Virtual(t, testRenameDeletesAfterCommit) }

func testRenameDeletesAfterCommit(t *testing.T) {
	for _, from := range []string{"from", "from/a"} {
		server := s3fake.Start(t)
		server.Put("from/a", "old")
		server.Put("from/b", "old")
		s := openFake(t, server, "s3://bucket")

		var copied ufs.Entry
		err := s.Rename(t.Context(), from, "to", ufs.RenameOptions{Commit: func(source ufs.Entry) error {
			copied = source
			return errors.New("the leader has changed")
		}})
		if got, _ := server.Get("from/a"); err == nil || got != "old" {
			t.Fatalf("%s: %v, and the bucket has %v", from, err, server.Keys())
		}

		server.Put("from/a", "new")
		err = s.Rename(t.Context(), from, "to", ufs.RenameOptions{
			Resume: true, Progress: &ufs.RenameProgress{Committed: &copied},
		})

		want := map[string]string{"from": "from/a to/ to/a to/b", "from/a": "from/a from/b to"}[from]
		if got := strings.Join(server.Keys(), " "); err != nil || got != want {
			t.Errorf("%s: %v, and the bucket has %s", from, err, got)
		}
	}
}
