//go:build e2e

package catchup

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestRun checks that a small run completes all phases.
func TestRun(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	r, err := Run(ctx,
		Config{
			Binary: testenv.Forebay(t), Operations: 10_000, Window: 200 * time.Millisecond, Callers: 2,
			Interval:      time.Millisecond,
			BatchInterval: 5 * time.Millisecond, Timeout: time.Minute, Out: io.Discard,
		})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Usages) != 2 || len(r.Latencies) < 4 {
		t.Fatalf("%+v", r)
	}

	for _, u := range r.Usages {
		if u.Took <= 0 || u.Memory <= 0 || u.OthersMemory <= 0 || u.Disk <= 0 || u.OthersDisk <= 0 {
			t.Errorf("%+v", u)
		}
	}
}
