package node

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// mirror is a cluster, the folder that is mounted at its root, and what both must hold.
//
// Below /own people write through Forebay alone, in every way there is. Below /shared others change
// the folder behind its back, and who asks for metadata that is not older than now must be told
// what is there.
type mirror struct {
	t     *testing.T
	rng   *rand.Rand
	c     *client.Client
	under string
	made  int
	tree  map[dfs.Path]entry // all that people see
}

// entry is a directory, or a file of a length that no other one has: so no two contents look alike
// to a file system whose clock is too coarse to tell them apart.
type entry struct {
	dir      bool
	length   int
	volatile bool // only workers have it
}

func (e entry) content() string { return strings.Repeat("x", e.length) }

func (m *mirror) place(p dfs.Path) string {
	return filepath.Join(m.under, filepath.FromSlash(string(p)))
}

// path is below one of the two, at up to three levels, with few names.
func (m *mirror) path(top dfs.Path) dfs.Path {
	for range 1 + m.rng.IntN(3) {
		top = top.Join([]string{"a", "b", "c d", "é"}[m.rng.IntN(4)])
	}
	return top
}

func (m *mirror) remove(p dfs.Path) {
	maps.DeleteFunc(m.tree, func(q dfs.Path, _ entry) bool { return p.Contains(q) })
}

// free tells whether an entry could be made at p: its parent is a directory, and nothing is there.
func (m *mirror) free(p dfs.Path) bool {
	_, taken := m.tree[p]
	return m.tree[p.Parent()].dir && !taken
}

func (m *mirror) must(what string, p dfs.Path, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("step %d: %s %s: %v", m.made, what, p, err)
	}
}

// write writes through Forebay, a new file or over one that is there.
func (m *mirror) write(top, p dfs.Path) {
	if !m.tree[p.Parent()].dir || m.tree[p].dir {
		return
	}
	how := []dfs.WriteType{
		dfs.WriteCacheThrough, dfs.WriteThrough, dfs.WriteMustCache, dfs.WriteAsyncThrough,
	}[m.rng.IntN(4)]
	if top == "/shared" {
		how = dfs.WriteCacheThrough
	}
	e := entry{length: m.made, volatile: how == dfs.WriteMustCache}
	m.must("write "+how.String(), p,
		m.c.WriteFile(m.t.Context(), string(p), []byte(e.content()), client.WithWriteType(how)))
	m.tree[p] = e
}

// change looks first: a change goes by what the namespace knows, and what others did a moment ago
// it knows when it was asked.
func (m *mirror) change(top dfs.Path) {
	ctx, p, to := m.t.Context(), m.path(top), m.path(top)
	m.look(p)
	m.look(to)
	switch m.rng.IntN(4) {
	case 0:
		if m.free(p) {
			m.must("mkdir", p, m.c.Mkdir(ctx, string(p)))
			m.tree[p] = entry{dir: true}
		}
	case 1:
		if _, there := m.tree[p]; there {
			m.must("remove", p, m.c.Remove(ctx, string(p), client.RemoveOptions{Recursive: true}))
			m.remove(p)
		}
	case 2:
		if _, there := m.tree[p]; there && m.free(to) && !p.Contains(to) {
			m.must("rename to "+string(to)+" of", p, m.c.Rename(ctx, string(p), string(to)))
			for q, e := range maps.Clone(m.tree) {
				if p.Contains(q) {
					delete(m.tree, q)
					m.tree[dfs.Path(string(to)+strings.TrimPrefix(string(q), string(p)))] = e
				}
			}
		}
	default:
		m.write(top, p)
	}
}

// meddle changes the folder, as other programs do.
func (m *mirror) meddle() {
	p := m.path("/shared")
	old, there := m.tree[p]
	switch {
	case !m.tree[p.Parent()].dir:
	case there && m.rng.IntN(2) == 0:
		m.must("remove behind its back", p, os.RemoveAll(m.place(p)))
		m.remove(p)
	case there && old.dir || !there && m.rng.IntN(3) == 0:
		m.must("make behind its back", p, os.MkdirAll(m.place(p), 0o755))
		m.tree[p] = entry{dir: true}
	default:
		e := entry{length: m.made}
		m.must("write behind its back", p, os.WriteFile(m.place(p), []byte(e.content()), 0o644))
		m.tree[p] = e
	}
}

