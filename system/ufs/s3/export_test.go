package s3

import (
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// SetCopyLimit lowers the size above which s copies objects in parts.
func SetCopyLimit(s ufs.Store, bytes int64) {
	b, _ := objectstore.BucketOf(s)
	b.(*bucket).copyLimitBytes = bytes
}
