package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
)

// liveTree is a cluster with ten caching clients on each worker's machine, which read one tree.
type liveTree struct {
	*testCluster
	set store.Dataset

	pause          time.Duration // between two reads of a client
	reads, written int
	failure        error
}

// TestReadersAndOneWriter is TestThirtyThousandReaders at a small scale.
func TestReadersAndOneWriter(t *testing.T) { checkReadersAndOneWriter(t, 10) }

// checkReadersAndOneWriter checks that the leader's load does not grow with the read rate, while a
// writer adds files to a directory that all clients read, and that they do not slow that writer.
func checkReadersAndOneWriter(t *testing.T, workers int) {
	l := &liveTree{
		testCluster: newTestCluster(t, 1, Config{Masters: 3, Workers: workers, Racks: 1 + workers/50}),
		set:         store.Dataset{Dir: "set/%02d", File: "%03d", Files: 60, PerDir: 20, Size: 4096},
		pause:       time.Second,
	}
	if err := l.c.Store.Declare(l.set); err != nil {
		t.Fatal(err)
	}

	l.advance(10 * time.Second)
	l.step("load", func(ctx context.Context) error { _, err := l.client.LoadMetadata(ctx, "/set", true); return err })
	stop := l.startWriter("alone")
	_, _, alone := l.measure()
	stop()
	l.advance(10 * time.Second)

	for _, n := range l.c.Workers {
		l.startReaders(n)
	}
	l.advance(4 * time.Second)
	l.startWriter("among readers")
	l.advance(time.Second)

	slowReads, slowLoad, slowWrites := l.measure()
	l.pause /= 4
	l.advance(time.Second)
	fastReads, fastLoad, fastWrites := l.measure()

	t.Logf("per second: %d reads, %d messages to the leader and %d writes; then %d, %d and %d; alone, %d writes",
		slowReads, slowLoad, slowWrites, fastReads, fastLoad, fastWrites, alone)
	starved := min(slowWrites, fastWrites) < alone/2
	if l.failure != nil || fastReads < 3*slowReads || fastLoad > slowLoad*21/20 || starved {
		t.Errorf("want no error, the same load at four times the reads, and half of the writes or more: %v", l.failure)
	}
}

// measure returns the reads, the leader's requests and the writes per second.
func (l *liveTree) measure() (reads, requests, writes int) {
	const seconds = 3
	leader := l.c.Masters[l.c.Leader()]
	before := leader.Requests()
	l.reads, l.written = 0, 0
	l.advance(seconds * time.Second)
	return l.reads / seconds, int(leader.Requests()-before) / seconds, l.written / seconds
}

func (l *liveTree) note(err error) {
	if l.failure == nil {
		l.failure = err
	}
}

func (l *liveTree) startWriter(name string) (stop func()) {
	stopped := false
	l.n.Go("writer", func() {
		for i := 0; !stopped && l.failure == nil; i++ {
			l.note(l.client.WriteFile(context.Background(), fmt.Sprint("/set/00/", name, i), []byte("new"),
				client.WithWriteType(dfs.WriteMustCache)))
			l.written++
		}
	})
	return func() { stopped = true }
}

// startReaders starts clients that behave like FUSE mounts.
func (l *liveTree) startReaders(n *world.Node) {
	transport, err := l.c.Client(n)
	for i := 0; i < 10 && err == nil; i++ {
		var c *client.Client
		c, err = l.c.ClientOn(n, func(cfg *hostclient.Config) {
			cfg.MetadataCache, cfg.SharedTransport = true, transport
		})
		if err == nil {
			fuseclient.For(c).OnInvalidate(func(dfs.Path, fuseclient.Scope) {})
			n.Go("reader", func() { l.note(l.read(context.Background(), n, c)) })
		}
	}
	l.note(err)
}

// read looks up each file once, and then random ones. It reads the data of one in twenty, as if the
// kernel had the others.
func (l *liveTree) read(ctx context.Context, n *world.Node, c *client.Client) error {
	_ = n.Sleep(ctx, time.Duration(n.Rand().Int64N(int64(2*time.Second))))
	for i := 0; l.failure == nil; i++ {
		file := n.Rand().IntN(l.set.Files)
		if i < l.set.Files {
			file = i
		} else {
			_ = n.Sleep(ctx, l.pause)
		}

		path := "/" + l.set.Path(file)
		_, err := c.Stat(ctx, path)
		if err == nil && i >= l.set.Files && n.Rand().IntN(20) == 0 {
			_, err = c.ReadFile(ctx, path)
		}
		if err != nil {
			return err
		}
		l.reads++
	}
	return nil
}
