//go:build e2e

package cli

import (
	"bufio"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestAgeFlag checks valid and invalid ages.
func TestAgeFlag(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"": 0, "0": 0, "0d": 0, "12h": 12 * time.Hour, "30d": 720 * time.Hour,
		"90m30s": 90*time.Minute + 30*time.Second, "1.5h": 90 * time.Minute,
		"d": -1, "-1d": -1, "-5h": -1, "1.5d": -1, "100001d": -1, "3x": -1, "30": -1, "30D": -1, "1d12h": -1,
		"99999999999999999999d": -1,
	} {
		got, err := jobcmd.AgeFlag("older-than", text)
		if (want < 0 && (!dfs.IsKind(err, dfs.InvalidArgument) || !strings.Contains(err.Error(), "--older-than"))) ||
			(want >= 0 && (err != nil || got != int64(want))) {
			t.Errorf("%q: %v, %v", text, time.Duration(got), err)
		}
	}
}

// TestPrintJob checks the text output for jobs in each state, including the escaping of names.
func TestPrintJob(t *testing.T) { testenv.Virtual(t, testPrintJob) }

func testPrintJob(t *testing.T) {
	second := int64(time.Second)
	for _, test := range []struct {
		job  *pb.Job
		want string
	}{
		{&pb.Job{Id: 1, Spec: &pb.JobSpec{Kind: "load", Paths: []string{"/a", "/b"}}, Counts: &pb.JobCounts{}},
			"job 1: load /a /b\n  queued\n  0 of 0 files done, 0 unchanged, 0 failed; 0B transferred\n"},
		{&pb.Job{
			Id: 6, State: pb.JobState_JOB_FAILED, Reason: "2 paths differ", Started: second, Finished: second,
			Spec:     &pb.JobSpec{Kind: "check", Paths: []string{"/"}, Repair: true},
			Counts:   &pb.JobCounts{Found: 9, Done: 7, Failed: 2, Repaired: 1, Bytes: 1024},
			Problems: []string{"/a: gone", "repaired: /b: \n"},
		},
			"job 6: check /\n  failed: 2 paths differ, 0s\n  7 of 9 files agree, 2 paths differ, 1 were repaired; " +
				"1.0KiB of cached data compared\n  problem: /a: gone\n" + `  repaired: /b: \n` + "\n"},
		{&pb.Job{
			Id: 5, Spec: &pb.JobSpec{Kind: "load", Paths: []string{"/a"}, MaxRate: 3 << 19, MaxRequests: 7},
			Counts: &pb.JobCounts{},
		},
			"job 5: load /a\n  queued\n  0 of 0 files done, 0 unchanged, 0 failed; 0B transferred\n  at most 1.5MiB " +
				"per second, 7 under-store requests per second\n"},
		{&pb.Job{
			Id: 2, State: pb.JobState_JOB_DONE, Started: second, Finished: 3 * second,
			Spec:   &pb.JobSpec{Kind: "copy", Paths: []string{"/a"}, Target: "/b", Delete: true},
			Counts: &pb.JobCounts{Found: 5, Done: 5, Unchanged: 3, Bytes: 2048, Removed: 4},
		},
			"job 2: copy /a -> /b\n  done, 2s\n  5 of 5 files done, 3 unchanged, 0 failed; 2.0KiB transferred\n  " +
				"removed from the target: 4\n"},
		{&pb.Job{
			Id: 3, State: pb.JobState_JOB_DONE, Started: second, Finished: 2 * second,
			Spec:   &pb.JobSpec{Kind: "copy", Paths: []string{"/a"}, Target: "/b", Delete: true, DryRun: true},
			Counts: &pb.JobCounts{Found: 1, Done: 1, Removed: 1}, Planned: []string{"copy /a/x", "remove /b/y"},
		},
			"job 3: copy /a -> /b\n  done, 1s\n  1 of 1 files examined, 0 unchanged, 0 failed; 0B to transfer\n  to " +
				"be removed from the target: 1\n  would copy /a/x\n  would remove /b/y\n"},
		{&pb.Job{
			Id: 4, State: pb.JobState_JOB_FAILED, Reason: "1 of 2 files failed", Started: second, Finished: second,
			Spec:   &pb.JobSpec{Kind: "free", Paths: []string{"/\x1b[2J"}},
			Counts: &pb.JobCounts{Found: 2, Done: 1, Failed: 1}, Problems: []string{"/a\n/b: no"},
		},
			`job 4: free /\x1b[2J` +
				"\n  failed: 1 of 2 files failed, 0s\n  1 of 2 files done, 0 unchanged, 1 failed; 0B transferred\n" +
				`  problem: /a\n/b: no` + "\n"},
	} {
		var out strings.Builder
		con := testConsole(&out)
		con.Buffered = bufio.NewWriter(&out)
		err := jobcmd.PrintJob(con, host.NewReal(), test.job)
		_ = con.Buffered.Flush()
		if err != nil || out.String() != test.want {
			t.Errorf("%v\n%q\nwant\n%q", err, out.String(), test.want)
		}
	}
}

