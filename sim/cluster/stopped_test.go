package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// stoppedChange is a cluster whose only master crashes in the middle of a change to the store at
// /m. That has the directory d with the private file f, which belong to ann.
type stoppedChange struct {
	*testCluster
	under   *store.Store
	cause   string // why the next leader does not continue the change
	restore func()
}

func newStoppedChange(t *testing.T, cause string, bucket bool) *stoppedChange {
	slow := store.Latency{Median: 5 * time.Second, P99: 6 * time.Second}
	model := store.Model{Latency: store.Latencies{store.Rename: slow, store.Commit: slow}}
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Store: model})

	under, uri, err := b.c.AddStore("m")
	if err != nil {
		t.Fatal(err)
	}
	if bucket {
		under.MakeBucket()
	}

	s := &stoppedChange{testCluster: b, under: under, cause: cause}
	s.put("d/f")
	b.step("prepare", func(ctx context.Context) error {
		return errors.Join(
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri}),
			b.client.SetAttr(ctx, "/m/d", client.Attributes{Owner: new("ann")}),
			b.client.SetAttr(ctx, "/m/d/f", client.Attributes{Owner: new("ann"), Mode: new(uint32(0o600))}),
			b.client.SetXattr(ctx, "/m/d/f", "user.a", []byte("kept"), 0))
	})
	return s
}

// interrupt starts a change, takes a backup, and crashes all nodes before the store has answered.
func (s *stoppedChange) interrupt(change func(context.Context) error) {
	s.n.Go("change", func() { _ = change(context.Background()) })
	s.advance(time.Second)

	s.restore = s.backUp()
	s.c.CrashMaster(0)
	s.c.Workers[0].Crash()
	s.n.Crash()
	s.n.Restart()
}

func (s *stoppedChange) interruptRename(from, to string) {
	s.interrupt(func(ctx context.Context) error { return s.client.Rename(ctx, "/m/"+from, "/m/"+to) })
}

func (s *stoppedChange) put(path string) {
	s.step("put", func(context.Context) error { return s.under.Put(path, content.Of("/x", 1), 1) })
}

func (s *stoppedChange) move(from, to string) {
	s.step("move", func(ctx context.Context) error {
		return s.under.On(s.n).Rename(ctx, from, to, ufs.RenameOptions{})
	})
}

func (s *stoppedChange) setFaults(f store.Faults) {
	s.step("set faults", func(context.Context) error { return s.under.SetFaults(f) })
}

func (s *stoppedChange) waitAnHour() {
	s.n.Go("wait", func() { _ = s.n.Sleep(context.Background(), time.Hour) }) // Idle time does not pass.
	s.advance(time.Hour)
}

// start starts the master, and waits until the old session has ended.
func (s *stoppedChange) start() {
	switch s.cause {
	case "restore":
		s.restore()
	case "recovery":
		s.c.Recover()
		s.restart(0)
	case "failover": // The next leader does continue the change.
		s.restart(0)
	case "outage":
		s.waitAnHour()
		s.restart(0)
	}
	s.advance(5 * time.Minute)
}

// withClient runs a step with a new client.
func (s *stoppedChange) withClient(what string, step func(context.Context, *client.Client) error) {
	s.t.Helper()
	s.step(what, func(ctx context.Context) error {
		c, err := s.c.Client(s.n)
		if err != nil {
			return err
		}
		defer c.Close()

		return step(ctx, c)
	})
}

// giveToAnn loads an entry, and makes it private to ann.
func (s *stoppedChange) giveToAnn(path string) {
	s.step("chown", func(ctx context.Context) error {
		_, err := s.client.Stat(ctx, "/m/"+path, client.WithSyncInterval(0))
		return errors.Join(err,
			s.client.SetAttr(ctx, "/m/"+path, client.Attributes{Owner: new("ann"), Mode: new(uint32(0o700))}))
	})
}

// want checks the owner, mode and extended attribute of an entry, and that it is not locked.
func (s *stoppedChange) want(path, want string) {
	s.t.Helper()
	s.withClient("check "+path, func(ctx context.Context, c *client.Client) error {
		info, err := c.Stat(ctx, "/m/"+path, client.WithSyncInterval(0))
		if err != nil {
			return err
		}

		value, _ := c.Xattr(ctx, "/m/"+path, "user.a")
		if got := fmt.Sprintf("%s %o [%s]", info.Owner, info.Mode, value); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return c.SetXattr(ctx, "/m/"+path, "user.b", nil, 0)
	})
}

