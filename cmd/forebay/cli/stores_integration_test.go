//go:build integration

package cli

import (
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// TestMinIOAsSecondWriter checks that commands neither overwrite nor delete objects that another S3
// client has added. It uses a versioned bucket on a real MinIO server.
func TestMinIOAsSecondWriter(t *testing.T) {
	server := s3server.StartMinIO(t)
	bucket := server.Bucket(t)
	put := func(key string) {
		_, err := server.Client.PutObject(t.Context(), bucket, key, strings.NewReader(key), int64(len(key)),
			minio.PutObjectOptions{})
		check(t, err)
	}

	for _, key := range []string{"dir/a", "dir/sub/b", "deleted/x", "z"} {
		put(key)
	}

	check(t, server.Client.RemoveObject(t.Context(), bucket, "deleted/x", minio.RemoveObjectOptions{}))
	s := newShell(t)
	target := t.TempDir()
	s.mountBucket("/b", "s3://"+bucket, server.Options())
	if out := s.ok("fs", "ls", "-R", "/b"); strings.Contains(out, "deleted") || !strings.Contains(out, "/b/z") {
		t.Errorf("listed:\n%s", out)
	}

	put("unseen")
	put("dir/unseen")

	s.play("/b", target, []step{
		{line: "fs put - AT/unseen", in: "mine", code: 4, errs: "already exists"},
		{line: "fs cat AT/unseen", out: "unseen"},
		{line: "fs rm -r AT/dir", code: 8, errs: "dir/unseen"},
		{line: "fs mv AT/dir AT/moved"},
		{line: "fs migrate --verify AT LOCAL", has: "3 of 3"},
		{line: "fs test AT/dir", code: 1},
	})
	wantFile(t, target+"/moved/unseen", "dir/unseen")
}
