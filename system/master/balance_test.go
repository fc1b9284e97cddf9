package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestJobRequestsCheckPaths checks that DropMisplaced and PersistStatus fail for invalid and
// inaccessible paths, instead of reporting that there is nothing to do.
func TestJobRequestsCheckPaths(t *testing.T) {
	r := newRig(t)
	r.createFiles([]string{"/closed"}, "/closed/f", "/writable")
	r.must(opMode("/closed", 0o700, false))
	r.must(opMode("/closed/f", 0o666, false))
	r.must(opMode("/writable", 0o622, false))
	r.user = "ann"

	for p, want := range map[string]dfs.Kind{
		"":               dfs.InvalidArgument,
		"/a\x00":         dfs.InvalidArgument,
		"/absent":        dfs.NotFound,
		"/writable/f":    dfs.NotDirectory,
		"/writable":      dfs.PermissionDenied,
		"/closed":        dfs.PermissionDenied,
		"/closed/f":      dfs.PermissionDenied,
		"/closed/absent": dfs.PermissionDenied,
	} {
		_, drop := r.jobs().DropMisplaced(t.Context(), &proto.DropMisplacedRequest{Identity: r.identity(), Path: p})
		_, status := r.jobs().PersistStatus(t.Context(), &proto.PersistStatusRequest{Identity: r.identity(), Path: p})
		if !dfs.IsKind(rpc.FromStatus(drop), want) || !dfs.IsKind(rpc.FromStatus(status), want) {
			t.Errorf("%q: %v and %v, want %v", p, drop, status, want)
		}
	}
}

// TestDropMisplacedWaitsForBlockMap checks that a new leader does not report the replicas of a
// persisted file as correctly placed before the workers have registered.
func TestDropMisplacedWaitsForBlockMap(t *testing.T) {
	r := newRig(t, func(c *Config) { c.SafeStart = time.Hour })
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/stored", "")
	r.createFiles([]string{"/dir"}, "/cached")
	for p, settled := range map[string]bool{"/m/stored": false, "/dir": true, "/cached": true} {
		answer, err := r.jobs().DropMisplaced(t.Context(), &proto.DropMisplacedRequest{Identity: r.identity(), Path: p})
		if answer.GetSettled() != settled || (!settled && !dfs.IsKind(rpc.FromStatus(err), dfs.Unavailable)) {
			t.Errorf("%s: %v, %v", p, answer, err)
		}
	}
}
