package job

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// hotnessDriver feeds a Hotness one report per second.
type hotnessDriver struct {
	Hotness
	now   time.Time
	limit int32
}

// run reports the given read rate for some seconds, and returns each change as "replicas@second".
func (w *hotnessDriver) run(seconds int, reads int64) (changes []string) {
	for s := range seconds {
		w.now = w.now.Add(time.Second)
		if reads > 0 {
			// Split the reads between two workers' reports.
			w.Add(w.now, []*proto.FileReads{{Inode: 5, Reads: reads / 2}, {Inode: 5, Reads: reads - reads/2}})
		}
		for _, c := range w.Update(w.now, 100, func(HotFile) (int32, float64) { return w.limit, 100 }) {
			changes = append(changes, fmt.Sprintf("%d@%d", c.Replicas, s+1))
		}
	}
	return changes
}

// TestHotness checks that replicas are added within seconds, respect the maximum, and are removed
// only after the cooldown.
func TestHotness(t *testing.T) {
	for _, test := range []struct {
		name    string
		stages  [][2]int // seconds, reads per second
		limit   int32
		changes string
	}{
		{"cold", [][2]int{{60, 90}}, 3, "[]"},
		{"hot, then cold", [][2]int{{60, 1000}, {60, 0}}, 3, "[2@2 3@3] [1@54]"},
		{"limit of one replica", [][2]int{{60, 1000}}, 1, "[]"},
		{"just above the threshold", [][2]int{{60, 130}, {60, 90}}, 3, "[2@14] []"},
		{"in waves", [][2]int{{30, 250}, {20, 0}, {30, 250}, {20, 0}, {30, 250}}, 3, "[2@5 3@15] [] [] [] []"},
		{"cooler", [][2]int{{60, 1000}, {90, 40}}, 3, "[2@2 3@3] [1@59]"},
	} {
		w := hotnessDriver{now: time.Unix(1000, 0), limit: test.limit}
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

// TestHotnessForgets checks that the number of tracked files is bounded, that files with extra
// replicas stay tracked, and that all files are forgotten once reads stop.
func TestHotnessForgets(t *testing.T) {
	w := hotnessDriver{now: time.Unix(1000, 0), limit: 3}
	w.run(10, 1000)

	for i := range 5 * maxTracked {
		w.Add(w.now, []*proto.FileReads{{Inode: uint64(100 + i), Reads: int64(i)}})
	}

	if w.Len() > maxTracked || w.Len() < maxTracked/2 || w.Replicas()[5] != 3 || len(w.Replicas()) != 1 {
		t.Errorf("%d files tracked, replicas = %v; want a bounded count and 3 replicas of inode 5 only",
			w.Len(), w.Replicas())
	}

	w.limit = 1 // The policy was removed.
	if got := fmt.Sprint(w.run(1, 1000)); got != "[1@1]" || len(w.Replicas()) != 0 {
		t.Errorf("after removing the policy: changes = %s, replicas = %v; want [1@1] and none", got, w.Replicas())
	}

	w.run(200, 0)
	if w.Len() != 0 {
		t.Errorf("Len() = %d after reads stopped, want 0", w.Len())
	}
}

// TestHotPolicies checks that the first policy that sets HotReplicas wins, and that such a policy
// does not start an enforcement job.
func TestHotPolicies(t *testing.T) {
	hot := func(pattern string, n *int32, reads int32) *proto.Policy {
		return &proto.Policy{Name: "p" + pattern[1:], Pattern: pattern, HotReplicas: n, HotReads: reads}
	}
	all := []*proto.Policy{hot("/a", new(int32(3)), 50), hot("/", new(int32(2)), 0)}
	for p, want := range map[dfs.Path][2]int{"/a/f": {3, 50}, "/b": {2, DefaultHotReads}} {
		if limit, each := HotRule(all, &dfs.FileStatus{Path: p}, time.Unix(0, 0)); int(limit) != want[0] ||
			int(each) != want[1] {
			t.Errorf("%s: %d, %v", p, limit, each)
		}
	}

	if limit, _ := HotRule(nil, &dfs.FileStatus{Path: "/b"}, time.Unix(0, 0)); limit != 1 || MinHotReads(all) != 50 ||
		!math.IsInf(MinHotReads(nil), 1) {
		t.Errorf("%d, %v, %v", limit, MinHotReads(all), MinHotReads(nil))
	}

	for _, bad := range []*proto.Policy{
		hot("/a", nil, 5), hot("/a", new(int32(-1)), 0), hot("/a", new(int32(1000)), 0), hot("/a", new(int32(2)), -1),
	} {
		if err := CheckPolicy(bad); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%v: %v", bad, err)
		}
	}

	b := newHarness(t)
	if err := b.PutPolicy(b.now, all[0], "", nil); err != nil || !b.Next().IsZero() || b.Stats().Active != 0 {
		t.Errorf("PutPolicy with only HotReplicas: %v, stats %v; want no enforcement job", err, b.Stats())
	}
	if DescribeActions(all[0]) != "3 replicas while hot" {
		t.Error(DescribeActions(all[0]))
	}
}

// TestHotnessRespectsMaximum checks that a file's maximum replication overrides the policy.
func TestHotnessRespectsMaximum(t *testing.T) {
	all := []*proto.Policy{{Name: "hot", Pattern: "/", HotReplicas: new(int32(3))}}
	for limit, want := range []int32{3, 1, 2, 3, 3} {
		if got, _ := HotRule(all, &dfs.FileStatus{Path: "/f", Completed: true, ReplicationMax: int32(limit)},
			time.Unix(1000, 0)); got != want {
			t.Errorf("ReplicationMax %d: HotRule limit = %d, want %d", limit, got, want)
		}
	}
}
