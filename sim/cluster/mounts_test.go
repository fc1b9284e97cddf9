package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
)

// TestMountTablePollsAreStaggered checks that workers that start together poll the mount table at
// different times.
func TestMountTablePollsAreStaggered(t *testing.T) {
	const workers = 40
	w := world.New(5)
	defer w.Close()

	var requested []time.Duration
	w.CPU = func(method string, _ int) time.Duration {
		if strings.HasSuffix(method, "/Mounts") && w.Sched.Elapsed() > 20*time.Second {
			requested = append(requested, w.Sched.Elapsed())
		}
		return 0
	}

	c := New(w, Config{Workers: workers})
	n := w.NewNode("c1", world.NodeConfig{})
	n.Go("writer", func() { // makes every worker open the under store
		_ = n.Sleep(context.Background(), 3*time.Second)
		cl, err := c.Client(n)
		if err != nil {
			t.Error(err)
			return
		}

		ctx, cancel := n.WithTimeout(context.Background(), time.Minute)
		defer cancel()

		for i := range 12 * workers {
			if err := cl.WriteFile(ctx, fmt.Sprintf("/f%d", i), []byte("x")); err != nil {
				t.Error(err)
			}
		}
	})

	if err := w.Sched.Run(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	if len(requested) < workers*8/10 {
		t.Fatalf("%d requests in ten seconds from %d workers", len(requested), workers)
	}

	slices.Sort(requested)
	for i := range len(requested) - workers/4 {
		if d := requested[i+workers/4] - requested[i]; d < time.Second {
			t.Errorf("%d workers polled within %v", workers/4+1, d)
		}
	}
}
