package master

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// newMountedRig returns a rig with a session and the store mem://a mounted at /m.
func newMountedRig(t *testing.T, change ...func(*Config)) *rig {
	t.Helper()
	r := newRig(t, change...)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	return r
}

func (r *rig) remove(path string) {
	r.t.Helper()
	if err := r.space.Open(r.h, "a").Remove(context.Background(), path); err != nil {
		r.t.Fatal(err)
	}
}

// mustStore writes a file directly to the under store, and fails the test on an error.
func (r *rig) mustStore(path, content string) (fingerprint string) {
	r.t.Helper()
	fingerprint, err := r.store(path, content)
	if err != nil {
		r.t.Fatal(err)
	}
	return fingerprint
}

// mustPut writes a file through the master, and fails the test on an error.
func (r *rig) mustPut(p, kind string) {
	r.t.Helper()
	if _, err := r.put(p, kind); err != nil {
		r.t.Fatal(err)
	}
}

// inStore returns what the under store has at a path: "file", "directory" or "nothing".
func (r *rig) inStore(path string) string {
	r.t.Helper()
	e, err := r.space.Open(r.h, "a").Stat(context.Background(), path)
	switch {
	case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.NotDirectory):
		return "nothing"
	case err != nil:
		r.t.Fatal(err)
	case e.Dir:
		return "directory"
	}
	return "file"
}

// lockFree returns an error if p stays locked for a second.
func (l *leader) lockFree(p dfs.Path) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	c, err := l.Evaluator.LockPaths(ctx, p)
	if err == nil {
		c.Unlock()
	}
	return err
}

// TestStoreRefuses checks that an under-store failure is returned, leaves the namespace unchanged
// and unlocked, and does not prevent a later attempt.
func TestStoreRefuses(t *testing.T) {
	mode := uint32(0o600)
	chmod := func(p string) *proto.Operation {
		return &proto.Operation{
			Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: p, Mode: &mode}},
		}
	}

	for name, c := range map[string]struct {
		refuse faultyStore
		op     func() *proto.Operation
	}{
		"mkdir":       {faultyStore{op: "mkdir"}, func() *proto.Operation { return opMkdir("/m/new") }},
		"rename":      {faultyStore{op: "rename"}, func() *proto.Operation { return opRename("/m/f", "/m/g") }},
		"rename over": {faultyStore{op: "rename"}, func() *proto.Operation { return opRename("/m/f", "/m/other") }},
		"rename unpersisted over persisted": {faultyStore{op: "remove", path: "other"}, func() *proto.Operation {
			return opRename("/m/cached", "/m/other")
		}},
		"rename unpersisted overwrite": {faultyStore{op: "remove", path: "twice"}, func() *proto.Operation {
			return opRename("/m/twice", "/m/thrice")
		}},
		"rename local dir": {faultyStore{op: "rename", path: "local"}, func() *proto.Operation {
			return opRename("/m/local", "/m/elsewhere")
		}},
		"remove": {faultyStore{op: "remove"}, func() *proto.Operation { return opRemove("/m/f", false) }},
		"remove tree": {faultyStore{op: "remove", path: "d/e/deep"}, func() *proto.Operation {
			return opRemove("/m/d", true)
		}},
		"remove, list": {faultyStore{op: "list", path: "d/e"}, func() *proto.Operation {
			return opRemove("/m/d", true)
		}},
		"chmod": {faultyStore{op: "set"}, func() *proto.Operation { return chmod("/m/f") }},
		"unknown, stat": {faultyStore{op: "stat", path: "unseen"}, func() *proto.Operation {
			return opRemove("/m/unseen", false)
		}},
		"create, unknown": {faultyStore{op: "stat", path: "free"}, func() *proto.Operation {
			return opCreate("/m/free", dfs.WriteThrough)
		}},
		"rename to unknown": {faultyStore{op: "stat", path: "free"}, func() *proto.Operation {
			return opRename("/m/f", "/m/free")
		}},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			broken := &c.refuse
			broken.off = true
			r := newMountedRig(t, withStore(func(s ufs.Store) ufs.Store { broken.Store = s; return broken }))
			for _, p := range []string{"/m/f", "/m/other"} {
				r.mustPut(p, "THROUGH")
			}

			r.mustPut("/m/cached", "MUST_CACHE")
			r.mustPut("/m/twice", "THROUGH")
			r.mustPut("/m/twice", "MUST_CACHE")
			local := opMkdir("/m/local")
			local.GetMakeDirectory().MustCache = true
			r.must(local)
			r.mustStore("local/theirs", "x")

			for _, p := range []string{"/m/d", "/m/d/e"} {
				r.must(opMkdir(p))
			}

			r.mustPut("/m/d/e/deep", "THROUGH")
			r.mustStore("unseen", "x")
			before := r.tree("/m")
			broken.off = false
			if _, err := r.do(c.op()); !dfs.IsKind(err, dfs.Unavailable) ||
				!strings.Contains(err.Error(), "the store refuses") {
				t.Errorf("%v", err)
			}
			if after := r.tree("/m"); after != before {
				t.Errorf("the namespace changed:\n%s\nwas\n%s", after, before)
			}
			if err := r.m.leader.Load().lockFree("/m"); err != nil {
				t.Errorf("a path lock was leaked: %v", err)
			}

			broken.off = true
			if _, err := r.do(c.op()); err != nil {
				t.Errorf("once the store works: %v", err)
			}
		})
	}
}

