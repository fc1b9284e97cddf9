package workerregistry

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// TestBestEffortIsBounded checks that any number of best-effort commands leaves space in the next
// response for a regular command.
func TestBestEffortIsBounded(t *testing.T) {
	r := New(time.Minute)
	now := time.Unix(1000, 0)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, now)
	r.Complete("w", lease, now)

	for range 2 * maxCommands {
		r.EnqueueBestEffort("w", &proto.WorkerCommand{Action: proto.WorkerCommand_DROP})
	}

	r.Enqueue("w", &proto.WorkerCommand{Action: proto.WorkerCommand_PERSIST})
	answer, ok := r.Heartbeat(&proto.HeartbeatRequest{Worker: "w", Lease: lease}, now)
	if got := answer.GetCommands(); !ok || len(got) != maxBestEffort+1 ||
		got[maxBestEffort].Action != proto.WorkerCommand_PERSIST {
		t.Errorf("%d commands, %v", len(got), ok)
	}
}
