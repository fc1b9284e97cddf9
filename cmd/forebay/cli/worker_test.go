//go:build e2e

package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/servercmd"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestDecommissionCommand checks the requests, the output and the waiting of "worker decommission".
func TestDecommissionCommand(t *testing.T) { testenv.Virtual(t, testDecommissionCommand) }

func testDecommissionCommand(t *testing.T) {
	f := &fakeJobs{}
	environ := f.serve(t)
	one := func(w *pb.DecommissioningWorker) []*pb.DecommissioningWorker {
		w.Id, w.Address = "w1", "a:1"
		return []*pb.DecommissioningWorker{{Id: "w0", Address: "z:1", Problem: "of another one"}, w}
	}
	full := one(&pb.DecommissioningWorker{Files: 3, Problem: "no room\x1b"})
	for _, test := range []struct {
		line      string
		answers   [][]*pb.DecommissioningWorker
		asked     *pb.DecommissionRequest // the first request, or nil if none is expected
		code      int
		out, errs string
	}{
		{"w1", [][]*pb.DecommissioningWorker{one(&pb.DecommissioningWorker{Files: 3})},
			&pb.DecommissionRequest{Workers: []string{"w1"}}, exitOK, "w1 at a:1: decommissioning\n", ""},
		{"a:1 -w", [][]*pb.DecommissioningWorker{
			nil, full, full, one(&pb.DecommissioningWorker{Writing: 1}), one(&pb.DecommissioningWorker{Ready: true}),
		},
			&pb.DecommissionRequest{Workers: []string{"a:1"}}, exitOK, "w1 at a:1: decommissioned\n",
			`a:1: no room\x1b` + "\na:1: 1 files are still being written\n"},
		{"w1 -w", [][]*pb.DecommissioningWorker{
			nil, one(&pb.DecommissioningWorker{Handover: &pb.Handover{RemainingBlocks: 7}}),
			one(&pb.DecommissioningWorker{Ready: true, Handover: &pb.Handover{SkippedBlocks: 2}}),
		},
			&pb.DecommissionRequest{Workers: []string{"w1"}}, exitOK,
			"w1 at a:1: decommissioned\n  2 cached blocks were not moved: the other workers are full or failing\n",
			"a:1: 7 cached blocks have to be handed over\n"},
		{"w1 -w", [][]*pb.DecommissioningWorker{full, nil},
			&pb.DecommissionRequest{Workers: []string{"w1"}}, exitWrongState,
			"", "was canceled"},
		{"--cancel w1 w2", nil, &pb.DecommissionRequest{Workers: []string{"w1", "w2"}, Cancel: true}, exitOK, "", ""},
		{"--cancel -w w1", nil, nil, exitUsage, "", "watch"},
		{"", nil, nil, exitUsage, "", "arg"},
	} {
		f.decommission, f.decommissions = test.answers, nil
		code, out, errs := forebay(t, environ,
			append([]string{"worker", "decommission"}, strings.Fields(test.line)...)...)
		if code != test.code || out != test.out || !strings.Contains(errs, test.errs) ||
			(errs == "") != (test.errs == "") {
			t.Errorf("%q: code %d, %q, %q", test.line, code, out, errs)
		}

		if (test.asked == nil && len(f.decommissions) > 0) ||
			(test.asked != nil && (len(f.decommissions) == 0 || !gproto.Equal(f.decommissions[0], test.asked))) {
			t.Errorf("%q asked %v", test.line, f.decommissions)
		}
	}

	f.err = dfs.Errorf(dfs.NotFound, "decommission", "w9", "no worker has this id or address")
	if code, _, errs := forebay(t, environ, "worker", "decommission", "w9"); code != exitNotFound ||
		!strings.Contains(errs, "w9") {
		t.Errorf("a worker that is not there: code %d, %s", code, errs)
	}
}

// TestDecommissionAtOneAddress checks that if two workers have used the same address, the address
// refers to the newer one, even while the older one is still listed.
func TestDecommissionAtOneAddress(t *testing.T) { testenv.Virtual(t, testDecommissionAtOneAddress) }

