package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/sim/trace"
)

// TestRecord checks that tracing does not change the history, and that the timeline shows
// operations, faults and violations in order.
func TestRecord(t *testing.T) {
	s := small(t)
	s.Faults = []spec.Fault{
		{Kind: "kill-leader", At: 8 * time.Second, For: 2 * time.Second}, {Kind: "test", At: 9 * time.Second},
	}
	remove := addTestFault(func(r *faults.Injector, _ spec.Fault, _ int) func() {
		r.Violations.Report("test", "planted")
		return func() {}
	})
	defer remove()

	recorder := trace.New(0, trace.Filter{})
	with, err := Run(t.Context(), s, Options{Seed: 7, Record: recorder})
	if err != nil {
		t.Fatal(err)
	}

	without, err := Run(t.Context(), s, Options{Seed: 7})
	if err != nil || with.History != without.History {
		t.Errorf("%v: history %s with a record, %s without", err, with.History, without.History)
	}

	var out bytes.Buffer
	if err := trace.Timeline(&out, recorder.Record(with.Simulated)); err != nil {
		t.Fatal(err)
	}

	after := out.String()
	for _, want := range []string{
		"  read /shared/", "  write /own/", "FAULT kill-leader\n", "crashes", "leads term 2", "FAULT test",
		"VIOLATION test: planted", "FAULT kill-leader ends\n",
	} {
		_, rest, ok := strings.Cut(after, want)
		if !ok && strings.Contains(out.String(), want) {
			t.Errorf("%q appears too early", want)
		} else if !ok {
			t.Errorf("the timeline does not contain %q", want)
		}

		if strings.Contains(want, "  ") {
			// Only the client operations contain two spaces in a row. Their position in the
			// timeline does not constrain the later matches.
			continue
		}
		after = rest
	}

	operations := 0
	for _, e := range recorder.Record(with.Simulated).Events {
		if e.Kind == trace.Operation && !e.Open {
			operations++
		}
	}

	if operations != with.Operations() {
		t.Errorf("%d operations are in the record, %d in the report", operations, with.Operations())
	}
}

// TestText checks that generated and built-in scenarios survive a round trip through YAML.
func TestText(t *testing.T) {
	scenarios := []*spec.Scenario{small(t)}
	for seed := range uint64(200) {
		scenarios = append(scenarios, spec.Swarm(seed, nil))
	}

	for _, name := range spec.Names() {
		s, err := spec.Load(name)
		if err != nil {
			t.Fatal(err)
		}
		scenarios = append(scenarios, s)
	}

	for _, s := range scenarios {
		text, err := s.Text()
		if err != nil {
			t.Fatal(err)
		}

		back, err := spec.Parse([]byte(text))
		if err != nil {
			t.Fatalf("%v:\n%s", err, text)
		}

		back.Name = s.Name
		if len(s.WriteTypes) == 0 && len(back.WriteTypes) == 0 {
			back.WriteTypes = s.WriteTypes // The round trip may turn an empty map into nil.
		}
		if err := s.Check(); err != nil || !reflect.DeepEqual(s, back) {
			t.Errorf("%v:\n%+v\nwas written as\n%s\nand read as\n%+v", err, s, text, back)
		}
	}
}

// TestFailureOf checks the failure kind of violations and aborted simulations, and that an
// interrupted run is not a failure.
func TestFailureOf(t *testing.T) {
	held := &measure.Report{}
	broken := &measure.Report{Oracle: "contents", Violations: []string{"first", "second"}, ViolationCount: 2}
	for _, test := range []struct {
		r    *measure.Report
		err  error
		want Failure
	}{
		{held, nil, Failure{}},
		{broken, nil, Failure{"contents", "first"}},
		{broken, context.Canceled, Failure{}},
		{held, fmt.Errorf("interrupted: %w", context.DeadlineExceeded), Failure{}},
		{broken, fmt.Errorf("run: %w", &sched.Deadlock{At: time.Second}),
			Failure{"deadlock", "run: " + (&sched.Deadlock{At: time.Second}).Error()}},
		{nil, errors.New("no"), Failure{"error", "no"}},
	} {
		if got := FailureOf(test.r, test.err); got != test.want {
			t.Errorf("%+v, %v: %+v, want %+v", test.r, test.err, got, test.want)
		}
	}

	if got := FailureOf(held, &sched.Fault{Task: "scrub", Reason: "panic: x"}); got.Kind != "fault of task scrub" ||
		!strings.Contains(got.Message, "panic: x") {
		t.Errorf("%+v", got)
	}
}
