//go:build e2e

package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
)

// lockHolder is a simulated program that has acquired a lock.
type lockHolder struct {
	name string
	cl   *client.Client
	by   *filelock.Handle
}

func (c *lockHolder) lost() bool { return filelock.For(c.cl).State(c.by) != filelock.Held }

// TestExclusiveLockUnderFaults checks that two programs never consider themselves holders of the
// same exclusive lock while leaders crash and clients pause. Every program must acquire the lock
// repeatedly, and a crashed client must lose it.
func TestExclusiveLockUnderFaults(t *testing.T) {
	for seed := range uint64(3) {
		b := newTestCluster(t, seed, Config{Masters: 3, Workers: 1, Racks: 3})
		b.write(0, 1)

		var holder *lockHolder
		got, lost := map[string]int{}, 0
		var nodes []*world.Node
		for i := range 3 {
			n := b.w.NewNode(fmt.Sprint("l", i), world.NodeConfig{Rack: fmt.Sprint("r", i), Zone: "z0"})
			nodes = append(nodes, n)
			cl, err := b.c.ClientOn(n, func(cfg *hostclient.Config) { cfg.MetadataCache = i > 0 })
			if err != nil {
				t.Fatal(err)
			}

			for program := range 2 {
				n.Go("program", func() {
					for {
						by, unlock, err := filelock.For(cl).LockFile(context.Background(), name(0), true)
						if err != nil {
							_ = n.Sleep(context.Background(), time.Second)
							continue
						}

						me := &lockHolder{fmt.Sprint(n.Name(), "/", program), cl, by}
						if holder != nil && !holder.lost() && !me.lost() {
							t.Errorf("seed %d, %v: %s holds the lock, but %s acquired it",
								seed, b.w.Sched.Elapsed(), holder.name, me.name)
						}

						holder = me
						got[me.name]++

						for range n.Rand().IntN(20) {
							_ = n.Sleep(context.Background(), 10*time.Millisecond)
							if me.lost() {
								lost++
								break
							}
							if holder != me {
								t.Errorf("seed %d, %v: %s acquired the lock held by %s",
									seed, b.w.Sched.Elapsed(), holder.name, me.name)
							}
						}

						if holder == me {
							holder = nil
						}

						unlock()
						_ = n.Sleep(context.Background(), time.Duration(n.Rand().IntN(100))*time.Millisecond)
					}
				})
			}
		}

		for range 4 {
			b.advance(5 * time.Second)
			if leader := b.c.Leader(); leader >= 0 {
				b.c.CrashMaster(leader)
				b.advance(3 * time.Second)
				b.c.Masters[leader].Restart()
				b.c.StartMaster(leader)
			}
		}

		t.Logf("seed %d: %v", seed, got)
		for me, n := range got {
			if n < 10 {
				t.Errorf("seed %d: %s acquired the lock only %d times", seed, me, n)
			}
		}

		nodes[1].Pause()
		b.advance(2 * time.Minute)
		nodes[1].Resume()
		nodes[2].Crash()
		clear(got)
		b.advance(2 * time.Minute)
		if len(got) != 4 {
			t.Errorf("seed %d: acquisitions after a client crashed: %v", seed, got)
		}
		t.Logf("seed %d: %d locks lost; final acquisitions: %v", seed, lost, got)
	}
}

// heldRange is a byte range that a program considers locked.
type heldRange struct {
	lockHolder
	dfs.Lock
	file int
}

