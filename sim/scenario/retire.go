package scenario

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

const kindRetireWorker = "retire-worker"

// retireLimit is how long the operator waits for a worker to become ready before cancelling.
const retireLimit = 15 * time.Second

var stateRetired = host.NewProbe("a decommissioned worker is wiped")

// retireWorker decommissions a worker and wipes its disk as soon as the leader reports it ready.
// The worker comes back empty after Fault.For. The wipe excuses no loss.
func retireWorker(r *run, f Fault, n int) func() {
	i := slices.Index(r.cluster.Workers, r.workerNode(f, n))
	if r.draining || r.rearranging || r.s.Workers <= max(r.s.Replicas, 1) || r.cluster.Worker(i) == nil {
		return func() {}
	}
	id, disk := string(r.cluster.Worker(i).ID()), r.disk(i)
	operator := r.w.NewNode(fmt.Sprintf("operator%d", len(r.w.Nodes())), world.NodeConfig{})
	r.draining = true
	r.working++
	done := func() { r.draining = false; r.working-- }
	operator.Go("retire", func() {
		c, err := r.cluster.Client(operator)
		if err != nil {
			panic(err) // the configuration is known to be valid
		}
		if !awaitReady(operator, c, id) || r.disk(i) != disk {
			ctx, cancel := operator.WithTimeout(context.Background(), retireLimit)
			defer cancel()
			_ = recommission(ctx, c) // the final check retries it
			done()
			return
		}
		stateRetired.Reached(operator)
		r.w.Sched.After(0, func() { // a goroutine must not crash a node
			r.faultsUntil = max(r.faultsUntil, r.w.Sched.Elapsed()+f.For)
			if r.disks[i].failed != nil { // the worker could not hand over what it cannot read
				r.destroyDisk(i)
			} else {
				r.durable.Retire(r.disk(i))
				r.replaceDisk(i)
			}
			r.w.Sched.After(f.For, func() { r.restart(i); done() })
		})
	})
	return func() {}
}

// awaitReady decommissions a worker and reports whether it became ready within retireLimit.
func awaitReady(n *world.Node, c *client.Client, id string) bool {
	ctx, cancel := n.WithTimeout(context.Background(), retireLimit)
	defer cancel()
	leaving, err := c.Decommission(ctx, id)
	for err == nil {
		if slices.ContainsFunc(leaving, func(w *proto.DecommissioningWorker) bool { return w.Id == id && w.Ready }) {
			return true
		}
		if err = n.Sleep(ctx, 20*time.Millisecond); err == nil {
			leaving, err = c.Decommission(ctx)
		}
	}
	return false
}
