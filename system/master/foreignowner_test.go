package master

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
)

// TestUnprovenRenameGrantsNothing checks that another program's object at the target of an
// interrupted rename does not get the permissions of the source.
func TestUnprovenRenameGrantsNothing(t *testing.T) {
	testenv.Virtual(t, testUnprovenRenameGrantsNothing)
}

func testUnprovenRenameGrantsNothing(t *testing.T) {
	var r *rig
	r = newMountedRig(t, interceptFirst(func() {
		r.mustStore("g", "theirs")
		r.remove("f")
	}))
	r.mustPut("/m/f", "THROUGH")
	r.must(&proto.Operation{Kind: &proto.Operation_SetAttribute{
		SetAttribute: &proto.SetAttribute{Path: "/m/f", Owner: new("ann"), Mode: new(uint32(0o666))},
	}})

	if _, err := r.do(opRename("/m/f", "/m/g")); err == nil {
		t.Fatal("the rename has succeeded")
	}
	if s := r.must(opStatNow("/m/g")).Status; s.Owner != "root" || s.Mode == 0o666 {
		t.Errorf("the target has the owner %s and the mode %o", s.Owner, s.Mode)
	}
}

// noAccount is a user whose entries belong to the server's user in a file system.
const noAccount = "no-such-account"

// newDirectoryRig returns a rig with an open directory mounted at /m.
func newDirectoryRig(t *testing.T, wrap func(ufs.Store) ufs.Store) (_ *rig, dir string) {
	dir = t.TempDir()
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}

	r := newMountedRig(t, func(c *Config) {
		c.OpenStore = func(context.Context, dfs.Path, string, map[string]string) (ufs.Store, error) {
			inner, err := local.Open(c.Host, dir, local.Options{})
			return wrap(inner), err
		}
	})
	r.must(opListNow("/m"))
	return r, dir
}

// lostMkdir is a store whose first Mkdir calls a function instead, and then fails.
type lostMkdir struct{ interceptor }

func (s lostMkdir) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	if s.called.Swap(true) {
		return s.Store.Mkdir(ctx, path, a)
	}
	s.first()
	return dfs.Errorf(dfs.Unavailable, "", "", "no answer")
}

// TestResumedMkdirTakesNoEntries checks that a new leader does not give a user the directory that
// another program has made since the first attempt.
func TestResumedMkdirTakesNoEntries(t *testing.T) {
	testenv.Virtual(t, testResumedMkdirTakesNoEntries)
}

func testResumedMkdirTakesNoEntries(t *testing.T) {
	reached, pass := make(chan struct{}), make(chan struct{})
	called := new(atomic.Bool)
	r, dir := newDirectoryRig(t, func(s ufs.Store) ufs.Store {
		block := func() {
			close(reached)
			<-pass
		}
		return unwrapper{lostMkdir{interceptor{s, block, called}}, s}
	})

	op := opMkdir("/m/d")
	op.Sequence = 50
	first := make(chan error, 1)
	go func() {
		_, err := r.m.Execute(testContext(t), &proto.OperationBatch{
			Session: r.session, Operations: []*proto.Operation{op}, Identity: &proto.Identity{User: noAccount},
		})
		first <- err
	}()

	<-reached
	if err := errors.Join(os.Mkdir(dir+"/d", 0o700), os.WriteFile(dir+"/d/f", nil, 0o644)); err != nil {
		t.Error(err)
	}
	r.newEpoch()
	close(pass)
	<-first

	if s := r.must(opStatNow("/m/d")).Status; s.Owner == noAccount {
		t.Errorf("the directory belongs to %s", s.Owner)
	}
}
