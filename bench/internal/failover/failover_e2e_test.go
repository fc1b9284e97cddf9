//go:build e2e

package failover

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// TestRun kills one leader and checks that the report is consistent.
func TestRun(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r, err := Run(ctx, Config{Binary: testenv.Forebay(t), Kills: 1, Method: Kill, Writers: 2, Seed: 1, Out: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	d := r.Events[0]
	if r.Acknowledged < 10 || d.Leader == d.Next || d.Terms == 0 || d.Gap <= 0 || d.Worst < d.Gap || d.Rejoin <= 0 {
		t.Errorf("report %+v", r)
	}
}

// TestFailMethods checks that a killed or stopped leader returns as a new process and a paused one
// as the same process, even if the run is canceled.
func TestFailMethods(t *testing.T) {
	dir := t.TempDir()
	binary := filepath.Join(dir, "sleeper")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	c, err := testcluster.Start(testcluster.Config{Binary: binary, Dir: dir, Masters: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	n := c.Nodes("master")[0]
	ended, end := context.WithCancel(t.Context())
	end()

	for _, method := range []Method{Kill, Stop, Pause} {
		before := n.PID()
		restore := (&injector{cfg: Config{Method: method}, c: c}).fail(n)
		if n.Running() != (method == Pause) {
			t.Errorf("%s: running = %t", method, n.Running())
		}

		begun, err := restore(ended)
		if errors.Is(err, context.Canceled) != (method == Pause) || (method != Pause && err != nil) || begun.IsZero() {
			t.Errorf("%s: restored at %v, %v", method, begun, err)
		}

		if same := n.PID() == before; !n.Running() || same != (method == Pause) {
			t.Errorf("%s: PID is %d, was %d", method, n.PID(), before)
		}
		if testenv.Stopped(t, n.PID()) {
			t.Errorf("%s: the process is still stopped", method)
		}
	}
}
