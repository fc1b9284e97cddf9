//go:build e2e

package nemesis

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/powerloss"
)

// hookContext is a context that calls onDone each time its Done method is called.
type hookContext struct {
	context.Context
	onDone func()
}

func (m hookContext) Done() <-chan struct{} {
	m.onDone()
	return m.Context.Done()
}

// TestHostFaults checks that a disk or clock fault is active only during its step, and that the
// history records its size and the number of affected calls.
func TestHostFaults(t *testing.T) {
	master := fakeCluster(t, 1).Cluster.Nodes("master")[0]
	machine, err := powerloss.OpenFaults(master.Dir())
	if err != nil {
		t.Fatal(err)
	}
	defer machine.Close()

	type state struct {
		delay, skew time.Duration
		full        bool
	}
	now := func() state {
		return state{
			time.Duration(machine.SyncDelayNs.Load()), time.Duration(machine.SkewNs.Load()), machine.Full.Load(),
		}
	}

	for _, tt := range []struct {
		fault, node string
		want        state
	}{
		{DiskSlow, "m1 by 50ms", state{delay: 50 * time.Millisecond}},
		{DiskFull, "m1", state{full: true}},
		{Clock, "m1 by -3s", state{skew: -3 * time.Second}},
	} {
		var during state
		ctx := hookContext{t.Context(), func() {
			during = now()
			machine.Affected.Store(7)
		}}
		f := &history.Fault{Node: master.Name}
		if err := injectHostFault(ctx, Step{Fault: tt.fault, Delay: 10 * time.Millisecond, Jump: -3 * time.Second},
			master, f); err != nil {
			t.Fatal(err)
		}
		if during != tt.want || now() != (state{}) || f.Node != tt.node || f.Affected != 7 {
			t.Errorf("%s: during %+v, after %+v, recorded as %+v", tt.fault, during, now(), *f)
		}
	}
}
