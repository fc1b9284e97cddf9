//go:build e2e

package fidelity

import (
	"runtime"
	"testing"
	"time"
)

// TestConfigDefaults checks that only zero fields get defaults, and that Quick reduces the number
// of runs and of operations per run.
func TestConfigDefaults(t *testing.T) {
	c := Config{}.withDefaults()
	want := DefaultQuiet
	want.Cores = runtime.NumCPU()
	if c.Quiet != want || c.Progress == nil || c.Raw == nil {
		t.Errorf("%+v", c)
	}

	explicit := Quiet{Cores: 3, Slices: 9, Others: 0.5, TimeLimit: time.Hour}
	if c := (Config{Quiet: explicit}).withDefaults(); c.Quiet != explicit {
		t.Errorf("%+v was changed to %+v", explicit, c.Quiet)
	}
	if c := (Config{Quiet: explicit, Quick: true}).withDefaults(); c.Quiet.Slices != 1 ||
		c.Quiet.TimeLimit != time.Millisecond || c.Quiet.Cores != 3 {
		t.Errorf("quick: %+v", c.Quiet)
	}

	for _, quick := range []bool{false, true} {
		for i, w := range reduceIfQuick(calibration(), quick) {
			if full := calibration()[i]; (quick && w.Ops != 2*w.Callers) || (!quick && w != full) {
				t.Errorf("quick %v: %s has %d operations of %d", quick, w.Name(), w.Ops, full.Ops)
			}
		}
	}
}
