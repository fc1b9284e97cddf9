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

// followerReads is how many reads masters have answered while they followed.
func (b *bed) followerReads() (n int) {
	for _, m := range b.c.masters {
		if m != nil {
			n += int(m.Gauges()["follower_reads_total"]())
		}
	}
	return n
}

// changeAndLook changes a file's mode n times, and has a client that reads at followers see each change.
func (b *bed) changeAndLook(n uint32) {
	b.t.Helper()
	reader := b.k.Reading(client.Followers)
	b.step("change and look", func(ctx context.Context) error {
		for mode := range n {
			if err := b.k.SetAttr(ctx, name(0), client.Attributes{Mode: &mode}); err != nil {
				return err
			}
			if s, err := reader.Stat(ctx, name(0)); err != nil || s.Mode != mode {
				return fmt.Errorf("after mode %o was acknowledged: %+v, %v", mode, s, err)
			}
		}
		return nil
	})
}

// TestFollowerReads: followers answer, with all that was acknowledged; one that is cut off, paused or dead costs a moment and no wrong answer.
func TestFollowerReads(t *testing.T) {
	for fault, inflict := range map[string]func(b *bed, leader, follower int){
		"cut off": func(b *bed, leader, follower int) {
			b.w.Net.Partition([]string{b.c.Masters[leader].Name()}, []string{b.c.Masters[follower].Name()})
		},
		"paused":      func(b *bed, _, follower int) { b.c.Masters[follower].Pause() },
		"dead":        func(b *bed, _, follower int) { b.c.CrashMaster(follower) },
		"dead leader": func(b *bed, leader, _ int) { b.c.CrashMaster(leader) },
	} {
		t.Run(fault, func(t *testing.T) {
			b := newBed(t, 1, Config{Masters: 3, Workers: 1})
			b.write(0, 1)
			if b.changeAndLook(20); b.followerReads() != 20 {
				t.Fatalf("followers answered %d of 20 reads", b.followerReads())
			}
			for i, m := range b.c.masters {
				if m.Gauges()["follower_reads_total"]() > 0 {
					inflict(b, b.c.Leader(), i)
					break
				}
			}
			begun := b.w.Sched.Elapsed()
			if b.changeAndLook(20); b.w.Sched.Elapsed()-begun > 5*time.Second {
				t.Errorf("20 reads took %v", b.w.Sched.Elapsed()-begun)
			}
			b.pass(3 * time.Second)
			before := b.followerReads()
			if b.changeAndLook(20); b.followerReads() == before {
				t.Error("the client did not go on to the follower that is left")
			}
		})
	}
}

// TestWhatFollowersLeaveToTheLeader: what needs the block map or the under store is answered all the same, and not by them.
func TestWhatFollowersLeaveToTheLeader(t *testing.T) {
	b := newBed(t, 1, Config{Masters: 3, Workers: 1})
	b.write(0, 1)
	reader := b.k.Reading(client.Followers)
	b.step("ask", func(ctx context.Context) error {
		if s, err := reader.Stat(ctx, name(0), client.WithLocations()); err != nil || s.CachedBytes == 0 {
			return fmt.Errorf("with locations: %+v, %v", s, err)
		}
		if _, err := reader.Stat(ctx, name(0), client.WithSyncInterval(0)); err != nil || b.followerReads() != 0 {
			return fmt.Errorf("with a look at the store: %v; followers answered %d", err, b.followerReads())
		}
		for range b.k.List(ctx, "/") { // from here on the directory is known wholly
		}
		for s, err := range reader.List(ctx, "/") {
			if err != nil || s.Path != name(0) {
				return fmt.Errorf("listed %+v, %v", s, err)
			}
		}
		if _, err := reader.Stat(ctx, "/absent"); !dfs.IsKind(err, dfs.NotFound) || b.followerReads() != 2 {
			return fmt.Errorf("an absent name: %v; followers answered %d of 2", err, b.followerReads())
		}
		return nil
	})
}

// TestFollowersAnswerAsTheLeader: statuses, listings and errors are the same at both, for the owner and for a user with few rights.
func TestFollowersAnswerAsTheLeader(t *testing.T) {
	b := newBed(t, 1, Config{Masters: 3, Workers: 1})
	b.step("make a tree", func(ctx context.Context) error {
		err := errors.Join(
			b.k.Mkdir(ctx, "/open"), b.k.Mkdir(ctx, "/open/below"), b.k.Mkdir(ctx, "/closed", client.WithMode(0o700)),
			b.k.WriteFile(ctx, "/closed/f", data(0), client.WithMode(0o600)),
			b.k.SetXattr(ctx, "/closed/f", "user.secret", []byte("1"), client.XattrAny),
			b.k.Symlink(ctx, "hard", "/open/soft"),
		)
		_, linked := b.k.Link(ctx, "/closed/f", "/open/hard")
		return errors.Join(err, linked)
	})
	paths := []dfs.Path{"/", "/open", "/open/below", "/open/hard", "/open/soft", "/open/absent", "/open/hard/below", "/closed", "/closed/f"}
	look := func(ctx context.Context, c *client.Client, p dfs.Path) (seen []any) {
		for s, err := range c.List(ctx, p) {
			seen = append(seen, s, fmt.Sprint(err))
		}
		s, err := c.Stat(ctx, p)
		return append(seen, s, fmt.Sprint(err))
	}
	b.step("compare", func(ctx context.Context) error {
		for _, c := range []*client.Client{b.k, b.k.As(dfs.Identity{User: "guest"})} {
			for _, p := range paths {
				if want, got := look(ctx, c, p), look(ctx, c.Reading(client.Followers), p); !reflect.DeepEqual(got, want) {
					t.Errorf("%s sees %s at a follower as %+v, at the leader as %+v", c.Identity().User, p, got, want)
				}
			}
		}
		return nil
	})
	if got, want := b.followerReads(), 4*len(paths); got != want {
		t.Errorf("followers answered %d of %d reads", got, want)
	}
}

// TestClientsSpreadOverFollowers: every follower gets some clients; with one master there is none, and the leader answers.
func TestClientsSpreadOverFollowers(t *testing.T) {
	for _, masters := range []int{1, 5} {
		b := newBed(t, 1, Config{Masters: masters, Workers: 1})
		b.step("ask", func(ctx context.Context) error {
			for range 40 {
				c, err := b.c.Client(b.n)
				if err != nil {
					return err
				}
				_, first := c.Stat(ctx, "/") // finds the leader
				_, second := c.Reading(client.Followers).Stat(ctx, "/")
				if err := errors.Join(first, second, c.Close()); err != nil {
					return err
				}
			}
			return nil
		})
		for i, m := range b.c.masters {
			if reads := m.Gauges()["follower_reads_total"](); (reads == 0) != m.Serving() {
				t.Errorf("master %d of %d, which leads: %v, answered %v reads as a follower", i, masters, m.Serving(), reads)
			}
		}
	}
}