// onStoppedChange runs a test for each cause.
func onStoppedChange(t *testing.T, name string, bucket bool, causes []string, test func(*stoppedChange)) {
	for _, cause := range causes {
		t.Run(name+"/"+cause, func(t *testing.T) { test(newStoppedChange(t, cause, bucket)) })
	}
}

var allStopCauses = []string{"restore", "recovery", "outage"}

// TestStoppedFileStaysPrivate checks the objects that a change to one file leaves in a bucket.
func TestStoppedFileStaysPrivate(t *testing.T) {
	onStoppedChange(t, "copied", true, allStopCauses, func(s *stoppedChange) {
		s.interruptRename("d/f", "g")
		s.put("g")
		s.start()
		s.want("d/f", "ann 600 [kept]")
		s.want("g", "root 600 []")
	})

	onStoppedChange(t, "source overwritten", true, allStopCauses, func(s *stoppedChange) {
		s.interruptRename("d/f", "g")
		s.put("g")
		s.put("d/f")
		s.start()
		s.want("d/f", "ann 600 []")
		s.want("g", "root 600 [kept]")
	})

	onStoppedChange(t, "written", true, allStopCauses, func(s *stoppedChange) {
		s.interrupt(func(ctx context.Context) error {
			return s.client.As(dfs.Identity{User: "ann"}).WriteFile(ctx, "/m/d/new", []byte("1"),
				client.WithMode(0o600), client.WithAtomic(), client.WithWriteType(dfs.WriteThrough))
		})
		s.put("d/new")
		s.start()
		s.want("d/new", "ann 600 []")
	})
}

// TestStoppedDirectoryStaysPrivate checks the target of a directory rename that is not proven.
func TestStoppedDirectoryStaysPrivate(t *testing.T) {
	causes := []string{"restore", "recovery"} // After an outage, the leader continues the rename.
	onStoppedChange(t, "copied", true, allStopCauses, func(s *stoppedChange) {
		s.interruptRename("d", "e")
		s.put("e/f")
		s.start()
		s.want("d/f", "ann 600 [kept]")
		s.want("e", "root 700 []")
	})

	onStoppedChange(t, "another user's target", true, causes, func(s *stoppedChange) {
		s.interruptRename("d", "e")
		s.move("d", "elsewhere")
		s.step("put", func(context.Context) error { return s.under.Put("e/f", content.Of("/x", 2), 2) })
		s.start()
		s.want("e", "root 700 []")
	})

	onStoppedChange(t, "later target", true, causes, func(s *stoppedChange) {
		s.interruptRename("d", "e")
		s.move("d", "elsewhere")
		s.waitAnHour()
		s.put("e/f")
		s.start()
		s.want("e", "root 700 []")
	})

	onStoppedChange(t, "store down", true, causes, func(s *stoppedChange) {
		s.interruptRename("d", "e")
		s.put("e/sub/f")
		s.setFaults(store.Faults{Down: true})
		s.start()

		s.advance(10 * time.Minute)
		s.setFaults(store.Faults{})
		s.advance(time.Minute)
		s.want("e", "root 700 []")
	})
}

// TestStoppedRenameWithNewFingerprints checks a bucket whose copies differ in their ETags.
func TestStoppedRenameWithNewFingerprints(t *testing.T) {
	for from, result := range map[string]string{"d": "e/f", "d/f": "e"} {
		onStoppedChange(t, from, true, allStopCauses, func(s *stoppedChange) {
			s.interruptRename(from, "e")
			s.move(from, "e")
			s.put(result)
			s.start()

			if from == "d" {
				s.want("e", "root 700 []")
				s.want(result, "ann 600 [kept]")
			} else {
				s.want(result, "root 600 [kept]")
			}
		})
	}
}

// TestStoppedRenameYieldsToUnmount checks that a store that never returns does not block the
// listing of the root, and can be unmounted.
func TestStoppedRenameYieldsToUnmount(t *testing.T) {
	for _, from := range []string{"d", "d/f"} {
		onStoppedChange(t, from, true, []string{"restore", "recovery"}, func(s *stoppedChange) {
			s.interruptRename(from, "e")
			s.setFaults(store.Faults{Down: true})
			s.start()

			s.step("doctor", func(ctx context.Context) error {
				checked, err := s.c.Master(0).CheckStores(ctx, &proto.CheckStoresRequest{})
				problems := fmt.Sprint(checked.GetProblems())
				if !strings.Contains(problems, "unmount it with --force") {
					return errors.Join(err, errors.New(problems))
				}
				return nil
			})

			s.withClient("unmount", func(ctx context.Context, c *client.Client) error {
				for _, err := range c.List(ctx, "/") {
					if err != nil {
						return err
					}
				}
				return errors.Join(
					admin.For(c).UnmountWith(ctx, "/m", admin.UnmountOptions{Force: true}), c.Mkdir(ctx, "/m"))
			})
		})
	}
}

