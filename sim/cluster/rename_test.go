package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// killedRename is a rename in the mount /m whose leader is killed midway.
type killedRename struct {
	from, to string
	file     string // the path of ann's private file below from and to
}

var killedRenames = map[string]killedRename{
	"file":               {from: "d/f", to: "e"},
	"file over another":  {from: "d/f", to: "old"},
	"unpersisted file":   {from: "cached", to: "old"},
	"directory":          {from: "d", to: "e", file: "/f"},
	"directory onto one": {from: "d", to: "empty", file: "/f"},
}

// TestRenameSurvivesLeaderKills kills the leader after each request to the store, each change of
// the store and each journal entry of a rename. With a client that retries, the rename must
// succeed. Without one, the result must be the old or the new state. Either way the file keeps its
// content and permissions, and the store has nothing left over.
func TestRenameSurvivesLeaderKills(t *testing.T) {
	for _, kind := range []string{"directory store", "bucket", "bucket with new fingerprints"} {
		for name, r := range killedRenames {
			t.Run(kind+"/"+name, func(t *testing.T) {
				t.Parallel()

				step := 0
				for r.run(t, kind, step, false) && r.run(t, kind, step, true) {
					step++
				}

				t.Logf("killed the leader at %d steps", step)
				if step < 4 {
					t.Errorf("the rename had only %d steps", step)
				}
			})
		}
	}
}

// prepare returns a cluster whose store has a private file, a file that the namespace has not
// loaded, and two targets.
func (r killedRename) prepare(t *testing.T, kind string) (*testCluster, *store.Store) {
	var model store.Model
	for i := range model.Latency {
		model.Latency[i] = store.Latency{Median: 4 * time.Millisecond, P99: 8 * time.Millisecond}
	}
	b := newTestCluster(t, 1, Config{Masters: 3, Workers: 1, Store: model})

	under, uri, err := b.c.AddStore("m")
	if err != nil {
		t.Fatal(err)
	}
	if kind != "directory store" {
		under.MakeBucket()
	}
	if kind == "bucket with new fingerprints" {
		under.RenewCopies()
	}

	private := client.Attributes{Owner: new("ann"), Mode: new(uint32(0o600))}
	b.step("prepare", func(ctx context.Context) error {
		return errors.Join(
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri}),
			b.client.Mkdir(ctx, "/m/d"),
			b.client.Mkdir(ctx, "/m/empty"),
			b.client.WriteFile(ctx, "/m/old", []byte("theirs")),
			b.client.WriteFile(ctx, "/m/d/f", []byte("secret")),
			b.client.WriteFile(ctx, "/m/cached", []byte("secret"), client.WithWriteType(dfs.WriteMustCache)),
			b.client.SetAttr(ctx, "/m/"+r.from+r.file, private),
			b.client.SetXattr(ctx, "/m/"+r.from+r.file, "user.a", []byte("kept"), 0),
			under.Put("d/sub/unloaded", content.Of("/x", 1), 10))
	})
	return b, under
}

// run kills the leader at the given step, and the client too if alone is set. It returns false if
// the rename has fewer steps.
func (r killedRename) run(t *testing.T, kind string, step int, alone bool) bool {
	b, under := r.prepare(t, kind)
	defer b.w.Close()
	before := pathsIn(under, "")

	var renameErr error
	returned := false
	b.n.Go("rename", func() {
		renameErr = b.client.Rename(context.Background(), "/m/"+r.from, "/m/"+r.to)
		returned = true
	})

	state := func() string { return fmt.Sprint(under.Counts().Requests, b.c.Committed(), pathsIn(under, "")) }
	for range step {
		for last := state(); state() == last && !returned; {
			b.advance(50 * time.Microsecond)
		}
	}
	if returned {
		return false
	}

	b.c.CrashMaster(b.c.Leader())
	if alone {
		b.n.Crash()
		b.n.Restart()
	}
	b.advance(10 * time.Second)

	what := fmt.Sprintf("step %d, client killed: %t", step, alone)
	if !alone && (!returned || renameErr != nil) {
		t.Fatalf("%s: returned %t, with %v", what, returned, renameErr)
	}

	b.step(what, func(ctx context.Context) error {
		c, err := b.c.Client(b.n)
		if err != nil {
			return err
		}
		defer c.Close()

		_, err = c.Stat(ctx, "/m/"+r.from, client.WithSyncInterval(0))
		if dfs.IsKind(err, dfs.NotFound) {
			return r.checkRenamed(ctx, c, under)
		}
		if after := pathsIn(under, ""); !alone || after != before {
			return fmt.Errorf("the source remains (%v), and the store has %s", err, after)
		}
		return checkPrivateFile(ctx, c, "/m/"+r.from+r.file)
	})
	return true
}

