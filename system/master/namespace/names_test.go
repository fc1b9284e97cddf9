package namespace

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// threeNames are those of the file of a namedBed, the first of which is where it lies. Nobody asks
// by the last one.
var threeNames = []dfs.Path{"/m/a/f", "/m/b/g", "/m/c/h"}

// namedBed is a leader whose namespace has a file of ann's with three names, each in a directory of
// its own, beside a file of bob's. It was eve's before.
type namedBed struct {
	*leader
	t *testing.T
}

// fileState is what a file can be in when it gets names, or comes into when it has them.
type fileState struct {
	name   string
	create *proto.CreateFile
	begun  bool                                     // it never had any content
	after  func(b *namedBed, p dfs.Path, id uint64) // p is where it lies
}

func newNamedBed(t *testing.T, mode uint32, s fileState, late bool) *namedBed {
	t.Helper()
	b := &namedBed{newLeader(t), t}
	b.mount(t, "/m", false)
	out, err := b.e.SetAttribute(background, asRoot, "/m", &proto.SetAttribute{Mode: &mode}, nil)
	done(t, out, err)
	for _, p := range threeNames {
		out, err := b.e.MakeDirectory(background, asRoot, p.Parent(), &proto.MakeDirectory{Mode: 0o777}, false)
		done(t, out, err)
		b.end(t, as("bob"), b.begin(t, as("bob"), p.Parent().Join("other"), dfs.WriteMustCache))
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
		b.end(t, as("eve"), n)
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

// set changes an attribute of the file that lies at p.
func (b *namedBed) set(p dfs.Path, op *proto.SetAttribute) {
	b.t.Helper()
	out, err := b.e.SetAttribute(background, asRoot, p, op, nil)
	done(b.t, out, err)
}

var fileStates = []fileState{
	{name: "complete"},
	{name: "never complete", begun: true},
	{name: "written anew", after: func(b *namedBed, p dfs.Path, _ uint64) {
		b.begin(b.t, as("ann"), p, dfs.WriteMustCache)
	}},
	{name: "with a time to live", after: func(b *namedBed, p dfs.Path, _ uint64) {
		b.set(p, &proto.SetAttribute{Ttl: new(int64(time.Hour))})
	}},
	{name: "pinned", after: func(b *namedBed, p dfs.Path, _ uint64) {
		b.set(p, &proto.SetAttribute{Pinned: new(true)})
	}},
	{name: "with copies", after: func(b *namedBed, p dfs.Path, _ uint64) {
		b.set(p, &proto.SetAttribute{ReplicationMin: new(int32(2))})
	}},
	{name: "locked", after: func(b *namedBed, p dfs.Path, id uint64) {
		if _, err := b.lock(b.sessionOn(b.t, 9, "root"),
			&proto.LockFile{Path: string(p), Inode: id, Locks: []*proto.FileLock{aLock(false, 0, 9)}}); err != nil {
			b.t.Error(err)
		}
	}},
	{name: "to be persisted", create: &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteAsyncThrough)}},
	{name: "persisted", after: func(b *namedBed, p dfs.Path, id uint64) {
		if err := b.e.SetPersisted(background, nil, p, dfs.InodeID(id), 1,
			ufs.Entry{Fingerprint: "print"}); err != nil {
			b.t.Error(err)
		}
	}},
	{name: "a symbolic link",
		create: &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache), Symlink: "there"}},
}

// tells is all that the last name tells of the file, and what the leader's lists have of it.
func (b *namedBed) tells() string {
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
			"copies=%d ttl=%v xattr=%q locks=%d",
			s.Links, s.Version, n.LastVersion, s.Completed, n.Writing, s.Length, s.Mode, s.Owner, s.Group, s.Persist,
			s.Pinned, s.ReplicationMin, s.Ttl, s.Xattr, len(held))
		return err
	})
	if err != nil {
		b.t.Fatal(err)
	}
	waiting, err := b.tee.PersistQueue(0, 9)
	copied, failed := b.tee.Replicated(0, 9)
	due, _, late := b.tee.DueTTLs(time.Now().Add(24*time.Hour), nil, 9)
	if err != nil || failed != nil || late != nil {
		b.t.Fatal(err, failed, late)
	}
	listed := append(waiting, copied...)
	for _, d := range due {
		listed = append(listed, File{d.Path, d.Inode})
	}
	for _, f := range listed {
		if n := b.peek(b.t, f.Path); n == nil || n.ID != f.Inode.ID {
			b.t.Errorf("a list has inode %d at %s, where %+v lies", f.Inode.ID, f.Path, n)
		}
	}
	return fmt.Sprintf("%s, %d wait, %d have copies, %d die", text, len(waiting), len(copied), len(due))
}

