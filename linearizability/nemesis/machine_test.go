package nemesis

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/power"
)

// meanwhile is a context that calls look when somebody begins to wait for it.
type meanwhile struct {
	context.Context
	look func()
}

func (m meanwhile) Done() <-chan struct{} {
	m.look()
	return m.Context.Done()
}

// TestAfflictions: the machine has the fault while it lasts and not after, and the history tells its size and what it met.
func TestAfflictions(t *testing.T) {
	master := sleepers(t, 1).Cluster.Nodes("master")[0]
	machine, err := power.OpenFaults(master.Dir())
	if err != nil {
		t.Fatal(err)
	}
	defer machine.Close()
	type state struct {
		delay, skew time.Duration
		full        bool
	}
	now := func() state {
		return state{time.Duration(machine.SyncDelayNs.Load()), time.Duration(machine.SkewNs.Load()), machine.Full.Load()}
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
		ctx := meanwhile{t.Context(), func() {
			during = now()
			machine.Met.Store(7)
		}}
		f := &history.Fault{Node: master.Name}
		if err := afflict(ctx, Step{Fault: tt.fault, Delay: 10 * time.Millisecond, Jump: -3 * time.Second}, master, f); err != nil {
			t.Fatal(err)
		}
		if during != tt.want || now() != (state{}) || f.Node != tt.node || f.Met != 7 {
			t.Errorf("%s: %+v, then %+v, written down as %+v", tt.fault, during, now(), *f)
		}
	}
}
