package checker

import (
	"testing"

	"github.com/forebay/forebay/linearizability/history"
)

// TestFaultCounts checks that a fault is credited only with the conditional writes that overlapped
// it in its own cluster.
func TestFaultCounts(t *testing.T) {
	h := &history.History{
		Faults: []*history.Fault{
			{Fault: "hold-writes", Begin: 10, End: 20, Affected: 2, Targets: []string{"go-a"}},
			{Fault: "hold-writes", Begin: 30, End: 40, Affected: 1, Targets: []string{"go-a"}},
		},
		Ops: []*history.Op{
			{Kind: history.Swap, Target: "go-a", Call: 5, Return: 35, Result: history.OK},
			{Kind: history.Append, Target: "go-a", Call: 11, Return: 12, Result: "stale"},
			{Kind: history.Put, Only: history.OnlyNew, Target: "go-a", Call: 39, Return: 50, Result: history.Unknown},

			{Kind: history.Swap, Target: "go-a", Call: 21, Return: 29, Result: history.OK},
			{Kind: history.Swap, Target: "go-b", Call: 11, Return: 12, Result: history.OK},
			{Kind: history.Put, Target: "go-a", Call: 11, Return: 12, Result: history.OK},
			{Kind: history.Append, Target: "go-a", Call: 11, Return: 12, Result: "not found"},
		},
	}

	want := FaultCount{Injected: 2, Affected: 3, Conditional: Count{All: 3, OK: 1, Failed: 1, Unknown: 1}}
	if got := faultCounts(h)["hold-writes"]; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