// tree returns a textual dump of the namespace below p.
func (r *rig) tree(p dfs.Path) string {
	r.t.Helper()
	var b strings.Builder
	err := r.m.leader.Load().Walk(context.Background(), p, func(at dfs.Path, n *inodestore.Inode) error {
		fmt.Fprintf(&b, "%s id=%d v%d mode=%o %v\n", at, n.ID, n.Version, n.Mode, n.Persist)
		return nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return b.String()
}

// TestRenameAlreadyInStore checks that a rename succeeds if the under store has already applied it,
// as after a lost reply, but not if another cluster has made the same rename.
func TestRenameAlreadyInStore(t *testing.T) { testenv.Virtual(t, testRenameAlreadyInStore) }

func testRenameAlreadyInStore(t *testing.T) {
	var r *rig
	r = newMountedRig(t, interceptFirst(func() {
		if err := r.space.Open(r.h, "a").Rename(context.Background(), "f", "g", ufs.RenameOptions{}); err != nil {
			t.Error(err)
		}
	}))

	r.mustPut("/m/f", "THROUGH")
	r.must(opRename("/m/f", "/m/g"))
	if s := r.must(opStat("/m/g")).Status; s.Version != 1 {
		t.Errorf("status %v", s)
	}

	r.mustPut("/m/raced", "THROUGH")
	if err := r.space.Open(r.h, "a").Rename(context.Background(), "raced", "won", ufs.RenameOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.do(opRename("/m/raced", "/m/won")); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a rename that another cluster has made: %v", err)
	}

	r.remove("g") // Now the store has neither source nor target.
	if _, err := r.do(opRename("/m/g", "/m/h")); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a file that the store lost: %v", err)
	}
	r.must(opStat("/m/g"))
}

// TestRemoveAlreadyInStore checks that removing a file or tree succeeds if the under store has
// already lost all or part of it.
func TestRemoveAlreadyInStore(t *testing.T) { testenv.Virtual(t, testRemoveAlreadyInStore) }

func testRemoveAlreadyInStore(t *testing.T) {
	r := newMountedRig(t)
	r.mustPut("/m/f", "THROUGH")
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/a", "THROUGH")
	r.mustPut("/m/d/b", "THROUGH")
	r.remove("f")
	r.remove("d/a")
	r.must(opRemove("/m/f", false))
	r.must(opRemove("/m/d", true))

	for _, p := range []string{"/m/f", "/m/d"} {
		if _, err := r.do(opStat(p)); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%s: %v", p, err)
		}
	}

	if got := r.inStore("d"); got != "nothing" {
		t.Errorf("the store has a %s", got)
	}
}

// TestUnpersistedRenames checks that after an unpersisted file is renamed, a sync restores neither
// the old target nor the file's older version.
func TestUnpersistedRenames(t *testing.T) { testenv.Virtual(t, testUnpersistedRenames) }

func testUnpersistedRenames(t *testing.T) {
	r := newMountedRig(t)
	r.mustPut("/m/over", "THROUGH")
	r.mustPut("/m/f", "THROUGH")
	r.mustPut("/m/f", "MUST_CACHE") // The first version stays in the store.
	r.must(opRename("/m/f", "/m/over"))

	for path, want := range map[string]string{"f": "nothing", "over": "nothing"} {
		if got := r.inStore(path); got != want {
			t.Errorf("the store has a %s at %s, want %s", got, path, want)
		}
	}

	if _, err := r.do(opStatNow("/m/f")); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the source came back: %v", err)
	}
	if s := r.must(opStatNow("/m/over")).Status; dfs.PersistState(s.Persist) != dfs.NotPersisted {
		t.Errorf("the target is %v", s)
	}
}

