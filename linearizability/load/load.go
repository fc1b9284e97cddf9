// Package load is the clients of a run: they work on a real or simulated cluster, several at a time on each subject, and write down what they
// asked and were told. They judge nothing, and go on whatever the answers are.
//
// # Subjects
//
// A subject is a tree or a key, a directory of its own, on which a group of clients works for a few thousand operations, and then
// on a fresh one. So each is judged by itself, in seconds: the cost of a verdict grows with the square of a history in which
// anything may have to do with anything. A subject also ends when too many of its operations had no answer, since each of these
// doubles what the checker has to look at.
//
// # Time
//
// Each operation has a deadline. Most have one that outlasts a failover, so that the client repeats its request in its session
// and gets the first answer; some have a very short one, so that outcomes stay unknown.
//
// # Habits
//
// While a leader hangs or is cut off, some must go on asking it, and others find its successor and change what the first must not
// be told any more. So of four clients in a group two are patient, of which one reads at followers. One is restless: it gives up soon, and begins anew at another
// master, as a program does that is started again. And one is stubborn: it only reads, gives up even sooner, and asks the same
// master again.
package load

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Config is what the clients are to do.
type Config struct {
	Host    host.Host // on which all clients run and wait
	Seed    uint64
	Groups  int // of clients; every second one works on keys, the others on trees
	Clients int // in each group
	// Connect makes a client; each has its own, with a session, connections, and a guess who leads, which begins at one of the
	// masters by number.
	// notice is how long a master may be silent before the client looks for another.
	Connect func(first int, notice time.Duration) (*client.Client, error)
	Record  *history.Writer
	Now     func() int64 // the run's clock
	// Pause is how long a client thinks between two operations; 0: not at all.
	Pause time.Duration
	// CLI is forebay with the flags that lead it to the cluster, for one more client that works through it; nil: there is none.
	CLI []string
}

// Bounds of a subject, and times of operations.
const (
	maxOps     = 2000
	maxUnknown = 6
	// maxAge is below the time after which masters forget a silent session, and drop the files that it was writing: that is a
	// change which no client asked for.
	maxAge         = time.Minute
	patience       = 8 * time.Second
	impatience     = 150 * time.Millisecond
	restlessWithin = 300 * time.Millisecond
	stubbornWithin = 60 * time.Millisecond
	notice         = 2 * time.Second
	noticeLate     = time.Minute // of the stubborn
	// impatient is how many of a thousand operations have a short deadline.
	impatient = 20
	// restWithout is the pause after an operation without an answer: clients of a cluster that is down must not write histories
	// of nothing else.
	restWithout = 20 * time.Millisecond
)

// subject is one tree or key. Its counters are those of all clients in the group.
type subject struct {
	name    string
	dir     dfs.Path
	made    time.Time
	ops     atomic.Int64
	unknown atomic.Int64
}

// over is asked before each operation and not between the parts of one: a subject may end with a few operations more than its bound,
// one for each client of the group.
func (s *subject) over(now time.Time) bool {
	return s.ops.Load() >= maxOps || s.unknown.Load() >= maxUnknown || now.Sub(s.made) >= maxAge
}

// group is clients that work on one subject at a time. mu is held while a fresh one is being made: the others wait for it.
type group struct {
	cfg    *Config
	number int
	prefix string

	mu      *host.Mutex
	current *subject
	made    int
}

// habit is how a client takes a master that does not answer.
type habit int

const (
	patient habit = iota
	restless
	stubborn
	following // patient, and reads at followers
	scripted  // patient, and works through the command line; its own client only makes subjects
)

// habits are those of a group, by its clients' places in it.
var habits = []habit{patient, restless, stubborn, following}

// worker is one client: one operation after the other.
type worker struct {
	*group
	c     *client.Client
	id    int
	habit habit
	rng   *rand.Rand
	seq   int // of values and tokens: with id they are unique

	position atomic.Uint64 // of its last change
}

