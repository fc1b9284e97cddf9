package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
)

// expensiveModel returns a model in which everything has a significant cost.
func expensiveModel() *model.Model {
	end := model.End{CallNs: 1e4, MessageNs: 1e4, KiBNs: 100}
	return &model.Model{Version: model.Version, Cores: 2, LatencyNs: 2e4, WakeupNs: 1e3, StartNs: 1e3,
		Methods:    map[string]model.Method{model.Other: {Client: end, Server: end}},
		Operations: map[string]model.Operation{model.Other: {}},
		Journal:    model.Journal{EntryNs: 1e5, SyncNs: 2e6},
		Disk:       model.Disk{CreateNs: 1e5, WriteKiBNs: 1e3, SyncCPUNs: 1e5, SyncNs: 3e6, BytesPerSecond: 1e8},
		Store:      model.Store{OpenNs: 4e6, ReadKiBNs: 1e5, WriteNs: 5e6, WriteKiBNs: 1e5, CommitNs: 20e6},
	}
}

// TestCalibratedCluster checks that requests take at least the time that the model charges for
// them, and much less without a model.
func TestCalibratedCluster(t *testing.T) {
	const size = 64 << 10
	took := func(cfg Config) (through, cold time.Duration, used time.Duration) {
		w := world.New(1)
		defer w.Close()

		c := New(w, cfg)
		n := w.NewNode("client", c.NodeConfig(0))
		done := false
		n.Go("load", func() {
			ctx := context.Background()
			_ = n.Sleep(ctx, 5*time.Second)
			cl, err := c.ClientOn(n, func(cfg *hostclient.Config) { cfg.WriteType = dfs.WriteThrough })
			if err != nil {
				t.Error(err)
				return
			}

			at := w.Sched.Elapsed()
			if err := cl.WriteFile(ctx, "/file", make([]byte, size)); err != nil {
				t.Error(err)
			}

			through = w.Sched.Elapsed() - at
			at = w.Sched.Elapsed()
			if got, err := cl.ReadFile(ctx, "/file"); err != nil || len(got) != size {
				t.Errorf("read %d bytes: %v", len(got), err)
			}

			cold = w.Sched.Elapsed() - at
			done = true
			w.Sched.Stop()
		})

		if err := w.Sched.Run(time.Minute); err != nil || !done {
			t.Fatalf("%v, done %v", err, done)
		}

		for _, x := range w.Nodes() {
			used += x.CPUTime()
		}
		return through, cold, used
	}

	m := expensiveModel()
	through, cold, used := took(Config{Model: m, OneMachine: true})
	freeThrough, freeCold, _ := took(Config{})

	// A write takes two journal entries plus the under store's create, write and commit. A read
	// takes an open and a read.
	if lowest := 2*2*time.Millisecond + (5+20)*time.Millisecond + size/1024*100*time.Microsecond; through < lowest ||
		through > 3*lowest {
		t.Errorf("a write through took %v, want at least %v", through, lowest)
	}
	if lowest := 4*time.Millisecond + size/1024*100*time.Microsecond; cold < lowest || cold > 3*lowest {
		t.Errorf("a cold read took %v, want at least %v", cold, lowest)
	}
	if freeThrough > through/4 || freeCold > cold/4 {
		t.Errorf("without a model %v and %v, with it %v and %v", freeThrough, freeCold, through, cold)
	}
	if lowest := 9*time.Millisecond + 2*size/1024*100*time.Microsecond; used < lowest {
		t.Errorf("all nodes used %v of cores, want at least %v", used, lowest)
	}
	if apart, _, _ := took(Config{Model: m}); apart < through/2 {
		t.Errorf("a write on separate machines took %v", apart)
	}
}
