package master

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// TestUpgrade checks that an upgrade needs every member to support exactly the leader's version,
// and that it can be repeated.
func TestUpgrade(t *testing.T) { testenv.Virtual(t, testUpgrade) }

func testUpgrade(t *testing.T) {
	r := newRig(t)
	const latest = uint32(namespace.LatestVersion)
	for _, c := range []struct {
		members map[string]uint32
		want    dfs.Kind
	}{
		{map[string]uint32{"a stranger": latest}, dfs.Unavailable},
		{map[string]uint32{r.m.cfg.ID: latest - 1}, dfs.UnsupportedFeature},
		{map[string]uint32{r.m.cfg.ID: latest + 1}, dfs.UnsupportedFeature},
	} {
		_, err := r.m.Upgrade(t.Context(), &proto.UpgradeRequest{LatestVersions: c.members})
		if !dfs.IsKind(rpc.FromStatus(err), c.want) {
			t.Errorf("with %v: %v, want %v", c.members, err, c.want)
		}
	}

	for range 2 {
		done, err := r.m.Upgrade(t.Context(),
			&proto.UpgradeRequest{LatestVersions: map[string]uint32{r.m.cfg.ID: latest}})
		if err != nil || done.From != latest || done.To != latest {
			t.Fatalf("Upgrade returned %v, %v", done, err)
		}
	}
}
