package snapshotjob

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestDefaultAccess checks that the default mode admits no user whom an entry refuses.
func TestDefaultAccess(t *testing.T) {
	denial := map[string][]byte{dfs.ACLXattr: []byte("user::rw-,user:eve:---,group::r--,mask::r--,other::r--")}
	for _, c := range []struct {
		entry dfs.FileStatus
		want  uint32
	}{
		{dfs.FileStatus{Mode: 0o644, Group: "other"}, 0o444},
		{dfs.FileStatus{Mode: 0o640, Group: "lab"}, 0o440},
		{dfs.FileStatus{Mode: 0o640, Group: "other"}, 0o400},
		{dfs.FileStatus{Mode: 0o604, Group: "other"}, 0o400},
		{dfs.FileStatus{Mode: 0o044, Group: "lab", Owner: "bob"}, 0o400},
		{dfs.FileStatus{Mode: 0o644, Group: "lab", Xattr: denial}, 0o400},
		{dfs.FileStatus{Mode: 0o754, Group: "lab", Type: dfs.TypeDirectory}, 0o440},
		{dfs.FileStatus{Mode: 0o711, Group: "lab", Type: dfs.TypeDirectory}, 0o400},
	} {
		record := &proto.DatasetSnapshot{Owner: "ann", Group: "lab", Mode: 0o444}
		narrowAccess(record, &c.entry)
		if record.Mode != c.want {
			t.Errorf("mode %o of group %s gives %o, want %o", c.entry.Mode, c.entry.Group, record.Mode, c.want)
		}
	}
}
