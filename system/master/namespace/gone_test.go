package namespace

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// linkBed has files of several owners and modes, in directories and mounts that let others in, or
// do not.
func linkBed(t *testing.T) *leader {
	l := newLeader(t)
	l.mount(t, "/m", false)
	l.mount(t, "/stored", false)
	for dir, mode := range map[dfs.Path]uint32{
		"/": 0o777, "/m": 0o777, "/open": 0o777, "/sticky": 0o1777, "/listed": 0o755, "/shut": 0o700,
	} {
		l.mkdir(t, dir)
		out, err := l.e.SetAttribute(background, asRoot, dir, &proto.SetAttribute{Mode: &mode}, nil)
		done(t, out, err)
	}
	for p, f := range map[dfs.Path]struct {
		owner string
		op    *proto.CreateFile
	}{
		"/open/mine":       {"ann", &proto.CreateFile{Mode: 0o600}},
		"/open/readable":   {"bob", &proto.CreateFile{Mode: 0o644}},
		"/open/writable":   {"bob", &proto.CreateFile{Mode: 0o666}},
		"/open/setuid":     {"bob", &proto.CreateFile{Mode: 0o4777}},
		"/open/setgid":     {"bob", &proto.CreateFile{Mode: 0o2777}},
		"/open/symlink":    {"bob", &proto.CreateFile{Mode: 0o777, Symlink: "x"}},
		"/open/my-symlink": {"ann", &proto.CreateFile{Mode: 0o777, Symlink: "x"}},
		"/open/fifo":       {"bob", &proto.CreateFile{Mode: 0o666, Special: "fifo"}},
		"/shut/f":          {"root", &proto.CreateFile{Mode: 0o666}}, "/m/f": {"ann", &proto.CreateFile{Mode: 0o600}},
	} {
		f.op.WriteType = proto.WriteType(dfs.WriteMustCache)
		r := as(f.owner)
		out, err := l.e.Create(background, r, p, f.op)
		l.end(t, r, done(t, out, err))
	}
	entries := []SyncEntry{{Entry: ufs.Entry{Name: "f", Size: 3, Mode: 0o666, Owner: "ann", Fingerprint: "x"}}}
	if _, err := l.e.SyncChildren(background, nil, "/stored", entries, true, nil); err != nil {
		t.Fatal(err)
	}
	out, err := l.e.ChangeMount(background, asRoot, "/stored", true, "")
	done(t, out, err)
	out, err = l.e.Link(background, asRoot, "/shut/f", "/open/way")
	done(t, out, err)
	return l
}