// TestRangeLocksUnderFaults checks that programs never hold conflicting byte-range locks at the
// same time. The programs acquire, upgrade and downgrade locks with random timeouts, while leaders
// crash and a client pauses.
func TestRangeLocksUnderFaults(t *testing.T) {
	for seed := range uint64(4) {
		b := newTestCluster(t, seed, Config{Masters: 3, Workers: 1, Racks: 3})
		b.write(0, 2)

		var files [2]dfs.InodeID
		b.step("stat", func(ctx context.Context) error {
			for i := range files {
				s, err := b.client.Stat(ctx, string(name(i)))
				if err != nil {
					return err
				}
				files[i] = s.ID
			}
			return nil
		})

		var held []*heldRange
		got := 0
		refused := 0
		timedOut := 0

		has := func(p *heldRange) { // checks p against the locks of other programs, then records it
			for _, o := range held {
				if o.file == p.file && o.name != p.name &&
					(o.Excludes(p.Lock) || (o.cl != p.cl && o.ExcludesRemote(p.Lock))) && !o.lost() && !p.lost() {
					t.Errorf("seed %d, %v: %s holds %+v, but %s acquired %+v",
						seed, b.w.Sched.Elapsed(), o.name, o.Lock, p.name, p.Lock)
				}
			}
			held = append(held, p)
			got++
		}

		forget := func(p *heldRange) { held = slices.DeleteFunc(held, func(o *heldRange) bool { return o == p }) }
		var nodes []*world.Node
		for i := range 3 {
			n := b.w.NewNode(fmt.Sprint("r", i), world.NodeConfig{Rack: fmt.Sprint("r", i), Zone: "z0"})
			nodes = append(nodes, n)
			cl, err := b.c.Client(n)
			if err != nil {
				t.Fatal(err)
			}

			for program := range 3 {
				n.Go("program", func() {
					for {
						rng := n.Rand()
						p := &heldRange{
							lockHolder: lockHolder{fmt.Sprint(n.Name(), "/", program), cl, &filelock.Handle{}},
							file:       rng.IntN(len(files)),
						}
						p.Lock = dfs.Lock{
							Exclusive: rng.IntN(2) == 0, Owner: uint64(program), Start: uint64(rng.IntN(20)),
						}
						p.End = p.Start + uint64(rng.IntN(10))

						ask := func(exclusive bool) error {
							ctx, cancel := n.WithTimeout(context.Background(),
								time.Duration(1+rng.IntN(3000))*time.Millisecond)
							defer cancel()

							r := filelock.Request{
								Lock: p.Lock, File: files[p.file], Path: name(p.file), By: p.by, Wait: rng.IntN(2) == 0,
							}
							r.Exclusive = exclusive
							_, err := filelock.For(cl).Lock(ctx, r)
							switch {
							case dfs.IsKind(err, dfs.Conflict):
								refused++
							case err != nil:
								timedOut++
							}
							return err
						}
						if ask(p.Exclusive) == nil {
							has(p)
							_ = n.Sleep(context.Background(), time.Duration(rng.IntN(100))*time.Millisecond)

							if p.Exclusive {
								// Record the downgrade first, because other programs may get a
								// shared lock before the call returns.
								p.Exclusive = false
								_ = ask(false)
							} else if ask(true) == nil { // a failed upgrade keeps the shared lock
								forget(p)
								p.Exclusive = true
								has(p)
							}

							_ = n.Sleep(context.Background(), time.Duration(rng.IntN(50))*time.Millisecond)
							forget(p)
						}
						filelock.For(cl).Unlock(context.Background(), files[p.file],
							dfs.Lock{Owner: p.Owner, End: dfs.LockEnd})
						_ = n.Sleep(context.Background(), time.Duration(rng.IntN(100))*time.Millisecond)
					}
				})
			}
		}

		for range 3 {
			b.advance(5 * time.Second)
			if leader := b.c.Leader(); leader >= 0 {
				b.c.CrashMaster(leader)
				b.advance(3 * time.Second)
				b.c.Masters[leader].Restart()
				b.c.StartMaster(leader)
			}
		}

		nodes[1].Pause()
		b.advance(45 * time.Second)
		nodes[1].Resume()
		b.advance(10 * time.Second)
		if got < 1000 || refused < 100 || timedOut < 10 {
			t.Errorf("seed %d: %d locks, %d conflicts and %d timeouts are too few for a meaningful test",
				seed, got, refused, timedOut)
		}
		t.Logf("seed %d: %d locks, %d conflicts, %d timeouts", seed, got, refused, timedOut)
	}
}
