package cluster

import (
	"context"
	"fmt"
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
