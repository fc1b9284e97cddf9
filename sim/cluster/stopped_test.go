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
	case "outage":
		s.waitAnHour()
		s.restart(0)
	}
	s.advance(5 * time.Minute)
}

// releaseAccess gives the entries that a restore has closed their usual permissions.
func (s *stoppedChange) releaseAccess() {
	s.heldOrders(proto.HeldOrdersRequest_RELEASE, "access", "")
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

// A leader continues a rename however old it is, unless the masters were restored or recovered.
var (
	renameStopCauses = []string{"restore", "recovery"}
	allStopCauses    = []string{"restore", "recovery", "outage"}
)

// TestStoppedFileStaysPrivate checks the objects that a change to one file leaves in a bucket.
func TestStoppedFileStaysPrivate(t *testing.T) {
	onStoppedChange(t, "copied", true, renameStopCauses, func(s *stoppedChange) {
		s.interruptRename("d/f", "g")
		s.put("g")
		s.start()
		s.want("d/f", "ann 600 [kept]")
		s.releaseAccess()
		s.want("g", "ann 600 []")
	})

	onStoppedChange(t, "written", true, allStopCauses, func(s *stoppedChange) {
		s.interrupt(func(ctx context.Context) error {
			return s.client.As(dfs.Identity{User: "ann"}).WriteFile(ctx, "/m/d/new", []byte("1"),
				client.WithMode(0o600), client.WithAtomic(), client.WithWriteType(dfs.WriteThrough))
		})
		s.put("d/new")
		s.start()
		s.releaseAccess()
		s.want("d/new", "ann 600 []")
	})
}

// TestStoppedDirectoryStaysPrivate checks the copies of a directory rename that no leader
// continues.
func TestStoppedDirectoryStaysPrivate(t *testing.T) {
	onStoppedChange(t, "copied", true, renameStopCauses, func(s *stoppedChange) {
		s.interruptRename("d", "e")
		s.put("e/f")
		s.start()
		s.want("d/f", "ann 600 [kept]")
		s.want("e", "root 700 []")
	})

	onStoppedChange(t, "store down", true, renameStopCauses, func(s *stoppedChange) {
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

// TestRenameOutlastsOutage checks that a rename is finished after an hour without masters.
func TestRenameOutlastsOutage(t *testing.T) {
	for kind, bucket := range map[string]bool{"bucket": true, "POSIX": false} {
		for from, result := range map[string]string{"d": "e/f", "d/f": "e"} {
			onStoppedChange(t, kind+" "+from, bucket, []string{"outage"}, func(s *stoppedChange) {
				s.interruptRename(from, "e")
				s.start()
				s.want(result, "ann 600 [kept]")
			})
		}
	}
}

// TestRenameSparesForeignTarget checks that a resumed rename neither replaces nor adopts an object
// that another program has put at its target.
func TestRenameSparesForeignTarget(t *testing.T) {
	for from, result := range map[string]string{"d": "e/f", "d/f": "e"} {
		onStoppedChange(t, from, true, []string{"outage"}, func(s *stoppedChange) {
			s.interruptRename(from, "e")
			theirs := content.Of("/theirs", 1)
			s.step("put", func(context.Context) error { return s.under.Put(result, theirs, 1) })
			s.start()

			s.want("d/f", "ann 600 [kept]")
			if !s.under.HasContent(result, theirs, 1) {
				t.Errorf("%s was replaced or removed", result)
			}
		})
	}
}

// TestWaitingRenameYieldsToUnmount checks that a store that never returns does not block the
// listing of the root, and can be unmounted.
func TestWaitingRenameYieldsToUnmount(t *testing.T) {
	for _, from := range []string{"d", "d/f"} {
		onStoppedChange(t, from, true, []string{"outage"}, func(s *stoppedChange) {
			s.interruptRename(from, "e")
			s.setFaults(store.Faults{Down: true})
			s.start()

			s.wantProblem("unmount it with --force", true)
			s.withClient("unmount", func(ctx context.Context, c *client.Client) error {
				for _, err := range c.List(ctx, "/") {
					if err != nil {
						return err
					}
				}
				return errors.Join(
					admin.For(c).UnmountWith(ctx, "/m", admin.UnmountOptions{Force: true, DiscardSettings: true}),
					c.Mkdir(ctx, "/m"))
			})
			s.wantProblem("rename", false)
		})
	}
}

// wantProblem checks whether the leader reports a problem with the given text.
func (s *stoppedChange) wantProblem(text string, want bool) {
	s.t.Helper()
	s.step("doctor", func(ctx context.Context) error {
		checked, err := s.c.Master(0).CheckStores(ctx, &proto.CheckStoresRequest{})
		if problems := fmt.Sprint(checked.GetProblems()); strings.Contains(problems, text) != want {
			return errors.Join(err, errors.New(problems))
		}
		return err
	})
}
