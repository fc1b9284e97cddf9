package namespace

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// newLinkPermissionLeader returns a leader with files, directories and mounts of various owners and
// modes.
func newLinkPermissionLeader(t *testing.T) *leader {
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
		l.complete(t, r, done(t, out, err))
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

// TestLinkPermissions checks that Link follows Linux's protected_hardlinks rules: the caller needs
// write access to the target directory, and must own the file or be able to read and write it. A
// failed Link changes nothing.
func TestLinkPermissions(t *testing.T) { testenv.Virtual(t, testLinkPermissions) }

func testLinkPermissions(t *testing.T) {
	l := newLinkPermissionLeader(t)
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
		// Ann can reach the hard link /open/way, but not the file's original path /shut/f.
		{"ann", "/open/way", "/open/7", 0},
		{"ann", "/shut/f", "/open/x", denied},
		{"ann", "/open/mine", "/shut/x", denied},
		{"ann", "/open/mine", "/listed/x", denied},
		{"ann", "/open/readable", "/open/x", denied},
		{"ann", "/open/setuid", "/open/x", denied},
		{"ann", "/open/setgid", "/open/x", denied},
		{"ann", "/open/symlink", "/open/x", denied},
		{"ann", "/open/fifo", "/open/x", denied},
		{"ann", "/open/5", "/open/x", dfs.NotFound},
		{"root", "/open", "/x", denied},
		{"root", "/", "/x", denied},
		{"root", "/m", "/x", denied},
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
		{"ann", "/m/f", dfs.Path("/m/" + ufs.TempPrefix + "x"), dfs.InvalidArgument},
	} {
		before := dump(t, l.tee.StateMachine)
		out, err := l.e.Link(background, as(c.user), c.from, c.to)
		if err == nil {
			err = out.Proposal.Wait(background)
		}
		if (c.want == 0 && err != nil) || (c.want != 0 && !dfs.IsKind(err, c.want)) {
			t.Errorf("%s links %s to %s: %v, want %v", c.user, c.from, c.to, err, c.want)
		}
		if now := dump(t, l.tee.StateMachine); err != nil && now != before {
			t.Errorf("%s links %s to %s: it failed but changed the state: %s",
				c.user, c.from, c.to, firstDifference(now, before))
		}
		checkRecords(t, l.tee.StateMachine)
	}
}

// TestLinkLimit checks the limit on a file's hard links, whichever link is the source of the new
// one. It also checks that the links of an abandoned file are purged in bounded steps, and that a
// follower reaches the same state.
func TestLinkLimit(t *testing.T) { testenv.Virtual(t, testLinkLimit) }

func testLinkLimit(t *testing.T) {
	l := newLeader(t)
	l.mkdir(t, "/d/e")
	f := l.create(t, asRoot, "/f", dfs.WriteMustCache)
	name := func(i int) dfs.Path { return dfs.Path(fmt.Sprintf("/d/%d", i)) }
	var last Outcome
	for i := range maxSecondaryLinks {
		out, err := l.e.Link(background, asRoot, "/f", name(i))
		last = out
		if err != nil {
			t.Fatal(i, err)
		}
	}

	done(t, last, nil)
	for _, from := range []dfs.Path{"/f", name(0), name(maxSecondaryLinks - 1)} {
		if _, err := l.e.Link(background, asRoot, from, "/more"); !dfs.IsKind(err, dfs.NoSpace) {
			t.Errorf("link beyond the limit from %s: %v", from, err)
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
			t.Fatalf("step %d purged %d entries: %v", steps, n, err)
		}
		if n == 0 {
			break
		}
	}

	checkRecords(t, l.tee.StateMachine)
	if n := l.peek(t, name(1)); n != nil || l.peek(t, "/more") != nil || l.peek(t, "/d/e") == nil {
		t.Errorf("a dangling link remains, or a directory was purged: %+v", n)
	}

	follower := newTestStateMachine(t, l.h)
	for _, err := range follower.Apply(l.tee.entries) {
		if err != nil {
			t.Fatal(err)
		}
	}

	if got, want := dump(t, follower), dump(t, l.tee.StateMachine); got != want || !follower.HasHardLinks() {
		t.Errorf("the follower differs: %s", firstDifference(got, want))
	}
}

