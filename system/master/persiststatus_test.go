package master

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// TestPersistStatusChecksPaths checks that PersistStatus fails for invalid and
// inaccessible paths, instead of reporting that there is nothing to do.
func TestPersistStatusChecksPaths(t *testing.T) { testenv.Virtual(t, testPersistStatusChecksPaths) }

func testPersistStatusChecksPaths(t *testing.T) {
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
		_, status := r.jobs().PersistStatus(t.Context(), &proto.PersistStatusRequest{Identity: r.identity(), Path: p})
		if !dfs.IsKind(rpc.FromStatus(status), want) {
			t.Errorf("%q: %v, want %v", p, status, want)
		}
	}
}
