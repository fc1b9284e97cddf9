package ops

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

var (
	asRoot = dfs.Identity{User: "root"}
	asAnn  = dfs.Identity{User: "ann"}
	asEve  = dfs.Identity{User: "eve"}
)

const snapshotRoot = "/m/a/d/.snapshot/v1"

// snapshotFixture has ann's private snapshot at snapshotRoot, whose repository is in /m/repo.
type snapshotFixture struct {
	*fixture
	t        *testing.T
	sequence uint64
	v1       *proto.DatasetSnapshot
}

func withSnapshot(t *testing.T, body func(*snapshotFixture)) {
	withFixture(t, func(base *fixture) {
		f := &snapshotFixture{fixture: base, t: t}
		f.ok(asRoot, &proto.MakeDirectory{Path: "/m/a/d", Mode: 0o755, Recursive: true})
		f.chmodDirectory(0o777)
		f.ok(asRoot, &proto.MakeDirectory{Path: "/m/repo", Mode: 0o777})
		f.v1 = f.record("v1")
		f.ok(asAnn, &proto.AddSnapshot{Snapshot: f.v1})
		f.chmodDirectory(0o755)
		body(f)
	})
}

// chmodDirectory sets the mode of the snapshot's directory, which belongs to root.
func (f *snapshotFixture) chmodDirectory(mode uint32) {
	f.ok(asRoot, &proto.SetAttribute{Path: "/m/a/d", Mode: &mode})
}

func (f *snapshotFixture) record(name string) *proto.DatasetSnapshot {
	b, _ := manifest.NewBuilder(nil, func(*manifest.Chunk) error { return nil })
	root, _ := b.Finish()
	mount := uint64(f.mountOf("/m"))
	return &proto.DatasetSnapshot{
		Directory: "/m/a/d", Name: name, Repository: "/m/repo", Owner: "ann", Group: "red", Mode: 0o400,
		Source: &proto.SnapshotSource{
			Id: f.Host.Rand().Uint64(), Root: root, DataMount: mount, DataDir: "a/d",
			RepositoryMount: mount, RepositoryDir: "repo/" + ufs.SnapshotRepository,
		},
	}
}

func (f *snapshotFixture) send(who dfs.Identity, m protobuf.Message) *proto.Result {
	f.sequence++
	op := &proto.Operation{Sequence: f.sequence}
	for _, s := range specs {
		if s.field.Message() == m.ProtoReflect().Descriptor() {
			op.ProtoReflect().Set(s.field, protoreflect.ValueOfMessage(m.ProtoReflect()))
		}
	}

	req := f.req
	req.Identity = who
	return f.Execute(f.Ctx, req, proto.Consistency_LINEARIZABLE, []*proto.Operation{op})[0]
}

func (f *snapshotFixture) ok(who dfs.Identity, m protobuf.Message) *proto.Result {
	f.t.Helper()
	res := f.send(who, m)
	if res.Error != nil {
		f.t.Errorf("%T %v: %v", m, m, res.Error)
	}
	return res
}

func (f *snapshotFixture) fails(kind dfs.Kind, who dfs.Identity, messages ...protobuf.Message) {
	f.t.Helper()
	for _, m := range messages {
		err := rpc.ErrorFromProto(f.send(who, m).Error)
		if !dfs.IsKind(err, kind) || (kind == dfs.NotEmpty && !strings.Contains(err.Error(), snapshotRoot)) {
			f.t.Errorf("%T %v: got %v, want %v", m, m, err, kind)
		}
	}
}

func (f *snapshotFixture) symlink(target, name string) {
	f.ok(asRoot, &proto.CreateFile{
		Path: name, Symlink: target, Empty: true, WriteType: proto.WriteType(dfs.WriteMustCache),
	})
}

// inStore changes the under store directly.
func (f *snapshotFixture) inStore(change func(context.Context, ufs.Store) error) {
	f.t.Helper()
	at, err := f.Stores.Locate(f.Ctx, "/m")
	if err == nil {
		err = change(f.Ctx, at.Store)
	}
	if err != nil {
		f.t.Error(err)
	}
}

func (f *snapshotFixture) putInStore(path string) {
	f.t.Helper()
	f.inStore(func(ctx context.Context, store ufs.Store) error {
		w, err := store.Create(ctx, path, ufs.CreateOptions{})
		if err == nil {
			_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
		}
		return err
	})
}

