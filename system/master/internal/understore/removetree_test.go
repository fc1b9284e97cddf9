package understore

import (
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

// growingStore is a store in which the directory "d" gains an entry just before each of its first
// removals, as if a worker were persisting files into it.
type growingStore struct {
	ufs.Store
	late int
}

func (l *growingStore) Remove(ctx context.Context, path string) error {
	if path == "d" && l.late > 0 {
		l.late--
		w, err := l.Create(ctx, fmt.Sprintf("d/late%d", l.late), ufs.CreateOptions{})
		if err == nil {
			_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
		}
		if err != nil {
			return err
		}
	}
	return l.Store.Remove(ctx, path)
}

// TestRemoveTreeCatchesUp checks that entries which appear during a tree's removal are removed too.
func TestRemoveTreeCatchesUp(t *testing.T) { testenv.Virtual(t, testRemoveTreeCatchesUp) }

func testRemoveTreeCatchesUp(t *testing.T) {
	h := host.NewReal()
	ctx := context.Background()
	s := &growingStore{Store: mem.New(h), late: 3}
	if err := s.Mkdir(ctx, "d/e/f", ufs.Attributes{Mode: 0o755}); err != nil {
		t.Fatal(err)
	}
	if err := removeTree(ctx, h, s, "d"); err != nil || s.late != 0 {
		t.Errorf("%v, %d entries never came", err, s.late)
	}
	if _, err := s.Stat(ctx, "d"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the directory is still there: %v", err)
	}

	s.late = 1 << 30
	short, cancel := h.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()

	if err := s.Mkdir(ctx, "d", ufs.Attributes{Mode: 0o755}); err != nil {
		t.Fatal(err)
	}
	if err := removeTree(short, h, s, "d"); err == nil {
		t.Error("a directory that never empties was removed")
	}
}

// failsAt is a store that fails its n-th List or Remove call, counted from 0.
type failsAt struct {
	ufs.Store
	n, calls int
	removed  []string
}

func (s *failsAt) call(what, path string) error {
	s.calls++
	if s.calls-1 == s.n {
		return dfs.Errorf(dfs.Unavailable, what, path, "the store refuses")
	}
	return nil
}

func (s *failsAt) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	if err := s.call("list", dir); err != nil {
		return func(yield func(ufs.Entry, error) bool) { yield(ufs.Entry{}, err) }
	}
	return s.Store.List(ctx, dir, after)
}

func (s *failsAt) Remove(ctx context.Context, path string) error {
	if err := s.call("remove", path); err != nil {
		return err
	}
	err := s.Store.Remove(ctx, path)
	if err == nil {
		s.removed = append(s.removed, path)
	}
	return err
}

