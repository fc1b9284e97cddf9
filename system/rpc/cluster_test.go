package rpc

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

func TestClusterPinFollowsOnlyLaterGenerations(t *testing.T) {
	var pin ClusterPin
	for _, step := range []struct {
		id, generation, want uint64
		refused              bool
	}{{0, 0, 0, false}, {7, 2, 2, false}, {8, 3, 2, true}, {7, 1, 2, true}, {0, 0, 2, false}, {7, 3, 3, false}} {
		err := pin.Observe(dfs.Cluster{ID: dfs.ClusterID(step.id), Generation: step.generation})
		if (err != nil) != step.refused || pin.Cluster().Generation != step.want {
			t.Errorf("%+v: pinned %v, error %v", step, pin.Cluster(), err)
		}
	}
}

func FuzzParseCluster(f *testing.F) {
	f.Add(formatCluster(dfs.Cluster{ID: 7, Generation: 1 << 63}))
	f.Add("0/1")

	f.Fuzz(func(t *testing.T, text string) {
		c, err := parseCluster(text)
		if err != nil {
			return
		}
		if again, err := parseCluster(formatCluster(c)); err != nil || again != c || !c.Known() {
			t.Errorf("%q parses as %v, and then as %v, %v", text, c, again, err)
		}
	})
}