// TestSnapshotGrants checks who gets a grant, and what the others see.
func TestSnapshotGrants(t *testing.T) {
	withSnapshot(t, func(f *snapshotFixture) {
		f.symlink("m/a/d/.snapshot/v1/sub", "/current")
		for _, p := range []string{snapshotRoot + "/sub/x", "/current/x"} {
			for _, m := range []protobuf.Message{
				&proto.GetStatus{Path: p}, &proto.ListStatus{Path: p}, &proto.GetUsage{Path: p},
				&proto.LocateBlocks{Path: p},
			} {
				res := f.ok(asAnn, m)
				if res.SnapshotGrant == nil || (p == "/current/x" && res.Resolved.GetPath() != snapshotRoot+"/sub/x") {
					t.Errorf("%T of %s: %v", m, p, res)
				}
				f.fails(dfs.PermissionDenied, asEve, m)
			}
		}

		stat := &proto.GetStatus{Path: snapshotRoot}
		whole, part := asAnn, asAnn
		whole.Scope.Path = snapshotRoot
		part.Scope.Path = snapshotRoot + "/sub"
		if f.ok(whole, stat).SnapshotGrant == nil {
			t.Error("the scope of the root gives no grant")
		}

		for _, who := range []dfs.Identity{asEve, part} {
			if res := f.ok(who, stat); res.SnapshotGrant != nil || !res.Status.GetUnreadable() {
				t.Errorf("%v gets %v", who, res)
			}
			f.fails(dfs.PermissionDenied, who, &proto.GetStatus{Path: snapshotRoot + "/sub"})
		}

		list := &proto.ListSnapshots{Path: "/", Recursive: true}
		if all := f.ok(asEve, list).Snapshots; len(all) != 1 || all[0].Source != nil {
			t.Errorf("eve lists %v", all)
		}

		open := &proto.SetSnapshotAccess{Path: "/m/a/d", Name: "v1", Mode: new(uint32(0o444))}
		f.fails(dfs.PermissionDenied, asEve, open)
		if len(f.ok(asAnn, open).Snapshots) != 1 || f.ok(asEve, stat).SnapshotGrant == nil {
			t.Error("the new mode has no effect")
		}

		f.ok(asRoot, &proto.SetAttribute{Path: "/m/a/d", Mode: new(uint32(0o700))})
		f.fails(dfs.PermissionDenied, asAnn, stat)
		if all := f.ok(asEve, list).Snapshots; len(all) != 0 {
			t.Errorf("eve lists %v in a private directory", all)
		}
	})
}

// TestSnapshotLifetime checks the conditions for adding and removing a record.
func TestSnapshotLifetime(t *testing.T) {
	withSnapshot(t, func(f *snapshotFixture) {
		add := func(change func(*proto.DatasetSnapshot)) *proto.AddSnapshot {
			s := f.record("v2")
			change(s)
			return &proto.AddSnapshot{Snapshot: s}
		}

		f.ok(asAnn, &proto.AddSnapshot{Snapshot: f.v1})
		f.fails(dfs.PermissionDenied, asAnn, &proto.AddSnapshot{Snapshot: f.record("v2")}) // She may only read.

		f.chmodDirectory(0o777)
		f.fails(dfs.PermissionDenied, asAnn,
			add(func(s *proto.DatasetSnapshot) { s.Owner = "eve" }),
			add(func(s *proto.DatasetSnapshot) { s.Source.Imported = true }),
			add(func(s *proto.DatasetSnapshot) { s.Repository = "/m/a" }))
		f.fails(dfs.InvalidArgument, asAnn, &proto.AddSnapshot{},
			add(func(s *proto.DatasetSnapshot) { s.Name = ".." }),
			add(func(s *proto.DatasetSnapshot) { s.Source.DataDir = "other" }),
			add(func(s *proto.DatasetSnapshot) { s.Source.Id = f.v1.Source.Id }))

		remove := &proto.RemoveSnapshot{Path: "/m/a/d", Name: "v1"}
		forget := &proto.RemoveSnapshot{Path: "/m/a/d", Name: "v1", Forget: true}
		f.fails(dfs.PermissionDenied, asEve, remove)
		f.fails(dfs.InvalidArgument, asAnn, forget)
		f.ok(asAnn, remove)
		f.fails(dfs.NotFound, asAnn, &proto.GetStatus{Path: snapshotRoot})
		f.fails(dfs.AlreadyExists, asAnn, &proto.AddSnapshot{Snapshot: f.record("v1")})

		_ = f.Host.Sleep(f.Ctx, snapshot.Lease-time.Second)
		f.fails(dfs.Unavailable, asAnn, forget)
		_ = f.Host.Sleep(f.Ctx, time.Second)
		f.ok(asAnn, forget)
		f.fails(dfs.NotFound, asAnn, &proto.GetStatus{Path: "/m/a/d/.snapshot"})

		for i := range 1024 {
			f.ok(asAnn, &proto.AddSnapshot{Snapshot: f.record(fmt.Sprint(i))})
		}
		f.fails(dfs.NoSpace, asAnn, &proto.AddSnapshot{Snapshot: f.v1})

		first := f.ok(asAnn, &proto.ListSnapshots{Path: "/m/a/d"})
		second := f.ok(asAnn, &proto.ListSnapshots{Path: "/m/a/d", StartAfter: first.NextToken})
		if len(first.Snapshots) != snapshotPage.Default || len(second.Snapshots) != 24 || second.NextToken != "" {
			t.Errorf("the pages have %d and %d records", len(first.Snapshots), len(second.Snapshots))
		}
	})
}

