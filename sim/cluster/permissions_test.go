package cluster

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// sharedStore is a cluster with a store at /m, in which all users may create entries.
type sharedStore struct {
	*slowStore
	ctx      context.Context
	store    *store.Store
	ann, eve *client.Client
}

func onSharedStore(t *testing.T, bucket bool, test func(*sharedStore)) {
	onSlowConfig(t, Config{Workers: 1}, func(ctx context.Context, slow *slowStore) {
		under, uri, err := slow.AddStore("shared")
		slow.check(err)
		if bucket {
			under.MakeBucket()
		}

		s := &sharedStore{
			slowStore: slow, ctx: ctx, store: under,
			ann: slow.client.As(dfs.Identity{User: "ann", Groups: []string{"red"}}),
			eve: slow.client.As(dfs.Identity{User: "eve", Groups: []string{"blue"}}),
		}
		s.check(admin.For(s.client).Mount(ctx, admin.Mount{Path: "/m", URI: uri, SyncInterval: dfs.SyncAuto}))
		s.chmod("/m", 0o777)
		s.sync()
		test(s)
	})
}

func onBothStores(t *testing.T, test func(*sharedStore)) {
	t.Run("directory", func(t *testing.T) { onSharedStore(t, false, test) })
	t.Run("bucket", func(t *testing.T) { onSharedStore(t, true, test) })
}

func (s *sharedStore) chmod(name string, mode uint32) {
	s.Helper()
	s.check(s.client.SetAttr(s.ctx, name, client.Attributes{Mode: &mode}))
}

func (s *sharedStore) sync() {
	s.Helper()
	_, err := s.client.LoadMetadata(s.ctx, "/m", true)
	s.check(err)
}

func (s *sharedStore) wait() { s.check(s.node.Sleep(s.ctx, 3*time.Minute)) }

// putOutside writes a file of root directly to the store.
func (s *sharedStore) putOutside(name string) {
	s.Helper()
	w, err := s.store.Create(s.ctx, strings.TrimPrefix(name, "/m/"), ufs.CreateOptions{})
	s.check(err)
	_, err = w.Write([]byte("theirs"))
	s.check(err)
	_, err = w.Commit(s.ctx, ufs.CommitOptions{Mode: 0o644, Owner: "root", Group: "root"})
	s.check(err)
}

func (s *sharedStore) stat(name string) *dfs.FileStatus {
	s.Helper()
	status, err := s.client.Stat(s.ctx, name)
	s.check(err)
	return status
}

func (s *sharedStore) wantKind(err error, kind dfs.Kind) {
	s.Helper()
	if !dfs.IsKind(err, kind) {
		s.Errorf("got %v, want %v", err, kind)
	}
}

func (s *sharedStore) wantUnreadable(name string) {
	s.Helper()
	_, err := s.eve.ReadFile(s.ctx, name)
	s.wantKind(err, dfs.PermissionDenied)
}

func (s *sharedStore) wantInStore(name string, want bool) {
	s.Helper()
	if _, err := s.store.Peek(strings.TrimPrefix(name, "/m/")); (err == nil) != want {
		s.Errorf("the store has %s: %v, want %v", name, err == nil, want)
	}
}

// TestPersistHasWritersRights checks that a queued file waits if its writer has lost the right to
// create it, and that another user can then take it over. An owner's read-only directory is no
// obstacle.
func TestPersistHasWritersRights(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.check(s.ann.Mkdir(s.ctx, "/m/d", client.WithMode(0o777)))
		s.check(s.store.SetFaults(store.Faults{Down: true}))
		async := client.WithWriteType(dfs.WriteAsyncThrough)
		s.check(s.ann.WriteFile(s.ctx, "/m/d/ann", []byte("x"), async))
		s.check(s.eve.WriteFile(s.ctx, "/m/d/eve", []byte("x"), async))
		s.wait()

		s.check(s.store.SetFaults(store.Faults{}))
		s.chmod("/m/d", 0o555)
		s.wait()
		s.wantInStore("/m/d/ann", true)
		s.wantInStore("/m/d/eve", false)

		_, err := s.client.Persist(s.ctx, "/m/d/eve")
		s.check(err)
		s.wait()
		s.wantInStore("/m/d/eve", true)
	})
}

// TestUnseenDirectoryIsNotTaken checks that a user cannot become the owner of a prefix by making a
// directory with its name, even during an outage.
func TestUnseenDirectoryIsNotTaken(t *testing.T) {
	onSharedStore(t, true, func(s *sharedStore) {
		cached := client.WithWriteType(dfs.WriteMustCache)
		s.putOutside("/m/d/f")
		s.check(s.store.SetFaults(store.Faults{Down: true}))
		if s.eve.Mkdir(s.ctx, "/m/d", cached) == nil {
			s.Error("the directory was made without asking the store")
		}

		s.check(s.store.SetFaults(store.Faults{}))
		s.wantKind(s.eve.Mkdir(s.ctx, "/m/d", cached), dfs.AlreadyExists)
		s.wantKind(s.eve.Remove(s.ctx, "/m/d", client.RemoveOptions{Recursive: true}), dfs.PermissionDenied)
	})
}

