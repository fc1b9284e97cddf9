// Package load runs concurrent clients against a real or simulated cluster and records their
// operations in a history. The clients do not check results, and keep running after errors.
//
// Run works on the namespace of one cluster, as described below. RunFiles works on the contents of
// files, through any mix of interfaces.
//
// # Subjects
//
// A subject is a tree or a key in its own directory. A group of clients works on one subject for up
// to maxOps operations and then moves to a new one. This keeps each check to seconds, because its
// cost grows quadratically with the history's length. A subject also ends after a few mutations
// with unknown outcome, because each doubles the search space.
//
// # Deadlines
//
// Most operations have a deadline that outlasts a failover, so the client retries within its
// session and receives the original result. A few have a very short deadline, to produce unknown
// outcomes.
//
// # Client behaviors
//
// To catch stale reads, some clients must keep querying a paused or partitioned leader while others
// write through its successor. Each group therefore cycles through four behaviors. A normal client
// waits out failovers. A reconnecting client times out early and restarts at a random master. A
// sticky client only reads, times out even earlier, and retries the same master. The fourth is a
// normal client that uses follower reads.
package load

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Recorder receives each finished operation, from many goroutines. *history.Writer implements it.
type Recorder interface {
	Op(*history.Op)
}

// Config configures the clients.
type Config struct {
	Host host.Host // runs all clients
	Seed uint64
	// Groups is the number of client groups. Even groups work on directory trees, and odd groups on
	// extended attributes.
	Groups  int
	Clients int // clients per group
	// Connect creates a client with its own session and connections. The argument first is the
	// index of the master that the client contacts first. The client tries another master if one is
	// unresponsive for masterTimeout.
	Connect func(first int, masterTimeout time.Duration) (*client.Client, error)
	Record  Recorder
	Now     func() int64 // nanoseconds since the start of the run
	// ThinkTime is the delay between two operations of one client.
	ThinkTime time.Duration
	// CLI is the forebay binary and its cluster flags. If it is not nil, one additional client
	// works through the CLI.
	CLI []string
}

// These constants limit how long clients work on one tree or key, and set the deadlines of
// operations.
const (
	maxOps     = 2000
	maxUnknown = 6
	// maxAge limits how long clients work on one tree or key. It is below the session timeout,
	// because the master removes the open files of an expired session, and the model does not
	// describe that.
	maxAge               = time.Minute
	defaultDeadline      = 8 * time.Second
	maxShortDeadline     = 150 * time.Millisecond
	reconnectingDeadline = 300 * time.Millisecond
	stickyDeadline       = 60 * time.Millisecond
	masterTimeout        = 2 * time.Second
	// stickyMasterTimeout is long, so that a client with the sticky behavior keeps using an
	// unresponsive master.
	stickyMasterTimeout = time.Minute
	// shortDeadlinesPerMille is how many operations in a thousand get a deadline of at most
	// maxShortDeadline.
	shortDeadlinesPerMille = 20
	// retryDelay is the pause after an unknown outcome, which keeps an outage from flooding the
	// history.
	retryDelay = 20 * time.Millisecond
)

// subject is the directory on which a group of clients currently works, either as a tree of files
// or as a key with extended attributes. All clients in the group update its counters.
type subject struct {
	name      string
	dir       dfs.Path
	createdAt time.Time
	ops       atomic.Int64
	unknown   atomic.Int64
}

// exhausted reports whether the subject has reached its limit on operations, unknown outcomes or
// age, and must be replaced. Clients check this before each operation, so a subject can exceed
// maxOps by one operation per client.
func (s *subject) exhausted(now time.Time) bool {
	return s.ops.Load() >= maxOps || s.unknown.Load() >= maxUnknown || now.Sub(s.createdAt) >= maxAge
}

// group is a set of clients that work on the same directory (the subject) at any time. mu is held
// while the next subject is created.
type group struct {
	cfg    *Config
	number int
	prefix string

	mu          *host.Mutex
	current     *subject
	numSubjects int
}

// behavior determines how a client reacts to an unresponsive master. See the package comment.
type behavior int

const (
	normal behavior = iota
	reconnecting
	sticky
	followerReading // like normal, with follower reads
	// viaCLI is like normal, but runs the CLI for each operation. It uses a Go client only to
	// create directories for new subjects.
	viaCLI
)

// behaviors is assigned to the clients of a group in round-robin order.
var behaviors = []behavior{normal, reconnecting, sticky, followerReading}

// worker is one client, which performs operations sequentially.
type worker struct {
	*group
	c        *client.Client
	id       int
	behavior behavior
	rng      *rand.Rand
	seq      int // combined with id to make values and tokens unique

	position atomic.Uint64 // journal position of the last mutation
}