// TestSnapshotGuards checks that nothing changes a snapshot or takes its directories away.
func TestSnapshotGuards(t *testing.T) {
	withSnapshot(t, func(f *snapshotFixture) {
		f.symlink(snapshotRoot, "/current")
		f.ok(asRoot, &proto.MakeDirectory{Path: "/m/a/d/sub"})
		for _, p := range []string{"/m/a/d/.snapshot", snapshotRoot, "/current/x", "/m/a/d/.snapshot/new"} {
			f.fails(dfs.ReadOnly, asRoot,
				&proto.CreateFile{Path: p, Recursive: true}, &proto.MakeDirectory{Path: p, Recursive: true},
				&proto.Rename{Source: p, Target: "/m/x"}, &proto.Rename{Source: "/m/a/d/sub", Target: p},
				&proto.Remove{Path: p, Recursive: true},
				&proto.SetAttribute{Path: p}, &proto.SetXattr{Path: p}, &proto.SetQuota{Path: p},
				&proto.LockFile{Path: p, Inode: 1, Delegate: true})
		}

		f.ok(asAnn, &proto.Load{Path: "/current"})
		f.ok(asAnn, &proto.Persist{Path: snapshotRoot})
		f.ok(asRoot, &proto.Remove{Path: "/m/a/d/sub"})
		f.ok(asRoot, &proto.MountUfs{Path: "/n", Uri: "mem://b"})
		f.fails(dfs.NotEmpty, asRoot,
			&proto.UnmountUfs{Path: "/m", Force: true}, &proto.UnmountUfs{Path: "/m"},
			&proto.ChangeMount{Path: "/n", Swap: "/m"})

		for _, p := range []string{"/m/a/d", "/m/a", "/m/repo"} {
			f.fails(dfs.NotEmpty, asRoot,
				&proto.Remove{Path: p, Recursive: true}, &proto.Remove{Path: p, Recursive: true, CacheOnly: true},
				&proto.Rename{Source: p, Target: "/m/x"}, &proto.MountUfs{Path: p, Uri: "mem://c"})
			f.inStore(func(ctx context.Context, store ufs.Store) error { return store.Remove(ctx, p[len("/m/"):]) })
		}

		f.ok(asRoot, &proto.Load{Path: "/m", Recursive: true})
		f.ok(asAnn, &proto.GetStatus{Path: snapshotRoot})
	})
}