// TestWhoMayLink: names are given by who may write where they come, and to files that are his, or
// that he may read and write: as Linux protects hard links. A link that is refused changes nothing.
func TestWhoMayLink(t *testing.T) {
	l := linkBed(t)
	for _, c := range []struct {
		user     string
		from, to dfs.Path
		want     dfs.Kind
	}{
		{"ann", "/open/mine", "/open/1", 0},
		{"ann", "/open/1", "/sticky/2", 0},
		{"ann", "/open/writable", "/open/3", 0},
		{"ann", "/open/my-symlink", "/open/4", 0},
		{"root", "/open/setuid", "/shut/5", 0},
		{"root", "/open/symlink", "/open/6", 0},
		{"ann", "/open/way", "/open/7", 0}, // the file lies where ann cannot come, and has a name where she can
		{"ann", "/shut/f", "/open/x", refused},
		{"ann", "/open/mine", "/shut/x", refused},
		{"ann", "/open/mine", "/listed/x", refused},
		{"ann", "/open/readable", "/open/x", refused},
		{"ann", "/open/setuid", "/open/x", refused},
		{"ann", "/open/setgid", "/open/x", refused},
		{"ann", "/open/symlink", "/open/x", refused},
		{"ann", "/open/fifo", "/open/x", refused},
		{"ann", "/open/5", "/open/x", dfs.NotFound},
		{"root", "/open", "/x", refused},
		{"root", "/", "/x", refused},
		{"root", "/m", "/x", refused},
		{"ann", "/open/mine", "/open/1", exists},
		{"ann", "/open/mine", "/open/mine", exists},
		{"ann", "/open/mine", "/open", exists},
		{"ann", "/open/mine", "/", exists},
		{"ann", "/open/mine", "/none/x", dfs.NotFound},
		{"ann", "/open/none", "/open/x", dfs.NotFound},
		{"ann", "/open/mine", "/open/mine/x", dfs.NotDirectory},
		{"ann", "/open/1/x", "/open/x", dfs.NotDirectory},
		{"ann", "/open/mine", "/m/x", dfs.CrossMount},
		{"ann", "/m/f", "/open/x", dfs.CrossMount},
		{"ann", "/m/f", "/stored/x", dfs.CrossMount},
		{"ann", "/stored/f", "/stored/x", dfs.ReadOnly},
		{"ann", "/m/f", dfs.Path("/m/" + ufs.Staged("x")), dfs.InvalidArgument},
	} {
		before := dump(t, l.tee.StateMachine)
		out, err := l.e.Link(background, as(c.user), c.from, c.to)
		if err == nil {
			err = out.Proposal.Wait(background)
		}
		if c.want == 0 && err != nil || c.want != 0 && !dfs.IsKind(err, c.want) {
			t.Errorf("%s links %s to %s: %v, want %v", c.user, c.from, c.to, err, c.want)
		}
		if now := dump(t, l.tee.StateMachine); err != nil && now != before {
			t.Errorf("%s links %s to %s: it was refused, and changed: %s",
				c.user, c.from, c.to, firstDifference(now, before))
		}
		checkRecords(t, l.tee.StateMachine)
	}
}