// TestDanglingLinks checks that operations treat the links of a deleted file as absent until they
// are purged.
func TestDanglingLinks(t *testing.T) {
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
		"remove the directory": {func(l *leader) (Outcome, error) {
			return l.e.Remove(background, asRoot, "/d", &proto.Remove{Recursive: true}, nil)
		}, 0},
		"rename": {func(l *leader) (Outcome, error) {
			return l.e.Rename(background, asRoot, "/d/g", "/x", &proto.Rename{}, nil)
		}, dfs.NotFound},
		"rename over it": {func(l *leader) (Outcome, error) {
			return l.e.Rename(background, asRoot, "/other", "/d/g", &proto.Rename{}, nil)
		}, 0},
		"rename over another dangling link": {func(l *leader) (Outcome, error) {
			return l.e.Rename(background, asRoot, "/d/g", "/d/h", &proto.Rename{}, nil)
		}, dfs.NotFound},
		"conditional replace": {func(l *leader) (Outcome, error) {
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
		testenv.RunVirtual(t, name, func(t *testing.T) {
			l := newLeader(t)
			l.mkdir(t, "/d/e")
			l.complete(t, asRoot, l.create(t, asRoot, "/other", dfs.WriteMustCache))
			f := l.create(t, asRoot, "/f", dfs.WriteMustCache)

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
				t.Errorf("status: %v", err)
			}

			out, err = c.do(l)
			if err == nil {
				err = out.Proposal.Wait(background)
			}
			if (c.want == 0 && err != nil) || (c.want != 0 && !dfs.IsKind(err, c.want)) {
				t.Errorf("%v, want %v", err, c.want)
			}

			l.purge(t)
			checkRecords(t, l.tee.StateMachine)
			if n := l.peek(t, "/d"); n != nil && l.links(t, "/d") != 3 {
				t.Errorf("%+v has %d links, want 3", n, l.links(t, "/d"))
			}
			if l.peek(t, "/d/h") != nil || l.peek(t, "/x") != nil {
				t.Error("a dangling link remains")
			}
		})
	}
}

// links returns the link count of the directory at p.
func (l *leader) links(t *testing.T, p dfs.Path) (n int) {
	t.Helper()
	dir := l.peek(t, p)
	if err := l.tee.View(func(r inodestore.Reader) error { n = Links(r, dir); return nil }); err != nil {
		t.Fatal(err)
	}
	return n
}

// directories returns all directories of m by path, and the number of subdirectories of each.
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

// changeTree runs one random operation that can add or remove directories.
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
		out, err = l.e.Unmount(background, asRoot, "/n")
		if err == nil {
			done(t, out, err)
			l.mount(t, "/n", false)
		}
		return out, err
	default: // A sync finds a name as a directory, as a file, or not at all.
		dir := []dfs.Path{"/m", "/n"}[rng.IntN(2)]
		entries := []SyncEntry{
			{Entry: ufs.Entry{Name: "a", Dir: rng.IntN(2) == 0}},
			{Entry: ufs.Entry{Name: "b", Dir: true}, Gone: rng.IntN(2) == 0},
		}
		_, err := l.e.SyncChildren(background, nil, dir, entries, true, nil)
		return Outcome{}, err
	}
}

// TestDirectoryLinkCounts checks each directory's link count after random operations. The count is
// 1, meaning unknown, if the directory is not loaded or has no count record.
func TestDirectoryLinkCounts(t *testing.T) { testenv.Virtual(t, testDirectoryLinkCounts) }

func testDirectoryLinkCounts(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 21))
		l := newLeader(t)
		l.mount(t, "/m", false)
		l.mount(t, "/n", false)

		uncounted, checks := map[dfs.InodeID]bool{}, map[bool]int{}
		for step := range 300 {
			if out, err := l.changeTree(t, rng); err == nil && out.Proposal != nil {
				done(t, out, err)
			}

			l.purge(t)
			at, below := directories(l.tee.StateMachine)
			for _, p := range slices.Sorted(maps.Keys(at)) {
				n := at[p]
				want := 2 + below[n.ID]
				if uncounted[n.ID] || !n.Loaded {
					want = 1
				}
				if got := l.links(t, p); got != want {
					t.Fatalf("seed %d, step %d: %s has %d links, want %d", seed, step, p, got, want)
				}

				checks[want == 1]++
				if rng.IntN(500) == 0 && !uncounted[n.ID] {
					uncounted[n.ID] = true
					proposal, err := l.e.do(background, asRoot, nil, func(t *txn) error {
						t.deleteRecord(inodestore.TableDirs, idKey(uint64(n.ID)))
						return nil
					})
					done(t, Outcome{Proposal: proposal}, err)
				}
			}
		}

		if len(uncounted) == 0 || checks[true] < 100 || checks[false] < 100 {
			t.Errorf("seed %d: too little coverage: %d directories without a count record, checks by unknown count: %v",
				seed, len(uncounted), checks)
		}
	}
}

