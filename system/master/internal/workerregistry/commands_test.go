package workerregistry

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// TestBestEffortIsBounded checks that any number of best-effort commands leaves space in the next
// response for a regular command.
func TestBestEffortIsBounded(t *testing.T) {
	r := New(nil, time.Minute)
	now := time.Unix(1000, 0)
	lease := r.Begin(&proto.WorkerInfo{Id: "w"}, nil, now)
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

// TestLargeCommands checks that commands that exceed one message all arrive, without a pause.
func TestLargeCommands(t *testing.T) {
	r := New(nil, time.Minute)
	now := time.Unix(1000, 0)
	request := &proto.HeartbeatRequest{Worker: "w", Lease: r.Begin(&proto.WorkerInfo{Id: "w"}, nil, now)}
	r.Complete("w", request.Lease, now)

	const commands = 1000
	large := &proto.WorkerCommand{Properties: make([]byte, dfs.MaxPropertiesBytes)}
	for range commands {
		r.Enqueue("w", large)
	}

	for received := 0; received < commands; {
		response, ok := r.Heartbeat(request, now)
		if !ok || len(response.Commands) == 0 || response.SizeVT() > host.MaxMessageBytes {
			t.Fatalf("a response has %d commands in %d bytes", len(response.GetCommands()), response.SizeVT())
		}

		received += len(response.Commands)
		if response.MoreCommands != (received < commands) {
			t.Errorf("MoreCommands = %v after %d commands", response.MoreCommands, received)
		}
		request.AckedSequence = response.Sequence
	}
}