// TestAsManyNamesAsMayBe: a file has so many names and no more, whichever is asked by, until one
// goes. When the file goes they all do, in steps that keep to their limit, and a follower ends with
// the same.
func TestAsManyNamesAsMayBe(t *testing.T) {
	l := newLeader(t)
	l.mkdir(t, "/d/e")
	f := l.begin(t, asRoot, "/f", dfs.WriteMustCache)
	name := func(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/d/%d", i)) }
	var last Outcome
	for i := range maxSecondaryLinks {
		out, err := l.e.Link(background, asRoot, "/f", name(i))
		if last = out; err != nil {
			t.Fatal(i, err)
		}
	}
	done(t, last, nil)
	for _, from := range []dfs.Path{"/f", name(0), name(maxSecondaryLinks - 1)} {
		if _, err := l.e.Link(background, asRoot, from, "/more"); !dfs.IsKind(err, dfs.NoSpace) {
			t.Errorf("one more by %s: %v", from, err)
		}
	}
	out, err := l.e.Remove(background, asRoot, name(7), &proto.Remove{}, nil)
	done(t, out, err)
	out, err = l.e.Link(background, asRoot, name(8), "/more")
	done(t, out, err)

	out, err = l.e.Abandon(background, asRoot, &proto.AbandonFile{Inode: uint64(f.ID), Version: 1})
	done(t, out, err)
	for steps := 0; ; steps++ {
		n, err := l.e.Purge(background, 500, func(*inodestore.Inode) {})
		if err != nil || n > 501 || steps > maxSecondaryLinks/500+2 {
			t.Fatalf("step %d took %d: %v", steps, n, err)
		}
		if n == 0 {
			break
		}
	}
	checkRecords(t, l.tee.StateMachine)
	if n := l.peek(t, name(1)); n != nil || l.peek(t, "/more") != nil || l.peek(t, "/d/e") == nil {
		t.Errorf("a name of nothing is left, or more than names is gone: %+v", n)
	}
	follower := newMachine(t, l.h)
	for _, err := range follower.Apply(l.tee.entries) {
		if err != nil {
			t.Fatal(err)
		}
	}
	if got, want := dump(t, follower), dump(t, l.tee.StateMachine); got != want || !follower.HasHardLinks() {
		t.Errorf("the follower differs: %s", firstDifference(got, want))
	}
}

// TestNamesOfNothing: between a file's end and that of its names these are as good as gone, for
// whatever is asked.
func TestNamesOfNothing(t *testing.T) {
	plain := func(p dfs.Path) *proto.CreateFile {
		return &proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache), Overwrite: p != ""}
	}
	for name, c := range map[string]struct {
		do   func(l *leader) (Outcome, error)
		want dfs.Kind
	}{
		"remove": {func(l *leader) (Outcome, error) {
			return l.e.Remove(background, asRoot, "/d/g", &proto.Remove{}, nil)
		}, 0},
		"remove the dir": {func(l *leader) (Outcome, error) {
			return l.e.Remove(background, asRoot, "/d", &proto.Remove{Recursive: true}, nil)
		}, 0},
		"rename": {func(l *leader) (Outcome, error) {
			return l.e.Rename(background, asRoot, "/d/g", "/x", &proto.Rename{}, nil)
		}, dfs.NotFound},
		"rename over it": {func(l *leader) (Outcome, error) {
			return l.e.Rename(background, asRoot, "/other", "/d/g", &proto.Rename{}, nil)
		}, 0},
		"rename over the other": {func(l *leader) (Outcome, error) {
			return l.e.Rename(background, asRoot, "/d/g", "/d/h", &proto.Rename{}, nil)
		}, dfs.NotFound},
		"replace what was seen": {func(l *leader) (Outcome, error) {
			r := asRoot
			r.OnlyIf = func(n *inodestore.Inode) bool { return linkedFile(n) == 0 }
			return l.e.Rename(background, r, "/other", "/d/g", &proto.Rename{}, nil)
		}, dfs.Stale},
		"link": {func(l *leader) (Outcome, error) { return l.e.Link(background, asRoot, "/d/g", "/x") }, dfs.NotFound},
		"lock": {func(l *leader) (Outcome, error) {
			out, err := l.e.LockFile(background, l.sessionOn(t, 1, "root"),
				&proto.LockFile{Path: "/d/g", Inode: 4, Delegate: true})
			return Outcome{Proposal: out.Proposal}, err
		}, dfs.Stale},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t)
			l.mkdir(t, "/d/e")
			l.end(t, asRoot, l.begin(t, asRoot, "/other", dfs.WriteMustCache))
			f := l.begin(t, asRoot, "/f", dfs.WriteMustCache)
			for _, p := range []dfs.Path{"/d/g", "/d/h"} {
				out, err := l.e.Link(background, asRoot, "/f", p)
				done(t, out, err)
			}
			out, err := l.e.Abandon(background, asRoot, &proto.AbandonFile{Inode: uint64(f.ID), Version: 1})
			done(t, out, err)
			if _, err := l.e.Create(background, asRoot, "/d/g", plain("/d/g")); err != ErrPrimaryMoved {
				t.Errorf("written to: %v", err)
			}
			if err := l.tee.View(func(r inodestore.Reader) error {
				_, _, err := l.tee.Status(r, &asRoot, "/d/g")
				return err
			}); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("its status: %v", err)
			}
			out, err = c.do(l)
			if err == nil {
				err = out.Proposal.Wait(background)
			}
			if c.want == 0 && err != nil || c.want != 0 && !dfs.IsKind(err, c.want) {
				t.Errorf("%v, want %v", err, c.want)
			}
			l.collect(t)
			checkRecords(t, l.tee.StateMachine)
			if n := l.peek(t, "/d"); n != nil && l.links(t, "/d") != 3 {
				t.Errorf("%+v has %d links, want 3", n, l.links(t, "/d"))
			}
			if l.peek(t, "/d/h") != nil || l.peek(t, "/x") != nil {
				t.Error("a name of nothing is left")
			}
		})
	}
}

// links is how many a directory has, for who asks.
func (l *leader) links(t *testing.T, p dfs.Path) (n int) {
	t.Helper()
	dir := l.peek(t, p)
	if err := l.tee.View(func(r inodestore.Reader) error { n = Links(r, dir); return nil }); err != nil {
		t.Fatal(err)
	}
	return n
}