// Run runs the clients until ctx is done and waits for them to stop. Operations in flight at that
// point are recorded as Unknown. Run fails only if a client cannot be created.
func Run(ctx context.Context, cfg Config) error {
	var workers []*worker
	defer func() {
		for _, w := range workers {
			_ = w.c.Close() // closes connections only; the sessions expire
		}
	}()

	add := func(g *group, h behavior) error {
		id := len(workers)
		w := &worker{group: g, id: id, behavior: h, rng: rand.New(rand.NewPCG(cfg.Seed, uint64(id)))}
		if err := w.connect(id); err != nil {
			return fmt.Errorf("create client: %w", err)
		}
		workers = append(workers, w)
		return nil
	}

	var groups []*group
	for g := range cfg.Groups {
		one := &group{cfg: &cfg, mu: host.NewMutex(cfg.Host), number: g, prefix: history.TreePrefix}
		if g%2 == 1 {
			one.prefix = history.KeyPrefix
		}
		groups = append(groups, one)
		for i := range cfg.Clients {
			if err := add(one, behaviors[i%len(behaviors)]); err != nil {
				return err
			}
		}
	}

	if cfg.CLI != nil {
		if err := add(groups[0], viaCLI); err != nil {
			return err
		}
	}

	all := host.NewGroup(cfg.Host, 0)
	for _, w := range workers {
		_ = all.Go(ctx, "client", func() error { // cannot fail without a concurrency limit
			if w.behavior == viaCLI {
				w.runCommands(ctx, groups)
			} else {
				w.run(ctx)
			}
			return nil
		})
	}
	return all.Wait(context.WithoutCancel(ctx))
}

// run performs operations until ctx is done. If the directory to work on cannot be created, run
// tries again. This does not spin, because group.subject sleeps after a failure.
func (w *worker) run(ctx context.Context) {
	ctx = hostclient.WithJournalPosition(ctx, &w.position)
	for ctx.Err() == nil {
		s := w.subject(ctx, w.c)
		if s == nil {
			continue
		}

		s.ops.Add(1)
		if w.prefix == history.KeyPrefix {
			w.keyOp(ctx, s)
		} else {
			w.treeOp(ctx, s)
		}

		if w.cfg.ThinkTime > 0 {
			w.sleep(ctx, w.cfg.ThinkTime)
		}
	}
}

// sleep waits for d or until ctx is done.
func (g *group) sleep(ctx context.Context, d time.Duration) { _ = g.cfg.Host.Sleep(ctx, d) }

// subject returns the directory on which the group currently works. If that directory has reached
// its limits, subject creates a new one, and returns nil if that fails. The name from a failed
// attempt is never reused, because its mkdir may still take effect.
func (g *group) subject(ctx context.Context, c *client.Client) *subject {
	if g.mu.Lock(ctx) != nil {
		return nil
	}
	defer g.mu.Unlock()

	if g.current != nil && !g.current.exhausted(g.cfg.Host.Now()) {
		return g.current
	}

	g.numSubjects++
	s := &subject{name: fmt.Sprintf("%s%d-%d", g.prefix, g.number, g.numSubjects), createdAt: g.cfg.Host.Now()}
	s.dir = dfs.Root.Join(s.name)
	ctx, cancel := g.cfg.Host.WithTimeout(ctx, defaultDeadline)
	defer cancel()

	if err := c.Mkdir(ctx, string(s.dir), client.WithWriteType(dfs.WriteMustCache)); err != nil {
		g.sleep(ctx, retryDelay)
		return nil
	}

	g.current = s
	return s
}

// connect replaces the worker's client with a new one. On error it keeps the old client.
func (w *worker) connect(first int) error {
	timeout := masterTimeout
	if w.behavior == sticky {
		timeout = stickyMasterTimeout
	}

	c, err := w.cfg.Connect(first, timeout)
	if err != nil {
		return err
	}
	if w.c != nil {
		_ = w.c.Close() // no operation is in flight
	}
	if w.behavior == followerReading {
		c = c.WithConsistency(client.Followers)
	}

	w.c = c
	return nil
}

// withDeadline returns a context with the deadline for the next operation.
func (w *worker) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := defaultDeadline
	switch {
	case w.rng.IntN(1000) < shortDeadlinesPerMille:
		limit = time.Duration(1 + w.rng.Int64N(int64(maxShortDeadline)))
	case w.behavior == reconnecting:
		limit = reconnectingDeadline
	case w.behavior == sticky:
		limit = stickyDeadline
	}
	return w.cfg.Host.WithTimeout(ctx, limit)
}

// roll returns a random number below 100 that selects the next operation. Values below readPercent
// select a read, and a client with the sticky behavior gets only those.
func (w *worker) roll() int {
	if w.behavior == sticky {
		return w.rng.IntN(readPercent)
	}
	return w.rng.IntN(100)
}

// readPercent is the percentage of operations that are reads.
const readPercent = 50

// do runs call with a deadline and records it as o. For reads, call returns the value for Op.Found.
func (w *worker) do(
	ctx context.Context, s *subject, o *history.Op, call func(ctx context.Context) (found string, err error),
) {
	ctx, cancel := w.withDeadline(ctx)
	defer cancel()
	w.timed(ctx, s, o, call)
}

// timed is like do, but uses the deadline of ctx.
func (w *worker) timed(
	ctx context.Context, s *subject, o *history.Op, call func(ctx context.Context) (found string, err error),
) {
	o.Client, o.Subject = w.id, s.name
	o.Call = w.cfg.Now()
	found, err := call(ctx)
	o.Return = w.cfg.Now()
	if err == nil && !o.IsRead() {
		o.Position = w.position.Load()
	}
	w.record(s, o, found, err)
}

// record adds an operation and its result to the history, and backs off after an unknown outcome.
func (w *worker) record(s *subject, o *history.Op, found string, err error) {
	o.Result = history.ResultOf(err)
	if o.Result == history.OK {
		o.Found = found
	}

	w.cfg.Record.Op(o)
	if o.Result == history.Unknown {
		if !o.IsRead() {
			s.unknown.Add(1)
		}
		w.sleep(context.Background(), retryDelay)
		if w.behavior == reconnecting {
			_ = w.connect(w.rng.IntN(1 << 10)) // on error the old client stays in use
		}
	}
}