// files describes every file name below dir as name:vVERSION*LINKS.
func (l *leader) files(t *testing.T, dir dfs.Path) string {
	t.Helper()
	found := map[string]string{}
	var walk func(p dfs.Path)
	walk = func(p dfs.Path) {
		n := l.peek(t, p)
		if n != nil && n.IsDir() {
			_ = l.tee.store.List(n.ID, "", func(n *inodestore.Inode) bool { walk(p.Join(n.Name)); return true })
		} else if file, _ := l.tee.Resolve(l.tee.store, n, p); file == nil {
			found[string(p)] = "nothing"
		} else {
			found[string(p)] = fmt.Sprintf("v%d*%d", file.Version, 1+SecondaryLinks(file))
		}
	}

	walk(dir)
	var all []string
	for _, p := range slices.Sorted(maps.Keys(found)) {
		all = append(all, strings.TrimPrefix(p, string(dir)+"/")+":"+found[p])
	}
	return strings.Join(all, " ")
}

// TestHardLinksFollowMount checks that all hard links of a file are affected when its under-store
// mount is swapped or removed, and when a sync finds that its object has changed.
func TestHardLinksFollowMount(t *testing.T) {
	const m, n = "d/h:v1*3 f:v1*3 g:v1*3", "x:v1*2 y:v1*2"
	sync := func(entries ...SyncEntry) func(*leader) error {
		return func(l *leader) error {
			_, err := l.e.SyncChildren(background, nil, "/m", entries, true, nil)
			return err
		}
	}

	file := func(name string, size int64) SyncEntry {
		return SyncEntry{Entry: ufs.Entry{Name: name, Size: size, Fingerprint: fmt.Sprint(size)}}
	}
	gone := func(name string) SyncEntry { return SyncEntry{Entry: ufs.Entry{Name: name}, Gone: true} }

	mutation := func(op func(l *leader) (Outcome, error)) func(*leader) error {
		return func(l *leader) error {
			out, err := op(l)
			if err == nil {
				err = out.Proposal.Wait(background)
			}
			return err
		}
	}

	for name, c := range map[string]struct {
		do   func(*leader) error
		m, n string // the expected files in each mount
	}{
		"mounts swapped": {mutation(func(l *leader) (Outcome, error) {
			return l.e.ChangeMount(background, asRoot, "/m", false, "/n")
		}), n, m},
		"unmounted": {mutation(func(l *leader) (Outcome, error) {
			return l.e.Unmount(background, asRoot, "/m")
		}), "", n},
		"unmounted during a primary link swap": {func(l *leader) error {
			s, _, err := l.e.PlanSwap("/m/f", "")
			if err == nil {
				err = l.e.BeginSwap(background, nil, s)
			}
			return errors.Join(err, mutation(func(l *leader) (Outcome, error) {
				return l.e.Unmount(background, asRoot, "/m")
			})(l), l.e.EndSwap(background, nil, s))
		}, "", n},
		"object deleted in the store":          {sync(gone("f")), "", n},
		"object overwritten in the store":      {sync(file("f", 7)), "d/h:v2*3 f:v2*3 g:v2*3", n},
		"object replaced by a directory":       {sync(SyncEntry{Entry: ufs.Entry{Name: "f", Dir: true}}), "", n},
		"secondary link absent from the store": {sync(gone("g")), m, n},
		"another object at a secondary link":   {sync(file("g", 7)), m, n},
		// The first sync finds the object missing, and the second finds it at the path of a former
		// hard link.
		"object renamed in the store": {func(l *leader) error {
			return errors.Join(sync(gone("f"))(l), sync(file("g", 7))(l))
		}, "g:v1*1", n},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			l := newLeader(t)
			l.mount(t, "/m", false)
			l.mount(t, "/n", false)
			l.mkdir(t, "/m/d")

			for _, names := range [][]dfs.Path{{"/m/f", "/m/g", "/m/d/h"}, {"/n/x", "/n/y"}} {
				f := l.complete(t, asRoot, l.create(t, asRoot, names[0], dfs.WriteAsyncThrough))
				if err := l.e.SetPersisted(background, nil, names[0], f.ID, 1,
					ufs.Entry{Fingerprint: "0"}); err != nil {
					t.Fatal(err)
				}
				for _, p := range names[1:] {
					out, err := l.e.Link(background, asRoot, names[0], p)
					done(t, out, err)
				}
			}

			if err := c.do(l); err != nil {
				t.Fatal(err)
			}

			l.purge(t)
			checkRecords(t, l.tee.StateMachine)

			for dir, want := range map[dfs.Path]string{"/m": c.m, "/n": c.n} {
				if got := ""; l.peek(t, dir) != nil {
					got = l.files(t, dir)
					if got != want {
						t.Errorf("%s contains %q, want %q", dir, got, want)
					}
				} else if want != "" {
					t.Errorf("%s is gone", dir)
				}
			}
		})
	}
}

