//go:build e2e

package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestLargeSubmissions checks that a job too large for the journal is rejected without disrupting
// the master.
func TestLargeSubmissions(t *testing.T) { testenv.Virtual(t, testLargeSubmissions) }

func testLargeSubmissions(t *testing.T) {
	_, cl := start(t, 1, 1)
	var paths []string
	for i := range 900 {
		paths = append(paths, fmt.Sprintf("/%d*", i)+strings.Repeat("/"+strings.Repeat("x", 250), 30))
	}

	if _, err := admin.For(cl).SubmitJob(t.Context(), &proto.JobSpec{Kind: job.Load, Paths: paths}); !dfs.IsKind(err,
		dfs.InvalidArgument) {
		t.Errorf("a job of %d bytes: %v", len(paths)*len(paths[0]), err)
	}
	if err := cl.WriteFile(t.Context(), "/after", []byte("x")); err != nil {
		t.Error(err)
	}
}