// directories are those of a machine with the number of directories in each.
func directories(m *StateMachine) (at map[dfs.Path]*inodestore.Inode, below map[dfs.InodeID]int) {
	root, _ := m.store.Child(0, "")
	at, below = map[dfs.Path]*inodestore.Inode{"/": root}, map[dfs.InodeID]int{}
	var walk func(id dfs.InodeID, p dfs.Path)
	walk = func(id dfs.InodeID, p dfs.Path) {
		_ = m.store.List(id, "", func(n *inodestore.Inode) bool {
			if n.IsDir() {
				at[p.Join(n.Name)] = n
				below[id]++
				walk(n.ID, p.Join(n.Name))
			}
			return true
		})
	}
	walk(dfs.RootID, "/")
	return at, below
}

// changeTree does one thing that directories come or go by.
func (l *leader) changeTree(t *testing.T, rng *rand.Rand) (out Outcome, err error) {
	pick := func() dfs.Path {
		return []dfs.Path{"/", "/m", "/n"}[rng.IntN(3)].Join(
			[]string{"a", "b"}[rng.IntN(2)] + strings.Repeat("/c", rng.IntN(3)))
	}
	switch p := pick(); rng.IntN(8) {
	case 0, 1:
		return l.e.MakeDirectory(background, asRoot, p, &proto.MakeDirectory{Recursive: true}, rng.IntN(2) == 0)
	case 2:
		return l.e.Rename(background, asRoot, p, pick(), &proto.Rename{}, nil)
	case 3:
		return l.e.Remove(background, asRoot, p, &proto.Remove{Recursive: true}, nil)
	case 4:
		return l.e.Create(background, asRoot, p,
			&proto.CreateFile{Recursive: true, Empty: true, WriteType: proto.WriteType(dfs.WriteMustCache)})
	case 5:
		return l.e.ChangeMount(background, asRoot, "/m", false, "/n")
	case 6:
		if out, err = l.e.Unmount(background, asRoot, "/n"); err == nil {
			done(t, out, err)
			l.mount(t, "/n", false)
		}
		return out, err
	default: // what a store says: the same name is a directory, a file, or nothing
		dir := []dfs.Path{"/m", "/n"}[rng.IntN(2)]
		entries := []SyncEntry{
			{Entry: ufs.Entry{Name: "a", Dir: rng.IntN(2) == 0}},
			{Entry: ufs.Entry{Name: "b", Dir: true}, Gone: rng.IntN(2) == 0},
		}
		_, err := l.e.SyncChildren(background, nil, dir, entries, true, nil)
		return Outcome{}, err
	}
}

// TestDirectoriesCountThoseInThem: whatever directories come or go by, each tells the right number
// of links; or that it is not known, if a former version, which did not count, has made it.
func TestDirectoriesCountThoseInThem(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 21))
		l := newLeader(t)
		l.mount(t, "/m", false)
		l.mount(t, "/n", false)
		former, told := map[dfs.InodeID]bool{}, map[bool]int{}
		for step := range 300 {
			if out, err := l.changeTree(t, rng); err == nil && out.Proposal != nil {
				done(t, out, err)
			}
			l.collect(t)
			at, below := directories(l.tee.StateMachine)
			for _, p := range slices.Sorted(maps.Keys(at)) {
				n := at[p]
				want := 2 + below[n.ID]
				if former[n.ID] || !n.Loaded {
					want = 1
				}
				if got := l.links(t, p); got != want {
					t.Fatalf("seed %d, step %d: %s has %d links, want %d", seed, step, p, got, want)
				}
				told[want == 1]++
				if rng.IntN(500) == 0 && !former[n.ID] {
					former[n.ID] = true
					proposal, err := l.e.do(background, asRoot, nil, func(t *txn) error {
						t.deleteRecord(inodestore.TableDirs, idKey(uint64(n.ID)))
						return nil
					})
					done(t, Outcome{Proposal: proposal}, err)
				}
			}
		}
		if len(former) == 0 || told[true] < 100 || told[false] < 100 {
			t.Errorf("seed %d: %d directories of a former version, %v were told: the test shows little",
				seed, len(former), told)
		}
	}
}