// TestHardLinkRetries checks that the next leader replays the result of a link, remove or rename
// without executing it again.
func TestHardLinkRetries(t *testing.T) {
	for name, c := range map[string]struct {
		do        func(b *accessFixture, r Request) (Outcome, error)
		meanwhile dfs.Path // removed by another client before the retry
		want      string
	}{
		"link": {func(b *accessFixture, r Request) (Outcome, error) {
			return b.e.Link(background, r, "/f", "/h")
		}, "/h", "f:v1*2 g:v1*2"},
		"remove": {func(b *accessFixture, r Request) (Outcome, error) {
			return withPrimarySwap(b.e, func() (Outcome, error) {
				return b.e.Remove(background, r, "/f", &proto.Remove{}, nil)
			}, "/f")
		}, "", "g:v1*1"},
		"rename": {func(b *accessFixture, r Request) (Outcome, error) {
			return withPrimarySwap(b.e, func() (Outcome, error) {
				return b.e.Rename(background, r, "/f", "/h", &proto.Rename{}, nil)
			}, "/f", "/h")
		}, "/h", "g:v1*1"},
		"rename over itself": {func(b *accessFixture, r Request) (Outcome, error) {
			return b.e.Rename(background, r, "/f", "/g", &proto.Rename{}, nil)
		}, "/g", "f:v1*1"},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			b := newAccessFixture(t)
			f := b.complete(t, asRoot, b.create(t, asRoot, "/f", dfs.WriteMustCache))
			out, err := b.e.Link(background, asRoot, "/f", "/g")
			done(t, out, err)
			r := b.sessionOn(t, 3, "root")
			r.Sequence = 1
			out, err = c.do(b, r)
			done(t, out, err)

			if c.meanwhile != "" {
				out, err := withPrimarySwap(b.e, func() (Outcome, error) {
					return b.e.Remove(background, asRoot, c.meanwhile, &proto.Remove{}, nil)
				}, c.meanwhile)
				done(t, out, err)
			}

			b.lead()
			again, err := c.do(b, r)
			done(t, again, err)
			if id, _, _ := again.Proposal.Result(); !again.Proposal.Replayed || id != f.ID {
				t.Errorf("the retry returned inode %d, replayed %v; want the first result", id, again.Proposal.Replayed)
			}
			if got := strings.TrimSpace(b.files(t, "/")); strings.ReplaceAll(got, "/", "") != c.want {
				t.Errorf("the files are %q, want %q", got, c.want)
			}
			checkRecords(t, b.tee.StateMachine)
		})
	}
}

// TestHardLinksOnBrokenDisk checks that operations on a hard link fail without effect if the file's
// inode cannot be read, instead of treating the file as deleted.
func TestHardLinksOnBrokenDisk(t *testing.T) { testenv.Virtual(t, testHardLinksOnBrokenDisk) }

func testHardLinksOnBrokenDisk(t *testing.T) {
	l, s := newFailing(t)
	f := l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	l.complete(t, asRoot, l.create(t, asRoot, "/other", dfs.WriteMustCache))
	out, err := l.e.Link(background, asRoot, "/f", "/g")
	done(t, out, err)
	session := l.sessionOn(t, 1, "root")
	if err := l.e.AwaitApplied(background); err != nil {
		t.Fatal(err)
	}

	for tries := 0; !l.e.idleNow() && tries < 1000; tries++ {
		_ = l.h.Sleep(background, time.Millisecond)
	}

	before := dump(t, l.tee.StateMachine)
	s.unreadable = "f"

	for name, op := range map[string]func() error{
		"status": func() error {
			return l.tee.View(func(r inodestore.Reader) error {
				_, _, err := l.tee.Status(r, &asRoot, "/g")
				return err
			})
		},
		"link":   func() error { _, err := l.e.Link(background, asRoot, "/g", "/h"); return err },
		"remove": func() error { _, err := l.e.Remove(background, asRoot, "/g", &proto.Remove{}, nil); return err },
		"rename": func() error {
			_, err := l.e.Rename(background, asRoot, "/g", "/h", &proto.Rename{}, nil)
			return err
		},
		"rename over": func() error {
			_, err := l.e.Rename(background, asRoot, "/other", "/g", &proto.Rename{}, nil)
			return err
		},
		"lock": func() error {
			_, err := l.e.LockFile(background, session,
				&proto.LockFile{Path: "/g", Inode: uint64(f.ID), Delegate: true})
			return err
		},
		"path": func() error { _, _, err := l.tee.PathOf(f.ID); return err },
		"end a swap": func() error {
			return l.e.EndSwap(background, nil, Swap{File: f.ID, Link: l.peek(t, "/g").ID, From: "/f", To: "/g"})
		},
	} {
		if err := op(); !errors.Is(err, errBroken) {
			t.Errorf("%s: %v", name, err)
		}
	}

	s.unreadable = ""
	if after := dump(t, l.tee.StateMachine); after != before {
		t.Errorf("the state changed: %s", firstDifference(after, before))
	}
	checkRecords(t, l.tee.StateMachine)
}