// look asks for one path, and reads it if it is a file.
func (m *mirror) look(p dfs.Path) {
	want, there := m.tree[p]
	now := client.WithSyncInterval(0)
	s, err := m.c.Stat(m.t.Context(), string(p), now)
	switch {
	case !there:
		if !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory) {
			m.t.Fatalf("step %d: %s is not there any more, and is found: %+v, %v", m.made, p, s, err)
		}
	case err != nil || s.IsDir() != want.dir || s.Length != int64(want.length):
		m.t.Fatalf("step %d: %s is %+v, %v; want %+v", m.made, p, s, err, want)
	case !want.dir:
		if got, err := m.c.ReadFile(m.t.Context(), string(p), now); err != nil || string(got) != want.content() {
			m.t.Fatalf("step %d: %s has %d bytes, %v; want %d", m.made, p, len(got), err, want.length)
		}
	}
}

// all is the whole tree as a listing finds it, and as it must be.
func (m *mirror) all() (got, want []string) {
	line := func(p dfs.Path, dir bool, length int64) string { return fmt.Sprintf("%s %v %d", p, dir, length) }
	err := m.c.WalkDir(m.t.Context(), "/", func(visited string, s *dfs.FileStatus, err error) error {
		p := dfs.Path(visited)
		if err == nil && !p.IsRoot() {
			got = append(got, line(p, s.IsDir(), s.Length))
		}
		return err
	}, client.WithSyncInterval(0))
	m.must("walk", "/", err)
	for p, e := range m.tree {
		if !p.IsRoot() {
			want = append(want, line(p, e.dir, int64(e.length)))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	return got, want
}

// stored compares the folder with what was to be written through; it tells the first difference,
// since files that are written later are on their way for a while. Of a file that only workers have
// the folder may keep what it had before.
func (m *mirror) stored() (difference string) {
	for p, e := range m.tree {
		if e.dir || e.volatile {
			continue
		}
		if got, err := os.ReadFile(m.place(p)); err != nil || string(got) != e.content() {
			return fmt.Sprintf("%s: %d bytes, %v; want %d", p, len(got), err, e.length)
		}
	}
	err := filepath.WalkDir(m.under, func(path string, d fs.DirEntry, err error) error {
		rel, _ := filepath.Rel(m.under, path)
		if ufs.IsStaged(filepath.ToSlash(rel)) { // not under any name that people see; a stop may leave one behind
			return err
		}
		if _, known := m.tree[dfs.Path("/"+filepath.ToSlash(rel))]; err == nil && !d.IsDir() && !known {
			difference = path + " was removed, or has another name by now"
			return fs.SkipAll
		}
		return err
	})
	if err != nil {
		return err.Error()
	}
	return difference
}

// TestMirror compares a cluster with a simple model over random changes through it and behind its
// back, of all write types, and over a restart: each answer, the whole tree, and in the end what
// the under store holds.
func TestMirror(t *testing.T) {
	cfg := UpConfig{Dir: t.TempDir(), Masters: 1, Workers: 2, Port: basePort(t), Capacity: "64MiB"}
	cluster, c := up(t, cfg)
	m := &mirror{
		t: t, rng: rand.New(rand.NewPCG(11, 4)), c: c, under: filepath.Join(cfg.Dir, "under"),
		tree: map[dfs.Path]entry{"/": {dir: true}},
	}
	defer func() { down(t, cluster, m.c) }()
	for _, top := range []dfs.Path{"/own", "/shared"} {
		m.must("mkdir", top, m.c.Mkdir(t.Context(), string(top)))
		m.tree[top] = entry{dir: true}
	}
	const steps = 300
	for m.made = 1; m.made <= steps; m.made++ {
		if m.made == steps/2 {
			down(t, cluster, m.c)
			cluster, m.c = up(t, UpConfig{Dir: cfg.Dir})
		}
		switch m.rng.IntN(3) {
		case 0:
			m.change("/own")
		case 1:
			m.change("/shared")
		default:
			m.meddle()
		}
		m.look(m.path("/own"))
		m.look(m.path("/shared"))
		if m.made%25 == 0 {
			if got, want := m.all(); !slices.Equal(got, want) {
				t.Fatalf("step %d: the tree is\n%s\nwant\n%s",
					m.made, strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for difference := m.stored(); difference != ""; difference = m.stored() {
		select {
		case <-ctx.Done():
			t.Fatalf("the under store: %s", difference)
		case <-time.After(10 * time.Millisecond):
		}
	}
}
