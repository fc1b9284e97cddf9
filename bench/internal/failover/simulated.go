package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
)

// Simulate is like Run in the simulator, on one machine with the costs m. It supports the methods
// Kill and Pause, and measures only the fields At, Gap and Worst of each event.
//
// A killed leader stops at once, but its connections stay open for the time exit, during which a
// real kernel frees the process's memory. See Event.Exit.
func Simulate(cfg Config, m *model.Model, exit time.Duration) ([]Event, error) {
	const settle = 2 * time.Second // for the cluster to start, and for a master to rejoin
	w := world.New(cfg.Seed)
	c := cluster.New(w, cluster.Config{Masters: 3, Workers: 1, Model: m, OneMachine: true})
	defer c.Close()

	var failure error
	acks := make([][]time.Duration, cfg.Writers)
	for i := range acks {
		n := w.NewNode(fmt.Sprint("writer-", i), c.NodeConfig(0))
		n.Go("writer", func() {
			err := simulateWriter(c, n, settle, &acks[i])
			failure = cmp.Or(failure, err)
		})
	}

	advance := func(d time.Duration) {
		err := w.Sched.Run(w.Sched.Elapsed() + d)
		failure = cmp.Or(failure, err)
	}
	advance(2 * settle)

	rng := rand.New(rand.NewPCG(cfg.Seed, 1))
	events := []Event{}
	for len(events) < cfg.Kills && failure == nil {
		i := c.Leader()
		if i < 0 {
			return nil, errors.New("the simulated cluster has no leader")
		}

		events = append(events, Event{At: w.Sched.Elapsed()})
		c.Masters[i].Pause()

		if cfg.Method == killloop.Pause {
			advance(pauseDuration)
			c.Masters[i].Resume()
		} else {
			advance(exit)
			c.CrashMaster(i)
			advance(time.Second)
			c.Masters[i].Restart()
			c.StartMaster(i)
		}
		advance(settle + time.Duration(rng.Int64N(int64(300*time.Millisecond))))
	}

	measure(events, acks, w.Sched.Elapsed())
	return events, failure
}

// simulateWriter runs a writer on n from the time start until an operation fails. It appends the
// time of each acknowledgement to acks.
func simulateWriter(c *cluster.Cluster, n *world.Node, start time.Duration, acks *[]time.Duration) (err error) {
	ctx := context.Background()
	w := &writer{dir: dfs.Path("/" + n.Name())}
	w.client, err = c.Client(n)
	if err != nil {
		return err
	}

	err = cmp.Or(n.Sleep(ctx, start), w.client.Mkdir(ctx, string(w.dir)))
	for i := 0; err == nil; i++ {
		next := c.World.Sched.Elapsed() + interval
		if err = w.step(ctx, i); err == nil {
			*acks = append(*acks, c.World.Sched.Elapsed())
			err = n.Sleep(ctx, max(next-c.World.Sched.Elapsed(), 0))
		}
	}
	return err
}