// Run works until ctx ends, and returns when all clients have stopped. What is under way then is written down as without an
// answer. The error is of a client that could not be made.
func Run(ctx context.Context, cfg Config) error {
	var workers []*worker
	defer func() {
		for _, w := range workers {
			_ = w.c.Close() // connections alone; the masters forget the sessions
		}
	}()
	add := func(g *group, h habit) error {
		id := len(workers)
		w := &worker{group: g, id: id, habit: h, rng: rand.New(rand.NewPCG(cfg.Seed, uint64(id)))}
		if err := w.connect(id); err != nil {
			return fmt.Errorf("make a client: %w", err)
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
		for place := range cfg.Clients {
			if err := add(one, habits[place%len(habits)]); err != nil {
				return err
			}
		}
	}
	if cfg.CLI != nil {
		if err := add(groups[0], scripted); err != nil {
			return err
		}
	}
	all := host.NewGroup(cfg.Host, 0)
	for _, w := range workers {
		_ = all.Go(ctx, "client", func() error { // a group without a limit refuses nobody
			if w.habit == scripted {
				w.runCommands(ctx, groups)
			} else {
				w.run(ctx)
			}
			return nil
		})
	}
	return all.Wait(context.WithoutCancel(ctx))
}

// run goes on until ctx ends, whatever it is answered. A subject that cannot be made now is tried again: the pause is in subject.
func (w *worker) run(ctx context.Context) {
	ctx = client.NotingPosition(ctx, &w.position)
	for ctx.Err() == nil {
		s := w.subject(ctx, w.c)
		if s == nil {
			continue
		}
		s.ops.Add(1)
		if w.prefix == history.KeyPrefix {
			w.key(ctx, s)
		} else {
			w.tree(ctx, s)
		}
		if w.cfg.Pause > 0 {
			w.rest(ctx, w.cfg.Pause)
		}
	}
}

// rest waits, or less when ctx ends.
func (g *group) rest(ctx context.Context, d time.Duration) { _ = g.cfg.Host.Sleep(ctx, d) }

// subject is the group's present one, or a fresh one in its place; nil when it could not be made now. A directory whose making had
// no answer is never used: it may come at any time.
func (g *group) subject(ctx context.Context, c *client.Client) *subject {
	if g.mu.Lock(ctx) != nil {
		return nil
	}
	defer g.mu.Unlock()
	if g.current != nil && !g.current.over(g.cfg.Host.Now()) {
		return g.current
	}
	g.made++
	s := &subject{name: fmt.Sprintf("%s%d-%d", g.prefix, g.number, g.made), made: g.cfg.Host.Now()}
	s.dir = dfs.Root.Join(s.name)
	ctx, cancel := g.cfg.Host.WithTimeout(ctx, patience)
	defer cancel()
	if err := c.Mkdir(ctx, s.dir, client.WithWriteType(dfs.WriteMustCache)); err != nil {
		g.rest(ctx, restWithout)
		return nil
	}
	g.current = s
	return s
}

// connect makes the worker's client, in place of the one that it has. When that fails the old one stays.
func (w *worker) connect(first int) error {
	within := notice
	if w.habit == stubborn {
		within = noticeLate
	}
	c, err := w.cfg.Connect(first, within)
	if err != nil {
		return err
	}
	if w.c != nil {
		_ = w.c.Close() // nothing is under way
	}
	if w.habit == following {
		c = c.Reading(client.Followers)
	}
	w.c = c
	return nil
}

// limited gives an operation its deadline.
func (w *worker) limited(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := patience
	switch {
	case w.rng.IntN(1000) < impatient:
		limit = time.Duration(1 + w.rng.Int64N(int64(impatience)))
	case w.habit == restless:
		limit = restlessWithin
	case w.habit == stubborn:
		limit = stubbornWithin
	}
	return w.cfg.Host.WithTimeout(ctx, limit)
}

// dice is a number below 100 that chooses what to do next. Below reads it is a read.
func (w *worker) dice() int {
	if w.habit == stubborn {
		return w.rng.IntN(reads)
	}
	return w.rng.IntN(100)
}

// reads is how many of a hundred operations are reads.
const reads = 50

// do runs an operation and writes it down. ask gives what was found, for reads.
func (w *worker) do(ctx context.Context, s *subject, o *history.Op, ask func(ctx context.Context) (found string, err error)) {
	ctx, cancel := w.limited(ctx)
	defer cancel()
	w.timed(ctx, s, o, ask)
}

// timed is do with a deadline that ctx has already.
func (w *worker) timed(ctx context.Context, s *subject, o *history.Op, ask func(ctx context.Context) (found string, err error)) {
	o.Client, o.Subject = w.id, s.name
	o.Call = w.cfg.Now()
	found, err := ask(ctx)
	o.Return = w.cfg.Now()
	if err == nil && !o.Reads() {
		o.Position = w.position.Load()
	}
	w.note(s, o, found, err)
}

// note writes an operation down with its answer.
func (w *worker) note(s *subject, o *history.Op, found string, err error) {
	if o.Answer = history.AnswerOf(err); o.Answer == history.OK {
		o.Found = found
	}
	w.cfg.Record.Op(o)
	if o.Answer == history.Unknown {
		if !o.Reads() {
			s.unknown.Add(1)
		}
		w.rest(context.Background(), restWithout)
		if w.habit == restless {
			_ = w.connect(w.rng.IntN(1 << 10)) // or the old one goes on
		}
	}
}
