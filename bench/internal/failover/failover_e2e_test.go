//go:build e2e

package failover

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/system/testenv"
)

// TestRun kills one leader and checks that the report is consistent.
func TestRun(t *testing.T) {
	binary := testenv.Forebay(t) // Building it does not count toward the deadline.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	r, err := Run(ctx, Config{
		Binary: binary, Kills: 1, Method: killloop.Kill, Writers: 2, Seed: 1, Out: io.Discard,
	})
	if err != nil {
		t.Fatal(err)
	}

	d := r.Events[0]
	if r.Acknowledged < 10 || d.Leader == d.Next || d.Terms == 0 || d.Gap <= 0 || d.Worst < d.Gap || d.Rejoin <= 0 {
		t.Errorf("report %+v", r)
	}
}
