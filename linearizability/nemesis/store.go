package nemesis

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/node/testcluster"
)

const (
	// Store is the name with which Network.Front must be called for an under store. The store must
	// speak HTTP/1.1 without TLS.
	Store = "store"
	// storeWrites is the store's name on the links that carry its writes and their replies. A
	// commit begins with reads, so a fault that also stopped those would rarely strike the write.
	storeWrites = "store writes"
)

const (
	// storeLossFactor scales Step.LossRate to between 9 and 90%, because writes are few.
	storeLossFactor = 9
	// senderDownFactor scales Step.Duration to at most 12.5 s, so that a held write can outlast the
	// leader's wait for dfs.CommitLease.
	senderDownFactor = 5
)

// route selects the links for the data of one connection.
type route struct {
	caller, server string
	writing        atomic.Bool // the connection's last request was a write to the store
}

// request returns the link for data from the caller.
func (r *route) request(data []byte) [2]string {
	if r.server == Store {
		method, _, _ := bytes.Cut(data, []byte(" /"))
		switch string(method) {
		case "PUT", "POST", "DELETE":
			r.writing.Store(true)
		case "GET", "HEAD":
			r.writing.Store(false)
		}
	}
	return [2]string{r.caller, r.serverName()}
}

// reply returns the link for data from the server.
func (r *route) reply([]byte) [2]string { return [2]string{r.serverName(), r.caller} }

func (r *route) serverName() string {
	if r.writing.Load() {
		return storeWrites
	}
	return r.server
}

// injectStoreFault disturbs the traffic between the cluster and its store for the duration of the
// step. The caller must heal the network.
func (n *Nemesis) injectStoreFault(ctx context.Context, s Step, f *history.Fault) {
	for _, node := range slices.Concat(n.Cluster.Nodes("master"), n.Cluster.Nodes("worker")) {
		switch s.Fault {
		case IsolateStore:
			n.Network.Cut(node.Name, Store)
			n.Network.Cut(node.Name, storeWrites)
		case HoldWrites:
			n.Network.Cut(node.Name, storeWrites)
		case HoldReplies:
			n.Network.Cut(storeWrites, node.Name)
		}
	}

	if s.Fault == LoseWrites {
		n.Network.Lose(storeWrites, storeLossFactor*s.LossRate, s.Seed)
	}

	f.Node = "all"
	sleep(ctx, s.Duration)
}

// killSender holds the next write of a worker, and kills the worker. The caller must heal the
// network, which delivers the write after the cluster has continued without it.
func (n *Nemesis) killSender(ctx context.Context, s Step, sender *testcluster.Node) error {
	n.Network.Cut(sender.Name, storeWrites)
	waiting, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	for n.Network.Held() == 0 {
		if !sleep(waiting, 20*time.Millisecond) {
			return nil // The fault is recorded as having affected nothing.
		}
	}

	sleep(ctx, s.Delay) // The body of the request follows its header.
	return restart(ctx, senderDownFactor*s.Duration, sender)
}