// someTree returns a store with a tree at "t" and some entries next to it.
func someTree(t *testing.T, h host.Host) *mem.Store {
	t.Helper()
	s := mem.New(h)
	for _, p := range []string{"t", "t/a", "t/a/deep", "t/a/deep/er", "t/b", "tt", "s"} {
		if err := s.Mkdir(context.Background(), p, ufs.Attributes{Mode: 0o755}); err != nil {
			t.Fatal(err)
		}
	}

	for _, p := range []string{"t/1", "t/a/2", "t/a/deep/er/3", "tt/4", "z"} {
		w, err := s.Create(context.Background(), p, ufs.CreateOptions{})
		if err == nil {
			_, err = w.Commit(context.Background(), ufs.CommitOptions{Mode: 0o644})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// removeTree removes a tree that is not in the namespace.
func removeTree(ctx context.Context, h host.Host, s ufs.Store, dir string) error {
	t := &TreeRemoval{Host: h, Store: s, Request: &namespace.Request{Identity: dfs.Identity{User: "root"}}}
	return t.remove(ctx, treeEntry{path: dir, permissions: &inodestore.Inode{}})
}

// there reports whether a store has something at a path.
func there(s ufs.Store, path string) bool {
	_, err := s.Stat(context.Background(), path)
	return err == nil
}

// TestRemoveTreeFailsAtEachCall fails each store call in turn. It checks that the error is
// returned, children go before their parents, nothing outside the tree is removed, and a second run
// finishes the job.
func TestRemoveTreeFailsAtEachCall(t *testing.T) {
	testenv.Virtual(t, testRemoveTreeFailsAtEachCall)
}

func testRemoveTreeFailsAtEachCall(t *testing.T) {
	h := host.NewReal()
	ctx := context.Background()
	for n := 0; ; n++ {
		s := &failsAt{Store: someTree(t, h), n: n}
		err := removeTree(ctx, h, s, "t")
		failed := s.calls > n
		if failed != dfs.IsKind(err, dfs.Unavailable) || (!failed && err != nil) {
			t.Fatalf("call %d failed %v: %v", n, failed, err)
		}
		if failed != there(s, "t") {
			t.Errorf("call %d failed %v, and the top is there %v", n, failed, !failed)
		}

		if failed {
			if err := removeTree(ctx, h, s, "t"); err != nil {
				t.Errorf("after call %d: again: %v", n, err)
			}
		}

		for i, p := range s.removed {
			if slices.ContainsFunc(s.removed[i:], func(later string) bool { return strings.HasPrefix(later, p+"/") }) {
				t.Errorf("after call %d: %s went before what it holds: %v", n, p, s.removed)
			}
		}

		if len(s.removed) != 8 || s.removed[7] != "t" {
			t.Errorf("after call %d: removed %v", n, s.removed)
		}

		for _, p := range []string{"tt", "tt/4", "s", "z"} {
			if !there(s, p) {
				t.Errorf("after call %d: %s, beside the tree, is gone", n, p)
			}
		}

		if !failed {
			if n < 13 { // A complete run makes five listings and eight removals.
				t.Errorf("only %d calls", n)
			}
			return
		}
	}
}

// TestRemoveTreeRetries checks the retries for a directory that never becomes empty, and that a
// missing tree returns NotFound.
func TestRemoveTreeRetries(t *testing.T) {
	for name, c := range map[string]struct {
		limit    time.Duration
		want     dfs.Kind
		min, max time.Duration
	}{
		"gives up": {
			time.Hour, dfs.NotEmpty, (removeAttempts - 1) * removePause, (removeAttempts-1)*removePause + removePause/2,
		},
		"ends": {3*removePause + removePause/2, dfs.DeadlineExceeded, 3 * removePause, 4 * removePause},
	} {
		v := hosttest.NewVirtual(1)
		err := v.Run(func() {
			s := &refusing{Store: mem.New(v), op: "remove", path: "d", kind: dfs.NotEmpty}
			if err := s.Mkdir(context.Background(), "d", ufs.Attributes{Mode: 0o755}); err != nil {
				t.Error(err)
			}

			ctx, cancel := v.WithTimeout(context.Background(), c.limit)
			defer cancel()

			began := v.Now()
			err := removeTree(ctx, v, s, "d")
			if took := v.Now().Sub(began); !dfs.IsKind(err, c.want) || took < c.min || took > c.max {
				t.Errorf("%s: %v after %v", name, err, took)
			}
			if err := removeTree(context.Background(), v, s, "none"); !dfs.IsKind(err, dfs.NotFound) {
				t.Errorf("%s: a tree that is not there: %v", name, err)
			}
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestRemoveTreeGivesUp checks that a removal stops when its context ends or a listing fails.
func TestRemoveTreeGivesUp(t *testing.T) { testenv.Virtual(t, testRemoveTreeGivesUp) }

func testRemoveTreeGivesUp(t *testing.T) {
	h := host.NewReal()
	ctx := context.Background()
	s := &refusing{Store: mem.New(h), op: "remove", path: "d", kind: dfs.NotEmpty}
	w, err := s.Create(ctx, "d/f", ufs.CreateOptions{})
	if err == nil {
		_, _ = io.WriteString(w, "x")
		_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o644})
	}
	if err != nil {
		t.Fatal(err)
	}

	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if err := removeTree(canceled, h, s, "d"); err == nil {
		t.Error("went on after its caller had gone")
	}
	if err := removeTree(ctx, h, &refusing{Store: mem.New(h), op: "list", path: "d"}, "d"); !dfs.IsKind(err,
		dfs.Unavailable) {
		t.Errorf("a listing that fails: %v", err)
	}
}

// refusing is a store that fails one kind of operation.
type refusing struct {
	ufs.Store
	op   string // "list" or "remove"
	path string // "" matches every path
	kind dfs.Kind
}

func (s *refusing) refuse(op, path string) error {
	if op != s.op || (s.path != "" && s.path != path) {
		return nil
	}
	kind := s.kind
	if kind == 0 {
		kind = dfs.Unavailable
	}
	return dfs.Errorf(kind, op, path, "the store refuses")
}

func (s *refusing) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	if err := s.refuse("list", dir); err != nil {
		return func(yield func(ufs.Entry, error) bool) { yield(ufs.Entry{}, err) }
	}
	return s.Store.List(ctx, dir, after)
}

func (s *refusing) Remove(ctx context.Context, path string) error {
	if err := s.refuse("remove", path); err != nil {
		return err
	}
	return s.Store.Remove(ctx, path)
}
