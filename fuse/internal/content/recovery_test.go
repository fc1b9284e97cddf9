package content

import (
	"testing"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
)

// FuzzRecord checks that decoding a file's recovery record never panics.
func FuzzRecord(f *testing.F) {
	var c recovery.Codec
	r := record{status: &dfs.FileStatus{}, draft: &draftRecord{changes: &merge.Changes{}}, backing: &backingRecord{}}
	r.code(&c)
	f.Add(c.Bytes())
	f.Add([]byte{})
	f.Fuzz(func(_ *testing.T, data []byte) { new(record).code(recovery.NewDecoder(data)) })
}
