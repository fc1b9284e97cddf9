package cluster

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// followerReads returns the total number of reads served by followers.
func (b *testCluster) followerReads() (n int) {
	for _, m := range b.c.masters {
		if m != nil {
			n += int(m.Gauges()["follower_reads_total"]())
		}
	}
	return n
}

// chmodAndStat changes a file's mode n times and checks that a follower read sees each change.
func (b *testCluster) chmodAndStat(n uint32) {
	b.t.Helper()
	reader := b.client.WithConsistency(client.Followers)
	b.step("chmod and stat", func(ctx context.Context) error {
		for mode := range n {
			if err := b.client.SetAttr(ctx, string(name(0)), client.Attributes{Mode: &mode}); err != nil {
				return err
			}
			if s, err := reader.Stat(ctx, string(name(0))); err != nil || s.Mode != mode {
				return fmt.Errorf("after mode %o was acknowledged: %+v, %v", mode, s, err)
			}
		}
		return nil
	})
}

// TestFollowerReads checks that follower reads see all acknowledged changes, and that a
// partitioned, paused or crashed master causes only a short delay.
func TestFollowerReads(t *testing.T) {
	for fault, inflict := range map[string]func(b *testCluster, leader, follower int){
		"partitioned": func(b *testCluster, leader, follower int) {
			b.w.Net.Partition([]string{b.c.Masters[leader].Name()}, []string{b.c.Masters[follower].Name()})
		},
		"paused":      func(b *testCluster, _, follower int) { b.c.Masters[follower].Pause() },
		"dead":        func(b *testCluster, _, follower int) { b.c.CrashMaster(follower) },
		"dead leader": func(b *testCluster, leader, _ int) { b.c.CrashMaster(leader) },
	} {
		t.Run(fault, func(t *testing.T) {
			b := newTestCluster(t, 1, Config{Masters: 3, Workers: 1})
			b.write(0, 1)
			b.chmodAndStat(20)
			if b.followerReads() != 20 {
				t.Fatalf("followers served %d of 20 reads", b.followerReads())
			}

			for i, m := range b.c.masters {
				if m.Gauges()["follower_reads_total"]() > 0 {
					inflict(b, b.c.Leader(), i)
					break
				}
			}

			begun := b.w.Sched.Elapsed()
			b.chmodAndStat(20)
			if b.w.Sched.Elapsed()-begun > 5*time.Second {
				t.Errorf("20 reads took %v", b.w.Sched.Elapsed()-begun)
			}

			b.advance(3 * time.Second)
			before := b.followerReads()
			b.chmodAndStat(20)
			if b.followerReads() == before {
				t.Error("the client did not switch to the remaining follower")
			}
		})
	}
}

// TestLeaderOnlyReads checks that the leader serves the reads that need the block map or the under
// store, even for a client that prefers followers.
func TestLeaderOnlyReads(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 3, Workers: 1, Settings: neverSyncing()})
	b.write(0, 1)

	reader := b.client.WithConsistency(client.Followers)
	b.step("ask", func(ctx context.Context) error {
		if s, err := reader.Stat(ctx, string(name(0)), client.WithLocations()); err != nil || s.CachedBytes == 0 {
			return fmt.Errorf("with locations: %+v, %v", s, err)
		}
		if _, err := reader.Stat(ctx, string(name(0)), client.WithSyncInterval(0)); err != nil ||
			b.followerReads() != 0 {
			return fmt.Errorf("with a metadata sync: %v; followers served %d", err, b.followerReads())
		}

		// List once at the leader, so that the directory is loaded from the under store.
		for range b.client.List(ctx, "/") {
		}

		for s, err := range reader.List(ctx, "/") {
			if err != nil || s.Path != name(0) {
				return fmt.Errorf("listed %+v, %v", s, err)
			}
		}

		if _, err := reader.Stat(ctx, "/absent"); !dfs.IsKind(err, dfs.NotFound) || b.followerReads() != 2 {
			return fmt.Errorf("missing file: %v; followers served %d of 2", err, b.followerReads())
		}
		return nil
	})
}

// TestFollowersMatchLeader checks that followers and the leader return the same statuses, listings
// and errors, for both the owner and an unprivileged user.
func TestFollowersMatchLeader(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 3, Workers: 1, Settings: neverSyncing()})
	b.step("make a tree", func(ctx context.Context) error {
		return errors.Join(
			b.client.Mkdir(ctx, "/open"), b.client.Mkdir(ctx, "/open/below"),
			b.client.Mkdir(ctx, "/closed", client.WithMode(0o700)),
			b.client.WriteFile(ctx, "/closed/f", data(0), client.WithMode(0o600)),
			b.client.SetXattr(ctx, "/closed/f", "user.secret", []byte("1"), client.XattrAny),
			b.client.WriteFile(ctx, "/open/f", data(0), client.WithMode(0o600)),
			b.client.Symlink(ctx, "f", "/open/soft"),
		)
	})

	paths := []dfs.Path{
		"/", "/open", "/open/below", "/open/f", "/open/soft", "/open/absent", "/open/f/below",
		"/closed", "/closed/f",
	}

	observe := func(ctx context.Context, c *client.Client, p dfs.Path) (seen []any) {
		for s, err := range c.List(ctx, string(p)) {
			seen = append(seen, s, fmt.Sprint(err))
		}
		s, err := c.Stat(ctx, string(p))
		return append(seen, s, fmt.Sprint(err))
	}

	b.step("compare", func(ctx context.Context) error {
		for _, c := range []*client.Client{b.client, b.client.As(dfs.Identity{User: "guest"})} {
			for _, p := range paths {
				if want, got := observe(ctx, c, p),
					observe(ctx, c.WithConsistency(client.Followers), p); !reflect.DeepEqual(got, want) {
					t.Errorf("%s sees %s at a follower as %+v, at the leader as %+v", c.Identity().User, p, got, want)
				}
			}
		}
		return nil
	})

	if got, want := b.followerReads(), 4*len(paths); got != want {
		t.Errorf("followers served %d of %d reads", got, want)
	}
}

// TestClientsSpreadOverFollowers checks that every follower serves some clients. In a cluster with
// one master, the leader must serve the reads that are meant for followers.
func TestClientsSpreadOverFollowers(t *testing.T) {
	for _, masters := range []int{1, 5} {
		b := newTestCluster(t, 1, Config{Masters: masters, Workers: 1})
		b.step("ask", func(ctx context.Context) error {
			for range 40 {
				c, err := b.c.Client(b.n)
				if err != nil {
					return err
				}
				_, first := c.Stat(ctx, "/") // finds the leader
				_, second := c.WithConsistency(client.Followers).Stat(ctx, "/")
				if err := errors.Join(first, second, c.Close()); err != nil {
					return err
				}
			}
			return nil
		})

		for i, m := range b.c.masters {
			if reads := m.Gauges()["follower_reads_total"](); (reads == 0) != m.Serving() {
				t.Errorf("master %d of %d (leader: %v) served %v follower reads", i, masters, m.Serving(), reads)
			}
		}
	}
}