// nameOp is an operation by one of the names.
type nameOp struct {
	name string
	do   func(b *namedBed, r Request, p dfs.Path) (Outcome, error)
	// What it answers ann and bob about a complete file, and where the directories have the sticky
	// bit; 0: it succeeds.
	want [4]dfs.Kind
}

const refused, exists = dfs.PermissionDenied, dfs.AlreadyExists

var (
	everybody = [4]dfs.Kind{}
	annAlone  = [4]dfs.Kind{0, refused, 0, refused}
	nobody    = always(refused)
	// Who may write to a directory takes names out of it; with the sticky bit the owner of the file
	// decides, or of what is replaced.
	unlessSticky = [4]dfs.Kind{0, 0, 0, refused}
	eachHisOwn   = [4]dfs.Kind{0, 0, refused, refused}
)

func always(k dfs.Kind) [4]dfs.Kind { return [4]dfs.Kind{k, k, k, k} }

// aboutIt are operations on the file, whatever its name.
func aboutIt(
	op func(b *namedBed, r Request, p dfs.Path) (Outcome, error),
) func(*namedBed, Request, dfs.Path) (Outcome, error) {
	return func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return itself(b.tee.StateMachine, r, p, func(r Request, at dfs.Path) (Outcome, error) { return op(b, r, at) })
	}
}

func setting(op *proto.SetAttribute) func(*namedBed, Request, dfs.Path) (Outcome, error) {
	return aboutIt(func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return b.e.SetAttribute(background, r, p, op, nil)
	})
}

func removing(op *proto.Remove) func(*namedBed, Request, dfs.Path) (Outcome, error) {
	return func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return free(b.e, func() (Outcome, error) { return b.e.Remove(background, r, p, op, nil) }, p)
	}
}

// renaming gives the two paths from the name that is asked by.
func renaming(
	noReplace bool, paths func(p dfs.Path) (from, to dfs.Path),
) func(*namedBed, Request, dfs.Path) (Outcome, error) {
	return func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		from, to := paths(p)
		return free(b.e, func() (Outcome, error) {
			return b.e.Rename(background, r, from, to, &proto.Rename{NoReplace: noReplace}, nil)
		}, from, to)
	}
}

func linking(paths func(p dfs.Path) (from, to dfs.Path)) func(*namedBed, Request, dfs.Path) (Outcome, error) {
	return func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		from, to := paths(p)
		return b.e.Link(background, r, from, to)
	}
}

func overwriting(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
	return b.e.Create(background, r, p,
		&proto.CreateFile{Overwrite: true, WriteType: proto.WriteType(dfs.WriteMustCache)})
}

