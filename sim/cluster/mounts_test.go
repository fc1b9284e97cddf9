package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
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

// TestWriteAfterMountBecomesWritable writes before the workers' next heartbeat tells them of the
// change.
func TestWriteAfterMountBecomesWritable(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		setReadOnly := func(readOnly bool) {
			s.check(admin.For(s.client).UpdateMount(s.ctx, "/m", admin.MountUpdate{ReadOnly: &readOnly}))
		}

		through := client.WithWriteType(dfs.WriteThrough)
		s.check(s.client.WriteFile(s.ctx, "/m/f", []byte("old"), through))
		setReadOnly(true)
		s.check(s.node.Sleep(s.ctx, 5*time.Second))

		_, err := s.client.ReadFile(s.ctx, "/m/f") // The worker now opens the store read-only.
		s.check(err)

		setReadOnly(false)
		s.check(s.client.WriteFile(s.ctx, "/m/f", []byte("new"), through, client.WithOverwrite()))
	})
}