// TestStoppedRenameWithLittleEvidence checks directories without a file that could prove the move.
func TestStoppedRenameWithLittleEvidence(t *testing.T) {
	for name, loaded := range map[string]string{"never listed": "", "only an empty file": "/sub/x"} {
		onStoppedChange(t, name, true, allStopCauses, func(s *stoppedChange) {
			s.step("put", func(context.Context) error { return s.under.Put("u/sub/x", content.Of("/x", 1), 0) })
			s.giveToAnn("u" + loaded)
			s.interruptRename("u", "e")
			s.move("u", "e")
			s.start()

			want := "ann 700 []"
			if loaded == "" {
				want = "root 700 []"
			}
			s.want("e"+loaded, want)
		})
	}
}

// TestPartialCopyIsNoRename checks that a second writer at the source does not make an incomplete
// target look complete.
func TestPartialCopyIsNoRename(t *testing.T) {
	onStoppedChange(t, "second writer", true, allStopCauses, func(s *stoppedChange) {
		for i := range 70 {
			s.put(fmt.Sprintf("d/a%02d", i))
			s.giveToAnn(fmt.Sprintf("d/a%02d", i))
		}

		s.interruptRename("d", "e")
		for i := range 65 {
			s.put(fmt.Sprintf("e/a%02d", i))
		}
		s.put("d/a00")
		s.move("d/a01", "elsewhere")

		s.start()
		s.want("d/f", "ann 600 [kept]")
		s.want("e", "root 700 []")
	})
}

// TestForbiddenTargetReleasesLock checks a store that answers, but not for the target of a rename.
func TestForbiddenTargetReleasesLock(t *testing.T) {
	for from, result := range map[string]string{"d": "e/f", "d/f": "e"} {
		onStoppedChange(t, from, true, allStopCauses, func(s *stoppedChange) {
			s.interruptRename(from, "e")
			s.put(result)
			s.under.Break(result, dfs.PermissionDenied)
			s.start()
			s.want("d/f", "ann 600 [kept]")
		})
	}
}

// TestUnprovenTargetIsQuarantined checks a target that may be a copy or another program's.
func TestUnprovenTargetIsQuarantined(t *testing.T) {
	for name, late := range map[string]bool{"at once": false, "late": true} {
		onStoppedChange(t, name, true, append(allStopCauses, "failover"), func(s *stoppedChange) {
			s.interruptRename("d", "e")
			s.move("d", "elsewhere")
			if late {
				s.waitAnHour()
			}
			s.put("e/f")
			s.put("e/secret")

			s.start()
			s.want("e", "root 700 []")
			s.want("e/secret", "root 600 []")
			s.want("e/f", "ann 600 [kept]")
		})
	}
}

// TestRenameNeedsNoQuarantine checks that users keep their access if a rename is proven, or if
// following it cannot expose another program's objects.
func TestRenameNeedsNoQuarantine(t *testing.T) {
	failover := []string{"failover"}
	onStoppedChange(t, "proven", true, failover, func(s *stoppedChange) {
		s.interruptRename("d", "e")
		s.move("d", "e")
		s.start()
		s.want("e", "ann 755 []")
	})

	onStoppedChange(t, "no files", true, failover, func(s *stoppedChange) {
		s.step("mkdir", func(ctx context.Context) error { return s.under.Mkdir(ctx, "u/sub", ufs.Attributes{}) })
		s.giveToAnn("u")
		s.interruptRename("u", "e")
		s.move("u", "e")
		s.start()
		s.want("e", "ann 700 []")
	})

	for below, want := range map[string]string{"": "ann 600 []", "/x": "ann 700 []"} {
		onStoppedChange(t, "default access"+below, true, append(allStopCauses, "failover"), func(s *stoppedChange) {
			s.giveToAnn("d")
			s.put("d/u" + below)
			s.want("d/u", want)
			s.interruptRename("d/u", "d/e")
			s.move("d/u", "d/e")
			s.put("d/e" + below)
			s.start()
			s.want("d/e", want)
		})
	}
}
