package checker

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/history"
)

// TestUntested checks that neither a workload nor the history passes unless the operations that
// test the workload have succeeded.
func TestUntested(t *testing.T) {
	// An operation is written as "target,kind,result". Each write has its own subject.
	ops := func(n int, op string) []string { return slices.Repeat([]string{op}, n) }
	written := []string{"a,put,ok", "a,read,ok"}

	for _, c := range []struct {
		name, workload string
		ops            []string
		want           string // in Report.Untested; empty for a pass
	}{
		{"tested", "create", []string{"a,put new,ok", "a,read,ok"}, ""},
		{"one failure", "create", append(ops(1, "a,put new,unknown"), written...), `no successful "put new"`},
		{"spread over targets", "create",
			slices.Concat(ops(50, "a,put new,stale"), ops(51, "b,put new,stale"), written), `no successful "put new"`},
		{"never tried", "swap", written, `no successful "swap"`},
		{"no read", "overwrite", []string{"a,put,ok", "a,read,unknown"}, `no successful "read"`},
		{"no removal", "mixed", []string{"a,put new,ok", "a,read,ok"}, `no successful "remove" or "rename"`},
		{"refused by one target", "create",
			slices.Concat(ops(minUnknown, "b,put new,unknown"),
				[]string{"b,put new,stale", "a,put new,ok", "a,read,ok"}),
			`no successful "put new" through b`},
		{"outrun", "create", append(ops(minAttempts, "b,put new,stale"), "a,put new,ok", "a,read,ok"), ""},
		{"unknown workload", "mine", []string{"a,put,unknown"}, `no successful "put"`},
	} {
		h := &history.History{}
		for i, text := range c.ops {
			fields := strings.Split(text, ",")
			kind, only, _ := strings.Cut(fields[1], " ")
			o := &history.Op{
				Kind: kind, Only: only, Target: fields[0], Result: fields[2], Path: "f", Value: "1", Found: "1",
				Subject: fmt.Sprintf("%s%s-%d", history.FilesPrefix, c.workload, i),
			}
			if o.IsRead() { // It reads what the operation before it has written.
				o.Subject = h.Ops[i-1].Subject
			}
			h.Ops = append(h.Ops, o)
		}

		want := Undecided
		if c.want == "" {
			want = Linearizable
		}

		r := Check(h, Config{})
		if r.Verdict != want || r.Workloads[0].Verdict != want ||
			!strings.Contains(strings.Join(r.Untested, "\n"), c.want) {
			t.Errorf("%s: %s, the workload is %s: %q", c.name, r.Verdict, r.Workloads[0].Verdict, r.Untested)
		}
	}
}

// TestUntestedNamespace checks that masters that never answer do not pass.
func TestUntestedNamespace(t *testing.T) {
	r := Check(&history.History{Ops: []*history.Op{
		{Kind: history.Mkdir, Subject: "tree-1", Path: "a", Result: history.Unknown},
		{Kind: history.Set, Subject: "key-1", Path: "a", Value: "1", Result: history.Unknown},
	}}, Config{})
	if r.Verdict != Undecided || len(r.Untested) != 2 {
		t.Errorf("%s: %q", r.Verdict, r.Untested)
	}
}