// TestDescribeJob checks that a job's JSON form has a lower-case state, and null times if the job
// has not started or finished.
func TestDescribeJob(t *testing.T) {
	for state, want := range map[pb.JobState]string{
		pb.JobState_JOB_QUEUED: "queued", pb.JobState_JOB_RUNNING: "running", pb.JobState_JOB_PAUSED: "paused",
		pb.JobState_JOB_DONE:   "done",
		pb.JobState_JOB_FAILED: "failed", pb.JobState_JOB_CANCELED: "canceled",
	} {
		got := admin.DescribeJob(&pb.Job{Id: 7, State: state, Created: 5, Spec: &pb.JobSpec{Priority: -1, After: 3}})
		if got.State != want || got.Created == nil || got.Created.UnixNano() != 5 || got.Started != nil ||
			got.Finished != nil || got.Priority != -1 || got.After != 3 {
			t.Errorf("%v: %+v", state, got)
		}
	}
}

func TestConditionsText(t *testing.T) {
	for want, p := range map[string]*pb.Policy{
		"-":                                   {Pin: new(true)},
		"older than 1h0m0s":                   {OlderNs: int64(time.Hour)},
		"younger than 1s, larger than 1.0KiB": {YoungerNs: int64(time.Second), LargerBytes: 1024},
		"smaller than 1.0MiB":                 {SmallerBytes: 1 << 20},
	} {
		if got := jobcmd.ConditionsText(p); got != want {
			t.Errorf("%v: %q, want %q", p, got, want)
		}
	}
}

// TestJobChains checks the exit codes of dependent jobs (--after) and of invalid job arguments.
func TestJobChains(t *testing.T) { testenv.Virtual(t, testJobChains) }

func testJobChains(t *testing.T) {
	s, at := newShellWithDir(t)
	s.play(at, "",
		[]step{
			{line: "fs put - AT/a/f", in: "x", code: exitNotFound, errs: "AT/a"}, {line: "fs mkdir AT/a"},
			{line: "fs put - AT/a/f", in: "x"},
		})

	id := func(args ...string) string {
		t.Helper()
		return strings.TrimSpace(s.ok(append(append([]string{"fs"}, args...), "--background")...))
	}
	first := id("load", at+"/a", "--priority", "-1")
	second := id("free", at+"/a", "--after", first)
	s.play(at, "", []step{
		{line: "job watch " + first + " " + second, has: "free AT/a"},
		{line: "fs load AT/a/none*", code: exitNotFound, errs: "no file matches"},
	})

	failed := strconv.Itoa(int(s.array("job", "history")[0]["id"].(float64)))
	s.play(at, "", []step{
		{line: "fs free AT/a --background --after " + failed, code: exitWrongState, errs: "failed or was canceled"},
		{line: "job watch " + first + " " + failed, code: exitError, has: "no file matches"},
		{line: "job cancel " + first, code: exitWrongState, errs: "has ended"},
		{line: "job cancel 0", code: exitNotFound, errs: "no job 0"},
		{line: "job cancel -- -1", code: exitUsage, errs: "want a number"},
		{line: "fs load AT/a --after -1 --background", code: exitUsage, errs: "after"},
		{line: "fs load AT/a --priority high --background", code: exitUsage, errs: "priority"},
		{line: "fs load --background", code: exitUsage, errs: "arg"},
		{line: "fs cp -rTf AT/a --background", code: exitUsage, errs: "arg"},
		{line: "fs cp -rTf AT/a AT/a --background", code: exitUsage, errs: "itself"},
		{line: "fs free AT/a --dry-run --background", code: exitUsage, errs: "dry-run"},
		{line: "--user eve fs load AT/a --background --after " + first, code: exitPermission, errs: "belongs to root"},
	})
}
