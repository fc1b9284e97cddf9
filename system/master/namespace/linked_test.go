package namespace

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// files lists all files below a directory, by each of their names, with their versions and how many
// names they have.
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

// TestNamesAndTheirMount: what becomes of a mount becomes of the files in it by all of their names;
// so does what its store says of the one name that it knows.
func TestNamesAndTheirMount(t *testing.T) {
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
		m, n string // what is in the two mounts then
	}{
		"changed places": {mutation(func(l *leader) (Outcome, error) {
			return l.e.ChangeMount(background, asRoot, "/m", false, "/n")
		}), n, m},
		"unmounted": {mutation(func(l *leader) (Outcome, error) {
			return l.e.Unmount(background, asRoot, "/m")
		}), "", n},
		"unmounted while it moves": {func(l *leader) error {
			s, _, err := l.e.PlanSwap("/m/f", "")
			if err == nil {
				err = l.e.BeginSwap(background, nil, s)
			}
			return errors.Join(err, mutation(func(l *leader) (Outcome, error) {
				return l.e.Unmount(background, asRoot, "/m")
			})(l), l.e.EndSwap(background, nil, s))
		}, "", n},
		"the store has lost the file":          {sync(gone("f")), "", n},
		"the store has a newer file":           {sync(file("f", 7)), "d/h:v2*3 f:v2*3 g:v2*3", n},
		"the store has a directory there":      {sync(SyncEntry{Entry: ufs.Entry{Name: "f", Dir: true}}), "", n},
		"the store has lost what it never had": {sync(gone("g")), m, n},
		"the store has another file at a name": {sync(file("g", 7)), m, n},
		"the store has moved it": {func(l *leader) error { // the second look finds it where another name was
			return errors.Join(sync(gone("f"))(l), sync(file("g", 7))(l))
		}, "g:v1*1", n},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t)
			l.mount(t, "/m", false)
			l.mount(t, "/n", false)
			l.mkdir(t, "/m/d")
			for _, names := range [][]dfs.Path{{"/m/f", "/m/g", "/m/d/h"}, {"/n/x", "/n/y"}} {
				f := l.end(t, asRoot, l.begin(t, asRoot, names[0], dfs.WriteAsyncThrough))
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
			l.collect(t)
			checkRecords(t, l.tee.StateMachine)
			for dir, want := range map[dfs.Path]string{"/m": c.m, "/n": c.n} {
				if got := ""; l.peek(t, dir) != nil {
					if got = l.files(t, dir); got != want {
						t.Errorf("in %s are %q, want %q", dir, got, want)
					}
				} else if want != "" {
					t.Errorf("%s is gone", dir)
				}
			}
		})
	}
}

// TestNamesAskedAgain: a client that has lost the answer to a link, a removal or a rename gets it
// from the next leader, and nothing is done twice: what others did meanwhile stays.
func TestNamesAskedAgain(t *testing.T) {
	for name, c := range map[string]struct {
		do        func(b *accessBed, r Request) (Outcome, error)
		meanwhile dfs.Path // removed by somebody else before the client asks again
		want      string
	}{
		"link": {func(b *accessBed, r Request) (Outcome, error) {
			return b.e.Link(background, r, "/f", "/h")
		}, "/h", "f:v1*2 g:v1*2"},
		"remove": {func(b *accessBed, r Request) (Outcome, error) {
			return free(b.e, func() (Outcome, error) {
				return b.e.Remove(background, r, "/f", &proto.Remove{}, nil)
			}, "/f")
		}, "", "g:v1*1"},
		"rename": {func(b *accessBed, r Request) (Outcome, error) {
			return free(b.e, func() (Outcome, error) {
				return b.e.Rename(background, r, "/f", "/h", &proto.Rename{}, nil)
			}, "/f", "/h")
		}, "/h", "g:v1*1"},
		"rename over itself": {func(b *accessBed, r Request) (Outcome, error) {
			return b.e.Rename(background, r, "/f", "/g", &proto.Rename{}, nil)
		}, "/g", "f:v1*1"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newAccessBed(t)
			f := b.end(t, asRoot, b.begin(t, asRoot, "/f", dfs.WriteMustCache))
			out, err := b.e.Link(background, asRoot, "/f", "/g")
			done(t, out, err)
			r := b.sessionOn(t, 3, "root")
			r.Sequence = 1
			out, err = c.do(b, r)
			done(t, out, err)
			if c.meanwhile != "" {
				out, err := free(b.e, func() (Outcome, error) {
					return b.e.Remove(background, asRoot, c.meanwhile, &proto.Remove{}, nil)
				}, c.meanwhile)
				done(t, out, err)
			}
			b.lead()
			again, err := c.do(b, r)
			done(t, again, err)
			if id, _, _ := again.Proposal.Result(); !again.Proposal.Replayed || id != f.ID {
				t.Errorf("the second answer is of inode %d, and not the first one's: %v", id, again.Proposal.Replayed)
			}
			if got := strings.TrimSpace(b.files(t, "/")); strings.ReplaceAll(got, "/", "") != c.want {
				t.Errorf("there are %q, want %q", got, c.want)
			}
			checkRecords(t, b.tee.StateMachine)
		})
	}
}

// TestNamesOnABrokenDisk: a file that cannot be read where it lies is not taken for one that is
// gone, by whichever name it is asked for: nothing is changed then, and nobody is told to remove
// its names.
func TestNamesOnABrokenDisk(t *testing.T) {
	l, s := newFailing(t)
	f := l.end(t, asRoot, l.begin(t, asRoot, "/f", dfs.WriteMustCache))
	l.end(t, asRoot, l.begin(t, asRoot, "/other", dfs.WriteMustCache))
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
		t.Errorf("something changed: %s", firstDifference(after, before))
	}
	checkRecords(t, l.tee.StateMachine)
}
