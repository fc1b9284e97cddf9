package workerregistry

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// TestAdviceIsBounded: however much a worker is advised, its next answer has the command that came behind.
func TestAdviceIsBounded(t *testing.T) {
	r, now := New(time.Minute), time.Unix(1000, 0)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, now)
	r.Complete("w", lease, now)
	for range 2 * maxCommands {
		r.Advise("w", &proto.WorkerCommand{Action: proto.WorkerCommand_DROP})
	}
	r.Tell("w", &proto.WorkerCommand{Action: proto.WorkerCommand_PERSIST})
	answer, ok := r.Heartbeat(&proto.HeartbeatRequest{Worker: "w", Lease: lease}, now)
	if got := answer.GetCommands(); !ok || len(got) != maxAdvice+1 || got[maxAdvice].Action != proto.WorkerCommand_PERSIST {
		t.Errorf("%d commands, %v", len(got), ok)
	}
}