// TestInterruptedTreeRemoval checks that an interrupted removal advises a retry, and that the retry
// succeeds.
func TestInterruptedTreeRemoval(t *testing.T) { testenv.Virtual(t, testInterruptedTreeRemoval) }

func testInterruptedTreeRemoval(t *testing.T) {
	slow := &faultyStore{op: "remove", path: "d/b", kind: dfs.DeadlineExceeded, off: true}
	r := newMountedRig(t, withStore(func(s ufs.Store) ufs.Store { slow.Store = s; return slow }))
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/a", "THROUGH")
	r.mustPut("/m/d/b", "THROUGH")
	slow.off = false
	if _, err := r.do(opRemove("/m/d", true)); !dfs.IsKind(err, dfs.DeadlineExceeded) ||
		!strings.Contains(err.Error(), "run the same command again") {
		t.Errorf("%v", err)
	}

	slow.off = true
	r.must(opRemove("/m/d", true))
	if got := r.inStore("d"); got != "nothing" {
		t.Errorf("the store has a %s", got)
	}
}

// TestMountChecksFirst checks that an unusable store is rejected before anything is logged, and
// that permission is checked before the store is opened.
func TestMountChecksFirst(t *testing.T) { testenv.Virtual(t, testMountChecksFirst) }

func testMountChecksFirst(t *testing.T) {
	opened := 0
	closed := 0
	var answer func() (ufs.Entry, error)
	r := newRig(t, withStore(func(s ufs.Store) ufs.Store {
		opened++
		return &fakeRootStore{s, func() (ufs.Entry, error) { return answer() }, &closed}
	}))
	answer = func() (ufs.Entry, error) { return ufs.Entry{}, dfs.Errorf(dfs.NotFound, "stat", "", "no such bucket") }
	if _, err := r.do(opMount("/m", "mem://a", false)); !dfs.IsKind(err, dfs.NotFound) ||
		!strings.Contains(err.Error(), "no such bucket") {
		t.Errorf("a store that is not there: %v", err)
	}

	answer = func() (ufs.Entry, error) { return ufs.Entry{Name: ""}, nil }
	if _, err := r.do(opMount("/m", "mem://a", false)); !dfs.IsKind(err, dfs.NotDirectory) {
		t.Errorf("a file: %v", err)
	}
	if opened != 2 || closed != 2 {
		t.Errorf("%d handles were opened and %d closed", opened, closed)
	}

	r.user = "bob"
	if _, err := r.do(opMount("/m", "mem://a", false)); !dfs.IsKind(err, dfs.PermissionDenied) || opened != 2 {
		t.Errorf("another user: %v, %d handles", err, opened)
	}
	if all := r.m.state.Mounts().All(); len(all) != 0 {
		t.Errorf("mounts %v", all)
	}
}

// fakeRootStore is a store whose root entry the test supplies.
type fakeRootStore struct {
	ufs.Store
	root   func() (ufs.Entry, error)
	closed *int
}

func (s *fakeRootStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	if path == "" {
		return s.root()
	}
	return s.Store.Stat(ctx, path)
}

func (s *fakeRootStore) Close() error { *s.closed++; return s.Store.Close() }

// TestRecursiveAttributes checks that a recursive chmod changes every entry, including in the under
// store if that supports it.
func TestRecursiveAttributes(t *testing.T) {
	for name, kind := range map[string]dfs.Kind{
		"supported": 0, "not supported": dfs.UnsupportedFeature, "vanished": dfs.NotFound,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			broken := &faultyStore{op: "set", kind: kind, off: kind == 0}
			r := newMountedRig(t, withStore(func(s ufs.Store) ufs.Store { broken.Store = s; return broken }))
			r.must(opMkdir("/m/d"))
			r.mustPut("/m/d/there", "THROUGH")
			r.mustPut("/m/d/here", "MUST_CACHE")

			mode := uint32(0o640)
			res := r.must(&proto.Operation{
				Kind: &proto.Operation_SetAttribute{
					SetAttribute: &proto.SetAttribute{Path: "/m/d", Mode: &mode, Recursive: true},
				},
			})
			if res.FilesAffected != 3 {
				t.Errorf("%d were changed, want 3", res.FilesAffected)
			}

			for _, p := range []string{"/m/d", "/m/d/there", "/m/d/here"} {
				if s := r.must(opStat(p)).Status; s.Mode != mode {
					t.Errorf("%s has mode %o", p, s.Mode)
				}
			}

			e, err := r.space.Open(r.h, "a").Stat(context.Background(), "d/there")
			if err != nil || (e.Mode == mode) != (kind == 0) {
				t.Errorf("the store's mode is %o, %v", e.Mode, err)
			}
		})
	}
}

