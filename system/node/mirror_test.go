//go:build e2e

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
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// mirror is a model of a cluster and of the local directory that is its root under store. Files
// below /own are changed only through Forebay. Files below /shared are also changed directly in the
// under store, and reads with a sync interval of 0 must see those changes.
type mirror struct {
	t     *testing.T
	rng   *rand.Rand
	c     *client.Client
	under string
	step  int
	tree  map[dfs.Path]entry // the expected namespace
}

// entry is a directory or a file. Every file has a unique length, so that versions differ even if
// the file system's timestamps are coarse.
type entry struct {
	dir      bool
	length   int
	volatile bool // written with MUST_CACHE
}

func (e entry) content() string { return strings.Repeat("x", e.length) }

func (m *mirror) localPath(p dfs.Path) string {
	return filepath.Join(m.under, filepath.FromSlash(string(p)))
}

// path returns a random path up to three levels below top.
func (m *mirror) path(top dfs.Path) dfs.Path {
	for range 1 + m.rng.IntN(3) {
		top = top.Join([]string{"a", "b", "c d", "é"}[m.rng.IntN(4)])
	}
	return top
}

func (m *mirror) remove(p dfs.Path) {
	maps.DeleteFunc(m.tree, func(q dfs.Path, _ entry) bool { return p.Contains(q) })
}

// canCreate reports whether p is absent and its parent is a directory.
func (m *mirror) canCreate(p dfs.Path) bool {
	_, taken := m.tree[p]
	return m.tree[p.Parent()].dir && !taken
}

func (m *mirror) must(what string, p dfs.Path, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("step %d: %s %s: %v", m.step, what, p, err)
	}
}

// write creates or overwrites a file through Forebay.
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

	e := entry{length: m.step, volatile: how == dfs.WriteMustCache}
	m.must("write "+how.String(), p,
		m.c.WriteFile(m.t.Context(), string(p), []byte(e.content()), client.WithWriteType(how)))
	m.tree[p] = e
}

// change makes a random change through Forebay. It first stats the paths to sync them with the
// under store, because a mutation uses the master's cached metadata.
func (m *mirror) change(top dfs.Path) {
	ctx := m.t.Context()
	p := m.path(top)
	to := m.path(top)
	m.checkPath(p)
	m.checkPath(to)

	switch m.rng.IntN(4) {
	case 0:
		if m.canCreate(p) {
			m.must("mkdir", p, m.c.Mkdir(ctx, string(p)))
			m.tree[p] = entry{dir: true}
		}
	case 1:
		if _, there := m.tree[p]; there {
			m.must("remove", p, m.c.Remove(ctx, string(p), client.RemoveOptions{Recursive: true}))
			m.remove(p)
		}
	case 2:
		if _, there := m.tree[p]; there && m.canCreate(to) && !p.Contains(to) {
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

// changeUnderStore makes a random change directly in the under store.
func (m *mirror) changeUnderStore() {
	p := m.path("/shared")
	old, there := m.tree[p]
	switch {
	case !m.tree[p.Parent()].dir:
	case there && m.rng.IntN(2) == 0:
		m.must("remove directly", p, os.RemoveAll(m.localPath(p)))
		m.remove(p)
	case (there && old.dir) || (!there && m.rng.IntN(3) == 0):
		m.must("mkdir directly", p, os.MkdirAll(m.localPath(p), 0o755))
		m.tree[p] = entry{dir: true}
	default:
		e := entry{length: m.step}
		m.must("write directly", p, os.WriteFile(m.localPath(p), []byte(e.content()), 0o644))
		m.tree[p] = e
	}
}

// checkPath compares the status and content of one path with the model.
func (m *mirror) checkPath(p dfs.Path) {
	want, there := m.tree[p]
	now := client.WithSyncInterval(0)
	s, err := m.c.Stat(m.t.Context(), string(p), now)
	switch {
	case !there:
		if !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory) {
			m.t.Fatalf("step %d: %s should not exist, but Stat returns %+v, %v", m.step, p, s, err)
		}
	case err != nil || s.IsDir() != want.dir || s.Length != int64(want.length):
		m.t.Fatalf("step %d: %s is %+v, %v; want %+v", m.step, p, s, err, want)
	case !want.dir:
		if got, err := m.c.ReadFile(m.t.Context(), string(p), now); err != nil || string(got) != want.content() {
			m.t.Fatalf("step %d: %s has %d bytes, %v; want %d", m.step, p, len(got), err, want.length)
		}
	}
}

// listAll returns the actual and the expected listing of the whole tree.
func (m *mirror) listAll() (got, want []string) {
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

// diffUnderStore returns the first difference between the under store and the model, or "". It
// ignores the content of MUST_CACHE files.
func (m *mirror) diffUnderStore() (difference string) {
	for p, e := range m.tree {
		if e.dir || e.volatile {
			continue
		}
		if got, err := os.ReadFile(m.localPath(p)); err != nil || string(got) != e.content() {
			return fmt.Sprintf("%s: %d bytes, %v; want %d", p, len(got), err, e.length)
		}
	}

	err := filepath.WalkDir(m.under, func(path string, d fs.DirEntry, err error) error {
		rel, _ := filepath.Rel(m.under, path)
		if ufs.IsTemporary(filepath.Base(rel)) {
			// Ignore the temporary file of an upload that the restart interrupted.
			return err
		}
		if _, known := m.tree[dfs.Path("/"+filepath.ToSlash(rel))]; err == nil && !d.IsDir() && !known {
			difference = path + " should have been removed or renamed"
			return fs.SkipAll
		}
		return err
	})
	if err != nil {
		return err.Error()
	}
	return difference
}

// TestMirror compares a cluster with a model under random changes, made through Forebay with every
// write type and directly in the under store, across a restart.
func TestMirror(t *testing.T) { testenv.Virtual(t, testMirror) }

func testMirror(t *testing.T) {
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
	for m.step = 1; m.step <= steps; m.step++ {
		if m.step == steps/2 {
			down(t, cluster, m.c)
			cluster, m.c = up(t, UpConfig{Dir: cfg.Dir})
		}

		switch m.rng.IntN(3) {
		case 0:
			m.change("/own")
		case 1:
			m.change("/shared")
		default:
			m.changeUnderStore()
		}

		m.checkPath(m.path("/own"))
		m.checkPath(m.path("/shared"))

		if m.step%25 == 0 {
			time.Sleep(time.Millisecond) // A walk may use the listings of the instant at which it began.
			if got, want := m.listAll(); !slices.Equal(got, want) {
				t.Fatalf("step %d: the tree is\n%s\nwant\n%s",
					m.step, strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	for difference := m.diffUnderStore(); difference != ""; difference = m.diffUnderStore() {
		select {
		case <-ctx.Done():
			t.Fatalf("the under store: %s", difference)
		case <-time.After(10 * time.Millisecond):
		}
	}
}
