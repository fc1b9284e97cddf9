package manifest

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestRewriteIsOtherContent checks that equal fingerprints do not hide a rewrite in place.
func TestRewriteIsOtherContent(t *testing.T) {
	before := &proto.ManifestEntry{Length: 1, Fingerprint: "f"}
	after := &proto.ManifestEntry{Length: 1, Fingerprint: "f"}
	after.Xattrs = []*proto.ManifestXattr{{Name: dfs.RewrittenXattr, Value: []byte("1")}}
	if SameContent(before, after) || !SameContent(after, after) {
		t.Error("the mark of a rewrite is not compared")
	}
}