// TestFreePersistAndLoad checks the errors and counts of free, persist and load.
func TestFreePersistAndLoad(t *testing.T) { testenv.Virtual(t, testFreePersistAndLoad) }

func testFreePersistAndLoad(t *testing.T) {
	r := newMountedRig(t)
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/through", "THROUGH")
	r.mustPut("/m/d/cached", "MUST_CACHE")
	r.mustPut("/m/d/pinned", "THROUGH")
	r.must(opCreate("/m/d/open", dfs.WriteThrough))
	pinned := true
	r.must(&proto.Operation{
		Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: "/m/d/pinned", Pinned: &pinned}},
	})

	free := func(p string, force bool) *proto.Operation {
		return &proto.Operation{Kind: &proto.Operation_Free{Free: &proto.Free{Path: p, Force: force}}}
	}
	persist := func(p string) *proto.Operation {
		return &proto.Operation{Kind: &proto.Operation_Persist{Persist: &proto.Persist{Path: p}}}
	}
	load := func(p string) *proto.Operation {
		return &proto.Operation{Kind: &proto.Operation_Load{Load: &proto.Load{Path: p, Recursive: true}}}
	}
	for name, c := range map[string]struct {
		op    *proto.Operation
		want  dfs.Kind
		count int64
	}{
		"free a directory":           {free("/m/d", false), dfs.IsDirectory, 0},
		"free a file":                {free("/m/d/through", false), 0, 1},
		"free a pinned file":         {free("/m/d/pinned", false), dfs.InvalidArgument, 0},
		"free by force":              {free("/m/d/pinned", true), 0, 1},
		"free an unpersisted file":   {free("/m/d/cached", false), 0, 0},
		"free a missing path":        {free("/m/none", false), dfs.NotFound, 0},
		"persist a directory":        {persist("/m/d"), dfs.IsDirectory, 0},
		"persist a persisted file":   {persist("/m/d/through"), 0, 0},
		"persist an incomplete file": {persist("/m/d/open"), dfs.Incomplete, 0},
		"persist a missing path":     {persist("/m/none"), dfs.NotFound, 0},
		"load a missing path":        {load("/m/none"), dfs.NotFound, 0},
		"load all":                   {load("/m"), 0, 2},
	} {
		res, err := r.do(c.op)
		if got := dfs.KindOf(err); (err != nil && got != c.want) ||
			(err == nil && (c.want != 0 || res.FilesAffected+res.FilesListed != c.count)) {
			t.Errorf("%s: %d, %v; want %d, kind %v", name, res.GetFilesAffected(), err, c.count, c.want)
		}
	}

	if res := r.must(persist("/m/d/cached")); res.FilesAffected != 1 {
		// This persist request comes last, because it would change the counts of the cases above.
		t.Errorf("persist queued %d files, want 1", res.FilesAffected)
	}
}

// TestRetryOfEveryMutation checks that resending each write-through mutation returns its first
// result and changes nothing.
func TestRetryOfEveryMutation(t *testing.T) { testenv.Virtual(t, testRetryOfEveryMutation) }

func testRetryOfEveryMutation(t *testing.T) {
	r := newMountedRig(t)
	r.must(opMkdir("/m/d"))

	for _, p := range []string{"/m/d/f", "/m/d/g", "/m/d/h"} {
		r.mustPut(p, "THROUGH")
	}

	mode := uint32(0o600)
	for name, op := range map[string]*proto.Operation{
		"mkdir":  opMkdir("/m/new"),
		"rename": opRename("/m/d/f", "/m/f"),
		"remove": opRemove("/m/d/g", false),
		"create": opCreate("/m/created", dfs.WriteThrough),
		"mount":  opMount("/other", "mem://b", false),
		"chmod":  {Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: "/m/d/h", Mode: &mode}}},
		"xattr": {
			Kind: &proto.Operation_SetXattr{SetXattr: &proto.SetXattr{Path: "/m/d/h", Name: "user.x", Create: true}},
		},
	} {
		first := r.must(op)
		before := r.tree("/")
		again, err := r.do(op) // The operation keeps its sequence number.
		if err != nil || again.Status.GetId() != first.Status.GetId() || again.FilesAffected != first.FilesAffected {
			t.Errorf("%s: %v, %v; the first result was %v", name, again, err, first)
		}
		if after := r.tree("/"); after != before {
			t.Errorf("%s changed something again:\n%s\nwas\n%s", name, after, before)
		}
	}
}