// TestCachedDirectoryYields checks that a directory that exists only in the cache gives no rights
// in one that another program then creates with its name.
func TestCachedDirectoryYields(t *testing.T) {
	onSharedStore(t, false, func(s *sharedStore) {
		cached := client.WithWriteType(dfs.WriteMustCache)
		s.check(s.eve.WriteFile(s.ctx, "/m/d/planted", []byte("x"), cached, client.WithParents()))
		s.check(s.store.Mkdir(s.ctx, "d", ufs.Attributes{Mode: 0o700, Owner: "root", Group: "root"}))
		s.putOutside("/m/d/f")

		s.wantKind(s.eve.Rename(s.ctx, "/m/d/planted", "/m/d/f"), dfs.PermissionDenied)
		_, err := s.eve.Persist(s.ctx, "/m/d/planted")
		s.wantKind(err, dfs.PermissionDenied)
		s.wantUnreadable("/m/d/f")
	})
}

func TestForgettingKeepsSettings(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		for _, name := range []string{"private", "pinned", "acl", "plain", "limited/f"} {
			s.putOutside("/m/d/" + name)
		}
		s.chmod("/m/d/private", 0o600)
		s.check(s.client.Pin(s.ctx, "/m/d/pinned"))
		acl := []byte("user::rw-,user:eve:---,group::r--,mask::r--,other::r--")
		s.check(s.client.SetXattr(s.ctx, "/m/d/acl", dfs.ACLXattr, acl, client.XattrAny))
		s.check(admin.For(s.client).SetQuota(s.ctx, "/m/d/limited", new(int64(1)), nil))
		plain := s.stat("/m/d/plain")

		forget := client.RemoveOptions{Recursive: true, CacheOnly: true, Force: true}
		s.check(s.client.Remove(s.ctx, "/m/d", forget))
		s.sync()
		s.wantUnreadable("/m/d/private")
		s.wantUnreadable("/m/d/acl")
		s.wantKind(s.client.Mkdir(s.ctx, "/m/d/limited/more"), dfs.QuotaExceeded)
		if !s.stat("/m/d/pinned").Pinned || s.stat("/m/d/plain").ID == plain.ID {
			s.Error("want the pinned file kept, and the plain one forgotten")
		}

		forget.DiscardSettings = true
		s.wantKind(s.eve.Remove(s.ctx, "/m/d", forget), dfs.PermissionDenied)
		s.check(s.client.Remove(s.ctx, "/m/d", forget))
		if s.stat("/m/d/pinned").Pinned {
			s.Error("the pin was not discarded")
		}
	})
}

// TestEmptiedPrefix checks which directories stay when a bucket loses their last object.
func TestEmptiedPrefix(t *testing.T) {
	onSharedStore(t, true, func(s *sharedStore) {
		for _, dir := range []string{"removed", "moved", "private", "limited", "plain"} {
			s.putOutside("/m/" + dir + "/f")
		}
		s.sync()
		s.chmod("/m/private", 0o700)
		s.check(admin.For(s.client).SetQuota(s.ctx, "/m/limited", new(int64(9)), nil))

		s.check(s.client.Remove(s.ctx, "/m/removed/f", client.RemoveOptions{}))
		s.check(s.client.Rename(s.ctx, "/m/moved/f", "/m/f"))
		for _, dir := range []string{"private", "limited", "plain"} {
			s.check(s.store.Remove(s.ctx, dir+"/f"))
		}
		s.sync()

		for _, dir := range []string{"removed", "moved", "private", "limited"} {
			s.stat("/m/" + dir)
		}
		_, err := s.client.Stat(s.ctx, "/m/plain")
		s.wantKind(err, dfs.NotFound)

		s.putOutside("/m/private/sub/f")
		s.wantUnreadable("/m/private/sub/f")
		if mode := s.stat("/m/private/sub/f").Mode; mode != 0o600 {
			s.Errorf("a file in a private directory has the mode %o", mode)
		}
	})
}

func TestPruneOnlyImplicitDirectories(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.check(s.ann.Mkdir(s.ctx, "/m/made"))
		for _, dir := range []string{"/m/made", "/m/changed", "/m/implicit"} {
			s.check(s.ann.WriteFile(s.ctx, dir+"/f", []byte("x"), client.WithAtomic(), client.WithImplicitParents()))
			s.check(s.ann.Remove(s.ctx, dir+"/f", client.RemoveOptions{}))
		}
		s.chmod("/m/changed", 0o755)

		prune := client.RemoveOptions{Prune: true}
		s.wantKind(s.ann.Remove(s.ctx, "/m/made", prune), dfs.NotEmpty)
		s.wantKind(s.ann.Remove(s.ctx, "/m/changed", prune), dfs.NotEmpty)
		s.check(s.ann.Remove(s.ctx, "/m/implicit", prune))
		s.wantInStore("/m/implicit", false)

		s.check(s.ann.Mkdir(s.ctx, "/m/key", client.WithImplicitParents()))
		s.check(s.ann.Remove(s.ctx, "/m/key", prune))
		s.wantInStore("/m/key", false)
	})
}

