//go:build e2e

package load

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// clientsOf returns a Config.Connect function that counts the clients it creates.
func clientsOf(masters []string, made *atomic.Int64) func(int, time.Duration) (*client.Client, error) {
	return func(_ int, masterTimeout time.Duration) (*client.Client, error) {
		made.Add(1)
		return hostclient.On(host.NewReal(), client.Config{
			Masters: masters, Timeout: masterTimeout,
			Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
		})
	}
}

// TestSubjectLimits checks that a group of clients moves to a new directory when it reaches the
// limit on operations, unknown outcomes or age. The group must never use a directory whose creation
// failed.
func TestSubjectLimits(t *testing.T) { testenv.Virtual(t, testSubjectLimits) }

func testSubjectLimits(t *testing.T) {
	cluster, _ := nodetest.Cluster(t)
	var made atomic.Int64
	c, err := clientsOf(cluster.Masters(), &made)(0, masterTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	g := &group{
		cfg: &Config{Host: host.NewReal()}, mu: host.NewMutex(host.NewReal()), number: 4, prefix: history.TreePrefix,
	}
	var names []string
	for _, end := range []func(s *subject){
		func(s *subject) { s.ops.Store(maxOps) },
		func(s *subject) { s.unknown.Store(maxUnknown) },
		func(s *subject) { s.createdAt = s.createdAt.Add(-maxAge) },
		func(*subject) {},
	} {
		s := g.subject(t.Context(), c)
		if s == nil || g.subject(t.Context(), c) != s {
			t.Fatalf("%v: subject was replaced before it was exhausted", s)
		}
		if info, err := c.Stat(t.Context(), string(s.dir)); err != nil || !info.IsDir() {
			t.Errorf("%s: %v", s.dir, err)
		}
		names = append(names, s.name)
		end(s)
	}

	if want := []string{"tree-4-1", "tree-4-2", "tree-4-3", "tree-4-4"}; !slices.Equal(names, want) {
		t.Errorf("%v, want %v", names, want)
	}

	g.current.ops.Store(maxOps)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if s := g.subject(ended, c); s != nil {
		t.Errorf("%s is in use although its creation failed", s.name)
	}
	if s := g.subject(t.Context(), c); s == nil || s.name != "tree-4-6" {
		t.Errorf("next subject is %v, want a new name", s)
	}
}

// TestConnectError checks that Run fails if a client cannot be created.
func TestConnectError(t *testing.T) { testenv.Virtual(t, testConnectError) }

func testConnectError(t *testing.T) {
	broken := errors.New("no descriptors")
	var made atomic.Int64
	connect := clientsOf([]string{"127.0.0.1:1"}, &made)
	err := Run(t.Context(), Config{Host: host.NewReal(), Groups: 2, Clients: 2, Connect: func(
		first int, masterTimeout time.Duration,
	) (*client.Client, error) {
		if first == 3 {
			return nil, broken
		}
		return connect(first, masterTimeout)
	}})
	if !errors.Is(err, broken) || made.Load() != 3 {
		t.Errorf("%v after %d clients", err, made.Load())
	}
}

// TestBehaviors checks, for each kind of client, the deadlines, the share of reads, and whether it
// reconnects after a timeout.
func TestBehaviors(t *testing.T) { testenv.Virtual(t, testBehaviors) }

func testBehaviors(t *testing.T) {
	for _, tt := range []struct {
		behavior      behavior
		limit         time.Duration // deadline of most operations
		masterTimeout time.Duration
		highest       int // highest value of roll
		moves         bool
	}{
		{normal, defaultDeadline, masterTimeout, 99, false},
		{reconnecting, reconnectingDeadline, masterTimeout, 99, true},
		{sticky, stickyDeadline, stickyMasterTimeout, readPercent - 1, false},
	} {
		connects := 0
		cfg := &Config{Host: host.NewReal(), Record: history.NewWriter(io.Discard, history.Header{}), Connect: func(
			_ int, timeout time.Duration,
		) (*client.Client, error) {
			connects++
			if timeout != tt.masterTimeout {
				t.Errorf("behavior %d: master timeout is %v, want %v", tt.behavior, timeout, tt.masterTimeout)
			}
			return hostclient.On(host.NewReal(), client.Config{Masters: []string{"127.0.0.1:1"}})
		}}

		w := &worker{group: &group{cfg: cfg}, behavior: tt.behavior, rng: rand.New(rand.NewPCG(1, 1))}
		if err := w.connect(0); err != nil {
			t.Fatal(err)
		}

		highest := 0
		long := 0
		short := 0
		for range 4000 {
			highest = max(highest, w.roll())
			ctx, cancel := w.withDeadline(t.Context())
			deadline, _ := ctx.Deadline()
			cancel()
			if left := time.Until(deadline); left > tt.limit-tt.limit/4 {
				long++
			} else {
				short++
			}
		}

		if highest != tt.highest || (short == 0 && tt.behavior == normal) || long < 3000 {
			t.Errorf("behavior %d: highest roll %d, want %d; %d deadlines of %v, %d shorter",
				tt.behavior, highest, tt.highest, long, tt.limit, short)
		}

		s := &subject{}
		w.record(s, &history.Op{Kind: history.Stat}, "", context.DeadlineExceeded)
		if s.unknown.Load() != 0 {
			t.Errorf("behavior %d: a timed-out read counted toward maxUnknown", tt.behavior)
		}

		w.record(s, &history.Op{Kind: history.Mkdir}, "", context.DeadlineExceeded)
		w.record(s, &history.Op{Kind: history.Mkdir}, "", dfs.Errorf(dfs.AlreadyExists, "mkdir", "/a", ""))
		if s.unknown.Load() != 1 || (connects == 3) != tt.moves {
			t.Errorf("behavior %d: %d unknown mutations, want 1; %d clients created",
				tt.behavior, s.unknown.Load(), connects)
		}
		_ = w.c.Close()
	}
}

// TestPathSpace checks that random paths cover all 39 combinations of three names and up to three
// levels.
func TestPathSpace(t *testing.T) {
	w := &worker{rng: rand.New(rand.NewPCG(5, 5))}
	seen := map[string]bool{}
	levels := map[int]bool{}
	for range 5000 {
		p := w.path()
		seen[p] = true
		levels[strings.Count(p, "/")+1] = true
	}

	if len(seen) != 3+9+27 || len(levels) != 3 {
		t.Errorf("%d paths of %v levels, want all 39 of three", len(seen), levels)
	}

	s := &subject{dir: "/tree-1"}
	if s.at("") != "/tree-1" || s.at("a/b") != "/tree-1/a/b" {
		t.Errorf("%s, %s", s.at(""), s.at("a/b"))
	}
}
