// Package parts gives the packages admin, filelock, fuseclient, hostclient and jobclient access to
// the components of a client.Client, without adding those components to its public API.
package parts

import (
	"sync"

	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/metacache"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/client/internal/snapshots"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc"
)

// Parts are the components of a client.Client.
type Parts struct {
	View      *session.View
	Data      *blockio.Client
	Cache     *metacache.Cache
	Snapshots *snapshots.Resolver
	WriteType dfs.WriteType // the client's default
	// Locks holds the state of package filelock. All Clients derived from one Dial or New share it.
	Locks *Lazy
}

// Of returns the parts of a *client.Client. Package client sets it during initialization.
var Of func(client any) *Parts

// NoFollow is hostclient.NoFollow for the packages beside it. C must be *client.Client.
func NoFollow[C any](client C) C { return NewNoFollow(client).(C) }

// NewNoFollow implements NoFollow. Package client sets it during initialization.
var NewNoFollow func(client any) any

// Environment holds the settings that hostclient.Config adds to client.Config.
type Environment struct {
	Host            host.Host
	Pin             *rpc.ClusterPin
	Coalescer       rpc.CoalescerConfig
	SharedTransport *Parts
}

// NewClient returns a *client.Client for a client.Config. Package client sets it during
// initialization.
var NewClient func(config any, env Environment) (any, error)

// Lazy is a value that is created on first use.
type Lazy struct {
	once  sync.Once
	value any
}

// Get returns the value, calling create the first time.
func (l *Lazy) Get(create func() any) any {
	l.once.Do(func() { l.value = create() })
	return l.value
}
