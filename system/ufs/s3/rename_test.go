package s3_test

import (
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
// neither must the same rename if it had got no further than its claim.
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

		later := []ufs.RenameOptions{{ID: 2}, {ID: 2, Resume: true}}
		if mark, _ := server.Get("to/" + ufs.TempPrefix + "rename"); strings.HasPrefix(mark, "claimed") {
			later = append(later, ufs.RenameOptions{ID: 1, Resume: true})
		}

		for _, o := range later {
			err := s.Rename(t.Context(), "from", "to", o)
			if got, _ := server.Get("to/f"); !dfs.IsKind(err, dfs.NotEmpty) || got != "another program's" {
				t.Fatalf("after request %d, rename %d returned %v, and the target holds %q", at, o.ID, err, got)
			}
		}
	}
}
