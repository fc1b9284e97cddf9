package namespace

import (
	"fmt"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// threeNames are the links of the file in a linkFixture. The first is the primary link, and the
// last is used only to observe the file.
var threeNames = []dfs.Path{"/m/a/f", "/m/b/g", "/m/c/h"}

// linkFixture is a leader with a file that eve created and ann now owns. The file has three links,
// each in a separate directory that also contains a file of bob's.
type linkFixture struct {
	*leader
	t *testing.T
}

// fileState describes a state of the test file, such as pinned or being overwritten. The test puts
// the file into that state either before or after creating its hard links.
type fileState struct {
	name   string
	create *proto.CreateFile
	begun  bool // the file was never completed
	// Puts the file into the state; p is the path that holds its inode.
	after func(b *linkFixture, p dfs.Path, id uint64)
}

func newLinkFixture(t *testing.T, mode uint32, s fileState, late bool) *linkFixture {
	t.Helper()
	b := &linkFixture{newLeader(t), t}
	b.mount(t, "/m", false)
	out, err := b.e.SetAttribute(background, asRoot, "/m", &proto.SetAttribute{Mode: &mode}, nil)
	done(t, out, err)

	for _, p := range threeNames {
		out, err := b.e.MakeDirectory(background, asRoot, p.Parent(), &proto.MakeDirectory{Mode: 0o777}, false)
		done(t, out, err)
		b.complete(t, as("bob"), b.create(t, as("bob"), p.Parent().Join("other"), dfs.WriteMustCache))
		out, err = b.e.SetAttribute(background, asRoot, p.Parent(), &proto.SetAttribute{Mode: &mode}, nil)
		done(t, out, err)
	}

	op := s.create
	if op == nil {
		op = &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)}
	}

	op.Mode = 0o644
	out, err = b.e.Create(background, as("eve"), threeNames[0], op)
	n := done(t, out, err)
	if !s.begun {
		b.complete(t, as("eve"), n)
	}

	prepare := func() {
		b.set(threeNames[0], &proto.SetAttribute{Owner: new("ann")})
		if s.after != nil {
			s.after(b, threeNames[0], uint64(n.ID))
		}
	}

	if !late {
		prepare()
	}

	for _, p := range threeNames[1:] {
		out, err := b.e.Link(background, asRoot, threeNames[0], p)
		done(t, out, err)
	}

	if late {
		prepare()
	}
	return b
}

// set changes attributes of the file whose primary link is p.
func (b *linkFixture) set(p dfs.Path, op *proto.SetAttribute) {
	b.t.Helper()
	out, err := b.e.SetAttribute(background, asRoot, p, op, nil)
	done(b.t, out, err)
}

var fileStates = []fileState{
	{name: "complete"},
	{name: "never completed", begun: true},
	{name: "being overwritten", after: func(b *linkFixture, p dfs.Path, _ uint64) {
		b.create(b.t, as("ann"), p, dfs.WriteMustCache)
	}},
	{name: "pinned", after: func(b *linkFixture, p dfs.Path, _ uint64) {
		b.set(p, &proto.SetAttribute{Pinned: new(true)})
	}},
	{name: "with replicas", after: func(b *linkFixture, p dfs.Path, _ uint64) {
		b.set(p, &proto.SetAttribute{ReplicationMin: new(int32(2))})
	}},
	{name: "locked", after: func(b *linkFixture, p dfs.Path, id uint64) {
		if _, err := b.lock(b.sessionOn(b.t, 9, "root"),
			&proto.LockFile{Path: string(p), Inode: id, Locks: []*proto.FileLock{fileLock(false, 0, 9)}}); err != nil {
			b.t.Error(err)
		}
	}},
	{name: "to be persisted", create: &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteAsyncThrough)}},
	{name: "persisted", after: func(b *linkFixture, p dfs.Path, id uint64) {
		if err := b.e.SetPersisted(background, nil, p, dfs.InodeID(id), 1,
			ufs.Entry{Fingerprint: "print"}); err != nil {
			b.t.Error(err)
		}
	}},
	{name: "a symbolic link",
		create: &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache), Symlink: "there"}},
}

