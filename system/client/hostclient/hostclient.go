// Package hostclient creates clients on a given host.Host, and with other settings that only
// Forebay's own servers, tests and tools need. Unlike package client, it is not a stable API.
package hostclient

import (
	"context"
	"sync/atomic"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config extends client.Config. Zero values select the defaults.
type Config struct {
	client.Config

	// Pin records the ID of the first cluster that responds. The client then refuses any other
	// cluster, where the inode IDs that it has cached would name different files. If Pin is nil,
	// the client creates its own.
	Pin *rpc.ClusterPin
	// Coalescer tunes the batching of metadata operations.
	Coalescer rpc.CoalescerConfig
	// Host replaces the machine's clock and network in tests and simulations.
	Host host.Host
	// SharedTransport, if set, is a client whose connections this one shares, for processes with
	// hundreds of clients. Sessions, locks and caches stay separate. Host, Masters, Pin, Coalescer
	// and WorkerListAge come from that client, and closing it also closes this one. Closing this
	// one lets its operations in progress run to completion.
	SharedTransport *client.Client
}

// New is like client.New, with the additional settings.
func New(cfg Config) (*client.Client, error) {
	env := parts.Environment{Host: cfg.Host, Pin: cfg.Pin, Coalescer: cfg.Coalescer}
	if cfg.SharedTransport != nil {
		env.SharedTransport = parts.Of(cfg.SharedTransport)
	}

	c, err := parts.NewClient(cfg.Config, env)
	return c.(*client.Client), err
}

// On is like client.New, but the client uses the clock and the network of h.
func On(h host.Host, cfg client.Config) (*client.Client, error) {
	return New(Config{Config: cfg, Host: h})
}

// NoFollow returns a client that treats symbolic links as files, and shares everything else with c.
// A path that continues below a link fails with NotDirectory. Only Resolve and the methods that
// read a file still follow a link, in the last component. Clients derived from the result do the
// same.
//
// Use it to work in a tree whose directories another user could replace with links.
func NoFollow(c *client.Client) *client.Client { return parts.NoFollow(c) }

// WithJournalPosition returns a context that records journal positions. A mutation that uses the
// context stores its position in *last, or 0 if the master does not report one. Consistency
// checkers use the positions to order mutations.
func WithJournalPosition(ctx context.Context, last *atomic.Uint64) context.Context {
	return session.WithJournalPosition(ctx, last)
}

// SnapshotResolver returns an implementation of worker.Config.Resolve. c needs the role worker.
func SnapshotResolver(c *client.Client) func(context.Context, *proto.ResolveRequest) (*proto.ResolveResponse, error) {
	return parts.Of(c).Snapshots.Resolve
}

// RememberMasters tells c about masters that an earlier process has learned. The leader's next list
// of the masters replaces them.
func RememberMasters(c *client.Client, addresses []string) {
	parts.Of(c).View.Conn.RememberMasters(addresses)
}
