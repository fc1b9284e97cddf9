package raftjournal

import (
	"archive/tar"
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

func TestRewrittenMemberRefusesEarlierBuilds(t *testing.T) {
	a := &admission{Journal: &Journal{log: &logStore{meta: newMeta(t, vfs.NewMem())}}}
	if err := a.checkEncoding(hello{}); err != nil {
		t.Errorf("a member that was never rewritten refuses an earlier build: %v", err)
	}

	if err := a.log.meta.SetStable(rewrittenKey, []byte{1}); err != nil {
		t.Fatal(err)
	}
	if err := a.checkEncoding(hello{}); !dfs.IsKind(err, dfs.Conflict) {
		t.Errorf("an earlier build got %v, want Conflict", err)
	}
	if err := a.checkEncoding(hello{Rewrites: true}); err != nil {
		t.Errorf("this build is refused: %v", err)
	}
}

func TestBackupOfLaterFormatIsRefused(t *testing.T) {
	var backup bytes.Buffer
	w := tar.NewWriter(&backup)
	if err := writeEntry(w, streamHeadName, []byte(`{"Format": 2, "StateIndex": 5}`)); err != nil || w.Close() != nil {
		t.Fatal(err)
	}

	if _, _, err := peekIndex(&backup); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Errorf("got %v, want UnsupportedFeature", err)
	}
}