// describe returns the file's status as seen through its last link, and the sizes of the leader's
// work queues.
func (b *linkFixture) describe() string {
	b.t.Helper()
	text := ""
	err := b.tee.View(func(r inodestore.Reader) error {
		root := asRoot
		n, at, err := b.tee.Status(r, &root, threeNames[2])
		if err != nil {
			return err
		}

		s := ToProto(n, at, b.tee.Mounts())
		held, err := b.tee.Locks(r, &root, threeNames[2])
		text = fmt.Sprintf("links=%d v%d/%d completed=%v writing=%v length=%d mode=%o %s:%s persist=%d pinned=%v "+
			"copies=%d xattr=%q locks=%d",
			s.Links, s.Version, n.LastVersion, s.Completed, n.Writing, s.Length, s.Mode, s.Owner, s.Group, s.Persist,
			s.Pinned, s.ReplicationMin, s.Xattr, len(held))
		return err
	})
	if err != nil {
		b.t.Fatal(err)
	}

	waiting, err := b.tee.PersistQueue(0, 9)
	copied, failed := b.tee.Replicated(0, 9)
	if err != nil || failed != nil {
		b.t.Fatal(err, failed)
	}

	for _, f := range append(waiting, copied...) {
		if n := b.peek(b.t, f.Path); n == nil || n.ID != f.Inode.ID {
			b.t.Errorf("a queue has inode %d at %s, but that path holds %+v", f.Inode.ID, f.Path, n)
		}
	}
	return fmt.Sprintf("%s, %d to persist, %d replicated", text, len(waiting), len(copied))
}

// nameOp is an operation on one of the file's links.
type nameOp struct {
	name string
	do   func(b *linkFixture, r Request, p dfs.Path) (Outcome, error)
	// want holds the expected error kinds for a complete file: for ann, for bob, for ann in sticky
	// directories, and for bob in sticky directories. 0 means success.
	want [4]dfs.Kind
}

const denied, exists = dfs.PermissionDenied, dfs.AlreadyExists

var (
	allAllowed = [4]dfs.Kind{}
	ownerOnly  = [4]dfs.Kind{0, denied, 0, denied}
	allDenied  = always(denied)
	// In a sticky directory, only a file's owner may remove or replace it.
	unlessSticky   = [4]dfs.Kind{0, 0, 0, denied}
	deniedIfSticky = [4]dfs.Kind{0, 0, denied, denied}
)

func always(k dfs.Kind) [4]dfs.Kind { return [4]dfs.Kind{k, k, k, k} }

// onFile wraps op so that it runs on the path that holds the file's inode, whichever hard link the
// caller names.
func onFile(
	op func(b *linkFixture, r Request, p dfs.Path) (Outcome, error),
) func(*linkFixture, Request, dfs.Path) (Outcome, error) {
	return func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return atPrimary(b.tee.StateMachine, r, p, func(r Request, at dfs.Path) (Outcome, error) {
			return op(b, r, at)
		})
	}
}

func setting(op *proto.SetAttribute) func(*linkFixture, Request, dfs.Path) (Outcome, error) {
	return onFile(func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return b.e.SetAttribute(background, r, p, op, nil)
	})
}

func removing(op *proto.Remove) func(*linkFixture, Request, dfs.Path) (Outcome, error) {
	return func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return withPrimarySwap(b.e, func() (Outcome, error) { return b.e.Remove(background, r, p, op, nil) }, p)
	}
}

// renaming returns a rename whose source and target are derived from the given link.
func renaming(
	noReplace bool, paths func(p dfs.Path) (from, to dfs.Path),
) func(*linkFixture, Request, dfs.Path) (Outcome, error) {
	return func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		from, to := paths(p)
		return withPrimarySwap(b.e, func() (Outcome, error) {
			return b.e.Rename(background, r, from, to, &proto.Rename{NoReplace: noReplace}, nil)
		}, from, to)
	}
}

func linking(paths func(p dfs.Path) (from, to dfs.Path)) func(*linkFixture, Request, dfs.Path) (Outcome, error) {
	return func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		from, to := paths(p)
		return b.e.Link(background, r, from, to)
	}
}

func overwriting(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
	return b.e.Create(background, r, p,
		&proto.CreateFile{Overwrite: true, WriteType: proto.WriteType(dfs.WriteMustCache)})
}