// TestRenameFailsEarly checks that a rename fails if its store is down already, and does not take
// effect when the store returns.
func TestRenameFailsEarly(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.check(s.ann.Mkdir(s.ctx, "/m/d"))
		s.check(s.ann.WriteFile(s.ctx, "/m/d/f", []byte("theirs")))
		s.check(s.store.SetFaults(store.Faults{Down: true}))
		for _, from := range []string{"/m/d/f", "/m/d"} {
			if err := s.ann.Rename(s.ctx, from, "/m/new", client.WithNoReplace()); !dfs.IsKind(err, dfs.UnderStore) {
				s.Fatalf("the rename of %s returned %v during an outage", from, err)
			}
		}

		s.check(s.store.SetFaults(store.Faults{}))
		s.wait()
		s.wantInStore("/m/d/f", true)
		s.wantInStore("/m/new", false)
	})
}

// TestUnconfirmedWriteStaysPrivate checks a write that the store has applied without saying so.
func TestUnconfirmedWriteStaysPrivate(t *testing.T) {
	onSharedStore(t, true, func(s *sharedStore) {
		s.check(s.ann.Mkdir(s.ctx, "/m/d"))
		w, err := s.ann.Create(s.ctx, "/m/d/new/f", client.WithMode(0o600), client.WithAtomic(), client.WithParents())
		s.check(err)
		_, err = w.Write([]byte("secret"))
		s.check(err)

		s.check(s.store.SetFaults(store.Faults{LostReplies: 1}))
		if w.Close() == nil {
			s.Error("the write was confirmed")
		}

		s.wait()
		s.check(s.store.SetFaults(store.Faults{}))
		s.sync()
		s.wantUnreadable("/m/d/new/f")
	})
}

func TestMovedDirectoryIsPersisted(t *testing.T) {
	onBothStores(t, func(s *sharedStore) {
		s.check(s.client.Mkdir(s.ctx, "/m/done", client.WithMode(0o700)))
		s.check(s.ann.Mkdir(s.ctx, "/m/job"))
		async := client.WithWriteType(dfs.WriteAsyncThrough)
		s.check(s.ann.WriteFile(s.ctx, "/m/job/sub/f", []byte("x"), async, client.WithParents()))
		s.wantInStore("/m/job/sub/f", false)

		s.check(s.client.Rename(s.ctx, "/m/job", "/m/done/job"))
		s.wait()
		s.wantInStore("/m/done/job/sub/f", true)
	})
}

// TestReplacementKeepsNoGrants checks that an ACL does not pass to another user's file or directory
// that takes the name in a file system.
func TestReplacementKeepsNoGrants(t *testing.T) {
	onSharedStore(t, false, func(s *sharedStore) {
		s.check(s.eve.WriteFile(s.ctx, "/m/f", []byte("x")))
		s.check(s.eve.Mkdir(s.ctx, "/m/d"))
		for _, name := range []string{"f", "d"} {
			acl := []byte("user::rwx,user:eve:rwx,group::rwx,mask::rwx,other::---")
			s.check(s.eve.SetXattr(s.ctx, "/m/"+name, dfs.ACLXattr, acl, client.XattrAny))
			s.check(s.eve.SetAttr(s.ctx, "/m/"+name, client.Attributes{Pinned: new(true)}))
			s.check(s.store.Remove(s.ctx, name))
		}

		s.putOutside("/m/f")
		s.sync()
		s.check(s.store.Mkdir(s.ctx, "d", ufs.Attributes{Mode: 0o750, Owner: "root", Group: "root"}))
		s.putOutside("/m/d/f")
		s.sync()
		s.wantUnreadable("/m/f")
		s.wantUnreadable("/m/d/f")
	})
}

// TestForgettingKeepsImplicitOwner checks a tree that an S3 client has made.
func TestForgettingKeepsImplicitOwner(t *testing.T) {
	onSharedStore(t, true, func(s *sharedStore) {
		s.check(s.ann.WriteFile(s.ctx, "/m/d/f", []byte("x"), client.WithAtomic(), client.WithImplicitParents()))
		s.check(s.ann.Remove(s.ctx, "/m/d", client.RemoveOptions{Recursive: true, CacheOnly: true}))
		if owner := s.stat("/m/d/f").Owner; owner != "ann" {
			s.Errorf("the file now belongs to %s", owner)
		}
	})
}