func (r killedRename) checkRenamed(ctx context.Context, c *client.Client, under *store.Store) error {
	if r.file != "" && !under.HasContent(r.to+"/sub/unloaded", content.Of("/x", 1), 10) {
		return errors.New("the file that was not loaded is lost")
	}
	if _, err := under.Peek(r.to + "/" + ufs.TempPrefix + "rename"); err == nil {
		return errors.New("the claim remains")
	}
	if _, err := under.Peek(r.to); (err == nil) == (r.from == "cached") {
		return fmt.Errorf("the store has %s", pathsIn(under, ""))
	}
	return checkPrivateFile(ctx, c, "/m/"+r.to+r.file)
}

func checkPrivateFile(ctx context.Context, c *client.Client, path string) error {
	info, err := c.Stat(ctx, path, client.WithSyncInterval(0))
	if err != nil {
		return err
	}

	value, _ := c.Xattr(ctx, path, "user.a")
	data, err := c.ReadFile(ctx, path)
	if got := fmt.Sprintf("%s %o %s %s", info.Owner, info.Mode, value, data); got != "ann 600 kept secret" {
		return errors.Join(err, fmt.Errorf("%s: got %s", path, got))
	}
	return err
}

// pathsIn describes the entries below dir.
func pathsIn(under *store.Store, dir string) (all string) {
	for e := range under.List(context.Background(), dir, "") {
		path := ufs.Join(dir, e.Name)
		all += fmt.Sprintf("%s(%s) ", path, e.Fingerprint)
		if e.Dir {
			all += pathsIn(under, path)
		}
	}
	return all
}

// TestLongRenameOutlastsTimeout checks that a client waits for a rename beyond its timeout, but not
// for one whose store has failed.
func TestLongRenameOutlastsTimeout(t *testing.T) {
	for _, fails := range []bool{false, true} {
		var model store.Model
		for i := range model.Latency {
			model.Latency[i] = store.Latency{Median: time.Second, P99: 2 * time.Second}
		}
		b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Store: model})

		under, uri, err := b.c.AddStore("m")
		if err != nil {
			t.Fatal(err)
		}
		under.MakeBucket()
		b.step("prepare", func(ctx context.Context) error {
			return errors.Join(
				under.Declare(store.Dataset{Dir: "d%02d", File: "f%04d", Files: 2000, PerDir: 2000, Size: 10}),
				admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri}))
		})

		var renameErr error
		returned := false
		b.n.Go("rename", func() {
			renameErr = b.client.Rename(context.Background(), "/m/d00", "/m/e")
			returned = true
		})

		b.advance(70 * time.Second)
		if returned {
			t.Fatalf("the rename returned within two timeouts, with %v", renameErr)
		}
		if err := under.SetFaults(store.Faults{Down: fails}); err != nil {
			t.Fatal(err)
		}

		b.advance(5 * time.Minute)
		if !returned || (renameErr != nil) != fails || (fails && !dfs.IsKind(renameErr, dfs.DeadlineExceeded)) {
			t.Errorf("store down: %t, returned: %t, error: %v", fails, returned, renameErr)
		}
	}
}

// TestRenameBlocksNoListingOfItsParent lists a directory while the store has both names of a child.
func TestRenameBlocksNoListingOfItsParent(t *testing.T) {
	var model store.Model
	for i := range model.Latency {
		model.Latency[i] = store.Latency{Median: time.Second, P99: 2 * time.Second}
	}
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1, Store: model})

	under, uri, err := b.c.AddStore("m")
	if err != nil {
		t.Fatal(err)
	}
	under.MakeBucket()
	b.step("prepare", func(ctx context.Context) error {
		return errors.Join(
			under.Declare(store.Dataset{Dir: "d%02d", File: "f%04d", Files: 2000, PerDir: 2000, Size: 10}),
			admin.For(b.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri}))
	})

	returned := false
	b.n.Go("rename", func() { returned = b.client.Rename(context.Background(), "/m/d00", "/m/e") == nil })
	b.advance(30 * time.Second)

	var names string
	b.step("list", func(ctx context.Context) error {
		err := under.Put("new", 1, 1)
		for s, listErr := range b.client.List(ctx, "/m") {
			if listErr != nil {
				return listErr
			}
			names += s.Name + " "
		}
		return err
	})
	if _, err := under.Peek("e"); err != nil || returned || names != "d00 new " {
		t.Errorf("listed %q; the target: %v; the rename has returned: %t", names, err, returned)
	}
}
