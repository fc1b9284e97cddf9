//go:build e2e

package killloop

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// TestFailMethods checks that a killed or stopped master returns as a new process and a paused one
// as the same process, even if the run is canceled while it is down.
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
	for _, method := range []Method{Kill, Stop, Pause} {
		ctx, cancel := context.WithCancel(t.Context())
		fault := Fault{Node: n, Method: method, Downtime: time.Hour, WhileDown: func(context.Context) error {
			if n.Running() != (method == Pause) {
				t.Errorf("%s: running = %t", method, n.Running())
			}
			cancel()
			return nil
		}}

		before := n.PID()
		err := Run(ctx, c, Schedule{
			Delay:  func(int) (time.Duration, bool) { return 0, true },
			Choose: func(context.Context, int) (Fault, error) { return fault, nil },
		})
		cancel()
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", method, err)
		}

		if same := n.PID() == before; !n.Running() || same != (method == Pause) {
			t.Errorf("%s: PID is %d, was %d", method, n.PID(), before)
		}
		if testenv.Stopped(t, n.PID()) {
			t.Errorf("%s: the process is still stopped", method)
		}
	}
}