// TestSnapshotBesideRealDirectory checks that a store's own .snapshot stays reachable.
func TestSnapshotBesideRealDirectory(t *testing.T) {
	withSnapshot(t, func(f *snapshotFixture) {
		f.chmodDirectory(0o777)
		const dir = "/m/a/d/.snapshot"
		wantNames := func(who dfs.Identity, want string) {
			for limit := range int32(4) {
				var names []string
				for list, more := (&proto.ListStatus{Path: dir, Limit: limit}), true; more; {
					page := f.ok(who, list)
					for _, e := range page.Entries {
						names = append(names, dfs.Path(e.Path).Name())
					}
					list.StartAfter = page.NextToken
					more = page.NextToken != ""
				}

				if got := strings.Join(names, " "); got != want {
					t.Errorf("%s lists %q in pages of %d, want %q", who.User, got, limit, want)
				}
			}
		}

		wantNames(asAnn, "v1")
		if entries := f.ok(asAnn, &proto.ListStatus{Path: "/m/a/d"}).Entries; len(entries) != 0 {
			t.Errorf("the directory lists %v", entries)
		}

		// The namespace now has a listing without .snapshot, as that of some NFS servers always is.
		for _, name := range []string{"daily", "v1", "weekly"} {
			f.putInStore("a/d/.snapshot/" + name + "/f")
		}
		f.ok(asAnn, &proto.GetStatus{Path: dir + "/daily/f", TrustListing: true})
		f.fails(dfs.AlreadyExists, asAnn, &proto.AddSnapshot{Snapshot: f.record("weekly")})

		write := f.ok(asRoot, &proto.CreateFile{
			Path: dir + "/z/f", Atomic: true, Recursive: true, WriteType: proto.WriteType(dfs.WriteMustCache),
		}).Status
		f.ok(asAnn, &proto.AddSnapshot{Snapshot: f.record("z")})
		f.fails(dfs.ReadOnly, asRoot, &proto.CompleteFile{
			Inode: write.GetId(), Version: write.GetVersion(), WriteType: proto.WriteType(dfs.WriteMustCache),
		})

		wantNames(asAnn, "daily v1 weekly z")
		if problems := f.State.SnapshotProblems(10); len(problems) != 1 {
			t.Errorf("problems: %q", problems)
		}

		f.ok(asRoot, &proto.SetAttribute{Path: "/m/a/d", Recursive: true, Mode: new(uint32(0o700))})
		f.ok(asRoot, &proto.SetAttribute{Path: "/m/a/d", Mode: new(uint32(0o755))})
		wantNames(asAnn, "v1 z")
		f.fails(dfs.PermissionDenied, asAnn, &proto.GetStatus{Path: dir + "/daily"})
	})
}

// TestSnapshotPinRecords checks that hashed IDs do not make workers report all files, and that
// unpinning leaves no records.
func TestSnapshotPinRecords(t *testing.T) {
	withSnapshot(t, func(f *snapshotFixture) {
		pin := &proto.PinSnapshot{In: &proto.SnapshotFiles{Directory: "/m/a/d", Name: "v1", Id: f.v1.Source.Id}}
		f.fails(dfs.PermissionDenied, asAnn, pin)
		f.ok(asRoot, pin)

		key := dfs.FileVersion{Inode: 500, Version: 1}
		for batch := range uint64(5) {
			for i := range uint64(1000) {
				pin.In.Files = append(pin.In.Files[:i], &proto.FileRef{
					Inode: uint64(key.Inode), Version: key.Version, Length: 1,
					Snapshot: &proto.SnapshotRef{Id: pin.In.Id},
				})
				key = snapshot.DeriveKey(batch, i)
			}
			f.ok(asRoot, pin)
		}

		filter := f.Blocks.Filter()
		if !rpc.FilterMatches(filter, 500) || rpc.FilterMatches(filter, 501) ||
			!rpc.FilterMatches(filter, snapshot.DeriveKey(0, 0).Inode) {
			t.Error("the report filter is wrong")
		}

		f.fails(dfs.InvalidArgument, asRoot, &proto.PinSnapshot{In: pin.In, Tree: "sub", Unpin: true})
		f.ok(asRoot, &proto.PinSnapshot{In: pin.In, Unpin: true})
		f.fails(dfs.InvalidArgument, asRoot, pin)
		f.Blocks.ReleaseSnapshotPins()
		for _, table := range []inodestore.Table{inodestore.TableSharedPin, inodestore.TablePinnedTree} {
			if id, err := f.State.NextListed(table, 0); id != 0 || err != nil {
				t.Errorf("table %c still has %d: %v", table, id, err)
			}
		}
	})
}