var nameOps = []nameOp{
	{"begin a version", aboutIt(overwriting), annAlone},
	{"write a version", aboutIt(func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		out, err := overwriting(b, r, p)
		if err != nil {
			return out, err
		}
		return b.e.Complete(background, r, &proto.CompleteFile{
			Inode: uint64(out.Inode.ID), Version: out.Inode.LastVersion, Length: 7, Path: string(p),
		}, nil)
	}), annAlone},
	{"create", func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return b.e.Create(background, r, p, &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache)})
	}, always(exists)},
	{"change its mode", setting(&proto.SetAttribute{Mode: new(uint32(0o604))}), annAlone},
	{"give it away", setting(&proto.SetAttribute{Owner: new("eve")}), nobody},
	{"pin it", setting(&proto.SetAttribute{Pinned: new(true)}), annAlone},
	{"have it copied", setting(&proto.SetAttribute{ReplicationMin: new(int32(3))}), annAlone},
	{"have it die", setting(&proto.SetAttribute{Ttl: new(int64(time.Minute))}), annAlone},
	{"note an attribute", aboutIt(func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return b.e.SetXattr(background, r, p, &proto.SetXattr{Name: "user.x", Value: []byte("1")})
	}), annAlone},
	{"persist it", aboutIt(func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return b.e.RequestPersist(background, r, p)
	}), annAlone},
	{"lock it", func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		with := b.sessionOn(b.t, 5, r.Identity.User)
		id := fileID(b.peek(b.t, p))
		out, err := b.e.LockFile(background, with,
			&proto.LockFile{Path: string(p), Inode: uint64(id), Locks: []*proto.FileLock{aLock(false, 0, 5)}})
		return Outcome{Proposal: out.Proposal}, err
	}, everybody},
	{"remove", removing(&proto.Remove{}), unlessSticky},
	{"remove it as a directory", removing(&proto.Remove{Directory: true}), always(dfs.NotDirectory)},
	{"remove it from the cache", removing(&proto.Remove{CacheOnly: true}), always(dfs.InvalidArgument)},
	{"remove its directory", func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		if err := giveWay(b.e, p, p.Parent()); err != nil {
			return Outcome{}, err
		}
		return b.e.Remove(background, r, p.Parent(), &proto.Remove{Recursive: true}, nil)
	}, eachHisOwn},
	{"rename", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) { return p, p + "2" }), unlessSticky},
	{"rename it elsewhere", renaming(true, func(p dfs.Path) (dfs.Path, dfs.Path) { return p, "/m/new" }), unlessSticky},
	{"rename it over another file", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, p.Parent().Join("other")
	}), eachHisOwn},
	{"rename another file over it", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p.Parent().Join("other"), p
	}), eachHisOwn},
	{"rename it over a directory", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, "/m/c"
	}), [4]dfs.Kind{dfs.IsDirectory, dfs.IsDirectory, refused, refused}},
	{"rename it over itself", renaming(false, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, threeNames[2]
	}), unlessSticky},
	{"rename it beside itself", renaming(true, func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p, threeNames[2]
	}), [4]dfs.Kind{exists, exists, exists, refused}},
	{"link", linking(func(p dfs.Path) (dfs.Path, dfs.Path) { return p, p + "2" }), annAlone},
	{"link another file there", linking(func(p dfs.Path) (dfs.Path, dfs.Path) {
		return p.Parent().Join("other"), p
	}), always(exists)},
	{"make a directory there", func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return b.e.MakeDirectory(background, r, p, &proto.MakeDirectory{Recursive: true}, false)
	}, always(exists)},
	{"make a directory below", func(b *namedBed, r Request, p dfs.Path) (Outcome, error) {
		return b.e.MakeDirectory(background, r, p.Join("d"), &proto.MakeDirectory{Recursive: true}, false)
	}, always(dfs.NotDirectory)},
}

// play runs the operation in a namespace of its own, and gives its answer with what is so after it.
func (op *nameOp) play(t *testing.T, s fileState, user string, mode uint32, by dfs.Path, late bool) (dfs.Kind, string) {
	t.Helper()
	b := newNamedBed(t, mode, s, late)
	defer b.e.Close()
	out, err := op.do(b, as(user), by)
	if err == nil {
		err = out.Proposal.Wait(background)
	}
	b.collect(t)
	checkRecords(t, b.tee.StateMachine)
	kind := dfs.Kind(0)
	if err != nil {
		kind = dfs.KindOf(err)
	}
	return kind, b.tells()
}

// TestOneFileByEachName: an operation answers and does the same by whichever name of a file it is
// asked, whatever the file is in, and whether it came into that before it had several names or
// after.
func TestOneFileByEachName(t *testing.T) {
	for _, op := range nameOps {
		t.Run(op.name, func(t *testing.T) {
			for i, want := range op.want {
				user, mode := []string{"ann", "bob"}[i%2], []uint32{0o777, 0o1777}[i/2]
				for _, by := range threeNames[:2] {
					if kind, _ := op.play(t, fileStates[0], user, mode, by, true); kind != want {
						t.Errorf("%s by %s in a directory with mode %o: %v, want %v", by, user, mode, kind, want)
					}
				}
			}
			for _, s := range fileStates {
				first := ""
				for _, late := range []bool{false, true} {
					for _, by := range threeNames[:2] {
						kind, tells := op.play(t, s, "ann", 0o777, by, late)
						if tells = fmt.Sprintf("%v: %s", kind, tells); first == "" {
							first = tells
						} else if tells != first {
							t.Errorf("%s, by %s, its state came last: %v\n got  %s\n want %s",
								s.name, by, late, tells, first)
						}
					}
				}
			}
		})
	}
}
