package job

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

var (
	yes, no = new(true), new(false)
	root    = &proto.Identity{User: "root"}
)

// TestDecide checks that the first matching policy wins for each action, and that no file is both
// kept and freed.
func TestDecide(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	old := &dfs.FileStatus{Path: "/a/x", Length: 100, ModTime: now.Add(-time.Hour)}
	young := &dfs.FileStatus{Path: "/a/x", Length: 100, ModTime: now.Add(-time.Minute)}
	read := &dfs.FileStatus{Path: "/a/x", ModTime: old.ModTime, AccessTime: now.Add(-5 * 24 * time.Hour)}
	days := func(n int) int64 { return int64(n) * int64(24*time.Hour) }
	free := &proto.Policy{Pattern: "/a", Free: yes}
	pin := &proto.Policy{
		Pattern: "/a/*", Pin: yes, Replicas: new(int32(2)),
	}
	aged := &proto.Policy{Pattern: "/a", OlderNs: int64(time.Minute * 30), Free: yes}
	for name, test := range map[string]struct {
		rules []*proto.Policy
		file  *dfs.FileStatus
		want  string
	}{
		"nothing":           {nil, old, ""},
		"elsewhere":         {[]*proto.Policy{{Pattern: "/b", Expire: yes}}, old, ""},
		"free policy first": {[]*proto.Policy{free, pin}, old, "free"},
		"pin policy first":  {[]*proto.Policy{pin, free}, old, "pin, leave cached, 2 replicas"},
		"old enough":        {[]*proto.Policy{aged, pin}, old, "free"},
		"too young":         {[]*proto.Policy{aged, pin}, young, "pin, leave cached, 2 replicas"},
		"actions from several policies": {
			[]*proto.Policy{{Pattern: "/a/x", Persist: yes}, free, {Pattern: "/", Persist: no, Expire: no}}, old,
			"free, persist, keep",
		},
		"exception listed first": {
			[]*proto.Policy{{Pattern: "/a/x", Expire: no}, {Pattern: "/a", Expire: yes}}, old, "keep",
		},
		"sizes": {
			[]*proto.Policy{
				{Pattern: "/a", LargerBytes: 100, Expire: yes}, {Pattern: "/a", SmallerBytes: 101, Persist: yes},
			}, old, "persist",
		},
		"first move target wins": {
			[]*proto.Policy{{Pattern: "/a", MoveTo: "/c"}, {Pattern: "/a/x", MoveTo: "/d"}}, old, "move to /c",
		},
		"not read recently": {[]*proto.Policy{{Pattern: "/a", UnreadNs: days(3), Expire: yes}}, read, "expire"},
		"access time too imprecise to decide": {
			[]*proto.Policy{
				{Pattern: "/a", UnreadNs: days(4), Expire: yes}, {Pattern: "/a", ReadNs: days(4), Pin: yes},
			}, read, "",
		},
		"read recently": {
			[]*proto.Policy{
				{Pattern: "/a", UnreadNs: days(5), Expire: yes}, {Pattern: "/a", ReadNs: days(5), Pin: yes},
			}, read, "pin, leave cached",
		},
		"access time unknown": {
			[]*proto.Policy{
				{Pattern: "/a", UnreadNs: days(1), Expire: yes}, {Pattern: "/a", ReadNs: days(1), Pin: yes},
			}, old, "",
		},
		"younger than": {
			[]*proto.Policy{{Pattern: "/a", YoungerNs: int64(time.Minute * 2), Pin: no}}, young, "unpin",
		},
	} {
		if got := DescribeActions(Decide(test.rules, test.file, now)); got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}

// TestCheckPolicy checks that empty and contradictory policies are rejected.
func TestCheckPolicy(t *testing.T) {
	for name, p := range map[string]*proto.Policy{
		"no message": nil, "no name": {Pattern: "/a", Pin: yes}, "no action": {Name: "x", Pattern: "/a"},
		"no path":            {Name: "x", Pin: yes},
		"bad pattern":        {Name: "x", Pattern: "/[", Pin: yes},
		"negative":           {Name: "x", Pattern: "/a", OlderNs: -1, Pin: yes},
		"no age":             {Name: "x", Pattern: "/a", OlderNs: 5, YoungerNs: 5, Pin: yes},
		"no size":            {Name: "x", Pattern: "/a", LargerBytes: 5, SmallerBytes: 5, Pin: yes},
		"expire and pin":     {Name: "x", Pattern: "/a", Expire: yes, Pin: yes},
		"free and replicate": {Name: "x", Pattern: "/a", Free: yes, Replicas: new(int32(1))},
		"UnreadNs too short": {Name: "x", Pattern: "/a", UnreadNs: int64(time.Hour), Free: yes},
		"ReadNs too short":   {Name: "x", Pattern: "/a", ReadNs: 1, Pin: yes},
		"contradictory UnreadNs and ReadNs": {
			Name: "x", Pattern: "/a", UnreadNs: int64(access.Slack), ReadNs: int64(access.Slack), Pin: yes,
		},
		"negative UnreadNs":  {Name: "x", Pattern: "/a", UnreadNs: -1, Free: yes},
		"into itself":        {Name: "x", Pattern: "/a/*/b", MoveTo: "/a/c"},
		"move into a parent": {Name: "x", Pattern: "/a/b", MoveTo: "/a"},
		"no target":          {Name: "x", Pattern: "/a", MoveTo: "c"},
		"move and expire":    {Name: "x", Pattern: "/a", MoveTo: "/c", Expire: yes},
	} {
		if err := CheckPolicy(p); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if err := CheckPolicy(&proto.Policy{
		Name: "x", Pattern: "/a", Free: yes, Pin: no, Replicas: new(int32(0)),
	}); err != nil {
		t.Error(err)
	}
}

// TestCycles checks that policies may move files along a chain but not in a loop.
func TestCycles(t *testing.T) {
	type move struct{ pattern, to string }
	for name, test := range map[string]struct {
		moves  []move
		refuse int // the policy that closes the loop, or 0
	}{
		"a chain": {
			[]move{{"/hot", "/cold"}, {"/cold", "/frozen"}, {"/frozen/new", "/ice"}}, 0,
		},
		"shared target":                         {[]move{{"/a", "/cold"}, {"/b", "/cold"}}, 0},
		"cycle of two":                          {[]move{{"/hot", "/cold"}, {"/cold", "/hot"}}, 2},
		"cycle of three":                        {[]move{{"/a", "/b"}, {"/b", "/c"}, {"/c/b/a/*.gz", "/a"}}, 3},
		"reverse policy matches no moved files": {[]move{{"/hot", "/cold"}, {"/cold/own", "/hot"}}, 0},
	} {
		b := newHarness(t)
		for i, m := range test.moves {
			err := b.PutPolicy(b.now,
				&proto.Policy{Name: fmt.Sprint("p", i+1), Pattern: m.pattern, MoveTo: m.to}, "", root)
			if refused := dfs.IsKind(err, dfs.InvalidArgument); refused != (test.refuse == i+1) ||
				(!refused && err != nil) {
				t.Errorf("%s: rule %d: %v", name, i+1, err)
			}
			b.commit()
		}
	}
}

// TestPolicyRuns checks that adding a policy starts an enforcement job (a run), that policy changes
// during a run cause another run, and that the pause between runs survives a failover.
func TestPolicyRuns(t *testing.T) {
	b := newHarness(t)
	if b.lease("x") != nil || !b.Next().IsZero() {
		t.Error("work is scheduled although there are no policies")
	}

	put := func(name, before string) error {
		err := b.PutPolicy(b.now, &proto.Policy{Name: name, Pattern: "/" + name, Pin: yes}, before, root)
		b.commit()
		return err
	}

	round := func(want uint64) {
		t.Helper()
		r := b.Lease(b.now, "x")
		b.commit()
		if r == nil || r.Job.Id != want || r.Job.Spec.Kind != Enforce ||
			len(r.Policies) != len(b.policies.Policies) || r.Job.Owner.User != "root" {
			t.Fatalf("Lease = %v, want enforcement job %d", r, want)
		}
		if b.lease("y") != nil {
			t.Error("two enforcement jobs run concurrently")
		}

		b.now = b.now.Add(time.Minute * 2)
		b.report(&proto.ReportTaskRequest{Executor: "x", Job: r.Task.Job, Done: true, Began: r.Task.Range, End: true})
		if j := b.Get(want); j.State != proto.JobState_JOB_DONE {
			t.Fatalf("enforcement job = %v, want it done", j)
		}
	}

	for i, before := range []string{"", "", "p0"} {
		if err := put(fmt.Sprint("p", i), before); err != nil {
			t.Fatal(err)
		}
	}

	b.failover()
	b.now = b.now.Add(ReclaimTime)
	round(1)
	round(2) // Two policies were added during the first run.
	if task := b.lease("x"); task != nil {
		t.Errorf("an enforcement job started without a pause: %v", task)
	}
	if wait := b.Next().Sub(b.now); wait != policyPauseFactor*2*time.Minute {
		t.Errorf("next enforcement job starts in %v, want policyPauseFactor times 2m", wait)
	}

	b.now = b.Next()
	b.failover()
	round(3)

	order := ""
	for _, p := range b.Policies().Policies {
		order += p.Name
	}

	if order != "p2p0p1" {
		t.Errorf("policy order = %s, want p2p0p1", order)
	}
	if err := b.RemovePolicy(b.now, "p0"); err != nil || len(b.Policies().Policies) != 2 {
		t.Error("RemovePolicy did not remove the policy:", err)
	}

	for i := range MaxPolicies {
		if err := put(fmt.Sprint("q", i), ""); (err != nil) != (i >= MaxPolicies-2) {
			t.Errorf("policy %d: %v", i+2, err)
		}
	}
}

// TestMayNeedEnforcing checks that a policy run skips a tree only if nothing in it can need an
// action.
func TestMayNeedEnforcing(t *testing.T) {
	now := time.Unix(1e9, 0)
	ago := func(d time.Duration) int64 { return now.Add(-d).Unix() }
	old := &proto.Usage{
		Path: "/d", Changed: ago(48 * time.Hour), Oldest: ago(72 * time.Hour), Newest: ago(48 * time.Hour),
	}
	changed := &proto.Usage{Path: "/d", Changed: ago(time.Minute), Oldest: old.Oldest, Newest: old.Newest}
	older := func(d time.Duration) *proto.Policy { return &proto.Policy{Pattern: "/d", Pin: yes, OlderNs: int64(d)} }
	for name, c := range map[string]struct {
		policy *proto.Policy
		usage  *proto.Usage
		want   bool
	}{
		"unchanged":             {older(0), old, false},
		"changed":               {older(0), changed, true},
		"old enough long ago":   {older(time.Hour), old, false},
		"old enough just now":   {older(60 * time.Hour), old, true},
		"not old enough":        {older(100 * time.Hour), old, false},
		"may have been read":    {&proto.Policy{Pattern: "/d", Free: yes}, old, true},
		"a policy on elsewhere": {&proto.Policy{Pattern: "/e", Free: yes}, old, false},
	} {
		if got := MayNeedEnforcing([]*proto.Policy{c.policy}, c.usage, now.Add(-10*time.Minute), now); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
