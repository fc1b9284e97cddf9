package master

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestUpgrade: a cluster that an older build has founded refuses newer commands and says so, until an upgrade for which every member is ready.
func TestUpgrade(t *testing.T) {
	r := newRig(t, func(c *Config) {
		root := &inodestore.Inode{ID: dfs.RootID, Type: dfs.TypeDirectory, Mode: 0o755, Owner: "root"}
		if err := c.Store.Apply(0, func(b inodestore.Batch) { b.PutInode(root) }); err != nil {
			t.Fatal(err)
		}
	})
	r.files(nil, "/f")
	const latest, remedy = uint32(namespace.LatestVersion), "forebay admin upgrade"
	advised := func() bool { return strings.Contains(strings.Join(r.m.leader.Load().problems(), "\n"), remedy) }
	for _, c := range []struct {
		members map[string]uint32
		want    dfs.Kind
	}{
		{map[string]uint32{"a stranger": latest}, dfs.Unavailable},
		{map[string]uint32{r.m.cfg.ID: latest - 1}, dfs.UnsupportedFeature},
		{map[string]uint32{r.m.cfg.ID: latest + 1}, dfs.UnsupportedFeature},
	} {
		if _, err := r.m.Upgrade(t.Context(), &proto.UpgradeRequest{LatestVersions: c.members}); !dfs.IsKind(rpc.FromStatus(err), c.want) {
			t.Errorf("with %v: %v, want %v", c.members, err, c.want)
		}
		if _, err := r.do(opLink("/f", "/g")); !dfs.IsKind(err, dfs.UnsupportedFeature) || !strings.Contains(err.Error(), remedy) || !advised() {
			t.Fatalf("a link before the upgrade: %v; the doctor advises it: %v", err, advised())
		}
	}
	capped, most := opCreate("/capped", dfs.WriteMustCache), int32(2)
	capped.GetCreateFile().ReplicationMax = most
	newer := []*proto.Operation{
		opLink("/f", "/g"), capped,
		{Kind: &proto.Operation_SetAttribute{SetAttribute: &proto.SetAttribute{Path: "/f", ReplicationMax: &most}}},
		{Kind: &proto.Operation_Mount{Mount: &proto.MountUfs{Path: "/m", Uri: "mem://m", Options: map[string]string{"max_requests": "9"}}}},
	}
	for _, op := range newer {
		if _, err := r.do(op); !dfs.IsKind(err, dfs.UnsupportedFeature) {
			t.Errorf("%v before the upgrade: %v", op, err)
		}
	}
	balance := &proto.JobSpec{Kind: "balance", Paths: []string{"/"}}
	if _, err := r.submit(balance); err == nil || !strings.Contains(err.Error(), remedy) {
		t.Errorf("a balance job before the upgrade: %v", err)
	}
	for _, from := range []uint32{1, latest} {
		done, err := r.m.Upgrade(t.Context(), &proto.UpgradeRequest{LatestVersions: map[string]uint32{r.m.cfg.ID: latest}})
		if err != nil || done.From != from || done.To != latest || advised() {
			t.Fatalf("from %d: %v, %v", from, done, err)
		}
	}
	for _, op := range newer {
		r.must(op)
	}
	if _, err := r.submit(balance); err != nil {
		t.Error(err)
	}
}
