package job

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// warmed is a file's heat, told each second.
type warmed struct {
	Heat
	now  time.Time
	most int32
}

// run has a file read so often for some seconds, and tells each number of copies that it gets, with the second in which it does.
func (w *warmed) run(seconds int, reads int64) (changes []string) {
	for s := range seconds {
		w.now = w.now.Add(time.Second)
		if reads > 0 {
			w.Add(w.now, []*proto.FileHeat{{Inode: 5, Reads: reads / 2}, {Inode: 5, Reads: reads - reads/2}}) // of two workers
		}
		for _, c := range w.Look(w.now, 100, func(Warm) (int32, float64) { return w.most, 100 }) {
			changes = append(changes, fmt.Sprintf("%d@%d", c.Copies, s+1))
		}
	}
	return changes
}

// TestHeat: copies come within seconds of what is asked for, up to the most that is allowed, and go only after a pause. What goes up and
// down around a bound changes nothing.
func TestHeat(t *testing.T) {
	for _, test := range []struct {
		name    string
		stages  [][2]int // seconds, reads a second
		most    int32
		changes string
	}{
		{"cold", [][2]int{{60, 90}}, 3, "[]"},
		{"hot, then cold", [][2]int{{60, 1000}, {60, 0}}, 3, "[2@2 3@3] [1@54]"},
		{"one is the most", [][2]int{{60, 1000}}, 1, "[]"},
		{"a little over", [][2]int{{60, 130}, {60, 90}}, 3, "[2@14] []"},
		{"in waves", [][2]int{{30, 250}, {20, 0}, {30, 250}, {20, 0}, {30, 250}}, 3, "[2@5 3@15] [] [] [] []"},
		{"cooler", [][2]int{{60, 1000}, {90, 40}}, 3, "[2@2 3@3] [1@59]"},
	} {
		w := warmed{now: time.Unix(1000, 0), most: test.most}
		got := ""
		for i, s := range test.stages {
			if i > 0 {
				got += " "
			}
			got += fmt.Sprint(w.run(s[0], int64(s[1])))
		}
		if got != test.changes {
			t.Errorf("%s: %s, want %s", test.name, got, test.changes)
		}
	}
}

// TestHeatForgets: only so many files are watched, those with further copies among them whatever comes, and none for ever.
func TestHeatForgets(t *testing.T) {
	w := warmed{now: time.Unix(1000, 0), most: 3}
	w.run(10, 1000)
	for i := range 5 * maxHeat {
		w.Add(w.now, []*proto.FileHeat{{Inode: uint64(100 + i), Reads: int64(i)}})
	}
	if w.Len() > maxHeat || w.Len() < maxHeat/2 || w.Served()[5] != 3 || len(w.Served()) != 1 {
		t.Errorf("%d files are watched, %v served", w.Len(), w.Served())
	}
	w.most = 1 // the policy is gone
	if got := fmt.Sprint(w.run(1, 1000)); got != "[1@1]" || len(w.Served()) != 0 {
		t.Errorf("without a policy: %s, %v", got, w.Served())
	}
	w.run(200, 0)
	if w.Len() != 0 {
		t.Errorf("%d files are still watched", w.Len())
	}
}

// TestHotPolicies: the first policy that speaks of heat decides, and one that speaks of nothing else needs no rounds.
func TestHotPolicies(t *testing.T) {
	hot := func(pattern string, n *int32, reads int32) *proto.Policy {
		return &proto.Policy{Name: "p" + pattern[1:], Pattern: pattern, HotReplicas: n, HotReads: reads}
	}
	all := []*proto.Policy{hot("/a", new(int32(3)), 50), hot("/", new(int32(2)), 0)}
	for p, want := range map[dfs.Path][2]int{"/a/f": {3, 50}, "/b": {2, DefaultHotReads}} {
		if most, each := HotRule(all, &dfs.FileStatus{Path: p}, time.Unix(0, 0)); int(most) != want[0] || int(each) != want[1] {
			t.Errorf("%s: %d, %v", p, most, each)
		}
	}
	if most, _ := HotRule(nil, &dfs.FileStatus{Path: "/b"}, time.Unix(0, 0)); most != 1 || LeastHotReads(all) != 50 || !math.IsInf(LeastHotReads(nil), 1) {
		t.Errorf("%d, %v, %v", most, LeastHotReads(all), LeastHotReads(nil))
	}
	for _, bad := range []*proto.Policy{hot("/a", nil, 5), hot("/a", new(int32(-1)), 0), hot("/a", new(int32(1000)), 0), hot("/a", new(int32(2)), -1)} {
		if err := CheckPolicy(bad); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%v: %v", bad, err)
		}
	}
	b := newBed(t)
	if err := b.PutPolicy(b.now, all[0], "", nil); err != nil || !b.Next().IsZero() || b.Stats().Active != 0 {
		t.Errorf("a round begins for heat: %v, %v", err, b.Stats())
	}
	if Says(all[0]) != "3 replicas while hot" {
		t.Error(Says(all[0]))
	}
}

// TestHeatKeepsToTheMost: a file's own most number of copies goes before the policy's.
func TestHeatKeepsToTheMost(t *testing.T) {
	all := []*proto.Policy{{Name: "hot", Pattern: "/", HotReplicas: new(int32(3))}}
	for most, want := range []int32{3, 1, 2, 3, 3} {
		if got, _ := HotRule(all, &dfs.FileStatus{Path: "/f", Completed: true, ReplicationMax: int32(most)}, time.Unix(1000, 0)); got != want {
			t.Errorf("at most %d: %d workers may serve it, want %d", most, got, want)
		}
	}
}
