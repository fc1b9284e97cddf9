//go:build e2e

package clients

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestStragglers checks that the servers keep the streams of slow and dead clients open, and still
// serve every other client.
func TestStragglers(t *testing.T) {
	const subscribed, stragglers = 6, 3
	r, err := Run(t.Context(), Config{
		Binary: testenv.Forebay(t), Clients: 10, Connections: 2, CachingClients: subscribed, Stragglers: stragglers,
		ThinkTime: 50 * time.Millisecond, Duration: 400 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}

	before, beside := r.Phases[2], r.Phases[3]
	if before.Master.CallbackStreams < subscribed || beside.Master.CallbackStreams < subscribed+stragglers {
		t.Errorf("%d callback streams, then %d", before.Master.CallbackStreams, beside.Master.CallbackStreams)
	}
	if beside.Name != stragglerPhase || beside.MinOps < 1 {
		t.Errorf("%s: a client had %d operations", beside.Name, beside.MinOps)
	}
	if more := beside.Worker.Goroutines - before.Worker.Goroutines; more < 4*stragglers {
		t.Errorf("the worker has %d more goroutines, want a read and a write per straggler", more)
	}
}
