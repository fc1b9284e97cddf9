package job

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// TestTotals checks the metrics counters, and that a new leader does not count work done before the
// failover again.
func TestTotals(t *testing.T) {
	b := newHarness(t)
	totals := &Totals{}
	b.SetTotals(totals)
	b.submit("ann", 3)

	for range 2 { // Finish the listing task and one file.
		b.Report(b.now, b.done("x", b.lease("x")))
	}

	bad := b.done("x", b.lease("x"))
	bad.Counts, bad.Retry = &proto.JobCounts{Failed: 1, Bytes: 10}, true
	b.Report(b.now, bad)
	b.commit()
	b.failover()
	b.SetTotals(totals)

	b.now = b.now.Add(time.Minute)
	for range 2 {
		b.Report(b.now, b.done("x", b.lease("x")))
	}

	id := b.submit("ann", 1)
	for range 2 { // These two jobs fail when the job that they wait for is canceled.
		if err := b.offered(between(Load, "/a", "", id)); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := b.Control(b.now, id, proto.ControlJobRequest_CANCEL); err != nil {
		t.Fatal(err)
	}

	got := [...]int64{
		totals.Done.Load(), totals.Failed.Load(), totals.Canceled.Load(), totals.Retries.Load(), totals.Files.Load(),
		totals.Bytes.Load(),
	}
	if want := [...]int64{1, 2, 1, 1, 3, 13}; got != want {
		t.Errorf("done, failed, canceled, retries, files and bytes are %v, want %v", got, want)
	}
}
