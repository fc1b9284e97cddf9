package master

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// walkPage is the page size of leadership.Epoch.Walk.
const walkPage = 512

// fill creates n numbered empty directories in p.
func (r *rig) fill(p string, n int) {
	r.t.Helper()
	var ops []*proto.Operation
	for i := range n {
		ops = append(ops, opMkdir(fmt.Sprintf("%s/%05d", p, i)))
	}
	for i, res := range r.batch(ops...) {
		if res.Error != nil {
			r.t.Fatalf("%d: %v", i, res.Error)
		}
	}
}

// visits returns the paths that a walk of p visits, in order.
func (r *rig) visits(ctx context.Context, p dfs.Path) (out []string, err error) {
	err = r.m.leader.Load().Walk(ctx, p, func(at dfs.Path, _ *inodestore.Inode) error {
		out = append(out, string(at))
		return nil
	})
	return out, err
}

// TestWalkInPages checks that directories of sizes around the page size are visited completely and
// in order, even if each visit removes its entry.
func TestWalkInPages(t *testing.T) { testenv.Virtual(t, testWalkInPages) }

func testWalkInPages(t *testing.T) {
	r := newRig(t)
	l := r.m.leader.Load()
	for _, n := range []int{0, 1, walkPage - 1, walkPage, walkPage + 1, 2*walkPage + 3} {
		dir := fmt.Sprint("/", n)
		r.must(opMkdir(dir))
		r.fill(dir, n)

		want := []string{dir}
		for i := range n {
			want = append(want, fmt.Sprintf("%s/%05d", dir, i))
		}

		if got, err := r.visits(context.Background(), dfs.Path(dir)); err != nil || !slices.Equal(got, want) {
			t.Errorf("of %d entries %d were visited, %v", n, len(got)-1, err)
		}

		var got []string
		err := l.Walk(context.Background(), dfs.Path(dir), func(at dfs.Path, _ *inodestore.Inode) error {
			got = append(got, string(at))
			if string(at) == dir {
				return nil
			}
			_, err := r.do(opRemove(string(at), false))
			return err
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("while they were removed %d of %d were visited, %v", len(got)-1, n, err)
		}

		if left, _ := r.visits(context.Background(), dfs.Path(dir)); len(left) != 1 {
			t.Errorf("%d of %d are left", len(left)-1, n)
		}
	}
}

// TestWalkEnds checks that a walk stops at cancellation or a visit's error, and fails for a missing
// path.
func TestWalkEnds(t *testing.T) { testenv.Virtual(t, testWalkEnds) }

func testWalkEnds(t *testing.T) {
	r := newRig(t)
	for _, p := range []string{"/d", "/d/a", "/d/a/x", "/d/b"} {
		r.must(opMkdir(p))
	}

	l := r.m.leader.Load()
	mine := errors.New("enough")
	for steps := range 4 {
		ctx, cancel := context.WithCancel(context.Background())
		seen := 0
		err := l.Walk(ctx, "/d", func(dfs.Path, *inodestore.Inode) error {
			seen++
			if seen == steps+1 {
				cancel()
			}
			return nil
		})
		if seen != steps+1 || (steps < 3 && !dfs.IsKind(err, dfs.Canceled)) || (steps == 3 && err != nil) {
			// Canceling during the last visit has no effect.
			t.Errorf("ended at step %d: %d visits, %v", steps, seen, err)
		}

		seen = 0
		err = l.Walk(context.Background(), "/d", func(dfs.Path, *inodestore.Inode) error {
			seen++
			if seen == steps+1 {
				return mine
			}
			return nil
		})
		if !errors.Is(err, mine) || seen != steps+1 {
			t.Errorf("an error at step %d: %d visits, %v", steps, seen, err)
		}
		cancel()
	}

	ended, cancel := context.WithCancel(context.Background())
	cancel()

	for p, want := range map[dfs.Path]dfs.Kind{"/none": dfs.NotFound, "/d/none/x": dfs.NotFound, "/d": dfs.Canceled} {
		ctx := context.Background()
		if p == "/d" {
			ctx = ended
		}
		if got, err := r.visits(ctx, p); !dfs.IsKind(err, want) || len(got) != 0 {
			t.Errorf("%s: visited %v, %v", p, got, err)
		}
	}
}

// TestWalkVisitsNewEntries checks that entries created while visiting a directory are visited
// too, which load relies on.
func TestWalkVisitsNewEntries(t *testing.T) { testenv.Virtual(t, testWalkVisitsNewEntries) }

func testWalkVisitsNewEntries(t *testing.T) {
	r := newRig(t)
	r.must(opMkdir("/d"))

	var got []string
	err := r.m.leader.Load().Walk(context.Background(), "/d", func(at dfs.Path, _ *inodestore.Inode) error {
		got = append(got, string(at))
		if len(at) < len("/d/n/n/n") {
			_, err := r.do(opMkdir(string(at) + "/n"))
			return err
		}
		return nil
	})

	if want := []string{"/d", "/d/n", "/d/n/n", "/d/n/n/n"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("visited %v, %v", got, err)
	}
}

// TestWalkAgainstModel checks on random trees that Walk visits everything.
func TestWalkAgainstModel(t *testing.T) { testenv.Virtual(t, testWalkAgainstModel) }

func testWalkAgainstModel(t *testing.T) {
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 17))
		r := newRig(t)
		modes := map[string]uint32{"/d": 0o755}
		r.must(opMkdir("/d"))

		dirs := []string{"/d"}
		for range 25 {
			p := dirs[rng.IntN(len(dirs))] + "/" + string(rune('a'+rng.IntN(6)))
			if modes[p] != 0 {
				continue
			}

			if rng.IntN(3) > 0 {
				r.must(opMkdir(p))
				dirs = append(dirs, p)
				modes[p] = 0o755
			} else {
				s := r.must(opCreate(p, dfs.WriteMustCache)).Status
				r.must(opComplete(s, dfs.WriteMustCache, 0, ""))
				modes[p] = 0o646
			}

			if rng.IntN(8) == 0 {
				modes[p] = []uint32{0o700, 0o744, 0o711, 0o640}[rng.IntN(4)]
			}
			r.must(opMode(p, modes[p], false))
		}

		var want []string
		for p := range modes {
			want = append(want, p)
		}

		slices.SortFunc(want, func(a, b string) int {
			return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/"))
		})
		if got, err := r.visits(context.Background(), "/d"); err != nil || !slices.Equal(got, want) {
			t.Fatalf("seed %d: visited %v, %v; want %v", seed, got, err, want)
		}

	}
}