var nameOps = []nameOp{
	{"begin a version", onFile(overwriting), ownerOnly},
	{"write a version", onFile(func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		out, err := overwriting(b, r, p)
		if err != nil {
			return out, err
		}
		return b.e.Complete(background, committed(b.e, r, out.Inode.ID, ""), &proto.CompleteFile{
			Inode: uint64(out.Inode.ID), Version: out.Inode.LastVersion, Length: 7, Path: string(p),
		}, nil)
	}), ownerOnly},
	{"create", func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return b.e.Create(background, r, p, &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)})
	}, always(exists)},
	{"chmod", setting(&proto.SetAttribute{Mode: new(uint32(0o604))}), ownerOnly},
	{"chown", setting(&proto.SetAttribute{Owner: new("eve")}), allDenied},
	{"pin it", setting(&proto.SetAttribute{Pinned: new(true)}), ownerOnly},
	{"set replicas", setting(&proto.SetAttribute{ReplicationMin: new(int32(3))}), ownerOnly},
	{"set xattr", onFile(func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return b.e.SetXattr(background, r, p, &proto.SetXattr{Name: "user.x", Value: []byte("1")})
	}), ownerOnly},
	{"persist it", onFile(func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return b.e.RequestPersist(background, r, p)
	}), ownerOnly},
	{"lock it", func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		with := b.sessionOn(b.t, 5, r.Identity.User)
		id := fileID(b.peek(b.t, p))
		out, err := b.e.LockFile(background, with,
			&proto.LockFile{Path: string(p), Inode: uint64(id), Locks: []*proto.FileLock{fileLock(false, 0, 5)}})
		return Outcome{Proposal: out.Proposal}, err
	}, allAllowed},
	{"remove", removing(&proto.Remove{}), unlessSticky},
	{"remove it as a directory", removing(&proto.Remove{Directory: true}), always(dfs.NotDirectory)},
	{"remove it from the cache", removing(&proto.Remove{CacheOnly: true}), always(dfs.InvalidArgument)},
	{"remove its directory", func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		if err := swapPrimary(b.e, p, p.Parent()); err != nil {
			return Outcome{}, err
		}
		return b.e.Remove(background, r, p.Parent(), &proto.Remove{Recursive: true}, nil)
	}, deniedIfSticky},
	{"rename", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) { return p, p + "2" }), unlessSticky},
	{"rename it elsewhere", renaming(true, func(p dfs.Path) (dfs.Path, dfs.Path) { return p, "/m/new" }), unlessSticky},
	{"rename it over another file", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, p.Parent().Join("other")
	}), deniedIfSticky},
	{"rename another file over it", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p.Parent().Join("other"), p
	}), deniedIfSticky},
	{"rename it over a directory", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, "/m/c"
	}), [4]dfs.Kind{dfs.IsDirectory, dfs.IsDirectory, denied, denied}},
	{"rename it over its own link", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, threeNames[2]
	}), unlessSticky},
	{"rename it over its own link without replacing", renaming(true, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, threeNames[2]
	}), [4]dfs.Kind{exists, exists, exists, denied}},
	{"link", linking(func(p dfs.Path) (dfs.Path, dfs.Path) { return p, p + "2" }), ownerOnly},
	{"link another file there", linking(func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p.Parent().Join("other"), p
	}), always(exists)},
	{"make a directory there", func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return b.e.MakeDirectory(background, r, p, &proto.MakeDirectory{Recursive: true}, false)
	}, always(exists)},
	{"make a directory below", func(b *linkFixture, r Request, p dfs.Path) (Outcome, error) {
		return b.e.MakeDirectory(background, r, p.Join("d"), &proto.MakeDirectory{Recursive: true}, false)
	}, always(dfs.NotDirectory)},
}

// run runs the operation in a new namespace, and returns its error kind and the resulting state.
func (op *nameOp) run(t *testing.T, s fileState, user string, mode uint32, by dfs.Path, late bool) (dfs.Kind, string) {
	t.Helper()
	b := newLinkFixture(t, mode, s, late)
	defer b.e.Close()

	out, err := op.do(b, as(user), by)
	if err == nil {
		err = out.Proposal.Wait(background)
	}

	b.purge(t)
	checkRecords(t, b.tee.StateMachine)
	kind := dfs.Kind(0)
	if err != nil {
		kind = dfs.KindOf(err)
	}
	return kind, b.describe()
}

// TestAllLinksAreEquivalent checks that an operation has the same result and effect whether it
// names a file's original path or an additional hard link. It tries every state in fileStates,
// entered both before and after the links were created.
func TestAllLinksAreEquivalent(t *testing.T) {
	for _, op := range nameOps {
		testenv.RunVirtual(t, op.name, func(t *testing.T) {
			for i, want := range op.want {
				user, mode := []string{"ann", "bob"}[i%2], []uint32{0o777, 0o1777}[i/2]
				for _, by := range threeNames[:2] {
					if kind, _ := op.run(t, fileStates[0], user, mode, by, true); kind != want {
						t.Errorf("%s by %s in a directory with mode %o: %v, want %v", by, user, mode, kind, want)
					}
				}
			}

			for _, s := range fileStates {
				first := ""
				for _, late := range []bool{false, true} {
					for _, by := range threeNames[:2] {
						kind, state := op.run(t, s, "ann", 0o777, by, late)
						state = fmt.Sprintf("%v: %s", kind, state)
						if first == "" {
							first = state
						} else if state != first {
							t.Errorf("%s, through %s, state entered after linking: %v\n got  %s\n want %s",
								s.name, by, late, state, first)
						}
					}
				}
			}
		})
	}
}