func testDecommissionAtOneAddress(t *testing.T) {
	f := &fakeJobs{}
	environ := f.serve(t)
	both := func(w *pb.DecommissioningWorker) []*pb.DecommissioningWorker {
		w.Id, w.Address = "new", "a:1"
		return []*pb.DecommissioningWorker{{Id: "former", Address: "a:1", Ready: w.Ready}, w}
	}
	f.decommission = [][]*pb.DecommissioningWorker{
		both(&pb.DecommissioningWorker{}), both(&pb.DecommissioningWorker{Files: 2}),
		both(&pb.DecommissioningWorker{Ready: true}),
	}

	if code, out, errs := forebay(t, environ, "worker", "decommission", "--watch", "a:1"); code != exitOK ||
		out != "new at a:1: decommissioned\n" ||
		errs != "a:1: 2 files have to be copied\n" {
		t.Errorf("code %d, %q, %q", code, out, errs)
	}
}

// TestWorkerStates checks the state that 'worker ls' shows for a worker, and the reason that it
// gives why a decommissioning worker cannot be stopped yet.
func TestWorkerStates(t *testing.T) {
	for _, test := range []struct {
		worker       admin.Worker
		decommission *pb.DecommissioningWorker
		state        string
		waits        string
	}{
		{admin.Worker{Live: true, Registered: true}, nil, "live", ""},
		{admin.Worker{Live: true}, nil, "registering", ""},
		{admin.Worker{}, nil, "lost", ""},
		{admin.Worker{}, &pb.DecommissioningWorker{}, "stopped", ""},
		{admin.Worker{Live: true}, &pb.DecommissioningWorker{}, "decommissioning", ""},
		{admin.Worker{Live: true}, &pb.DecommissioningWorker{Files: 2, Writing: 1}, "decommissioning",
			"2 files have to be copied"},
		{admin.Worker{Live: true}, &pb.DecommissioningWorker{Writing: 1}, "decommissioning",
			"1 files are still being written"},
		{admin.Worker{Live: true}, &pb.DecommissioningWorker{Files: 2, Problem: "no room"},
			"decommissioning", "no room"},
		{admin.Worker{Live: true}, &pb.DecommissioningWorker{Ready: true, Problem: "of before"}, "decommissioned", ""},
	} {
		info := servercmd.DescribeWorker(&test.worker, test.decommission)
		if string(info.State) != test.state || info.Decommission.WaitsFor() != test.waits {
			t.Errorf("%+v, %v: %q waits for %q",
				test.worker, test.decommission, info.State, info.Decommission.WaitsFor())
		}
	}
}

// TestWorkers decommissions a worker of a real cluster and returns it to service.
func TestWorkers(t *testing.T) { testenv.Virtual(t, testWorkers) }

func testWorkers(t *testing.T) {
	s, _ := newShellWithDir(t)
	workers := s.array("worker", "ls")
	if len(workers) == 0 || workers[0]["state"] != "live" || workers[0]["decommission"] != nil {
		t.Fatalf("the workers are %v", workers)
	}

	address := workers[0]["address"].(string)
	s.play("", "", []step{
		{line: "--user eve worker decommission " + address, code: exitPermission, errs: "superuser"},
		{line: "worker decommission " + address + " missing:1", code: exitNotFound, errs: "missing:1"},
		{line: "worker ls", has: " live "},
		{line: "worker decommission " + address, has: ": decommissioning"},
		{line: "worker ls", has: " decommissioning "},
		{line: "admin report", has: "decommissioning"},
		{line: "worker decommission --cancel " + address},
		{line: "worker decommission --cancel " + address}, // canceling twice is not an error
		{line: "worker ls", has: " live "},
		{line: "worker leave", code: exitUsage, errs: "leave"},
	})

	var one struct{ LastHeartbeat time.Time }
	text, _ := json.Marshal(workers[0])
	if err := json.Unmarshal(text, &one); err != nil || time.Since(one.LastHeartbeat) > time.Minute {
		t.Errorf("last heartbeat at %v, %v", one.LastHeartbeat, err)
	}
}
