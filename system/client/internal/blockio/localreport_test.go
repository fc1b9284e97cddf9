package blockio

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// TestReportsListManyFiles checks that the files of a fast reader are spread over several reports,
// and that those are bounded.
func TestReportsListManyFiles(t *testing.T) {
	const limit = maxPendingReports * maxReportedRanges
	unreported := 0
	r := localReporter{pending: map[string][]*localReport{}, unreported: func(*pb.FileRef) { unreported++ }}
	for i := range limit + 5 {
		r.add("w", &dfs.FileStatus{ID: dfs.InodeID(i + 1), Length: 1}, dfs.ReadCache, 0, 1)
	}

	bytes := int64(0)
	for _, report := range r.pending["w"] {
		bytes += report.request.Bytes
		if n := len(report.request.Files); n != maxReportedRanges {
			t.Errorf("a report lists %d files, want %d", n, maxReportedRanges)
		}
	}

	if n := len(r.pending["w"]); n != maxPendingReports || bytes != limit+5 {
		t.Errorf("%d reports with %d bytes, want %d with %d", n, bytes, maxPendingReports, limit+5)
	}
	if unreported != 5 {
		t.Errorf("%d files that no report lists go to the leader, want 5", unreported)
	}
}
