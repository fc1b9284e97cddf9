package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// TestDecommissionCommand: the command asks for what was typed, waits if it is told to, and says what it waits for.
func TestDecommissionCommand(t *testing.T) {
	f := &fakeJobs{}
	environ := f.serve(t)
	one := func(w *pb.LeavingWorker) []*pb.LeavingWorker {
		w.Id, w.Address = "w1", "a:1"
		return []*pb.LeavingWorker{{Id: "w0", Address: "z:1", Problem: "of another one"}, w}
	}
	full := one(&pb.LeavingWorker{Files: 3, Problem: "no room\x1b"})
	for _, test := range []struct {
		line      string
		answers   [][]*pb.LeavingWorker
		asked     *pb.DecommissionRequest // first; nil: nobody
		code      int
		out, errs string
	}{
		{"w1", [][]*pb.LeavingWorker{one(&pb.LeavingWorker{Files: 3})}, &pb.DecommissionRequest{Workers: []string{"w1"}}, exitOK, "w1 at a:1: leaving\n", ""},
		{"a:1 -w", [][]*pb.LeavingWorker{nil, full, full, one(&pb.LeavingWorker{Writing: 1}), one(&pb.LeavingWorker{Ready: true})},
			&pb.DecommissionRequest{Workers: []string{"a:1"}}, exitOK, "w1 at a:1: can be stopped\n", `a:1: no room\x1b` + "\na:1: 1 files are still being written\n"},
		{"w1 -w", [][]*pb.LeavingWorker{full, nil}, &pb.DecommissionRequest{Workers: []string{"w1"}}, exitWrongState, "", "has it stay"},
		{"--cancel w1 w2", nil, &pb.DecommissionRequest{Workers: []string{"w1", "w2"}, Cancel: true}, exitOK, "", ""},
		{"--cancel -w w1", nil, nil, exitUsage, "", "watch"},
		{"", nil, nil, exitUsage, "", "arg"},
	} {
		f.leaving, f.asked = test.answers, nil
		code, out, errs := forebay(t, environ, append([]string{"worker", "decommission"}, strings.Fields(test.line)...)...)
		if code != test.code || out != test.out || !strings.Contains(errs, test.errs) || (errs == "") != (test.errs == "") {
			t.Errorf("%q: code %d, %q, %q", test.line, code, out, errs)
		}
		if test.asked == nil && len(f.asked) > 0 || test.asked != nil && (len(f.asked) == 0 || !gproto.Equal(f.asked[0], test.asked)) {
			t.Errorf("%q asked %v", test.line, f.asked)
		}
	}
	f.err = dfs.Errorf(dfs.NotFound, "decommission", "w9", "no worker has this id or address")
	if code, _, errs := forebay(t, environ, "worker", "decommission", "w9"); code != exitNotFound || !strings.Contains(errs, "w9") {
		t.Errorf("a worker that is not there: code %d, %s", code, errs)
	}
}

// TestDecommissionAtOneAddress: a worker that was stopped for good is still among those that leave, and another one may have come to its address since.
// Who names the address means that one.
func TestDecommissionAtOneAddress(t *testing.T) {
	f := &fakeJobs{}
	environ := f.serve(t)
	both := func(w *pb.LeavingWorker) []*pb.LeavingWorker {
		w.Id, w.Address = "new", "a:1"
		return []*pb.LeavingWorker{{Id: "former", Address: "a:1", Ready: w.Ready}, w}
	}
	f.leaving = [][]*pb.LeavingWorker{both(&pb.LeavingWorker{}), both(&pb.LeavingWorker{Files: 2}), both(&pb.LeavingWorker{Ready: true})}
	if code, out, errs := forebay(t, environ, "worker", "decommission", "--watch", "a:1"); code != exitOK || out != "new at a:1: can be stopped\n" ||
		errs != "a:1: 2 files have to be copied\n" {
		t.Errorf("code %d, %q, %q", code, out, errs)
	}
}

// TestWorkerStates: each worker has one word, and what it waits for is told once.
func TestWorkerStates(t *testing.T) {
	for _, test := range []struct {
		worker  client.Worker
		leaving *pb.LeavingWorker
		state   string
		waits   string
	}{
		{client.Worker{Live: true, Registered: true}, nil, "live", ""},
		{client.Worker{Live: true}, nil, "registering", ""},
		{client.Worker{}, nil, "LOST", ""},
		{client.Worker{}, &pb.LeavingWorker{}, "stopped", ""},
		{client.Worker{Live: true}, &pb.LeavingWorker{}, "leaving", ""},
		{client.Worker{Live: true}, &pb.LeavingWorker{Files: 2, Writing: 1}, "leaving", "2 files have to be copied"},
		{client.Worker{Live: true}, &pb.LeavingWorker{Writing: 1}, "leaving", "1 files are still being written"},
		{client.Worker{Live: true}, &pb.LeavingWorker{Files: 2, Problem: "no room"}, "leaving", "no room"},
		{client.Worker{Live: true}, &pb.LeavingWorker{Ready: true, Problem: "of before"}, "can be stopped", ""},
	} {
		info := describeWorker(&test.worker, test.leaving)
		if string(info.State) != test.state || info.Leaving.waitsFor() != test.waits {
			t.Errorf("%+v, %v: %q waits for %q", test.worker, test.leaving, info.State, info.Leaving.waitsFor())
		}
	}
}

// TestWorkers: a worker of a real cluster leaves and stays, as its commands tell it.
func TestWorkers(t *testing.T) {
	s, _ := shared(t)
	workers := s.array("worker", "ls")
	if len(workers) == 0 || workers[0]["state"] != "live" || workers[0]["leaving"] != nil {
		t.Fatalf("the workers are %v", workers)
	}
	address := workers[0]["address"].(string)
	s.play("", "", []step{
		{line: "--user somebody worker decommission " + address, code: exitPermission, errs: "superuser"},
		{line: "worker decommission " + address + " nobody:1", code: exitNotFound, errs: "nobody:1"},
		{line: "worker ls", has: " live "},
		{line: "worker decommission " + address, has: ": leaving"},
		{line: "worker ls", has: " leaving "},
		{line: "admin report", has: "leaving"},
		{line: "worker decommission --cancel " + address},
		{line: "worker decommission --cancel " + address}, // again, which is no error
		{line: "worker ls", has: " live "},
		{line: "worker leave", code: exitUsage, errs: "leave"},
	})
	var one struct{ LastHeartbeat time.Time }
	text, _ := json.Marshal(workers[0])
	if err := json.Unmarshal(text, &one); err != nil || time.Since(one.LastHeartbeat) > time.Minute {
		t.Errorf("heard of at %v, %v", one.LastHeartbeat, err)
	}
}
